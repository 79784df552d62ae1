//! ② The log's writer, which turns the queued jobs into group commits.

use std::io;
use std::sync::{Arc, Weak};

use fluvial_base::helpers::poison::Locked as _;
use openraft::storage::IOFlushed;
use prost::Message as _;
use rusqlite::{Connection, params};
use tokio::sync::mpsc;

use super::job::Job;
use super::meta::{COMMITTED, EXTENT, Extent, PURGED, VOTE, write_meta, write_value};
use super::record::record_checksum;
use super::state::{Inner, State};
use crate::blocking::injected_bug;
#[cfg(debug_assertions)]
use crate::blocking::seen;
use crate::commit_counter::CommitCounter;
use crate::database::signed;
use crate::health::Health;
use crate::types::{Entry, LogId, TypeConfig, entry_out, log_id_out, vote_out};
use crate::vacuum;

/// Maximum jobs per commit: enough to amortise the sync while keeping commits short.
const JOBS_PER_COMMIT: usize = 256;

/// Collects the queued jobs that will be written in the next commit.
pub(super) fn gather(first: Job, queue: &mut mpsc::Receiver<Job>) -> Vec<Job> {
    let queued = std::iter::from_fn(|| queue.try_recv().ok());
    std::iter::once(first).chain(queued).take(JOBS_PER_COMMIT).collect()
}

/// Tells Raft whether `entries` are on disk.
fn report_flushed(_entries: &[Entry], done: IOFlushed<TypeConfig>, result: io::Result<()>) {
    #[cfg(debug_assertions)]
    if let (Ok(()), Some(last)) = (&result, _entries.last()) {
        seen!(Flushed { at: last.log_id.into() });
    }
    done.io_completed(result);
}

/// Injects the bug `ReplyBeforeSync`: reports the appends among `jobs` as synced before they are written.
#[cfg(debug_assertions)]
pub(super) fn reply_early(jobs: &mut [Job]) {
    for job in jobs {
        if let Job::Append { entries, done } = job {
            report_flushed(entries, std::mem::replace(done, IOFlushed::noop()), Ok(()));
        }
    }
}

pub(super) struct Writer {
    pub(super) db: Connection,
    pub(super) health: Arc<Health>,
    pub(super) counter: CommitCounter,
    pub(super) extent: Extent,
    /// The shared log state, while the log is open.
    pub(super) shared: Weak<Inner>,
    /// Why writing stopped. After a failed sync the disk state is unknown, and a retry could falsely report success.
    pub(super) failed: Option<String>,
    pub(super) committed: Option<LogId>,
}

impl Writer {
    fn with_state(&self, with: impl FnOnce(&mut State)) {
        if let Some(inner) = self.shared.upgrade() {
            with(&mut inner.state.locked());
        }
    }

    /// Commits `jobs` together, then notifies their callers.
    pub(super) fn serve(&mut self, jobs: Vec<Job>) {
        let mut committed = None;
        self.with_state(|state| committed = state.committed);
        if self.failed.is_none() {
            let write_result = self.write(&jobs, committed).map_err(io::Error::other);
            if let Err(error) = write_result.and_then(|()| self.counter.set(self.extent.commits)) {
                self.health.fail_with("the log cannot be written", &error);
                self.failed = Some(error.to_string());
            }
        }
        // Entries that are now on disk may leave the cache.
        if self.failed.is_none() {
            let flushed_index = jobs.iter().rev().find_map(|job| match job {
                Job::Append { entries, .. } => entries.last().map(|entry| entry.log_id.index),
                _ => None,
            });
            if let Some(flushed_index) = flushed_index {
                self.with_state(|state| {
                    state.flushed = flushed_index;
                    state.shrink();
                });
            }
        }
        // Tell each caller the result.
        for job in jobs {
            let result = match &self.failed {
                None => Ok(()),
                Some(reason) => Err(io::Error::other(format!("the log cannot be written: {reason}"))),
            };
            match job {
                Job::Append { entries, done } => report_flushed(&entries, done, result),
                Job::Vote { vote: _vote, done } => {
                    #[cfg(debug_assertions)]
                    if result.is_ok() {
                        seen!(Voted { vote: _vote.into() });
                    }
                    let _ = done.send(result);
                }
                Job::Truncate { done, .. } | Job::Purge { done, .. } | Job::Flush { done } => {
                    // The write takes effect even if the caller has stopped waiting.
                    let _ = done.send(result);
                }
            }
        }
    }

    /// Writes `jobs`, the commit index, and the log's new commit count and end (`Extent`) in one synced transaction.
    fn write(&mut self, jobs: &[Job], committed: Option<LogId>) -> rusqlite::Result<()> {
        let _working = self.health.log.begin();
        let mut size_limit = None;
        self.with_state(|state| size_limit = state.limit);
        let txn = self.db.transaction()?;
        let mut extent = Extent { commits: self.extent.commits + 1, ..self.extent };
        for job in jobs {
            let next_before_job = extent.next;
            extent.next = extent.after(job);
            match job {
                Job::Append { entries, .. } => {
                    let mut insert = txn
                        .prepare_cached("INSERT OR REPLACE INTO entries (idx, checksum, record) VALUES (?1, ?2, ?3)")?;
                    for entry in entries {
                        let record = entry_out(entry).encode_to_vec();
                        let index = entry.log_id.index;
                        insert.execute(params![signed(index), record_checksum(index, &record), record])?;
                    }
                }
                Job::Flush { .. } => {}
                Job::Vote { .. } if injected_bug!(VoteNotSynced) => {}
                Job::Vote { vote, .. } => write_meta(&txn, VOTE, &vote_out(vote))?,
                Job::Truncate { .. } if injected_bug!(TruncateInMemory) => extent.next = next_before_job,
                Job::Truncate { from, .. } => {
                    txn.prepare_cached("DELETE FROM entries WHERE idx >= ?1")?.execute([signed(*from)])?;
                }
                Job::Purge { upto, .. } => {
                    txn.prepare_cached("DELETE FROM entries WHERE idx <= ?1")?.execute([signed(upto.index)])?;
                    write_meta(&txn, PURGED, &log_id_out(upto))?;
                    vacuum::shrink_towards(&txn, size_limit.unwrap_or(u64::MAX))?;
                }
            }
        }
        // The commit index only speeds up the next start, so it is saved with other writes instead of getting its own
        // sync. It may refer to entries that are still queued, and must not reach the disk before them.
        let committed = committed.filter(|id| id.index < extent.next).or(self.committed);
        if committed != self.committed
            && let Some(id) = &committed
        {
            write_meta(&txn, COMMITTED, &log_id_out(id))?;
        }
        write_value(&txn, EXTENT, &extent.encode())?;
        txn.commit()?;
        self.committed = committed;
        self.extent = extent;
        Ok(())
    }
}
