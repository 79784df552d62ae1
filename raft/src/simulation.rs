//! Hooks that let a simulation observe the store (see also `fluvial_runtime::simulation`). Compiled only with debug
//! assertions, so never in a release.
//!
//! A simulation is single-threaded: after [`begin`], this crate reports everything it does on that thread.

use std::cell::RefCell;
use std::rc::Rc;

use crate::types::{Entry, LogId, Vote, entry_out};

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
    /// An entry was appended after `before`, but is not on disk yet. The digest covers the entry's bytes.
    Appended { before: Option<At>, at: At, digest: u32 },
    /// The log was reported to Raft as synced up to the entry `at`.
    Flushed { at: At },
    /// The vote was reported to Raft as synced.
    Voted { vote: Ballot },
    /// The log was truncated from this index onwards.
    Truncated { from: u64 },
    /// The log was purged up to this entry.
    Purged { upto: At },
    /// An entry was applied; the digest covers its result.
    Applied { at: At, revision: u64, digest: u32 },
    /// A snapshot has replaced the catalog.
    Installed { at: Option<At>, revision: u64 },
    /// A snapshot was built.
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

pub(crate) fn current() -> Option<Rc<dyn Observer>> {
    CURRENT.with(|current| current.borrow().clone())
}

/// Reports an event to this thread's observer. `what` is called only if there is one.
pub(crate) fn seen(what: impl FnOnce() -> Seen) {
    if let Some(observer) = current() {
        observer.seen(what());
    }
}

/// A checksum of a log entry, by which a simulation compares the nodes' logs.
pub(crate) fn digest(entry: &Entry) -> u32 {
    use prost::Message as _;
    crc32c::crc32c(&entry_out(entry).encode_to_vec())
}

/// A digest of a catalog's logical contents, for comparing replicas.
#[derive(Debug, Clone, Copy)]
pub struct StateDigest {
    /// The number of log entries that the catalog has applied.
    pub entries: u64,
    /// The CRC-32C of the catalog's objects, history and state.
    pub digest: u32,
}

/// A node's internal Raft state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub is_leader: bool,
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
