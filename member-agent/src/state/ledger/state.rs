//! The ledger's in-memory state, for reads without disk I/O and for change tracking.
//!
//! Pure: each write produces a list of [`Change`]s, which are persisted first and then applied here.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use fluvial_model::protocol::report::StoredReport;

use super::types::{Assignment, Position};

/// A single ledger mutation.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Assign(Arc<Assignment>),
    /// Sets an assignment's latest report and marks it unsent.
    StoreReport(String, Arc<StoredReport>),
    /// The hub has stored this assignment's latest report.
    Stored(String),
    /// Marks all reports unsent, because the hub may have lost them.
    Resend,
    Forget(String),
    Position(Position),
    /// The highest hub epoch seen.
    NewestEpoch(u64),
}

/// An assignment and its latest report.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The assignment.
    pub assignment: Arc<Assignment>,
    /// The last report, whatever its generation.
    pub last_report: Option<Arc<StoredReport>>,
    /// The number of the last change to this entry.
    changed: u64,
}

/// The changes after a cursor.
#[derive(Debug, Clone, Default)]
pub struct Changed {
    /// Added or modified entries, oldest change first.
    pub entries: Vec<Entry>,
    /// Whether any entry was removed.
    pub forgotten: bool,
    /// The cursor for the next call.
    pub sequence: u64,
}

#[derive(Debug, Default)]
pub(super) struct LedgerState {
    entries: BTreeMap<String, Entry>,
    /// Ids by [`Entry::changed`].
    by_change: BTreeMap<u64, String>,
    /// Ids whose latest report the hub has not stored.
    unsent: BTreeSet<String>,
    changes: u64,
    /// The change number of the last removal.
    forgotten: u64,
    pub(super) position: Position,
    pub(super) newest_epoch: u64,
}

impl LedgerState {
    /// Applies one change in memory, and gives it the next change number.
    pub(super) fn apply(&mut self, change: Change) {
        self.changes += 1;
        match change {
            Change::Assign(assignment) => {
                let last_report = self.entries.get(&assignment.id).and_then(|entry| entry.last_report.clone());
                self.touch(assignment.id.clone(), Entry { assignment, last_report, changed: 0 });
            }
            Change::StoreReport(id, report) => {
                let Some(entry) = self.entries.get(&id).cloned() else { return };
                self.unsent.insert(id.clone());
                self.touch(id, Entry { last_report: Some(report), ..entry });
            }
            Change::Stored(id) => {
                self.unsent.remove(&id);
            }
            Change::Resend => {
                let entries_with_report = self.entries.iter().filter(|(_, entry)| entry.last_report.is_some());
                self.unsent = entries_with_report.map(|(id, _)| id.clone()).collect();
            }
            Change::Forget(id) => {
                self.unsent.remove(&id);
                if let Some(entry) = self.entries.remove(&id) {
                    self.by_change.remove(&entry.changed);
                    self.forgotten = self.changes;
                }
            }
            Change::Position(position) => self.position = position,
            Change::NewestEpoch(epoch) => self.newest_epoch = epoch,
        }
    }

    /// Stores an entry, and marks it as the most recently changed one.
    fn touch(&mut self, id: String, entry: Entry) {
        self.by_change.insert(self.changes, id.clone());
        if let Some(before) = self.entries.insert(id, Entry { changed: self.changes, ..entry }) {
            self.by_change.remove(&before.changed);
        }
    }

    pub(super) fn get(&self, id: &str) -> Option<&Entry> {
        self.entries.get(id)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// Entries with this id prefix, in id order.
    pub(super) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Entry> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.entries.range::<str, _>(from).take_while(move |(id, _)| id.starts_with(prefix)).map(|(_, entry)| entry)
    }

    /// Entries whose latest report the hub has not stored.
    pub(super) fn unsent(&self) -> impl Iterator<Item = &Entry> {
        self.unsent.iter().filter_map(|id| self.entries.get(id))
    }

    /// Returns entries with unsent reports in a fair order, skipping the ids in `busy`, whose reports are in flight.
    ///
    /// Ids with the same first two segments (kind of work and namespace) form a queue. The queues take turns, and those
    /// with fewer reports in flight go first. The result may have more than `limit` entries.
    pub(super) fn unsent_in_turns(&self, limit: usize, busy: &HashSet<String>) -> impl Iterator<Item = &Entry> {
        let mut ranked_ids = Vec::new();
        let mut next_queue_start = self.unsent.first();
        // At most `busy.len()` queues have a report in flight, so this many are enough to find `limit` that have none.
        for _ in 0..limit.saturating_add(busy.len()) {
            let Some(first_id) = next_queue_start else { break };
            let prefix: String = first_id.split_inclusive('/').take(2).collect();
            // `end` sorts after every id with this prefix.
            let end = format!("{prefix}{}", char::MAX);
            let in_flight = busy.iter().filter(|id| id.starts_with(&prefix)).count();
            let queue = self.unsent.range::<String, _>(first_id..&end).filter(|id| !busy.contains(*id));
            // An id's rank is its position in its queue, counting the queue's reports in flight as ahead of it.
            ranked_ids.extend((in_flight..).zip(queue).take(limit));
            next_queue_start = self.unsent.range(end..).next();
        }
        ranked_ids.sort_unstable();
        ranked_ids.into_iter().filter_map(|(_, id)| self.entries.get(id))
    }

    /// Returns the changes after the cursor `sequence` (0 for all).
    pub(super) fn changed_since(&self, sequence: u64) -> Changed {
        let touched = self.by_change.range((Bound::Excluded(sequence), Bound::Unbounded));
        Changed {
            entries: touched.filter_map(|(_, id)| self.entries.get(id).cloned()).collect(),
            forgotten: self.forgotten > sequence,
            sequence: self.changes,
        }
    }
}
