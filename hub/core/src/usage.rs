//! ⑦ Stores the usage records of datasets, which sum up the reads that agents report, and deletes the records with
//! their dataset.

use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::store::{Compare, KeyValue, Op, Txn, TxnOutcome};
use fluvial_kinds::kinds::{Dataset, Placement};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::usage::{Batch, PREFIX, Usage, prefix_of, records_readers};
use fluvial_raft::{Consistency, ListRequest, StoreError};
use futures::StreamExt as _;
use futures::future::BoxFuture;

use crate::objects::{Objects, PAGE, visit_all};
use crate::status::{ApiError, Subject};
use crate::stored::{MAX_ATTEMPTS, too_busy};

/// The number of concurrent writes. They share the store's group commits.
const PARALLEL: usize = 16;
/// The maximum number of records that are deleted in the same transaction as their dataset. [`collect_garbage`] deletes
/// the rest.
const DELETED_AT_ONCE: usize = 100;

/// Adds a cluster's batch to the records of its datasets. Reads of deleted datasets are dropped.
///
/// # Errors
/// If the store is unavailable. The batch can then safely be recorded again.
pub fn record<'a>(objects: &'a Objects, cluster: &'a str, batch: &'a Batch) -> BoxFuture<'a, Result<(), ApiError>> {
    Box::pin(async move {
        let mut was_read = BTreeMap::<&DatasetKey, bool>::new();
        for entry in &batch.entries {
            *was_read.entry(&entry.consumer.dataset).or_default() |= entry.counts.is_some();
        }
        let writes: Vec<_> = was_read.into_iter().map(|(of, read)| add(objects, cluster, batch, of, read)).collect();
        let outcomes: Vec<_> = futures::stream::iter(writes).buffer_unordered(PARALLEL).collect().await;
        outcomes.into_iter().collect()
    })
}

async fn add(objects: &Objects, cluster: &str, batch: &Batch, of: &DatasetKey, was_read: bool) -> Result<(), ApiError> {
    let key = prefix_of(&of.namespace, &of.name) + cluster;
    for _ in 0..MAX_ATTEMPTS {
        let found = match objects.get::<Dataset>(&of.namespace, &of.name, Consistency::Linearizable).await {
            // A dataset that cannot be decoded must not hold up the others.
            Err(error) if error.is_permanent() => None,
            found => found?.map(|stored| (stored.object.metadata, stored.revision)),
        };
        let Some((dataset, revision)) = found.filter(|(dataset, _)| dataset.uid == of.uid) else {
            return Ok(());
        };
        if !was_read && !expires_when_idle(objects, &dataset).await? {
            return Ok(());
        }
        let stored = objects.store.get(&key, Consistency::Stale).await?;
        let known = stored.as_ref().and_then(|kv| Usage::from_bytes(&kv.value)).filter(|usage| usage.uid == of.uid);
        let dataset_key = Dataset::INFO.key(&of.namespace, &of.name);
        let still_exists = known.is_none().then_some(Compare::UnchangedSince { key: dataset_key, revision });
        let mut usage = known.unwrap_or_else(|| Usage::new(&dataset, cluster));
        if !usage.add(&dataset, batch) {
            return Ok(());
        }
        let mut txn = match stored {
            Some(kv) => Txn::replace(kv.key, kv.mod_revision, usage.to_bytes()),
            None => Txn::create(&key, usage.to_bytes()),
        };
        txn.compares.extend(still_exists);
        if let TxnOutcome::Committed { .. } = objects.store.txn(txn).await? {
            return Ok(());
        }
    }
    Err(too_busy(Subject::new(&Dataset::INFO, &of.name)))
}

async fn expires_when_idle(objects: &Objects, dataset: &ObjectMeta) -> Result<bool, StoreError> {
    let (prefix, mut found) = (Placement::INFO.namespace_prefix(&dataset.namespace), false);
    visit_all(&*objects.store, &prefix, Consistency::Stale, |page| {
        let mut placements = page.iter().filter_map(|kv| Placement::from_bytes(&kv.value).ok());
        found |= placements.any(|it| it.spec.expire_after_idle.is_some() && it.spec.datasets.includes(dataset));
    })
    .await?;
    Ok(found)
}

/// The operations that delete a dataset's usage records, for the transaction that deletes the dataset.
pub(crate) async fn deletions(objects: &Objects, namespace: &str, name: &str) -> Result<Vec<Op>, StoreError> {
    let (prefix, limit) = (prefix_of(namespace, name), Some(DELETED_AT_ONCE));
    let request = ListRequest { prefix, limit, consistency: Consistency::Stale, ..ListRequest::default() };
    Ok(objects.store.list(request).await?.items.into_iter().map(|kv| Op::Delete { key: kv.key }).collect())
}

/// Deletes the usage records of datasets that are gone, and clears the list of readers of datasets that no longer
/// record readers.
pub(crate) async fn collect_garbage(objects: &Objects) -> Result<(), ApiError> {
    let mut request = ListRequest { prefix: PREFIX.to_owned(), ..ListRequest::page(PAGE) };
    loop {
        let page = objects.store.list(request.clone()).await?;
        request.after = page.items.last().map(|kv| kv.key.clone());
        for KeyValue { key, value, mod_revision, .. } in page.items {
            let Some(mut usage) = Usage::from_bytes(&value) else { continue };
            // A stale read is enough: a replica that has the record has seen the creation of its dataset.
            let owner = match objects.get::<Dataset>(&usage.namespace, &usage.dataset, Consistency::Stale).await {
                Err(error) if error.is_permanent() => continue,
                found => found?.map(|stored| stored.object.metadata).filter(|dataset| dataset.uid == usage.uid),
            };
            let txn = match owner {
                None => Txn::delete(key, mod_revision),
                Some(dataset) if usage.readers.is_empty() || records_readers(&dataset) => continue,
                Some(_) => {
                    usage.readers.clear();
                    Txn::replace(key, mod_revision, usage.to_bytes())
                }
            };
            objects.store.txn(txn).await?;
        }
        if !page.more {
            return Ok(());
        }
    }
}
