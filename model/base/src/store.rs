//! ② The data model of the hub's store: keys, revisions, transactions, events.
//!
//! A store is an ordered map from key to bytes with one increasing revision. Every replica must reach the same state
//! from the same transactions, so transactions are defined here as data and applied by `fluvial-raft`.
//!
//! Invariants: a revision belongs to at most one transaction and never decreases; all writes of a transaction share its
//! revision; a transaction writes a key at most once.
//!
//! Deliberately absent: the store itself (a trait in `fluvial-raft`), time, and any interpretation of the bytes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::audit;

/// The key of the store's epoch, as decimal text. A restore changes it.
pub const EPOCH_KEY: &str = "/system/epoch";
/// The key prefix of all assignments.
pub const ASSIGNMENTS: &str = "/assignments/";

/// A point in the store's history. 0 is "before anything"; the first transaction that writes makes revision 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Revision {
    /// The revision that follows this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A stored value with its revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    pub key: String,
    pub value: Vec<u8>,
    /// The revision that created the key. If the key was deleted and created again, this is the latest creation.
    pub create_revision: Revision,
    /// The revision that last wrote the key.
    pub mod_revision: Revision,
}

/// A condition that must hold for a transaction to write. All are checked where the transaction is applied, so that
/// every replica agrees on the answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Compare {
    /// The key does not exist.
    Absent { key: String },
    /// The key exists and was last written at exactly this revision.
    UnchangedSince { key: String, revision: Revision },
}

impl Compare {
    /// The key that the condition checks.
    pub fn key(&self) -> &str {
        match self {
            Self::Absent { key } | Self::UnchangedSince { key, .. } => key,
        }
    }

    /// Whether the condition holds, given the revision at which its key was last written, if the key exists.
    pub fn holds(&self, mod_revision: Option<Revision>) -> bool {
        match self {
            Self::Absent { .. } => mod_revision.is_none(),
            Self::UnchangedSince { revision, .. } => mod_revision == Some(*revision),
        }
    }
}

/// One write of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Put {
        key: String,
        value: Vec<u8>,
    },
    /// Deleting an absent key does nothing.
    Delete {
        key: String,
    },
}

impl Op {
    /// The key that is written.
    pub fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }
}

/// A transaction. If all compares hold, all writes happen at one revision. Otherwise nothing is written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Txn {
    pub compares: Vec<Compare>,
    pub ops: Vec<Op>,
    /// Audit entries to append if the transaction commits.
    pub audit: Vec<audit::Entry>,
}

impl Txn {
    /// Creates `key`, which must be absent.
    pub fn create(key: impl Into<String>, value: Vec<u8>) -> Self {
        let key = key.into();
        Self {
            compares: vec![Compare::Absent { key: key.clone() }],
            ops: vec![Op::Put { key, value }],
            ..Self::default()
        }
    }

    /// Replaces `key`, last written at `revision`.
    pub fn replace(key: impl Into<String>, revision: Revision, value: Vec<u8>) -> Self {
        let key = key.into();
        Self {
            compares: vec![Compare::UnchangedSince { key: key.clone(), revision }],
            ops: vec![Op::Put { key, value }],
            ..Self::default()
        }
    }

    /// Deletes `key`, last written at `revision`.
    pub fn delete(key: impl Into<String>, revision: Revision) -> Self {
        let key = key.into();
        Self {
            compares: vec![Compare::UnchangedSince { key: key.clone(), revision }],
            ops: vec![Op::Delete { key }],
            ..Self::default()
        }
    }

    /// The first key that is written twice, if any: such a transaction is malformed.
    pub fn written_twice(&self) -> Option<&str> {
        let mut seen = std::collections::BTreeSet::new();
        self.ops.iter().map(Op::key).find(|key| !seen.insert(*key))
    }
}

/// The outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnOutcome {
    /// The writes were applied. A transaction that changed nothing (no ops, or deletes of absent keys) commits at the
    /// store's existing revision.
    Committed { revision: Revision },
    /// A compare did not hold. `key` is that of the first failed compare, and `current` is the key's present value.
    Conflict { key: String, current: Option<KeyValue> },
}

/// One change, as watchers see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub revision: Revision,
    pub key: String,
    /// The value written, or none if the key was deleted.
    pub value: Option<KeyValue>,
    /// The key's previous value, if it existed. Watches with a selector need it to see whether an object has left the
    /// selection.
    pub previous: Option<KeyValue>,
}

/// Returns the smallest key that is greater than all keys with this prefix, as the exclusive end of a range. `None` for
/// the empty prefix, whose range has no end.
pub fn prefix_end(prefix: &str) -> Option<Vec<u8>> {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}
