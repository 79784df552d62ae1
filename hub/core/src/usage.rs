//! ⑦ Stores the usage records of datasets, which sum up the reads that agents report. The records follow a dataset
//! that is renamed, and are deleted with it.

mod renames;

use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::store::{Compare, KeyValue, Op, Txn, TxnOutcome};
use fluvial_base::usage::Batch;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::usage::{PREFIX, Usage, prefix_of, records_readers};
use fluvial_raft::store::{Consistency, ListRequest, StoreError};
use futures::StreamExt as _;
use futures::future::BoxFuture;

pub use self::renames::record_rename;
use crate::objects::{Objects, PAGE, visit_all};
use crate::status::{ApiError, Subject};
use crate::stored::{MAX_ATTEMPTS, too_busy};

/// The number of concurrent writes. They share the store's group commits.
const PARALLEL: usize = 16;
/// The maximum number of records that are deleted in the same transaction as their dataset. [`collect_garbage`] deletes
/// the rest.
const DELETED_AT_ONCE: usize = 100;

/// Adds a cluster's batch of reads to the datasets' usage records. Reads of deleted datasets are dropped.
///
/// # Errors
/// If the store is unavailable. The batch can then safely be recorded again.
pub fn record<'a>(objects: &'a Objects, cluster: &'a str, batch: &'a Batch) -> BoxFuture<'a, Result<(), ApiError>> {
    Box::pin(async move {
        let mut was_read = BTreeMap::<&DatasetKey, bool>::new();
        for entry in &batch.entries {
            *was_read.entry(&entry.consumer.dataset).or_default() |= entry.has_counts();
        }
        let writes: Vec<_> =
            was_read.into_iter().map(|(dataset, read)| add(objects, cluster, batch, dataset, read)).collect();
        let outcomes: Vec<_> = futures::stream::iter(writes).buffer_unordered(PARALLEL).collect().await;
        outcomes.into_iter().collect()
    })
}

/// Adds a batch to the usage record of one dataset in one cluster, following renames, and retries after a conflict.
/// `was_read` is false if no entry for the dataset has counts of reads or of a cache.
async fn add(
    objects: &Objects,
    cluster: &str,
    batch: &Batch,
    reported_key: &DatasetKey,
    was_read: bool,
) -> Result<(), ApiError> {
    for _ in 0..MAX_ATTEMPTS {
        let resolved_dataset = match renames::resolve(objects, reported_key.clone(), Consistency::Linearizable).await {
            // A dataset that cannot be decoded must not hold up the others.
            Err(error) if error.is_permanent() => None,
            resolved_dataset => resolved_dataset?,
        };
        let Some((dataset, revision)) = resolved_dataset else { return Ok(()) };

        // Without reads, an entry matters only to a Placement that expires when its dataset is idle.
        if !was_read && !expires_when_idle(objects, &dataset).await? {
            return Ok(());
        }
        if dataset.uid != reported_key.uid {
            // The dataset was renamed. Move its records to the new name first, because they may already include this
            // batch, which must not be counted twice.
            Box::pin(settle_all(objects, prefix_of(&reported_key.namespace, &reported_key.name))).await?;
        }
        let key = prefix_of(&dataset.namespace, &dataset.name) + cluster;
        let stored_record = objects.store.get(&key, Consistency::Stale).await?;
        let stored_usage = stored_record.as_ref().and_then(|kv| Usage::from_bytes(&kv.value));
        if let Some(record) = &stored_record
            && stored_usage.as_ref().is_some_and(|usage| usage.uid != dataset.uid)
        {
            // The record belongs to an earlier dataset of this name. If that dataset was renamed, move the record to it
            // before the key is overwritten.
            Box::pin(settle(objects, record)).await?;
        }

        // Add the batch. A new record is created only if its dataset has not changed meanwhile.
        let stored_usage = stored_usage.filter(|usage| usage.uid == dataset.uid);
        let dataset_key = Dataset::INFO.key(&dataset.namespace, &dataset.name);
        let dataset_precondition =
            stored_usage.is_none().then_some(Compare::UnchangedSince { key: dataset_key, revision });
        let mut usage = stored_usage.unwrap_or_else(|| Usage::new(&dataset, cluster));
        if !usage.add(&dataset, &reported_key.uid, batch) {
            return Ok(());
        }
        let mut txn = writing(&key, stored_record, &usage);
        txn.compares.extend(dataset_precondition);
        if let TxnOutcome::Committed { .. } = objects.store.txn(txn).await? {
            return Ok(());
        }
    }
    Err(too_busy(Subject::new(&Dataset::INFO, &reported_key.name)))
}

/// Whether a Placement with `expireAfterIdle` selects the dataset.
async fn expires_when_idle(objects: &Objects, dataset: &ObjectMeta) -> Result<bool, StoreError> {
    let prefix = Placement::INFO.namespace_prefix(&dataset.namespace);
    let mut is_selected = false;
    visit_all(&*objects.store, &prefix, Consistency::Stale, |page| {
        let mut placements = page.iter().filter_map(|kv| Placement::from_bytes(&kv.value).ok());
        is_selected |= placements
            .any(|placement| placement.spec.expire_after_idle.is_some() && placement.spec.datasets.includes(dataset));
    })
    .await?;
    Ok(is_selected)
}

/// The operations that delete a dataset's usage records, for the transaction that deletes the dataset. The records of
/// a renamed dataset stay until [`settle_dataset`] moves them.
pub(crate) async fn deletions(
    objects: &Objects,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<Vec<Op>, StoreError> {
    if renames::successor(objects, uid).await?.is_some() {
        return Ok(Vec::new());
    }
    let prefix = prefix_of(namespace, name);
    let request =
        ListRequest { prefix, limit: Some(DELETED_AT_ONCE), consistency: Consistency::Stale, ..ListRequest::default() };
    let is_own = |kv: &KeyValue| Usage::from_bytes(&kv.value).is_none_or(|usage| usage.uid == uid);
    let records = objects.store.list(request).await?.items;
    Ok(records.into_iter().filter(is_own).map(|kv| Op::Delete { key: kv.key }).collect())
}

/// Moves the usage records of a dataset that was just deleted to its new name, if it was renamed. A failure is only
/// logged, because [`collect_garbage`] moves them later.
pub(crate) async fn settle_dataset(objects: &Objects, namespace: &str, name: &str, uid: &str) {
    if matches!(renames::successor(objects, uid).await, Ok(Some(_)))
        && let Err(error) = settle_all(objects, prefix_of(namespace, name)).await
    {
        tracing::debug!(namespace, name, %error, "cannot move the usage of a renamed dataset yet");
    }
}

/// Deletes or moves the usage records of deleted and renamed datasets, and forgets the renames that lead to no dataset.
pub(crate) async fn collect_garbage(objects: &Objects) -> Result<(), ApiError> {
    Box::pin(settle_all(objects, PREFIX.to_owned())).await?;
    Ok(renames::collect_garbage(objects).await?)
}

/// Brings every usage record under `prefix` into line with its dataset: deletes it, moves it or clears its readers, as
/// `settle` decides.
async fn settle_all(objects: &Objects, prefix: String) -> Result<(), ApiError> {
    let mut request = ListRequest { prefix, ..ListRequest::page(PAGE) };
    loop {
        let page = objects.store.list(request.clone()).await?;
        request.after = page.items.last().map(|kv| kv.key.clone());
        for record in &page.items {
            settle(objects, record).await?;
        }
        if !page.more {
            return Ok(());
        }
    }
}

/// Brings one usage record into line with its dataset. Deletes it if the dataset is gone, moves it after a rename, and
/// clears its readers if the dataset no longer records them.
///
/// A conflicting write leaves the record unchanged.
async fn settle(objects: &Objects, record: &KeyValue) -> Result<(), ApiError> {
    let Some(mut usage) = Usage::from_bytes(&record.value) else { return Ok(()) };
    let dataset_key =
        DatasetKey { namespace: usage.namespace.clone(), name: usage.dataset.clone(), uid: usage.uid.clone() };
    // A stale read is enough: a replica that has the record has seen the creation of its dataset.
    let owner = match renames::resolve(objects, dataset_key, Consistency::Stale).await {
        Err(error) if error.is_permanent() => return Ok(()),
        found => found?.map(|(dataset, _)| dataset),
    };
    let txn = match owner {
        None => Txn::delete(record.key.clone(), record.mod_revision),
        Some(dataset) if dataset.uid != usage.uid => {
            let Some(txn) = moving(objects, record, usage, &dataset).await? else { return Ok(()) };
            txn
        }
        Some(dataset) if usage.readers.is_empty() || records_readers(&dataset) => return Ok(()),
        Some(_) => {
            usage.readers.clear();
            Txn::replace(record.key.clone(), record.mod_revision, usage.to_bytes())
        }
    };
    objects.store.txn(txn).await?;
    Ok(())
}

/// Builds the transaction that merges `earlier_usage`, stored in `record`, into the record of `renamed_dataset`.
/// Returns `None` while another dataset's record occupies that key.
async fn moving(
    objects: &Objects,
    record: &KeyValue,
    earlier_usage: Usage,
    renamed_dataset: &ObjectMeta,
) -> Result<Option<Txn>, StoreError> {
    let key = prefix_of(&renamed_dataset.namespace, &renamed_dataset.name) + &earlier_usage.cluster;
    let mut usage = Usage::new(renamed_dataset, &earlier_usage.cluster);

    // If the new dataset has the same name, the record is replaced in place.
    if key == record.key {
        usage.inherit(earlier_usage);
        return Ok(Some(Txn::replace(key, record.mod_revision, usage.to_bytes())));
    }
    let target_record = objects.store.get(&key, Consistency::Stale).await?;
    let mut usage = target_record.as_ref().and_then(|kv| Usage::from_bytes(&kv.value)).unwrap_or(usage);
    usage.inherit(earlier_usage);
    let mut txn = writing(&key, target_record, &usage);
    txn.compares.push(Compare::UnchangedSince { key: record.key.clone(), revision: record.mod_revision });
    txn.ops.push(Op::Delete { key: record.key.clone() });
    Ok((usage.uid == renamed_dataset.uid).then_some(txn))
}

/// The transaction that stores `usage` at `key`, provided that the key is still as it was read in `stored`.
fn writing(key: &str, stored: Option<KeyValue>, usage: &Usage) -> Txn {
    match stored {
        Some(kv) => Txn::replace(kv.key, kv.mod_revision, usage.to_bytes()),
        None => Txn::create(key, usage.to_bytes()),
    }
}
