//! ③⑧ Keeps caches within the `cacheBytes` of their namespace, and writes the bytes in use into the status of Quotas.

use std::collections::BTreeMap;

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::identity::quota::{Quota, QuotaStatus};
use fluvial_model::datasets::dataset_controller::Plan;
use fluvial_model::datasets::quota::caches::{self, Inputs, Share, Shares};

use super::apply::Change;
use super::context::PlannerContext;
use super::informer::{CacheShares, DatasetName, InformerCache};

/// Reserves bytes for the caches in a dataset's plan, and limits the size of the caches that do not fit the quota.
pub(super) fn limit_caches(informer: &InformerCache, name: &DatasetName, dataset: &Dataset, plan: &mut Plan) {
    let Some(limit) = informer.quotas.limit(name.namespace(), |spec| spec.cache_bytes) else { return };
    let assigned = informer.dataset_work.caches(&dataset.metadata);
    let reports = &assigned.filter_map(|cache| Some((cache.cluster, cache.report?))).collect();
    let mounted = &informer.mounts_of(name).map(|at| at.value.spec.cluster.as_str()).collect();
    with_shares(informer, name.namespace(), |all| {
        let previous = &all.by_dataset.get(name).cloned().unwrap_or_default();
        let shares = caches::limit(&Inputs { limit, reserved: all.total, previous, reports, mounted }, plan);
        all.set(name, shares);
    });
}

/// Frees the cache bytes that a deleted dataset has reserved under its namespace's Quota.
pub(super) fn forget(informer: &InformerCache, name: &DatasetName) {
    if informer.quotas.limit(name.namespace(), |spec| spec.cache_bytes).is_some() {
        with_shares(informer, name.namespace(), |all| all.set(name, Shares::new()));
    }
}

/// Runs `work` on the record of how a namespace's cache quota is divided among its datasets, under a lock. On first
/// use, that record is built from the reports of the native caches.
fn with_shares<T>(informer: &InformerCache, namespace: &str, work: impl FnOnce(&mut CacheShares) -> T) -> T {
    let reported = || {
        let mut by_dataset = BTreeMap::<&str, Shares>::new();
        let mut namespace_shares = CacheShares::default();
        for (dataset, cluster, report) in informer.dataset_work.caches_in(namespace) {
            let native = report.filter(|report| report.engine.is_empty());
            by_dataset.entry(dataset).or_default().extend(native.map(|report| (cluster.to_owned(), Share::of(report))));
        }
        for (dataset, shares) in by_dataset {
            namespace_shares.set(&dataset.into(), shares);
        }
        namespace_shares
    };
    work(informer.quotas.caches().entry(namespace.to_owned()).or_insert_with(reported))
}

/// Queues the datasets whose caches are short of bytes if any bytes were freed, and updates the status of Quotas. A
/// failed write is left to the next tick.
pub(super) async fn tick(context: &PlannerContext, informer: &mut InformerCache) -> Result<(), ObjectError> {
    informer.quotas.planned.retain(|uid, _| informer.operations.exists(uid));
    for shares in informer.quotas.caches().values_mut() {
        if std::mem::take(&mut shares.has_freed) {
            informer.work_queue.datasets(shares.short.iter().cloned().collect());
        }
    }
    let mut quota_updates = Vec::new();
    for cached_quota in informer.quotas.all() {
        let spec = &cached_quota.value.spec;
        let namespace = &cached_quota.value.metadata.namespace;
        let storage_bytes = spec.storage_bytes.map(|_| informer.datasets.stored_by(namespace));
        let cache_bytes = spec.cache_bytes.map(|_| with_shares(informer, namespace, |shares| shares.total));
        let old_status = cached_quota.value.status.as_ref();
        let old_usage = old_status.map_or((None, None), |status| (status.storage_bytes, status.cache_bytes));
        if old_usage != (storage_bytes, cache_bytes) {
            let status = Some(QuotaStatus { storage_bytes, cache_bytes, ..old_status.cloned().unwrap_or_default() });
            quota_updates.push((Quota { status, ..cached_quota.value.clone() }, cached_quota.revision));
        }
    }
    for (quota, revision) in quota_updates {
        let mut change = Change::default();
        change.put(context, &quota, Some(revision))?;
        match change.commit(context).await {
            Err(error) if !error.is_permanent() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
