//! ① Describes and records the copies that stay in Storages when a dataset is deleted.

use fluvial_base::audit::Entry;
use fluvial_base::store::{Op, Txn, TxnOutcome};
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::status::orphan::{self, Orphan};
use fluvial_raft::store::{Consistency, StoreError};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;

use crate::audit::{AuditAction, Origin};
use crate::objects::{Objects, visit_all};
use crate::stored;

/// The maximum number of copies that a dataset's deletion records as orphans (copies without a dataset). The limit
/// keeps its transaction small enough.
const MAX_ORPHANS: usize = 256;

/// If `object` is a dataset, returns one line of text for each of its copies.
pub fn describe_copies(info: &KindInfo, object: &Value) -> Vec<String> {
    if info.kind != Dataset::INFO.kind {
        return Vec::new();
    }
    let homes = object.pointer("/status/homes");
    let homes = homes.and_then(|homes| Vec::<DatasetCopy>::deserialize(homes).ok()).unwrap_or_default();
    let line = |DatasetCopy { uri, storage, cluster, bytes, .. }| {
        let name = stored::meta(object, "name");
        let size = human_bytes(bytes);
        format!("a copy of dataset {name} stays at {uri} ({size}, Storage {storage}, cluster {cluster})")
    };
    homes.into_iter().map(line).collect()
}

/// Builds an audit entry for each copy that stays after a dataset is deleted. Unlike a response's warnings, these also
/// cover a dataset that is deleted with its owner or namespace.
pub(crate) fn audit(info: &KindInfo, object: &Value, now: Timestamp) -> Vec<Entry> {
    let entry = |line: String| {
        let namespace = stored::meta(object, "namespace").to_owned();
        let act = AuditAction { namespace, ..AuditAction::of_fleet("keep", "copies", stored::meta(object, "name")) };
        let mut entry = Origin::system("copies").entry(&act, 200, now);
        entry.add(&line);
        entry
    };
    describe_copies(info, object).into_iter().map(entry).collect()
}

/// Returns the writes that record a deleted dataset's copies as orphans, which are copies without a dataset. They
/// belong in the transaction that deletes `object`.
pub(crate) fn orphan_records(info: &KindInfo, object: &Value) -> Vec<Op> {
    if info.kind != Dataset::INFO.kind || object.pointer("/status/homes/0").is_none() {
        return Vec::new();
    }
    let orphans = Dataset::deserialize(object).map(|dataset| Orphan::left_by(&dataset)).unwrap_or_default();
    orphans.into_iter().take(MAX_ORPHANS).map(|(key, orphan)| Op::Put { key, value: orphan.to_bytes() }).collect()
}

/// Marks the copies that a terminating namespace's datasets left behind, which hides them from a later namespace of the
/// same name. Returns `false` if a write conflicts, leaving the rest unmarked.
pub(crate) async fn mark_namespace_deleted(objects: &Objects, namespace: &str) -> Result<bool, StoreError> {
    let mut writes = Vec::new();
    visit_all(&*objects.store, orphan::PREFIX, Consistency::Linearizable, |page| {
        writes.extend(page.into_iter().filter_map(|kv| {
            let orphan = Orphan::from_bytes(&kv.value)
                .filter(|orphan| orphan.namespace == namespace && !orphan.is_namespace_deleted)?;
            Some(Txn::replace(kv.key, kv.mod_revision, Orphan { is_namespace_deleted: true, ..orphan }.to_bytes()))
        }));
    })
    .await?;
    for txn in writes {
        if matches!(objects.store.txn(txn).await?, TxnOutcome::Conflict { .. }) {
            return Ok(false);
        }
    }
    Ok(true)
}
