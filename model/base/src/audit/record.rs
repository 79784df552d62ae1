//! ② Audit entries, and the records that chain them by hash.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;

use crate::manifest::hash::Digest;

/// The verb of a checkpoint record. Its name is the sequence number of the last pruned record, and its message is that
/// record's hash.
pub const CHECKPOINT: &str = "checkpoint";
/// The `resource` of checkpoint records.
pub const AUDIT_RESOURCE: &str = "audit";

/// Maximum bytes per string, so that caller input cannot fill the store. Names have at most 253.
pub const MAX_TEXT: usize = 256;
/// Maximum groups per record: as many as one certificate holds.
pub const MAX_GROUPS: usize = 32;

/// An audit event: a request that was served or denied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// When the request was handled, by the clock of the hub that handled it.
    pub time: Timestamp,
    /// The caller's identity, in the format of `certs::Identity::path`. It is `system:…` for the hub's components, and
    /// empty for a caller without a certificate.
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
    /// The record's number in the log, counted from 1.
    pub sequence: u64,
    /// The store revision after the audited change, or at the time of the append.
    pub revision: u64,
    pub entry: Entry,
    /// The hash of the previous record.
    pub previous: Hash,
    pub hash: Hash,
}

impl Entry {
    /// Ends the message of a request that was only a trial.
    pub const DRY_RUN: &str = "dry run";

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
            text.truncate(text.floor_char_boundary(MAX_TEXT));
        }
        self.groups.truncate(MAX_GROUPS);
        self.count = self.count.max(1);
        self
    }

    /// Appends text to the message.
    pub fn add(&mut self, message: &str) {
        if !self.message.is_empty() {
            self.message.push_str("; ");
        }
        self.message.push_str(message);
    }

    /// A copy of the entry without its details, for counting it together with different requests.
    pub(super) fn aggregated(&self) -> Self {
        let message = "further calls that are not listed individually".to_owned();
        Self { time: self.time, verb: "several".to_owned(), count: self.count, message, ..Self::default() }
    }
}

impl Record {
    /// Creates the record that follows the record whose head is `previous`.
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

    /// Builds the entry which records that all records up to and including `last` were pruned.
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

    /// The record's sequence number and hash.
    pub fn head(&self) -> Head {
        Head { sequence: self.sequence, hash: self.hash }
    }

    /// Computes the hash from the record's contents. It equals `hash` unless the record was changed.
    pub fn computed(&self) -> Hash {
        *blake3::hash(&self.canonical()).as_bytes()
    }

    /// Encodes the record, except for its own hash, as the bytes that are hashed. Strings are length-prefixed, so
    /// different records never have the same encoding.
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
        let mut push_text = |text: &str| {
            bytes.extend((text.len() as u64).to_be_bytes());
            bytes.extend(text.as_bytes());
        };
        push_text(user);
        push_text(&groups.len().to_string());
        groups.iter().for_each(|group| push_text(group));
        for part in [address, request, verb, api_group, resource, namespace, name, message] {
            push_text(part);
        }
        bytes.extend(u64::from(*code).to_be_bytes());
        bytes.extend(count.to_be_bytes());
        bytes
    }
}

/// The sequence number and hash of the last record in an audit log. Formatted as `SEQUENCE:HASH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    pub sequence: u64,
    pub hash: Hash,
}

impl Head {
    /// The head of an empty log.
    pub const START: Self = Self { sequence: 0, hash: GENESIS };
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.sequence, Digest::from_bytes(self.hash))
    }
}

impl FromStr for Head {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "\"{}\" is not a valid head of an audit log: expected SEQUENCE:HASH",
                crate::helpers::text::printable(text)
            )
        };
        let (sequence, hash) = text.trim().split_once(':').ok_or_else(wrong)?;
        let hash: Digest = hash.parse().map_err(|_| wrong())?;
        Ok(Self { sequence: sequence.parse().map_err(|_| wrong())?, hash: *hash.as_bytes() })
    }
}
