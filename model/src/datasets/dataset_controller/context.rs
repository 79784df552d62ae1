//! ③⑧ The inputs and the plan that all steps of the dataset controller share.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::CacheReport;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountStatus};
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateVerify};
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use jiff::Timestamp;

use crate::caching::placement::Decision;
use crate::copies::overlaps::Registry;
use crate::engines::Runtime;
use crate::protocol::desired::{Work, WorkerNodes};
use crate::protocol::report::{Report, StoredReport};
use crate::routing::pricing::Prices;
use crate::routing::sites::Sites;
use crate::tenancy::residency::Scope;

/// The inputs for reconciling a dataset.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub dataset: &'a Dataset,
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub links: &'a BTreeMap<String, Link>,
    /// The Placements that choose the dataset, each with its decision.
    pub placements: &'a [(&'a Placement, &'a Decision)],
    /// Reports on this dataset's assignments, by cluster and assignment id.
    pub reports: &'a BTreeMap<(String, String), &'a StoredReport>,
    /// Names of unfinished migrations of the dataset.
    pub migrations: &'a [String],
    /// Names of the dataset's unfinished syncs, verifications and cutovers.
    pub syncs: &'a [String],
    /// The syncs that keep running and follow the dataset's sources.
    pub followers: &'a [&'a DataMigrate],
    /// The uids of the unfinished operations that are not paused, cancelled or being deleted. Only these may make the
    /// dataset's writers pause for a cutover.
    pub active: &'a [&'a str],
    /// The uids of the unfinished operations that are paused.
    pub paused: &'a [&'a str],
    /// The mounts of the dataset.
    pub mounts: &'a [&'a DatasetMount],
    /// The versions that unfinished jobs read.
    pub jobs: &'a [JobInput<'a>],
    /// The runtimes on the hub that have the dataset's name, in order of precedence.
    pub runtimes: &'a [&'a Runtime],
    /// The fleet's identity, the namespaces' grants, and the locations that may overlap a copy that is to be removed.
    pub registry: &'a Registry,
    pub now: Timestamp,
    /// The time that decides what is old enough to be deleted. It is earlier than `now` for a while after a clock jump.
    pub deletion_time: Timestamp,
}

impl<'a> Inputs<'a> {
    /// The clusters, folders and Storages that the dataset's namespace is allowed to use.
    pub(super) fn scope(&self) -> Scope<'a> {
        Scope::of(&self.registry.grants, &self.dataset.metadata)
    }

    /// The prices that apply to the dataset's caches.
    pub(super) fn prices(&self) -> Prices<'a> {
        let sites = Sites::new(self.dataset, self.storages, self.clusters);
        Prices { sites, links: self.links, verify: MigrateVerify::Checksum }
    }

    /// A cluster's last report on its cache of the dataset.
    pub(super) fn cache_report(&self, cluster: &str) -> Option<&'a CacheReport> {
        let stored = self.reports.get(&(cluster.to_owned(), self.dataset.work_key().cache_id()))?;
        if let Report::Cache(report) = &stored.report { Some(report) } else { None }
    }
}

/// A version that a job reads.
#[derive(Debug, Clone, Copy)]
pub struct JobInput<'a> {
    pub version: u64,
    /// The cluster whose pods mount the version. `None` for a job on a host, which has a DatasetMount instead.
    pub pods_in: Option<&'a str>,
}

/// The desired state after this reconcile.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DatasetStatus,
    /// Scan, cache and removal work, by cluster.
    pub assignments: BTreeSet<(String, WorkById)>,
    pub cache_locations: Vec<CacheLocation>,
    /// The status of each mount, by name.
    pub mounts: BTreeMap<String, DatasetMountStatus>,
}

/// Work ordered by its id, so that it can be kept in ordered sets.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkById(pub Work);

impl Eq for WorkById {}
impl PartialOrd for WorkById {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for WorkById {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.id().cmp(&other.0.id())
    }
}

/// A cluster's last report on an assignment.
pub(super) fn report<'a>(inputs: &Inputs<'a>, cluster: &str, work: &Work) -> Option<&'a Report> {
    inputs.reports.get(&(cluster.to_owned(), work.id())).map(|stored| &stored.report)
}

/// The node selection and per-node quota from a dataset's runtime.
#[derive(Clone, Default)]
pub(crate) struct Limits {
    pub(super) replicas: Option<u32>,
    pub(super) worker_nodes: Option<WorkerNodes>,
    pub(super) quota_bytes: Option<u64>,
}

impl Limits {
    /// The limits that a dataset's runtimes, node affinity and placement mode set for its cache.
    pub(super) fn of(dataset: &DatasetSpec) -> Self {
        let replicas = dataset.runtimes.iter().find_map(|runtime| runtime.replicas);
        let required_affinity = dataset.node_affinity.as_ref().and_then(|nodes| nodes.required.clone());
        // The Dataset's tolerations apply only if it selects its cache nodes by a replica count or a node affinity.
        // Otherwise the data is cached on whichever nodes the reading pods run.
        let selects_nodes = replicas.is_some() || required_affinity.is_some();
        let exclusive = replicas.is_some() && dataset.placement == "Exclusive";
        let worker_nodes = selects_nodes.then(|| WorkerNodes {
            required: required_affinity,
            tolerations: dataset.tolerations.clone(),
            exclusive,
        });
        let quota_bytes = dataset.runtimes.iter().find_map(|runtime| runtime.quota_bytes);
        Self { replicas: replicas.map(|replicas| u32::try_from(replicas).unwrap_or(0)), worker_nodes, quota_bytes }
    }
}

/// Sets a condition in the dataset's status, for the current generation and time.
pub(super) fn condition(
    inputs: &Inputs<'_>,
    status: &mut DatasetStatus,
    kind: &str,
    is: ConditionStatus,
    reason: &str,
    message: &str,
) {
    set_condition(
        &mut status.conditions,
        Condition {
            kind: kind.to_owned(),
            status: is,
            observed_generation: inputs.dataset.metadata.generation,
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_transition_time: inputs.now,
        },
    );
}

/// Sets a condition to false with the first few problems as its message, or removes it if there are none.
pub(super) fn show_problems(
    inputs: &Inputs<'_>,
    status: &mut DatasetStatus,
    kind: &str,
    reason: &str,
    problems: &[String],
) {
    const NAMED: usize = 5;
    if problems.is_empty() {
        status.conditions.retain(|condition| condition.kind != kind);
    } else {
        let message = problems[..problems.len().min(NAMED)].join("; ");
        condition(inputs, status, kind, ConditionStatus::False, reason, &message);
    }
}
