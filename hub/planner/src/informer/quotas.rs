//! The Quotas, and the bytes that the leader has reserved under them.
//!
//! A reservation is recorded here as soon as it is decided, so that the next decision sees it before the watch delivers
//! it. A new leader rebuilds the reservations from the assignments and reports. Namespaces without a limit on bytes
//! have no reservations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_kinds::kinds::identity::quota::{Quota, QuotaSpec};
use fluvial_model::datasets::quota::Limit;
use fluvial_model::datasets::quota::caches::Shares;

use super::entry::Revisioned;
use super::names::DatasetName;

/// How a namespace's `cacheBytes` are divided among its datasets.
#[derive(Debug, Default)]
pub(crate) struct CacheShares {
    pub(crate) by_dataset: BTreeMap<DatasetName, Shares>,
    pub(crate) total: u64,
    /// The datasets whose caches need more bytes than they were given.
    pub(crate) short: BTreeSet<DatasetName>,
    /// Whether a share has shrunk since the datasets in `short` were last queued.
    pub(crate) has_freed: bool,
}

impl CacheShares {
    /// Replaces the cache bytes that a dataset has reserved under its namespace's Quota. Also updates the total,
    /// whether the dataset needs more, and whether bytes were freed.
    pub(crate) fn set(&mut self, dataset: &DatasetName, shares: Shares) {
        let sum = |shares: &Shares| shares.values().map(|share| share.bytes).sum::<u64>();
        let old_bytes = self.by_dataset.remove(dataset).as_ref().map_or(0, sum);
        let new_bytes = sum(&shares);
        self.total = self.total.saturating_sub(old_bytes).saturating_add(new_bytes);
        self.has_freed |= new_bytes < old_bytes;
        if shares.values().any(|share| share.is_short) {
            self.short.insert(dataset.clone());
        } else {
            self.short.remove(dataset);
        }
        if !shares.is_empty() {
            self.by_dataset.insert(dataset.clone(), shares);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Quotas {
    /// The Quotas, by namespace and name.
    known: BTreeMap<String, BTreeMap<String, Revisioned<Quota>>>,
    /// The cache shares of each namespace. Behind a mutex because datasets are reconciled concurrently, and each takes
    /// its shares in one step.
    caches: Mutex<BTreeMap<String, CacheShares>>,
    /// The bytes in Storages that each operation's latest plan has reserved, by the operation's uid.
    pub(crate) planned: BTreeMap<String, u64>,
}

impl Quotas {
    /// Records a Quota or its deletion. Returns whether the namespace's limit on caches has changed.
    pub(super) fn set(&mut self, namespace: &str, name: &str, quota: Option<Revisioned<Quota>>) -> bool {
        let cache_bytes = |quotas: &Self| quotas.limit(namespace, |spec| spec.cache_bytes).map(|limit| limit.bytes);
        let old_limit = cache_bytes(self);
        let namespace_quotas = self.known.entry(namespace.to_owned()).or_default();
        namespace_quotas.remove(name);
        namespace_quotas.extend(quota.map(|quota| (name.to_owned(), quota)));
        if namespace_quotas.is_empty() {
            self.known.remove(namespace);
        }
        let new_limit = cache_bytes(self);
        if new_limit.is_none() {
            self.caches().remove(namespace);
        }
        old_limit != new_limit
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Revisioned<Quota>> {
        self.known.values().flat_map(BTreeMap::values)
    }

    /// The lowest limit that any Quota of the namespace sets in `field`, or `None` if none sets one.
    pub(crate) fn limit(&self, namespace: &str, field: fn(&QuotaSpec) -> Option<u64>) -> Option<Limit<'_>> {
        Limit::lowest(self.known.get(namespace)?.values().map(|at| &at.value), field)
    }

    pub(crate) fn caches(&self) -> MutexGuard<'_, BTreeMap<String, CacheShares>> {
        self.caches.locked()
    }
}
