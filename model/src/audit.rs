//! ② The audit log: its types, and the hash chain that makes it tamper-evident.
//!
//! A store appends [`Entry`]s as [`Record`]s in the transaction that they describe. Records are numbered from 1 without
//! gaps, and each has a BLAKE3 hash over the previous hash and its own content. With the saved number and hash of one
//! record, [`Verifier`] detects any change, removal or insertion up to that record.
//!
//! The hash is over [`Record::canonical`]: a version, then the fields in struct order, integers as 8 big-endian bytes,
//! strings length-prefixed, so that no two records have the same encoding.
//!
//! Pruning by age or count appends a [`CHECKPOINT`] that identifies the last pruned record.
//!
//! Deliberately absent: written values, including secrets; access control for the log.

mod verify;

pub use self::verify::{Fault, Head, Verifier};

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::manifest::Digest;

/// The verb of a checkpoint record. Its name is the sequence number of the last pruned record, and its message is that
/// record's hash.
pub const CHECKPOINT: &str = "checkpoint";
/// The `resource` of checkpoint records.
pub const AUDIT_RESOURCE: &str = "audit";

/// Maximum bytes per string, so that caller input cannot fill the store. Names have at most 253.
pub const MAX_TEXT: usize = 256;
/// Maximum groups per record: as many as one certificate holds.
pub const MAX_GROUPS: usize = 32;

/// Maximum number of records kept: 400 MB at about 400 bytes each.
pub const MAX_RECORDS: u64 = 1_000_000;
/// How long records are kept, in seconds: 90 days.
pub const MAX_AGE_SECONDS: i64 = 90 * 24 * 3600;
/// The pruning interval, in records. A pass removes at most twice this many, so the log shrinks faster than it grows
/// and the delay to a write is bounded.
pub const PRUNE_EVERY: u64 = 1000;

/// An audit event: a request that was served or denied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// When the request was handled, by the clock of the hub that handled it.
    pub time: Timestamp,
    /// The caller, in the format of `certs::Identity::path`; `system:…` for hub components, empty for a caller without
    /// a certificate.
    pub user: String,
    pub groups: Vec<String>,
    /// Where the call came from, `IP:PORT`.
    pub address: String,
    /// The request ID, shared by all records of one request.
    pub request: String,
    pub verb: String,
    pub api_group: String,
    /// The kind's plural name or another request target, followed by `/SUBRESOURCE` if there is one.
    pub resource: String,
    pub namespace: String,
    pub name: String,
    /// The outcome as an HTTP status.
    pub code: u32,
    /// The number of requests that this entry represents: similar denials are aggregated.
    pub count: u64,
    /// Further detail, such as the reason for a denial.
    pub message: String,
}

/// The hash of a record, or the genesis value.
pub type Hash = [u8; 32];

/// The `previous` hash of the first record.
pub const GENESIS: Hash = [0; 32];

/// An entry with its position and hash in the chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// From 1.
    pub sequence: u64,
    /// The store revision after the audited change, or at the time of the append.
    pub revision: u64,
    pub entry: Entry,
    /// The hash of the record before.
    pub previous: Hash,
    pub hash: Hash,
}

impl Entry {
    /// Truncates every field to its limit. Entries are always stored in this form.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        for text in [
            &mut self.user,
            &mut self.address,
            &mut self.request,
            &mut self.verb,
            &mut self.api_group,
            &mut self.resource,
            &mut self.namespace,
            &mut self.name,
            &mut self.message,
        ]
        .into_iter()
        .chain(&mut self.groups)
        {
            cut(text);
        }
        self.groups.truncate(MAX_GROUPS);
        self.count = self.count.max(1);
        self
    }
}

impl Entry {
    /// Appends text to the message.
    pub fn add(&mut self, message: &str) {
        if !self.message.is_empty() {
            self.message.push_str("; ");
        }
        self.message.push_str(message);
    }

    /// Strips the details from an entry that is aggregated with different ones.
    fn of_several(&self) -> Self {
        let message = "calls of more kinds or callers than are listed".to_owned();
        Self { time: self.time, verb: "several".to_owned(), count: self.count, message, ..Self::default() }
    }
}

/// Truncates a string to [`MAX_TEXT`] bytes at a character boundary.
fn cut(text: &mut String) {
    if text.len() > MAX_TEXT {
        let end = (0..=MAX_TEXT).rev().find(|at| text.is_char_boundary(*at)).unwrap_or_default();
        text.truncate(end);
    }
}

impl Record {
    /// The record that follows the one with `previous`.
    #[must_use]
    pub fn after(previous: &Head, revision: u64, entry: Entry) -> Self {
        let mut record = Self {
            sequence: previous.sequence + 1,
            revision,
            entry: entry.bounded(),
            previous: previous.hash,
            hash: GENESIS,
        };
        record.hash = record.computed();
        record
    }

    /// The checkpoint entry for the pruned records up to `last`.
    #[must_use]
    pub fn checkpoint(last: &Head, time: Timestamp) -> Entry {
        Entry {
            time,
            user: "system:audit".to_owned(),
            verb: CHECKPOINT.to_owned(),
            resource: AUDIT_RESOURCE.to_owned(),
            name: last.sequence.to_string(),
            message: Digest::from_bytes(last.hash).to_string(),
            code: 200,
            ..Entry::default()
        }
    }

    /// Number and hash.
    #[must_use]
    pub fn head(&self) -> Head {
        Head { sequence: self.sequence, hash: self.hash }
    }

    /// The hash that the record should have.
    #[must_use]
    pub fn computed(&self) -> Hash {
        *blake3::hash(&self.canonical()).as_bytes()
    }

    /// The bytes that are hashed.
    #[must_use]
    pub fn canonical(&self) -> Vec<u8> {
        let Self { sequence, revision, entry, previous, hash: _ } = self;
        let Entry {
            time,
            user,
            groups,
            address,
            request,
            verb,
            api_group,
            resource,
            namespace,
            name,
            code,
            count,
            message,
        } = entry;
        let mut bytes = b"fluvial audit record 1".to_vec();
        bytes.extend(previous);
        // Timestamps fit in 64 bits of nanoseconds until the year 2262.
        let time = i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX);
        bytes.extend(sequence.to_be_bytes());
        bytes.extend(revision.to_be_bytes());
        bytes.extend(time.to_be_bytes());
        let mut text = |text: &str| {
            bytes.extend((text.len() as u64).to_be_bytes());
            bytes.extend(text.as_bytes());
        };
        text(user);
        text(&groups.len().to_string());
        groups.iter().for_each(|group| text(group));
        for part in [address, request, verb, api_group, resource, namespace, name, message] {
            text(part);
        }
        bytes.extend(u64::from(*code).to_be_bytes());
        bytes.extend(count.to_be_bytes());
        bytes
    }
}

/// A buffer of entries to append. Similar entries are aggregated, which bounds the cost of a flood of denials.
///
/// Authenticated callers are keyed by the full request for up to [`AUTHENTICATED_ENTRIES`] entries, then by user for as many again.
/// Unauthenticated callers are keyed by address, up to twice [`UNAUTHENTICATED_ENTRIES`]. The rest is counted in one overflow entry.
#[derive(Debug, Default)]
pub struct EntryBuffer {
    known: BTreeMap<String, Entry>,
    unauthenticated: BTreeMap<String, Entry>,
}

/// Half the buffer capacity for authenticated callers. With [`UNAUTHENTICATED_ENTRIES`], and at most 3 KB per entry, 1.2 MB.
pub const AUTHENTICATED_ENTRIES: usize = 128;
/// Half the buffer capacity for unauthenticated callers.
pub const UNAUTHENTICATED_ENTRIES: usize = 64;

impl EntryBuffer {
    /// Buffers an entry, aggregating it if possible.
    pub fn put(&mut self, entry: Entry) {
        let entry = entry.bounded();
        let Entry { user, verb, api_group, resource, namespace, name, code, .. } = &entry;
        let (waiting, most, exact, caller) = if user.is_empty() {
            let host = entry.address.rsplit_once(':').map_or(entry.address.as_str(), |(host, _)| host);
            let exact = format!("{host} {code} {verb}");
            (&mut self.unauthenticated, UNAUTHENTICATED_ENTRIES, exact.clone(), exact)
        } else {
            let exact = format!("{user} {code} {verb} {api_group} {resource} {namespace} {name}");
            (&mut self.known, AUTHENTICATED_ENTRIES, exact, format!("{user} {code}"))
        };
        let has_room = |key: &String, most: usize| waiting.contains_key(key) || waiting.len() < most;
        let (key, entry) = if has_room(&exact, most) {
            (exact, entry)
        } else if has_room(&caller, most * 2) {
            let user = entry.user.clone();
            (caller, Entry { user, code: entry.code, ..entry.of_several() })
        } else {
            (String::new(), entry.of_several())
        };
        match waiting.get_mut(&key) {
            Some(like) => {
                like.count = like.count.saturating_add(entry.count);
                like.time = like.time.max(entry.time);
            }
            None => _ = waiting.insert(key, entry),
        }
    }

    /// Removes up to the given numbers of authenticated and unauthenticated entries, in key order.
    pub fn take(&mut self, known: usize, unauthenticated: usize) -> Vec<Entry> {
        let mut taken = Vec::new();
        for (waiting, most) in [(&mut self.known, known), (&mut self.unauthenticated, unauthenticated)] {
            for _ in 0..most {
                let Some((_, entry)) = waiting.pop_first() else { break };
                taken.push(entry);
            }
        }
        taken
    }

    /// The numbers of buffered entries: authenticated and unauthenticated.
    #[must_use]
    pub fn len(&self) -> (usize, usize) {
        (self.known.len(), self.unauthenticated.len())
    }

    /// Whether the buffer is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == (0, 0)
    }
}

#[cfg(test)]
mod tests;
