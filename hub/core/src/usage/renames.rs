//! ⑦ Records which dataset has replaced a renamed one, so that its usage, and the reads that agents report only later,
//! reach the new name.

use fluvial_base::cache::DatasetKey;
use fluvial_base::store::{Op, Revision, Txn};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_raft::store::{Consistency, ListRequest, StoreError};

use crate::objects::{ObjectError, Objects, PAGE};

/// The key prefix of rename records. Each key ends in the old dataset's uid, and its value names the new dataset.
const PREFIX: &str = "/renames/";
/// The longest chain of renames that is followed. Older renames in a longer chain are forgotten.
const MAX_RENAMES: usize = 16;

/// The write that makes `to` inherit the usage of `from`, once `from` is deleted.
pub fn record_rename(from: &ObjectMeta, to: &ObjectMeta) -> Op {
    let successor = DatasetKey { namespace: to.namespace.clone(), name: to.name.clone(), uid: to.uid.clone() };
    Op::Put { key: format!("{PREFIX}{}", from.uid), value: serde_json::json!(successor).to_string().into_bytes() }
}

/// Returns the dataset that replaced the dataset with this uid in a rename, if any.
///
/// The read is stale, so read the old dataset first: a replica that has seen its deletion also has the record of the
/// rename.
pub(super) async fn successor(objects: &Objects, uid: &str) -> Result<Option<DatasetKey>, StoreError> {
    let stored = objects.store.get(&format!("{PREFIX}{uid}"), Consistency::Stale).await?;
    Ok(stored.and_then(|kv| serde_json::from_slice(&kv.value).ok()))
}

/// Follows a dataset through its renames, and returns its current metadata and revision. Returns `None` if it was
/// deleted.
pub(super) async fn resolve(
    objects: &Objects,
    mut dataset: DatasetKey,
    consistency: Consistency,
) -> Result<Option<(ObjectMeta, Revision)>, ObjectError> {
    for _ in 0..=MAX_RENAMES {
        let stored_dataset = objects.get::<Dataset>(&dataset.namespace, &dataset.name, consistency).await?;
        if let Some(stored) = stored_dataset.filter(|stored| stored.object.metadata.uid == dataset.uid) {
            return Ok(Some((stored.object.metadata, stored.revision)));
        }
        let renamed_key = successor(objects, &dataset.uid).await;
        let Some(renamed_key) = renamed_key.map_err(|source| ObjectError::Store { key: PREFIX.to_owned(), source })?
        else {
            break;
        };
        dataset = renamed_key;
    }
    Ok(None)
}

/// Deletes the records that lead to no dataset any more.
pub(super) async fn collect_garbage(objects: &Objects) -> Result<(), StoreError> {
    let mut request = ListRequest { prefix: PREFIX.to_owned(), ..ListRequest::page(PAGE) };
    loop {
        let page = objects.store.list(request.clone()).await?;
        request.after = page.items.last().map(|kv| kv.key.clone());
        for kv in page.items {
            let Ok(successor) = serde_json::from_slice(&kv.value) else { continue };
            if matches!(resolve(objects, successor, Consistency::Stale).await, Ok(None)) {
                objects.store.txn(Txn::delete(kv.key, kv.mod_revision)).await?;
            }
        }
        if !page.more {
            return Ok(());
        }
    }
}
