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

mod record;
mod verify;

pub use self::record::{AUDIT_RESOURCE, CHECKPOINT, Entry, GENESIS, Hash, Head, MAX_GROUPS, MAX_TEXT, Record};
pub use self::verify::{Fault, Verifier};

use std::collections::BTreeMap;

/// Maximum number of records kept: 400 MB at about 400 bytes each.
pub const MAX_RECORDS: u64 = 1_000_000;
/// How long records are kept, in seconds: 90 days.
pub const MAX_AGE_SECONDS: i64 = 90 * 24 * 3600;
/// Old records are pruned after every this many appends. One pruning removes at most twice as many, so the log shrinks
/// faster than it grows, and a write is not delayed for long.
pub const PRUNE_INTERVAL: u64 = 1000;

/// A buffer of entries to append. Similar entries are aggregated, which bounds the cost of a flood of denials.
///
/// Requests of authenticated callers are aggregated by the full request, up to [`AUTHENTICATED_ENTRIES`] entries, and
/// then by user, up to as many again. Requests of unauthenticated callers are aggregated by address, up to twice
/// [`UNAUTHENTICATED_ENTRIES`] entries. All further requests are counted in one overflow entry.
#[derive(Debug, Default)]
pub struct EntryBuffer {
    known: BTreeMap<String, Entry>,
    unauthenticated: BTreeMap<String, Entry>,
}

/// How many distinct requests of authenticated callers are buffered. As many entries again may aggregate further
/// requests by user.
///
/// With [`UNAUTHENTICATED_ENTRIES`] and at most 3 KB per entry, this limits the buffer to 1.2 MB.
pub const AUTHENTICATED_ENTRIES: usize = 128;
/// Half the buffer capacity for unauthenticated callers.
pub const UNAUTHENTICATED_ENTRIES: usize = 64;

impl EntryBuffer {
    /// Buffers an entry, or adds its count to a similar one. As the buffer fills, entries are aggregated more coarsely:
    /// by request, then by caller, and finally in one overflow entry.
    pub fn put(&mut self, entry: Entry) {
        let entry = entry.bounded();
        let Entry { user, verb, api_group, resource, namespace, name, code, .. } = &entry;
        // Choose the buffer, and a fine and a coarse key. An unauthenticated caller is identified by its host.
        let (buffered, max, request_key, caller_key) = if user.is_empty() {
            let host = entry.address.rsplit_once(':').map_or(entry.address.as_str(), |(host, _)| host);
            let request_key = format!("{host} {code} {verb}");
            (&mut self.unauthenticated, UNAUTHENTICATED_ENTRIES, request_key.clone(), request_key)
        } else {
            let is_dry_run = entry.message.ends_with(Entry::DRY_RUN);
            let request_key = format!("{user} {code} {verb} {api_group} {resource} {namespace} {name} {is_dry_run}");
            (&mut self.known, AUTHENTICATED_ENTRIES, request_key, format!("{user} {code}"))
        };
        let has_room = |key: &String, max: usize| buffered.contains_key(key) || buffered.len() < max;
        let (key, entry) = if has_room(&request_key, max) {
            (request_key, entry)
        } else if has_room(&caller_key, max * 2) {
            let user = entry.user.clone();
            (caller_key, Entry { user, code: entry.code, ..entry.aggregated() })
        } else {
            // The empty key is that of the overflow entry.
            (String::new(), entry.aggregated())
        };
        match buffered.get_mut(&key) {
            Some(similar) => {
                similar.count = similar.count.saturating_add(entry.count);
                similar.time = similar.time.max(entry.time);
            }
            None => _ = buffered.insert(key, entry),
        }
    }

    /// Removes up to the given numbers of authenticated and unauthenticated entries, in key order.
    pub fn take(&mut self, known: usize, unauthenticated: usize) -> Vec<Entry> {
        let mut taken = Vec::new();
        for (waiting, max) in [(&mut self.known, known), (&mut self.unauthenticated, unauthenticated)] {
            for _ in 0..max {
                let Some((_, entry)) = waiting.pop_first() else { break };
                taken.push(entry);
            }
        }
        taken
    }

    /// The numbers of buffered entries: authenticated and unauthenticated.
    pub fn len(&self) -> (usize, usize) {
        (self.known.len(), self.unauthenticated.len())
    }

    /// Whether the buffer is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == (0, 0)
    }
}

#[cfg(test)]
mod tests;
