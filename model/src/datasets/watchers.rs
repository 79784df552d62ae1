//! ③ Decides which agents watch a dataset for changes. The dataset controller assigns this work, and followers read its
//! reports.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateStatus, MigratePlan};
use fluvial_kinds::uri::Uri;

use crate::protocol::desired::{Endpoint, WatchTask, WatchWork};
use crate::protocol::watch::Pace;
use crate::routing::route;

/// The inputs for planning watches: a dataset, its status in this reconcile, and the fleet's Storages and clusters.
pub(crate) struct Watchers<'a> {
    pub(crate) dataset: &'a Dataset,
    pub(crate) dataset_status: &'a DatasetStatus,
    pub(crate) storages: &'a BTreeMap<String, Storage>,
    pub(crate) clusters: &'a BTreeMap<String, Cluster>,
}

/// A copy that a follower updates.
pub(crate) struct Mirror<'a> {
    pub(crate) copy: &'a DatasetCopy,
    pub(crate) storage: &'a Storage,
    /// The cluster whose agent writes the copy.
    pub(crate) executor: &'a String,
}

impl<'a> Watchers<'a> {
    fn work(&self, request: String, task: WatchTask, sources: Vec<Endpoint>) -> WatchWork {
        WatchWork { dataset: self.dataset.work_key(), request, task, sources, mirrors: Vec::new() }
    }

    /// The cluster that watches the sources, which is the one that scanned them. `None` if the spec has changed since
    /// that scan, an engine serves the sources, or the cluster was removed.
    fn reader(&self) -> Option<String> {
        let is_scanned_directly = self.dataset_status.observed_generation == self.dataset.metadata.generation
            && !self.dataset_status.engines.iter().any(|engine| engine.source);
        self.dataset_status
            .source_cluster
            .clone()
            .filter(|cluster| is_scanned_directly && self.clusters.contains_key(cluster))
    }

    /// The watch on the sources that `is_wanted` selects. `None` if it selects none.
    fn of_sources(&self, name: &str, task: WatchTask, is_wanted: fn(&Endpoint) -> bool) -> Option<WatchWork> {
        let sources: Vec<_> = route::mount_endpoints(self.dataset).into_iter().filter(is_wanted).collect();
        (!sources.is_empty()).then(|| self.work(format!("{name}-{}", self.dataset.metadata.uid), task, sources))
    }

    /// The watch on the folders among the sources, which all followers share.
    pub(crate) fn folders(&self) -> Option<(String, WatchWork)> {
        self.reader().zip(self.of_sources("folders", WatchTask::Folders, |source| source.uri.is_folder()))
    }

    /// The work that reads the notification queues of the sources.
    pub(crate) fn queues(&self) -> Option<WatchWork> {
        self.of_sources("queues", WatchTask::Queues, Endpoint::has_queue)
    }

    /// The mirrors that a follower (a sync that keeps running) updates. `None` if one of them is gone.
    pub(crate) fn mirrors(&self, follower: &DataMigrate, status: &'a DataMigrateStatus) -> Option<Vec<Mirror<'a>>> {
        let mirror = |name: &str, plan: Option<&'a MigratePlan>| {
            let (storage, plan) = self.storages.get(name).zip(plan)?;
            let copy = self.dataset_status.homes.iter().find(|copy| copy.is_in(storage) && copy.uri == plan.to_uri)?;
            Some(Mirror { copy, storage, executor: &plan.executor })
        };
        if !follower.fans_out() {
            return Some(vec![mirror(follower.target()?, status.plan.as_ref())?]);
        }
        // A follower with several targets plans again in each round, and has no plans meanwhile. Take its mirrors from
        // the dataset's copies instead, so that polling goes on.
        let mirror_copies =
            self.dataset_status.homes.iter().filter(|copy| copy.mirror && !self.dataset.has_source_in(copy));
        let mut mirrors = Vec::new();
        for name in follower.targets() {
            let storage = self.storages.get(name)?;
            let count_before = mirrors.len();
            let copies_in_storage = mirror_copies.clone().filter(|copy| copy.is_in(storage));
            mirrors.extend(copies_in_storage.map(|copy| Mirror { copy, storage, executor: &copy.cluster }));
            // A target without a mirror is expected only if a cutover has made that mirror the source.
            if mirrors.len() == count_before && self.dataset.cutover().is_none_or(|cutover| cutover.storage != name) {
                return None;
            }
        }
        Some(mirrors)
    }

    /// The poll assignments of a follower, by cluster. `None` if the follower does not poll, or if the source or one of
    /// the mirrors cannot be polled.
    pub(crate) fn polls(
        &self,
        follower: &DataMigrate,
        status: &'a DataMigrateStatus,
    ) -> Option<BTreeMap<String, WatchWork>> {
        let poll_status = status.follow.as_ref()?.polls.as_ref()?;
        let pace =
            Pace { interval_seconds: follower.spec.follow?.interval_seconds, pass_seconds: poll_status.pass_seconds };
        let task = WatchTask::Poll { pace, quiet_seconds: poll_status.quiet_seconds };
        let new_poll =
            |sources| self.work(format!("poll-{}-{}", follower.metadata.uid, poll_status.after_pass), task, sources);
        let mut work_by_cluster = BTreeMap::from([(self.reader()?, new_poll(route::mount_endpoints(self.dataset)))]);
        for Mirror { copy, storage, executor } in self.mirrors(follower, status)? {
            if !self.clusters.contains_key(executor) {
                return None;
            }
            let uri = Uri::parse(&copy.uri).ok()?;
            let work = work_by_cluster.entry(executor.clone()).or_insert_with(|| new_poll(Vec::new()));
            work.mirrors.push(route::storage_endpoint(storage, uri));
        }
        Some(work_by_cluster)
    }
}
