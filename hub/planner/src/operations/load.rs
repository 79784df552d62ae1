//! ③⑧ DataLoad: in each cluster that caches the dataset, the agent prefetches the dataset's files.

use std::collections::BTreeMap;

use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_model::datasets::dataset_controller::rescan;
use fluvial_model::operations::load::{self, Inputs};
use fluvial_model::protocol::desired::Work;
use fluvial_model::routing::reads;

use super::dependencies;
use super::handler::{Handler, Plan, dataset_of};
use crate::context::PlannerContext;
use crate::informer::{InformerCache, Slots, assignments};

impl Handler for DataLoad {
    /// Gathers a load's inputs, chiefly the caches of its dataset, and has the model decide its next status and its
    /// assignments.
    async fn plan(&self, context: &PlannerContext, informer: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let dataset = dataset_of(context, self).await?;
        let dataset_status = dataset.as_ref().and_then(|stored| stored.object.status.as_ref());
        let version = dataset_status.and_then(|dataset_status| load::pinned_version(self, dataset_status).ok()?);
        let is_version_gone = dataset
            .as_ref()
            .zip(version.and_then(|version| version.root.parse().ok()))
            .is_some_and(|(stored, root)| reads::sources(&stored.object, &informer.storages, root).is_empty());
        // Find the caches that the load can fill: those assigned its version, in clusters that its namespace may use. A
        // load that names no version fills each cache's current version.
        let mut root_by_cluster = BTreeMap::new();
        let mut cache_reports = BTreeMap::new();
        for cache in dataset.iter().flat_map(|stored| informer.dataset_work.caches(&stored.object.metadata)) {
            let root = if self.spec.version.is_empty() {
                cache.root
            } else {
                version.and_then(|version| version.roots().find(|root| cache.holds(root)))
            };
            let is_granted = informer.boundary(&self.metadata).scope.may_use(cache.cluster, true);
            if !is_granted {
                continue;
            }
            let Some(root) = root else { continue };
            root_by_cluster.insert(cache.cluster.to_owned(), root.to_owned());
            cache_reports
                .extend(cache.report.map(|report| (cache.cluster.to_owned(), report.of_root(root).unwrap_or(report))));
        }

        // Collect the load's current assignments and reports, and let the model decide.
        let mut work_by_cluster = BTreeMap::new();
        let mut reports = BTreeMap::new();
        for load in assignments!(informer, &self.metadata.uid, Load) {
            work_by_cluster.insert(load.cluster.to_owned(), load.work.clone());
            reports.extend(load.report.map(|report| (load.cluster.to_owned(), report)));
        }
        let pending_scan =
            dataset_status.and_then(|dataset_status| rescan::pending_scan(dataset_status, &informer.clusters));
        let unreachable_clusters =
            informer.clusters.iter().filter(|(_, cluster)| cluster.state() == ClusterState::Unreachable);
        let next = load::step(&Inputs {
            operation: self,
            dataset: dataset.as_ref().map(|stored| &stored.object),
            clusters: &informer.clusters.keys().cloned().collect(),
            unreachable: &unreachable_clusters.map(|(name, _)| name.clone()).collect(),
            pending_scan: pending_scan.as_deref(),
            caches: &root_by_cluster,
            is_version_gone,
            cache_reports: &cache_reports,
            assigned: &work_by_cluster,
            reports: &reports,
            dependency_state: dependencies::dependency_state(informer, OperationKind::DataLoad, self).as_ref(),
            now: context.clock.now(),
        });
        let mut plan =
            Plan::new(Self { status: Some(next.status), ..self.clone() }).assign(next.assignments, Work::Load);
        // The step may ask for a scan of the dataset. The request is committed together with the load's status.
        if let Some((request, Stored { object: mut dataset, revision })) = next.rescan.zip(dataset) {
            dataset.metadata.annotations.insert(rescan::REQUESTED.to_owned(), request);
            plan.change.put(context, &dataset, Some(revision))?;
        }
        Ok(plan)
    }

    /// A load takes one concurrency slot in each cluster where it has not finished.
    fn slots(&self) -> Slots {
        let unfinished = self.status.iter().flat_map(|status| &status.clusters).filter(|load| !load.phase.is_final());
        Slots { clusters: unfinished.map(|load| load.cluster.clone()).collect(), route: Vec::new() }
    }
}
