//! ⑤ The operator's interface to its agent: hub calls and the status of the cluster's caches.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use fluvial_base::cache::{CacheReport, ClaimStates, ClaimedVersions};
use fluvial_base::reporting::problem::Problem;
use fluvial_kinds::kinds::data::dataset::EngineStatus;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::registration::operation::OperationRegistration;
use fluvial_macros::dyn_async;
use fluvial_model::protocol::desired::{CacheWork, WorkerNodes};
use futures::stream::BoxStream;
use serde_json::Value;
use thiserror::Error;

use crate::chart_settings::ChartSettings;

/// Namespace and name of an object.
pub type NamespacedName = (String, String);

/// The reports of the nodes that have cached anything of a dataset or fail to, by the node's name.
pub type NodeReports = Arc<BTreeMap<String, CacheReport>>;

/// Why the hub did not accept a registration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The refusal is permanent until a user changes something.
    #[error("the hub refuses it: {0}")]
    Final(String),
    /// The hub cannot accept the registration now, but may accept a retry.
    #[error("{0}")]
    Busy(String),
    #[error("the hub does not answer: {0}")]
    HubUnreachable(String),
}

/// A dataset's status in the cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DatasetState {
    /// The cache assignment, once the sources have been scanned.
    pub cache: Option<CacheWork>,
    /// What the cache holds.
    pub cache_report: Option<CacheReport>,
    pub node_reports: NodeReports,
    /// How many of the dataset's worker nodes are connected.
    pub workers: usize,
    /// The capacity of each of those nodes' caches, by the node's name.
    pub worker_capacities: BTreeMap<String, u64>,
    /// How many nodes have mounted the dataset for their pods.
    pub mounts: usize,
    /// The numbers of the versions that pods keep because they started with them.
    pub pod_pins: BTreeSet<u64>,
    /// Why the sources cannot be listed.
    pub problem: Option<Problem>,
    /// Whether a `pvc://` source is unreadable because no exporter, the pod that serves the claim's files, is
    /// connected.
    pub lacks_exporter: bool,
    /// The external engine that the hub assigned.
    pub engine: Option<EngineStatus>,
    /// The rules for the nodes that may be the engine's workers.
    pub engine_nodes: Option<WorkerNodes>,
}

impl DatasetState {
    /// Whether the hub placed the dataset in this cluster, as opposed to the cluster having registered it.
    pub(crate) fn is_placed_by_hub(&self) -> bool {
        self.cache.as_ref().is_some_and(|cache| !cache.own)
    }
}

/// What the operator knows about the PersistentVolumeClaims of one cached dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CacheClaims {
    pub states: ClaimStates,
    /// The versions that the hub no longer needs in this cluster, and that no pod uses.
    pub unused: ClaimedVersions,
    /// The versions that the hub must keep assigned; see [`DatasetState::pod_pins`].
    pub pod_pins: BTreeSet<u64>,
    /// Identifies the last rescan that was requested for a pod's missing `subPath`, or by a user on a Dataset that the
    /// hub placed in this cluster. A user's request on the cluster's own Dataset is sent with its registration instead.
    pub rescan_requested: String,
}

/// The external engines that may run in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnabledEngines {
    /// The cluster's name on the hub.
    pub cluster: String,
    pub names: BTreeSet<String>,
    /// Whether profiles and classes may be missing from `names`, because they have not been listed yet.
    pub incomplete: bool,
}

/// Fluid's status for a Dataset that it serves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FluidStatus {
    /// The Dataset's name in the cluster.
    pub name: String,
    /// The engine, such as `alluxio`.
    pub engine: String,
    /// Bytes in its cache.
    pub cached_bytes: u64,
}

/// What the operator needs from the agent that runs it.
#[dyn_async]
pub trait Agent: Send + Sync + 'static {
    /// Registers or updates a dataset on the hub. Returns its name there.
    async fn offer(&self, registration: &DatasetRegistration) -> Result<String, Refusal>;

    /// Registers or updates an operation on the hub. Returns its status.
    async fn operate(&self, registration: &OperationRegistration) -> Result<Value, Refusal>;

    /// Sends the cluster's full list of datasets and operations, the latter by their names on the hub. The hub
    /// deregisters the rest.
    async fn keep_offers(&self, names: &[NamespacedName], operations: &[NamespacedName]) -> Result<(), Refusal>;

    /// The status of each dataset that is assigned to the cluster, by its name on the hub. `None` before the first
    /// contact with a hub.
    fn dataset_states(&self) -> Option<BTreeMap<NamespacedName, DatasetState>>;

    /// Those of `paths` that the version with this root lacks. `None` if its manifest has not arrived yet.
    async fn missing_paths(&self, root: &str, paths: Vec<String>) -> Option<Vec<String>>;

    /// Records Fluid's status for the dataset with this name on the hub. The status is `None` if Fluid does not serve
    /// it.
    fn record_fluid_status(&self, dataset: NamespacedName, reported: Option<FluidStatus>);

    /// Records whether pods can mount the claims of each cache, by the id of its assignment.
    fn record_claims(&self, by_cache: HashMap<String, CacheClaims>);

    /// The external engines that may run in the cluster.
    fn engines(&self) -> EnabledEngines;

    /// Yields whenever [`Agent::dataset_states`] or [`Agent::engines`] may have changed.
    fn changes(&self) -> BoxStream<'static, ()>;

    /// Records, for each node, the scheduling rules that it fails.
    ///
    /// The node must not cache datasets with those rules. Rules are named by
    /// [`WorkerNodes::rule`](fluvial_model::protocol::desired::WorkerNodes::rule).
    fn record_unmet(&self, by_machine: HashMap<String, BTreeSet<String>>);

    /// The settings for sidecars, through which pods read on nodes without an agent. `None` if sidecars are not
    /// available.
    fn sidecar(&self) -> Option<Sidecar>;
}

/// What a sidecar needs to join the cluster's agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sidecar {
    /// The container image that contains the `fluvial` program.
    pub image: String,
    /// Configuration files, by name.
    pub given: BTreeMap<&'static str, String>,
    pub settings: Arc<ChartSettings>,
}
