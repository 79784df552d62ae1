//! ② The Raft log: entries and votes, synced to disk before they are acknowledged.
//!
//! One thread owns the write connection. It drains its queue into one group commit (SQLite, WAL, `synchronous=FULL`)
//! and then notifies Raft. Entries are readable as soon as `append` returns, because the newest stay in memory at least
//! until they are on disk.
//!
//! Each commit records a commit counter and the end of the log; [`crate::commit_counter`] keeps a copy of the counter.
//!
//! Invariants: writes, including votes, happen in request order; no callback runs before the sync; nothing is written
//! after a failed write; a checksum mismatch or a lost commit stops the node.
//!
//! Deliberately absent: interpreting commands.

mod error;
mod job;
mod meta;
mod record;
mod state;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_proto::v1;
use futures::Stream;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use rusqlite::{Connection, params};
use tokio::sync::{mpsc, oneshot};

pub use self::error::LogError;
use self::error::{FORMAT, opening, read_error};
use self::job::Job;
use self::meta::{COMMITTED, Extent, PURGED, VOTE, read_meta, write_meta};
use self::record::{decode, read_row};
use self::state::{CACHE_BYTES, Inner, State};
use self::writer::{Writer, gather};
#[cfg(debug_assertions)]
use crate::blocking::injected_bug;
use crate::blocking::seen;
use crate::commit_counter::CommitCounter;
use crate::database::signed;
use crate::health::Health;
use crate::sizes::Sizes;
use crate::types::{Entry, LogId, TypeConfig, Vote, entry_bytes, log_id_in, log_id_out, vote_in, vote_out};
use crate::{database, vacuum};

/// The capacity of the writer's job queue. Raft appends at most 4,096 entries per job and waits for each vote, so the
/// queue holds no more unsynced data than Raft's own channels already allow.
const QUEUE: usize = 1024;
/// Appends wait for the disk while more than this many bytes of entries are in memory.
const UNSYNCED_BYTES: usize = 2 * CACHE_BYTES;
/// How long a connection waits for another one's lock before it reports an error.
const BUSY: std::time::Duration = std::time::Duration::from_secs(5);
/// Maximum bytes per read for a follower. With one extra 2 MiB entry it still fits the message size limit.
const READ_BYTES: usize = 1 << 20;

/// The log of one node; clones share it.
#[derive(Clone)]
pub struct LogStore {
    inner: Arc<Inner>,
}

/// Opens the database for writing and creates its tables if needed.
fn prepare(path: &Path) -> Result<Connection, LogError> {
    let failed = |source| opening(path, source);
    vacuum::convert(path);
    let db = vacuum::open(path, BUSY).map_err(failed)?;
    let found: i64 = db.pragma_query_value(None, "user_version", |row| row.get(0)).map_err(failed)?;
    if found > FORMAT {
        return Err(LogError::Newer { path: path.to_owned(), found });
    }
    set_up(&db).map_err(failed)?;
    if found < FORMAT {
        db.pragma_update(None, "user_version", FORMAT).map_err(failed)?;
    }
    Ok(db)
}

/// Makes every commit sync, limits the write-ahead log, and creates the tables if they are missing.
fn set_up(db: &Connection) -> rusqlite::Result<()> {
    db.pragma_update(None, "synchronous", "FULL")?;
    db.pragma_update(None, "wal_autocheckpoint", 1000)?;
    db.pragma_update(None, "journal_size_limit", 4 << 20)?;
    db.execute_batch(
        "CREATE TABLE IF NOT EXISTS entries (idx INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, record BLOB NOT NULL);
         CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value BLOB NOT NULL, checksum INTEGER NOT NULL) WITHOUT ROWID;",
    )
}

/// Creates a log without entries, in which everything up to `at` counts as committed and purged. `vote` is its vote.
pub fn seed(path: &Path, vote: &Vote, at: LogId) -> Result<(), LogError> {
    let mut db = prepare(path)?;
    let mut seed = || {
        let txn = db.transaction()?;
        write_meta(&txn, VOTE, &vote_out(vote))?;
        write_meta(&txn, COMMITTED, &log_id_out(&at))?;
        write_meta(&txn, PURGED, &log_id_out(&at))?;
        txn.commit()
    };
    seed().map_err(|source| LogError::Open { path: path.to_owned(), source })
}

impl LogStore {
    /// Opens or creates the log, checks every record, and starts the writer.
    pub fn open(path: &Path, health: Arc<Health>) -> Result<Self, LogError> {
        let open_error = |source| opening(path, source);
        let db = prepare(path)?;
        let report: String = db.query_row("PRAGMA quick_check(1)", [], |row| row.get(0)).map_err(read_error)?;
        if report != "ok" {
            return Err(LogError::DamagedFile { report: report.replace('\n', " ") });
        }
        let state = Self::load(&db)?;
        // SQLite silently drops the commits after a damaged part of its write-ahead log. A node that forgot a vote or
        // an entry could split the fleet, so compare the log with a count of commits that is kept outside it.
        let counter_path = path.with_extension("mark");
        let counter_error = |source| LogError::CommitCounter { path: counter_path.clone(), source };
        let counter = CommitCounter::open(&counter_path).map_err(counter_error)?;
        let synced_commits =
            counter.read().map_err(counter_error)?.map_err(|_| LogError::DamagedMeta { name: "its length" })?;
        let next_index = state.last.map_or(0, |last| last.index + 1);
        let extent = Extent::read(&db)?.unwrap_or(Extent { commits: 0, next: next_index });
        if extent.commits < synced_commits {
            return Err(LogError::Lost { found: extent.commits, synced: synced_commits });
        }
        if extent.next != next_index {
            return Err(LogError::End { found: next_index, written: extent.next });
        }
        // The log is intact, so start its writer.
        let reader = database::open_reader(path, BUSY).map_err(open_error)?;
        let (jobs, queue) = mpsc::channel(QUEUE);
        let inner = Arc::new(Inner {
            state: Mutex::new(state),
            reader: Mutex::new(reader),
            jobs: Mutex::new(Some(jobs)),
            writer: Mutex::new(None),
        });
        // `Inner` holds the sender of the writer's queue. A strong reference would keep that queue open forever.
        let shared = Arc::downgrade(&inner);
        let mut writer = Writer { db, health, counter, extent, shared, failed: None, committed: None };
        #[cfg(debug_assertions)]
        if fluvial_runtime::simulation::running() {
            // In a simulation, a task replaces the writer thread. The task also ends when the queue closes.
            fluvial_runtime::spawn(async move {
                let mut queue = queue;
                while let Some(first_job) = queue.recv().await {
                    let mut jobs = gather(first_job, &mut queue);
                    if injected_bug!(ReplyBeforeSync) {
                        writer::reply_early(&mut jobs);
                    }
                    fluvial_runtime::simulation::disk_time().await;
                    writer.serve(jobs);
                }
            });
            return Ok(Self { inner });
        }
        let mut queue = queue;
        let thread = std::thread::Builder::new()
            .name("fluvial-log".into())
            .spawn(move || {
                while let Some(first_job) = queue.blocking_recv() {
                    writer.serve(gather(first_job, &mut queue));
                }
            })
            .map_err(LogError::Thread)?;
        *inner.writer.locked() = Some(thread);
        Ok(Self { inner })
    }

    /// Reads the log's metadata and all its records into a new state. Fails if a record is damaged or missing.
    fn load(db: &Connection) -> Result<State, LogError> {
        let vote: Option<v1::RaftVote> = read_meta(db, VOTE)?;
        let vote = match vote {
            None => None,
            stored_vote => Some(vote_in(stored_vote, "RaftVote").map_err(|_| LogError::DamagedMeta { name: VOTE })?),
        };
        let purged: Option<LogId> = read_meta::<v1::RaftLogId>(db, PURGED)?.map(log_id_in);
        let mut state = State {
            vote,
            committed: read_meta::<v1::RaftLogId>(db, COMMITTED)?.map(log_id_in),
            purged,
            last: purged,
            ..State::default()
        };
        let mut expected_index = None;
        #[cfg(debug_assertions)]
        let mut entries = Vec::new();
        let mut statement = db.prepare("SELECT idx, checksum, record FROM entries ORDER BY idx").map_err(read_error)?;
        let mut rows = statement.query([]).map_err(read_error)?;
        while let Some(row) = rows.next().map_err(read_error)? {
            let (index, checksum, record) = read_row(row).map_err(read_error)?;
            let entry = decode(index, checksum, record)?;
            if expected_index.is_some_and(|expected_index| expected_index != index) {
                return Err(LogError::Damaged { index, reason: "the records before it are missing".into() });
            }
            expected_index = Some(index + 1);
            #[cfg(debug_assertions)]
            entries.push((entry.log_id.into(), crate::simulation::digest(&entry)));
            state.flushed = index;
            state.push(entry);
            state.shrink();
        }
        // Earlier releases could store a commit index beyond the last entry. Such an index is ignored.
        let last_index = state.last.map_or(0, |last| last.index);
        state.committed = state.committed.filter(|id| id.index <= last_index);
        state.cache_first =
            if state.cache.is_empty() { state.last.map_or(0, |last| last.index + 1) } else { state.cache_first };
        seen!(Opened { vote: state.vote.map(Into::into), purged: state.purged.map(Into::into), entries });
        Ok(state)
    }

    /// Writes what is queued and ends the writer; later writes fail. Blocks until it is done.
    pub fn close(&self) {
        self.inner.close();
    }

    async fn send(&self, job: Job) -> io::Result<()> {
        let jobs = self.inner.jobs.locked().clone();
        let Some(jobs) = jobs else { return Err(io::Error::other("the log is closed")) };
        jobs.send(job).await.map_err(|_| io::Error::other("the log's writer has ended"))
    }

    /// The index of the first unpurged record, which is the number of entries a snapshot must cover.
    pub fn cut_before(&self) -> u64 {
        self.inner.state.locked().purged.map_or(0, |purged| purged.index + 1)
    }

    /// Whether the entry `id` is in the log, or is the last one that was purged.
    pub fn reaches(&self, id: LogId) -> bool {
        let purged = self.inner.state.locked().purged;
        let has_entry = |entries: Vec<Entry>| entries.first().is_some_and(|entry| entry.log_id == id);
        purged == Some(id) || self.read(id.index, id.index + 1, 0).is_ok_and(has_entry)
    }

    /// Calls `ask` with the sizes of the log's entries, while holding the log's lock.
    pub fn sizes<T>(&self, ask: impl FnOnce(&Sizes) -> T) -> T {
        ask(&self.inner.state.locked().sizes)
    }

    /// Sets the log's target size. A purge returns free pages to the file system while the file is over 1.25 times
    /// that.
    pub fn set_limit(&self, bytes: u64) {
        self.inner.state.locked().limit = Some(bytes + bytes / 4);
    }

    /// Queues the job that `job` builds from a reply channel, and waits until it is on disk.
    async fn run(&self, job: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Job) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.send(job(done)).await?;
        wait.await.map_err(|_| io::Error::other("the log's writer has ended"))?
    }

    /// Reads the entries `start..end` in order, and stops after about `byte_limit` bytes. Returns at least one entry if
    /// the range has any.
    fn read(&self, start: u64, end: u64, byte_limit: usize) -> Result<Vec<Entry>, LogError> {
        let mut bytes = 0;
        let mut fits_limit = |entry: &Entry| {
            let is_first_entry = bytes == 0;
            bytes += entry_bytes(entry);
            is_first_entry || bytes <= byte_limit
        };
        // The newest entries are in memory. If the range begins before them, that part is read from the database.
        let (first_cached_index, cached_entries) = {
            let state = self.inner.state.locked();
            let skip = usize::try_from(start.saturating_sub(state.cache_first)).unwrap_or(usize::MAX);
            let cached_in_range = state.cache.iter().skip(skip).take_while(|entry| entry.log_id.index < end);
            if start >= state.cache_first {
                return Ok(cached_in_range.take_while(|entry| fits_limit(entry)).cloned().collect());
            }
            (state.cache_first, cached_in_range.cloned().collect::<Vec<_>>())
        };
        let mut entries = Vec::new();
        {
            let reader = self.inner.reader.locked();
            let mut statement = reader
                .prepare_cached("SELECT idx, checksum, record FROM entries WHERE idx >= ?1 AND idx < ?2 ORDER BY idx")
                .map_err(read_error)?;
            let mut rows =
                statement.query(params![signed(start), signed(end.min(first_cached_index))]).map_err(read_error)?;
            while let Some(row) = rows.next().map_err(read_error)? {
                let (index, checksum, record) = read_row(row).map_err(read_error)?;
                let entry = decode(index, checksum, record)?;
                if !fits_limit(&entry) {
                    return Ok(entries);
                }
                entries.push(entry);
            }
        }
        entries.extend(cached_entries.into_iter().take_while(|entry| fits_limit(entry)));
        if let Some(hole) = entries.windows(2).find(|pair| pair[0].log_id.index + 1 != pair[1].log_id.index) {
            let index = hole[1].log_id.index;
            return Err(LogError::Damaged { index, reason: "the records before it are missing".into() });
        }
        Ok(entries)
    }
}

/// Converts any range of log indexes to a half-open one.
fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let Range { start, end } = indexes(&range);
        Ok(self.read(start, end, usize::MAX)?)
    }

    /// Reads in parts, so that a state machine that is far behind does not load its whole backlog.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend {
        let Range { mut start, end } = indexes(&range);
        let log = self.clone();
        let parts = std::iter::from_fn(move || {
            let part = (start < end).then(|| log.read(start, end, READ_BYTES))?;
            start = part.as_ref().ok().and_then(|entries| entries.last()).map_or(end, |last| last.log_id.index + 1);
            Some(match part {
                Ok(entries) => entries.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(io::Error::from(error))],
            })
        });
        futures::stream::iter(parts.flatten())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.inner.state.locked().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(start, end, READ_BYTES)?)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.inner.state.locked();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.run(|done| Job::Vote { vote: *vote, done }).await?;
        self.inner.state.locked().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.inner.state.locked().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.inner.state.locked().committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        {
            let mut state = self.inner.state.locked();
            for entry in &entries {
                seen!(Appended {
                    before: state.last.map(Into::into),
                    at: entry.log_id.into(),
                    digest: crate::simulation::digest(entry)
                });
                state.push(entry.clone());
            }
        }
        self.send(Job::Append { entries, done }).await?;
        // Apply backpressure if the disk has fallen behind.
        if self.inner.state.locked().cache_bytes > UNSYNCED_BYTES {
            self.run(|done| Job::Flush { done }).await?;
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index + 1);
        seen!(Truncated { from });
        // Remove the entries from memory first, and then from the disk.
        {
            let mut state = self.inner.state.locked();
            while state.cache.back().is_some_and(|entry| entry.log_id.index >= from) {
                if let Some(entry) = state.cache.pop_back() {
                    state.cache_bytes -= entry_bytes(&entry);
                }
            }
            if state.cache.is_empty() {
                state.cache_first = from;
            }
            state.sizes.remove_from(from);
            state.flushed = state.flushed.min(from.saturating_sub(1));
            if state.last.is_some_and(|known| known.index >= from) {
                state.last = last.max(state.purged);
            }
        }
        self.run(|done| Job::Truncate { from, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.run(|done| Job::Purge { upto, done }).await?;
        seen!(Purged { upto: upto.into() });
        let mut state = self.inner.state.locked();
        while state.cache.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            state.pop_front();
        }
        state.cache_first = state.cache_first.max(upto.index + 1);
        state.sizes.remove_up_to(upto.index);
        state.purged = state.purged.max(Some(upto));
        state.last = state.last.max(Some(upto));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
