//! ③ The inputs that all steps of a DataProcess share.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use jiff::Timestamp;

use crate::operations::dependency::DependencyState;
use crate::protocol::desired::ProcessWork;
use crate::protocol::report::ProcessReport;
use crate::routing::ranking::Candidate;

/// The platform whose agents run processes directly, instead of in pods.
const HOST: &str = "host";

/// The inputs for reconciling a DataProcess.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataProcess,
    /// The existing datasets that the process names, by name. Those of other namespaces are under `NAMESPACE/NAME`.
    pub datasets: &'a BTreeMap<String, Dataset>,
    /// The datasets of other namespaces that the process names and may not read, as `NAMESPACE/NAME`.
    pub unshared: &'a BTreeSet<String>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub grants: &'a Grants,
    pub storages: &'a BTreeMap<String, Storage>,
    /// The candidate clusters, best first.
    pub ranked: &'a [Candidate],
    /// The cache assignments of these datasets, as pairs of dataset and cluster.
    pub caches: &'a BTreeSet<(String, String)>,
    /// The operation's own mounts.
    pub mounts: &'a [&'a DatasetMount],
    /// The write tokens that these mounts have reported, by dataset. A token changes with each write.
    pub write_tokens: &'a BTreeMap<String, String>,
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a ProcessWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a ProcessReport>,
    /// The state of the dependency, if the process runs after another operation.
    pub dependency_state: Option<&'a DependencyState>,
    pub now: Timestamp,
}

impl<'a> Inputs<'a> {
    /// The process's main dataset, if it exists.
    pub(super) fn dataset(&self) -> Option<&'a Dataset> {
        self.datasets.get(&self.operation.main_claim().dataset)
    }

    pub(super) fn is_cached(&self, dataset: &str, cluster: &str) -> bool {
        self.caches.contains(&(dataset.to_owned(), cluster.to_owned()))
    }
}

/// Whether a cluster runs jobs directly on its machines rather than in pods. That is assumed while its platform is
/// unknown.
pub(super) fn runs_jobs_on_hosts(cluster: &Cluster) -> bool {
    cluster.status.as_ref().is_none_or(|status| status.platform.is_empty() || status.platform == HOST)
}
