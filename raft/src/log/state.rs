//! ② The log's state in memory, which its handles share with the writer.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::thread::JoinHandle;

use fluvial_base::helpers::poison::Locked as _;
use rusqlite::Connection;
use tokio::sync::mpsc;

use super::job::Job;
use crate::sizes::Sizes;
use crate::types::{Entry, LogId, Vote, entry_bytes};

/// How many bytes of the newest entries stay in memory for followers and the state machine. 8 MiB holds about 8,000
/// objects, several times the lag of a healthy follower.
pub(super) const CACHE_BYTES: usize = 8 << 20;

/// The log's in-memory state.
#[derive(Default)]
pub(super) struct State {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// The newest entries without gaps, up to `last`.
    pub(super) cache: VecDeque<Entry>,
    pub(super) cache_bytes: usize,
    /// The index of the first cached entry, or of the next one to come if none is cached.
    pub(super) cache_first: u64,
    /// How far the log has been synced to disk, as an entry index.
    pub(super) flushed: u64,
    pub(super) sizes: Sizes,
    /// The size to which the file should shrink, once it is known.
    pub(super) limit: Option<u64>,
}

impl State {
    /// Appends an entry to the in-memory cache, and makes it the last of the log.
    pub(super) fn push(&mut self, entry: Entry) {
        if self.cache.is_empty() {
            self.cache_first = entry.log_id.index;
        }
        self.cache_bytes += entry_bytes(&entry);
        self.sizes.push(entry.log_id.index, entry_bytes(&entry) as u64);
        self.last = Some(entry.log_id);
        self.cache.push_back(entry);
    }

    /// Drops the oldest entries that are on disk while the cache is too large.
    pub(super) fn shrink(&mut self) {
        while self.cache_bytes > CACHE_BYTES && self.cache_first <= self.flushed {
            self.pop_front();
        }
    }

    pub(super) fn pop_front(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= entry_bytes(&entry);
            self.cache_first = entry.log_id.index + 1;
        }
    }
}

pub(super) struct Inner {
    pub(super) state: Mutex<State>,
    pub(super) reader: Mutex<Connection>,
    pub(super) jobs: Mutex<Option<mpsc::Sender<Job>>>,
    pub(super) writer: Mutex<Option<JoinHandle<()>>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

impl Inner {
    pub(super) fn close(&self) {
        // Closing the queue ends the thread once everything queued is on disk.
        self.jobs.locked().take();
        if let Some(writer) = self.writer.locked().take()
            && writer.join().is_err()
        {
            tracing::error!("the log's writer thread panicked");
        }
    }
}
