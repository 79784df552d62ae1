//! ② The key layout in etcd, and conversions of values and transactions.
//!
//! | key in etcd | content |
//! |---|---|
//! | PREFIX`data`KEY | the value of KEY |
//! | PREFIX`audit/NUMBER` | one transaction's audit entries, written by it; ordered by revision |
//! | PREFIX`meta/fleet` | the id of the fleet that owns the prefix |
//! | PREFIX`meta/compacted` | the revision before which hubs compact their history |
//! | PREFIX`meta/hubs/ID` | a live hub, under its lease |
//! | PREFIX`meta/removed/ID` | a removed hub, which cannot register again |
//! | PREFIX`meta/leader` | the leader, under its lease |
//!
//! Invariant: transactions keep the model's semantics, even where etcd treats missing keys differently.

use etcd_client as etcd;
use etcd_client::{CompareOp, GetOptions, PutOptions, ResponseHeader, TxnOp, TxnOpResponse};
use fluvial_base::audit;
use fluvial_base::store::{Compare, KeyValue, Op, Revision, Txn, prefix_end};
use fluvial_raft::store::StoreError;
use prost::Message as _;

/// The keys of one fleet.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    prefix: String,
    data: String,
}

/// The etcd keys from `start` up to, but not including, `end`.
pub(crate) struct KeyRange {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
}

/// A parsed key below the prefix.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Key<'a> {
    Data(&'a str),
    Audit,
    Fleet,
    Compacted,
    Hub(u64),
    Leader,
    /// Any other key, such as the mark of a removed hub.
    Other,
}

/// A transaction for etcd, with the sizes to report if it exceeds etcd's limits.
pub(crate) struct Write {
    pub txn: etcd::Txn,
    pub ops: usize,
    /// The size of the data keys, values and audit entries.
    pub bytes: usize,
}

impl Write {
    /// A transaction that runs `ops` if all `compares` hold. Its size in bytes is left at 0.
    pub fn new(compares: Vec<etcd::Compare>, ops: Vec<TxnOp>) -> Self {
        Self { ops: compares.len().max(ops.len()), bytes: 0, txn: etcd::Txn::new().when(compares).and_then(ops) }
    }
}

impl Keys {
    pub fn new(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), data: format!("{prefix}data") }
    }

    /// The etcd key under which the store's `key` is kept.
    pub fn data(&self, key: &str) -> Vec<u8> {
        format!("{}{key}", self.data).into()
    }

    /// The etcd key of the fleet's metadata item `name`.
    pub fn meta(&self, name: &str) -> Vec<u8> {
        format!("{}meta/{name}", self.prefix).into()
    }

    /// The etcd key of a live hub's entry.
    pub fn hub(&self, id: u64) -> Vec<u8> {
        self.meta(&format!("hubs/{id}"))
    }

    /// The etcd key that marks a hub as removed from the fleet.
    pub fn removed(&self, id: u64) -> Vec<u8> {
        self.meta(&format!("removed/{id}"))
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The range of all keys of the fleet.
    pub fn all(&self) -> KeyRange {
        range(&self.prefix)
    }

    /// The range of the metadata.
    pub fn all_meta(&self) -> KeyRange {
        range(&format!("{}meta/", self.prefix))
    }

    /// The range of the data.
    pub fn all_data(&self) -> KeyRange {
        range(&self.data)
    }

    /// Parses a key of this fleet.
    pub fn read<'a>(&self, key: &'a [u8]) -> Result<Key<'a>, StoreError> {
        let damaged = || StoreError::Corrupt { what: format!("the key {:?} in etcd", String::from_utf8_lossy(key)) };
        let text = std::str::from_utf8(key).map_err(|_| damaged())?;
        if let Some(key) = text.strip_prefix(&self.data) {
            return Ok(Key::Data(key));
        }
        if text.strip_prefix(&self.prefix).is_some_and(|rest| rest.starts_with("audit/")) {
            return Ok(Key::Audit);
        }
        Ok(match text.strip_prefix(&self.prefix).and_then(|rest| rest.strip_prefix("meta/")) {
            Some("fleet") => Key::Fleet,
            Some("compacted") => Key::Compacted,
            Some("leader") => Key::Leader,
            Some(other) => match other.strip_prefix("hubs/").and_then(|id| id.parse().ok()) {
                Some(id) => Key::Hub(id),
                None => Key::Other,
            },
            None => Key::Other,
        })
    }

    /// The range of the audit trail.
    pub fn all_audit(&self) -> KeyRange {
        range(&format!("{}audit/", self.prefix))
    }

    /// Converts `txn` to an etcd transaction. `number` must be unique, as it names the key for the audit entries. If a
    /// comparison fails, the response has the mod revision of each compared key.
    pub fn txn(&self, txn: &Txn, number: u128) -> Write {
        // Translate the comparisons. On failure, etcd reads each compared key, which shows the one that failed.
        let mut compares = Vec::with_capacity(txn.compares.len());
        let mut failure_reads = Vec::with_capacity(txn.compares.len());
        for condition in &txn.compares {
            let key = self.data(condition.key());
            match condition {
                Compare::Absent { .. } => compares.push(absent(key.clone())),
                Compare::UnchangedSince { revision, .. } => {
                    compares.push(unchanged(key.clone(), *revision));
                    if revision.0 == 0 {
                        // etcd gives a missing key the mod revision 0, so require separately that the key exists.
                        compares.push(present(key.clone()));
                    }
                }
            }
            failure_reads.push(keys_only(key));
        }

        // Translate the writes, and add one for the audit entries.
        let mut success_ops: Vec<_> = txn.ops.iter().map(|op| self.op(op)).collect();
        let op_bytes = |op: &Op| match op {
            Op::Put { key, value } => self.data.len() + key.len() + value.len(),
            Op::Delete { key } => self.data.len() + key.len(),
        };
        let mut bytes = txn.ops.iter().map(op_bytes).sum();
        if !txn.audit.is_empty() {
            let key = format!("{}audit/{number:032x}", self.prefix);
            let entries = encode_audit(txn.audit.clone());
            bytes += key.len() + entries.len();
            success_ops.push(put(key.into(), entries, 0));
        }
        if success_ops.is_empty() {
            // Without a read in the transaction, etcd would answer from this member's local state.
            success_ops.push(keys_only(self.meta("fleet")));
        }
        let write = Write::new(compares, success_ops);
        Write { txn: write.txn.or_else(failure_reads), ops: write.ops, bytes }
    }

    fn op(&self, op: &Op) -> TxnOp {
        match op {
            Op::Put { key, value } => put(self.data(key), value.clone(), 0),
            Op::Delete { key } => delete(self.data(key)),
        }
    }
}

/// The range of all keys that begin with `prefix`.
fn range(prefix: &str) -> KeyRange {
    // Every prefix begins with '/', so its key range always has an upper bound.
    KeyRange { start: prefix.to_owned().into(), end: prefix_end(prefix).unwrap_or_default() }
}

/// An operation that reads a key's revisions without its value.
fn keys_only(key: Vec<u8>) -> TxnOp {
    TxnOp::get(key, Some(GetOptions::new().with_keys_only()))
}

/// A comparison that holds if the key does not exist.
pub(crate) fn absent(key: Vec<u8>) -> etcd::Compare {
    etcd::Compare::create_revision(key, CompareOp::Equal, 0)
}

/// A comparison that holds if the key exists.
fn present(key: Vec<u8>) -> etcd::Compare {
    etcd::Compare::create_revision(key, CompareOp::Greater, 0)
}

/// A comparison that holds if the key's mod revision is `revision`; 0 means that it does not exist.
pub(crate) fn unchanged(key: Vec<u8>, revision: Revision) -> etcd::Compare {
    etcd::Compare::mod_revision(key, CompareOp::Equal, signed(revision))
}

/// A write of `key` that is attached to `lease`, or to no lease if that is 0.
pub(crate) fn put(key: Vec<u8>, value: impl Into<Vec<u8>>, lease: i64) -> TxnOp {
    TxnOp::put(key, value, Some(PutOptions::new().with_lease(lease)))
}

pub(crate) fn delete(key: Vec<u8>) -> TxnOp {
    TxnOp::delete(key, None)
}

/// Finds the first failed comparison from the responses of a refused transaction.
pub(crate) fn first_failed<'a>(compares: &'a [Compare], responses: &[TxnOpResponse]) -> Option<&'a Compare> {
    let mod_revision = |response: &TxnOpResponse| match response {
        TxnOpResponse::Get(range) => range.kvs().first().map(|kv| revision(kv.mod_revision())),
        _ => None,
    };
    let failed = compares.iter().zip(responses).find(|(compare, response)| !compare.holds(mod_revision(response)));
    failed.map(|(compare, _)| compare)
}

/// Encodes a transaction's audit entries in the Raft log's format.
fn encode_audit(audit: Vec<audit::Entry>) -> Vec<u8> {
    fluvial_proto::v1::Txn::from(Txn { audit, ..Txn::default() }).encode_to_vec()
}

/// Decodes a transaction's audit entries.
pub(crate) fn decode_audit(bytes: &[u8]) -> Result<Vec<audit::Entry>, StoreError> {
    let damaged = |_| StoreError::Corrupt { what: "an audit log record in etcd".into() };
    fluvial_proto::v1::Txn::decode(bytes).map(|txn| Txn::from(txn).audit).map_err(damaged)
}

/// Converts an etcd entry to the store's `KeyValue`. `key` is its key without the fleet's prefix.
pub(crate) fn key_value(key: &str, kv: &etcd::KeyValue) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: kv.value().to_vec(),
        create_revision: revision(kv.create_revision()),
        mod_revision: revision(kv.mod_revision()),
    }
}

/// Converts one of etcd's revisions, which are signed but never negative.
pub(crate) fn revision(number: i64) -> Revision {
    Revision(u64::try_from(number).unwrap_or(0))
}

/// Converts a revision to the signed number that etcd uses.
pub(crate) fn signed(revision: Revision) -> i64 {
    i64::try_from(revision.0).unwrap_or(i64::MAX)
}

/// Returns a response's header, or an error if it has none.
pub(crate) fn header(header: Option<&ResponseHeader>) -> Result<&ResponseHeader, StoreError> {
    header.ok_or_else(|| StoreError::unavailable("the etcd response has no revision"))
}

#[cfg(test)]
mod tests {
    use etcd_client::proto::{PbKeyValue, PbRangeResponse};

    use super::*;

    #[test]
    fn own_keys_round_trip_and_foreign_keys_are_rejected() {
        let keys = Keys::new("/fluvial/");
        assert_eq!(keys.read(&keys.data("/registry/a")).unwrap(), Key::Data("/registry/a"));
        assert_eq!(keys.read(&keys.data("ü")).unwrap(), Key::Data("ü"));
        assert_eq!(keys.read(&keys.hub(7)).unwrap(), Key::Hub(7));
        assert_eq!(keys.read(&keys.meta("leader")).unwrap(), Key::Leader);
        assert_eq!(keys.read(b"/fluvial/meta/hubs/x").unwrap(), Key::Other);
        assert!(keys.read(&[b"/fluvial/data".as_slice(), &[0xff]].concat()).is_err());
        let KeyRange { start: from, end: to } = keys.all();
        assert!(from <= keys.data("") && keys.meta("x") < to && b"/fluvial1".as_slice() >= to.as_slice());
        let KeyRange { start: from, end: to } = keys.all_data();
        assert!(!(from..to).contains(&keys.meta("leader")));
    }

    #[test]
    fn a_compare_with_revision_0_holds_for_no_key() {
        let txn = Txn::replace("a", Revision(0), vec![]);
        assert_eq!(Keys::new("/f/").txn(&txn, 1).ops, 2);
    }

    #[test]
    fn the_first_compare_that_fails_is_named() {
        let compares = [
            Compare::UnchangedSince { key: "a".into(), revision: Revision(5) },
            Compare::UnchangedSince { key: "b".into(), revision: Revision(5) },
            Compare::Absent { key: "c".into() },
        ];
        let found = |mod_revision: i64| {
            let kvs = vec![PbKeyValue { mod_revision, ..PbKeyValue::default() }];
            TxnOpResponse::Get(etcd::GetResponse(PbRangeResponse { kvs, ..PbRangeResponse::default() }))
        };
        let failed = first_failed(&compares, &[found(5), found(6), found(1)]);
        assert_eq!(failed.map(Compare::key), Some("b"));
        let failed = first_failed(&compares, &[found(5), found(5), found(1)]);
        assert_eq!(failed.map(Compare::key), Some("c"));
    }
}
