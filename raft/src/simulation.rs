//! Hooks that let a simulation observe the store (see also `fluvial_seams::simulation`). Compiled only with debug
//! assertions, so never in a release.
//!
//! A simulation is single-threaded: after [`begin`], this crate reports everything it does on that thread.

use std::cell::RefCell;
use std::rc::Rc;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::node::RaftStore;
use crate::store::Store as _;
use crate::types::{Entry, LogId, Raft, Vote, entry_out};

/// A log id: the leader that proposed an entry, and its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct At {
    pub term: u64,
    pub node: u64,
    pub index: u64,
}

impl From<LogId> for At {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

/// A vote: for whom, in which term, and whether a majority has confirmed that it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    pub term: u64,
    pub node: u64,
    pub confirmed: bool,
}

impl From<Vote> for Ballot {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, confirmed: vote.committed }
    }
}

/// What a node did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// The log was opened.
    Opened { vote: Option<Ballot>, purged: Option<At>, entries: Vec<(At, u32)> },
    /// The catalog was opened.
    CatalogOpened { applied: Option<At>, revision: u64 },
    /// An entry follows `before` in the log, not on disk yet; the digest is of its bytes.
    Appended { before: Option<At>, at: At, digest: u32 },
    /// Raft was told that the log is on disk up to here.
    Flushed { at: At },
    /// Raft was told that the vote is on disk.
    Voted { vote: Ballot },
    /// The log was truncated from this index onwards.
    Truncated { from: u64 },
    /// The log was purged up to this entry.
    Purged { upto: At },
    /// An entry was applied; the digest covers its result.
    Applied { at: At, revision: u64, digest: u32 },
    /// A snapshot has replaced the catalog.
    Installed { at: Option<At>, revision: u64 },
    /// A snapshot was made.
    Built { at: Option<At> },
}

/// Receives the events of all nodes.
pub trait Observer {
    /// Reports an event of the node that the simulation is currently running.
    fn seen(&self, seen: Seen);
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Observer>>> = const { RefCell::new(None) };
}

/// Installs the observer for this thread.
pub fn begin(observer: Rc<dyn Observer>) {
    CURRENT.with(|current| *current.borrow_mut() = Some(observer));
}

fn current() -> Option<Rc<dyn Observer>> {
    CURRENT.with(|current| current.borrow().clone())
}

pub(crate) fn seen(what: impl FnOnce() -> Seen) {
    if let Some(observer) = current() {
        observer.seen(what());
    }
}

/// The read index that a presumed leader would return without confirming its leadership.
pub(crate) fn believed_index(raft: &Raft) -> Option<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then(|| metrics.last_applied.map_or(0, |id| id.index))
}

pub(crate) fn digest(entry: &Entry) -> u32 {
    use prost::Message as _;
    crc32c::crc32c(&entry_out(entry).encode_to_vec())
}

/// A node's internal Raft state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub leads: bool,
    pub vote: Ballot,
    pub last: Option<u64>,
    pub committed: Option<At>,
    pub applied: Option<At>,
    pub snapshot: Option<At>,
    pub purged: Option<At>,
    pub voters: Vec<u64>,
    /// Why the node has stopped, if it has.
    pub failed: Option<String>,
}

impl RaftStore {
    /// What Raft reports of this node.
    #[must_use]
    pub fn probe(&self) -> Probe {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        Probe {
            leads: metrics.state == ServerState::Leader,
            vote: metrics.vote.into(),
            last: metrics.last_log_index,
            committed: metrics.local_committed.map(At::from),
            applied: metrics.last_applied.map(At::from),
            snapshot: metrics.snapshot.map(At::from),
            purged: metrics.purged.map(At::from),
            voters: metrics.membership_config.membership().voter_ids().collect(),
            failed: self.failure().map(|failure| failure.reason).or(metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string)),
        }
    }

    /// A digest of the catalog's logical contents, and the log index it corresponds to.
    ///
    /// # Errors
    /// On a database error.
    pub fn state_digest(&self) -> Result<(u64, u32), crate::StoreError> {
        self.inner.shared.read(|db| {
            let mut digest = 0;
            for table in ["fv_objects", "fv_history", "fv_state"] {
                let mut statement =
                    db.prepare(&format!("SELECT * FROM {table} ORDER BY 1, 2")).map_err(crate::StoreError::storage)?;
                let columns = statement.column_count();
                let mut rows = statement.query([]).map_err(crate::StoreError::storage)?;
                while let Some(row) = rows.next().map_err(crate::StoreError::storage)? {
                    for column in 0..columns {
                        let value = row.get_ref(column).map_err(crate::StoreError::storage)?;
                        digest = crc32c::crc32c_append(digest, format!("{value:?}").as_bytes());
                    }
                }
            }
            let row = crate::schema::read_state(db).map_err(crate::StoreError::storage)?;
            let at = crate::machine::Position::decode(row).map_err(crate::StoreError::storage)?;
            Ok((at.entries(), digest))
        })
    }
}
