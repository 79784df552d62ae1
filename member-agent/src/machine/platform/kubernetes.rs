//! Kubernetes integration: the agent's interface to the operator, and access to the cluster's Secrets. An in-cluster
//! agent belongs to an [`installation`], whose nodes join through its [`gate`].
//!
//! Invariants: whatever the hub asks for, a cluster Secret is used only for the exact endpoints that a local Dataset or
//! DataMigrate uses it for; it is read on demand, cached briefly, and not persisted here.

mod engines;
mod fluid;
pub mod gate;
pub mod installation;
mod missing_roles;
mod pods;
mod probe;
mod process;
mod receivers;
mod secret_cache;
mod secrets;
mod uninstall;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::fleet::cluster::ControlPlane;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::registration::operation::OperationRegistration;
use fluvial_kinds::resource::Resource;
use fluvial_kinds::uri::Uri;
use fluvial_macros::dyn_async;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{PodPins, Report};
use fluvial_operator::agent::{
    Agent, CacheClaims, DatasetState, EnabledEngines, FluidStatus, NamespacedName, NodeReports, Refusal, Sidecar,
};
use fluvial_operator::chart_settings::ChartSettings;
use fluvial_operator::engines::EnginePods;
use fluvial_operator::{Service, crd, webhook};
use fluvial_proto::v1::{Offered, OfferedName, Offering, OperationOffering};
use fluvial_transfer::records::blocks::BlockStore;
use futures::stream::{BoxStream, StreamExt as _};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DynamicObject, ListParams};
use kube::{Client, Config};
use serde_json::Value;
use tokio::sync::{OnceCell, watch};
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;

use self::installation::{Installation, MEMBER};
use self::secret_cache::SecretCache;
use crate::machine::csi::DRIVER;
use crate::state::blocks::{self, HubLink};
use crate::state::ledger::{Entry, Ledger};
use crate::state::paths;
use crate::state::workers::{Unmet, Workers};

/// Delay before restarting a failed operator.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Poll interval for cleanup while the cluster leaves the fleet.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for the hub to release the cluster before the agent uninstalls itself.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(40);
/// Marker file in the data directory: the cluster is leaving the fleet.
const LEAVING: &str = "leaving";

/// How the cluster's API server is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiServer {
    /// As the pod's service account.
    InCluster,
    Kubeconfig(PathBuf),
}

/// Configuration for managing a Kubernetes cluster's Datasets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    pub api_server: ApiServer,
    /// The pod admission webhook, if enabled.
    pub webhook: Option<webhook::Config>,
    /// Whether the agent runs in-cluster, installed from `fluvial member manifest`.
    pub installed: bool,
    /// The sidecar image for reader pods on nodes without an agent.
    pub sidecar_image: Option<String>,
    pub chart_settings: ChartSettings,
    /// Which system serves the cluster's Datasets.
    pub service: Service,
    /// The external engines that may run as pods.
    pub engines: Option<fluvial_operator::engines::Config>,
}

impl Platform {
    fn client(&self) -> Result<Client, Error> {
        let config = match &self.api_server {
            ApiServer::InCluster => Config::incluster().map_err(Error::InCluster)?,
            ApiServer::Kubeconfig(path) => {
                let failed = |source| Error::Kubeconfig { file: path.display().to_string(), source };
                let file = fluvial_kube::read_kubeconfig(path).map_err(failed)?;
                fluvial_kube::config(&file).map_err(failed)?
            }
        };
        fluvial_kube::client(config).map_err(|source| Error::Client(Box::new(source)))
    }

    /// Restores an in-cluster agent's identity from its Secret into the data directory.
    pub async fn identify(&self, data_dir: &Path) -> Result<(), Error> {
        if self.installed {
            Installation::new(self.client()?).identify(data_dir).await?;
        }
        Ok(())
    }
}

/// Errors from setting up cluster access.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("use {file}")]
    Kubeconfig {
        file: String,
        #[source]
        source: kube::config::KubeconfigError,
    },
    #[error("use the pod's service account")]
    InCluster(#[source] kube::config::InClusterError),
    #[error("prepare calls")]
    Client(#[source] Box<kube::Error>),
    #[error(transparent)]
    Installation(#[from] installation::Error),
}

/// Handle to the Kubernetes cluster. Clones share state.
#[derive(Clone)]
pub struct Kubernetes {
    client: Client,
    /// The cluster's name on the hub.
    cluster: String,
    cluster_uid: Arc<OnceCell<String>>,
    ledger: Ledger,
    blocks: BlockStore,
    link: HubLink,
    workers: Arc<Workers>,
    webhook: Option<webhook::Config>,
    installation: Option<Installation>,
    sidecar_image: Option<String>,
    chart_settings: Arc<ChartSettings>,
    service: Service,
    engine_pods: Option<Arc<EnginePods>>,
    data_dir: PathBuf,
    remembered: Arc<Mutex<SecretCache>>,
    /// Held while Datasets are listed for an authorization. After the agent starts, all tasks ask at once, and can then
    /// share one list.
    authorizing: Arc<tokio::sync::Mutex<()>>,
    /// The status of the datasets that Fluid serves, by their name on the hub.
    fluid_statuses: Arc<Mutex<HashMap<NamespacedName, FluidStatus>>>,
    /// Whether pods can mount the claims of each cache, by the id of its assignment.
    claims: watch::Sender<HashMap<String, CacheClaims>>,
    /// The versions that pods keep, by the name of their node. The name is empty for this machine.
    pod_pins: watch::Sender<BTreeMap<String, PodPins>>,
    /// Each node's report on each cache, by the id of its assignment.
    node_reports: watch::Sender<HashMap<String, NodeReports>>,
    /// Cancelled when the cluster starts leaving the fleet.
    leaving: CancellationToken,
    /// Whether all objects created in the cluster have been removed.
    clear: watch::Sender<bool>,
    control_plane: watch::Sender<Option<ControlPlane>>,
}

impl Kubernetes {
    /// Builds the handle to the cluster and its client. This succeeds even if the API server is unreachable.
    pub async fn new(
        platform: &Platform,
        cluster: &str,
        data_dir: &Path,
        ledger: Ledger,
        blocks: BlockStore,
        link: HubLink,
        workers: Arc<Workers>,
    ) -> Result<Self, Error> {
        let client = platform.client()?;
        let installation = platform.installed.then(|| Installation::new(client.clone()));
        let mut webhook = platform.webhook.clone();
        if let Some(webhook) = &mut webhook
            && platform.installed
        {
            let namespace = client.default_namespace().to_owned();
            let name = MEMBER.to_owned();
            webhook.way.get_or_insert(webhook::WebhookEndpoint::Service { namespace, name });
        }
        let leaving = CancellationToken::new();
        if data_dir.join(LEAVING).exists() {
            leaving.cancel();
        }
        let cluster = cluster.to_owned();
        let data_dir = data_dir.to_owned();
        let (remembered, fluid_statuses, clear) = Default::default();
        let service = platform.service;
        let engine_pods = match &platform.engines {
            Some(config) => Some(Arc::new(EnginePods::start(client.clone(), config.clone()).await)),
            None => None,
        };
        Ok(Self {
            client,
            cluster,
            cluster_uid: Arc::default(),
            ledger,
            blocks,
            link,
            workers,
            webhook,
            installation,
            sidecar_image: platform.sidecar_image.clone(),
            chart_settings: Arc::new(platform.chart_settings.clone()),
            service,
            engine_pods,
            data_dir,
            remembered,
            authorizing: Arc::default(),
            fluid_statuses,
            claims: watch::Sender::default(),
            pod_pins: watch::Sender::default(),
            node_reports: watch::Sender::default(),
            leaving,
            clear,
            control_plane: watch::Sender::default(),
        })
    }

    /// The result of the latest health check of the API server. `None` before the first check.
    pub fn control_plane(&self) -> Option<ControlPlane> {
        self.control_plane.borrow().clone()
    }

    /// Whether Fluvial's operator, and not Fluid, serves the cluster's Datasets and evaluates their rules for nodes.
    pub fn serves_datasets(&self) -> bool {
        self.service == Service::Ours
    }

    /// Watches whether pods can mount the claims of each cache. `None` if the operator creates no claims.
    pub fn claims(&self) -> Option<watch::Receiver<HashMap<String, CacheClaims>>> {
        self.serves_datasets().then(|| self.claims.subscribe())
    }

    /// Records the versions that pods keep on this machine and on the connected nodes. Pods also run on a disconnected
    /// node, so its pins stay until Kubernetes has deleted it.
    pub fn record_pod_pins(&self, own: PodPins, connected: Vec<(String, PodPins)>) {
        let mut by_node = self.pod_pins.borrow().clone();
        by_node.retain(|node, _| !self.workers.is_deleted(node));
        by_node.extend(connected);
        by_node.insert(String::new(), own);
        by_node.retain(|_, pins| !pins.is_empty());
        self.pod_pins.send_if_modified(|current| std::mem::replace(current, by_node) != *current);
    }

    /// Records each node's report on each cache, by the id of its assignment.
    pub fn record_node_reports(&self, by_cache: HashMap<String, NodeReports>) {
        self.node_reports.send_if_modified(|current| std::mem::replace(current, by_cache) != *current);
    }

    /// The service through which the cluster's pods join and get certificates, if the agent runs in the cluster.
    pub fn gate(&self) -> Option<gate::Gate> {
        self.installation.as_ref().map(|_| gate::Gate::new(self.client.clone(), self.link.clone(), self.ledger.clone()))
    }

    /// Runs the operator until the cluster leaves the fleet, then cleans up.
    pub async fn operate(self) {
        let maintain_installation = async {
            match &self.installation {
                Some(installation) => {
                    if let Err(error) = installation.remove_definitions(crd::hub_kinds().collect()).await {
                        tracing::warn!(error = chain(&error), "cannot remove obsolete CRDs; will retry at next start");
                    }
                    self.warn_of_broad_access().await;
                    installation.keep(&self.data_dir).await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.leaving.cancelled() => {}
            () = self.run_operator() => {}
            () = maintain_installation => {}
            () = Box::pin(probe::run(&self.client, &self.control_plane)) => {}
            () = self.sweep_engine_pods() => {}
            () = Box::pin(self.sweep_receivers()) => {}
        }
        self.clean_up().await;
    }

    /// Starts leaving the fleet, and waits until all objects created in the cluster are removed.
    pub async fn leave(&self) -> std::io::Result<()> {
        tokio::fs::write(self.data_dir.join(LEAVING), "").await?;
        self.leaving.cancel();
        // Cannot fail: `self` owns the sender.
        let _ = self.clear.subscribe().wait_for(|clear| *clear).await;
        Ok(())
    }

    /// Removes the objects that the operator has created, retrying until none is in use. An in-cluster agent then waits
    /// for the hub to release the cluster, and uninstalls itself.
    async fn clean_up(&self) {
        loop {
            match fluvial_operator::leave(&self.client, self.service).await {
                Ok(remains) if remains.in_use == 0 => break,
                Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) => {
                    tracing::error!(error = &error as &dyn std::error::Error, "cluster cleanup has not completed yet");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        self.clear.send_replace(true);
        let Some(installation) = &self.installation else { return };
        // Wait until the hub has released the cluster. The hub gets the report, waits for the caches to be removed, and
        // unassigns the leave work last.
        let released = async {
            while !self.ledger.with_prefix("leave/").is_empty() || !self.engine_datasets().is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, released).await;
        while let Err(error) = installation.remove().await {
            tracing::error!(error = &error as &dyn std::error::Error, "the agent is not uninstalled yet");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Runs the operator, restarting it on failure.
    async fn run_operator(&self) {
        let agent: Arc<dyn Agent> = Arc::new(self.clone());
        loop {
            let client = self.client.clone();
            let webhook = self.webhook.as_ref();
            let operated = fluvial_operator::run(client, agent.clone(), DRIVER, webhook, self.service);
            if let Err(error) = Box::pin(operated).await {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "the cluster's Datasets are not being reconciled"
                );
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn remembered(&self) -> std::sync::MutexGuard<'_, SecretCache> {
        self.remembered.locked()
    }

    fn fluid_statuses(&self) -> std::sync::MutexGuard<'_, HashMap<NamespacedName, FluidStatus>> {
        self.fluid_statuses.locked()
    }

    /// The uid of the namespace `kube-system`, which lasts as long as the cluster. Empty if the agent may not read it.
    async fn cluster_uid(&self) -> Result<String, Refusal> {
        let read = || async {
            match Api::<Namespace>::all(self.client.clone()).get("kube-system").await {
                Ok(namespace) => Ok(namespace.metadata.uid.unwrap_or_default()),
                Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Ok(String::new()),
                Err(error) => Err(Refusal::Busy(api_problem(&error).message)),
            }
        };
        self.cluster_uid.get_or_try_init(read).await.cloned()
    }

    /// All objects of a kind that a namespace of the cluster has.
    async fn all<R: Resource>(&self, namespace: &str) -> Result<Vec<R>, Problem> {
        let kind = fluvial_operator::resource(&R::INFO);
        let objects = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &kind);
        let object_list = objects.list(&ListParams::default()).await.map_err(|error| api_problem(&error))?;
        let parse = |object: &DynamicObject| R::from_value(&serde_json::to_value(object).ok()?).ok();
        Ok(object_list.items.iter().filter_map(parse).collect())
    }
}

fn problem(reason: Reason, message: String, retrying: bool) -> Problem {
    Problem { reason, message, retrying }
}

/// Maps an API server error to a retryable problem.
fn api_problem(error: &kube::Error) -> Problem {
    problem(Reason::Unreachable, format!("query the cluster's API server: {}", chain(error)), true)
}

/// Maps a failed write to the API server to a problem: permanent if it was rejected, retryable otherwise.
fn refused(error: &kube::Error) -> Problem {
    match error {
        kube::Error::Api(status) if [400, 403, 404, 422].contains(&status.code) => {
            problem(Reason::Refused, format!("the cluster rejected it: {}", status.message), false)
        }
        error => api_problem(error),
    }
}

/// Classifies a hub error as permanent or retryable.
fn refusal(error: &blocks::Error) -> Refusal {
    use tonic::Code::{
        Aborted, AlreadyExists, FailedPrecondition, InvalidArgument, PermissionDenied, ResourceExhausted,
    };
    match error {
        blocks::Error::Hub { source, .. } => {
            let message = source.message().to_owned();
            match source.code() {
                AlreadyExists | FailedPrecondition | InvalidArgument | PermissionDenied | ResourceExhausted => {
                    Refusal::Final(message)
                }
                Aborted => Refusal::Busy(message),
                _ => Refusal::HubUnreachable(message),
            }
        }
        error => Refusal::HubUnreachable(chain(error)),
    }
}

#[dyn_async]
impl Agent for Kubernetes {
    /// Registers one of the cluster's Datasets with the hub, and returns the name that it has there.
    async fn offer(&self, offer: &DatasetRegistration) -> Result<String, Refusal> {
        const OP: &str = "offer a dataset";
        let local_name = (offer.namespace.clone(), offer.name.clone());
        let offer = DatasetRegistration { cluster_uid: self.cluster_uid().await?, ..offer.clone() };
        let offer = serde_json::to_vec(&offer).map_err(|error| Refusal::Final(error.to_string()))?.into();
        let call = async |mut client: blocks::Client| client.offer(Offering { offer }).await;
        let response = self.link.call(OP, call).await.map_err(|error| refusal(&error))?;
        let name = response.into_inner().name;
        self.remembered().hub_names.insert(local_name, name.clone());
        Ok(name)
    }

    /// Registers one of the cluster's operations with the hub, and returns its status there.
    async fn operate(&self, offer: &OperationRegistration) -> Result<Value, Refusal> {
        const OP: &str = "offer an operation";
        let unreadable = |error: serde_json::Error| Refusal::Final(error.to_string());
        let offer = serde_json::to_vec(offer).map_err(unreadable)?.into();
        let call = async |mut client: blocks::Client| client.offer_operation(OperationOffering { offer }).await;
        let state = self.link.call(OP, call).await.map_err(|error| refusal(&error))?;
        serde_json::from_slice(&state.get_ref().status).map_err(unreadable)
    }

    /// Sends the hub the names of all Datasets and operations that the cluster still has, so that it unregisters the
    /// others. Also drops this agent's records of deleted Datasets.
    async fn keep_offers(&self, names: &[NamespacedName], operations: &[NamespacedName]) -> Result<(), Refusal> {
        const OP: &str = "send the inventory";
        let offered =
            |(namespace, name): &NamespacedName| OfferedName { namespace: namespace.clone(), name: name.clone() };
        let existing: HashSet<&NamespacedName> = names.iter().collect();
        let [names, operations] = [names, operations].map(|named| named.iter().map(offered).collect());
        let call = async |mut client: blocks::Client| client.keep_offers(Offered { names, operations }).await;
        let response = self.link.call(OP, call).await.map_err(|error| refusal(&error))?;
        let still_exists = |(namespace, _): &NamespacedName, reported: &FluidStatus| {
            existing.contains(&(namespace.clone(), reported.name.clone()))
        };
        self.fluid_statuses().retain(|known_as, reported| still_exists(known_as, reported));
        self.remembered().hub_names.retain(|named, _| existing.contains(named));
        let let_go = response.into_inner().let_go;
        if let_go > 0 {
            tracing::info!(let_go, "the hub unregistered objects that were deleted from the cluster");
        }
        Ok(())
    }

    async fn missing_paths(&self, root: &str, wanted: Vec<String>) -> Option<Vec<String>> {
        paths::missing(&self.blocks, root.parse().ok()?, wanted).await
    }

    fn record_fluid_status(&self, dataset: NamespacedName, reported: Option<FluidStatus>) {
        match reported {
            Some(reported) => self.fluid_statuses().insert(dataset, reported),
            None => self.fluid_statuses().remove(&dataset),
        };
    }

    fn record_claims(&self, by_cache: HashMap<String, CacheClaims>) {
        self.claims.send_if_modified(|current| std::mem::replace(current, by_cache) != *current);
    }

    fn record_unmet(&self, by_machine: Unmet) {
        self.workers.set_unmet(by_machine);
    }

    fn sidecar(&self) -> Option<Sidecar> {
        let (installation, image) = self.installation.as_ref().zip(self.sidecar_image.as_ref())?;
        installation.sidecar(&self.data_dir, image, &self.chart_settings).unwrap_or_else(|error| {
            tracing::error!(error = &error as &dyn std::error::Error, "sidecars are unavailable");
            None
        })
    }

    /// The state of each dataset that is assigned to this cluster, from its cache, scan and engine work. `None` until a
    /// hub has filled the ledger.
    fn dataset_states(&self) -> Option<BTreeMap<NamespacedName, DatasetState>> {
        if self.ledger.position().cursor == 0 {
            return None;
        }
        let mut dataset_states: BTreeMap<NamespacedName, DatasetState> = BTreeMap::new();
        let mounts = self.workers.mounts();
        let mut pod_pins = PodPins::new();
        for (uid, numbers) in self.pod_pins.borrow().values().flatten() {
            pod_pins.entry(uid.clone()).or_default().extend(numbers);
        }
        let caches = self.ledger.with_prefix("cache/");
        let scans = self.ledger.with_prefix("scan/");
        for Entry { assignment, last_report, .. } in
            caches.into_iter().chain(scans).chain(self.ledger.with_prefix("engine/"))
        {
            let dataset = assignment.work.dataset();
            let state = dataset_states.entry((dataset.namespace.clone(), dataset.name.clone())).or_default();
            match (&assignment.work, last_report.as_deref().map(|last_report| &last_report.report)) {
                (Work::Cache(cache), report) => {
                    state.workers = self.workers.count(&cache.dataset.uid);
                    state.mounts = mounts.borrow().get(&cache.dataset.uid).copied().unwrap_or(0);
                    state.pod_pins = pod_pins.remove(&cache.dataset.uid).unwrap_or_default();
                    state.node_reports = self.node_reports.borrow().get(&assignment.id).cloned().unwrap_or_default();
                    let mut claims = cache.sources.iter().map(|source| &source.uri).filter(|uri| uri.is_claim());
                    let exporter = |uri: &Uri| {
                        self.workers.exporter_of(&format!("{}/{}{}", dataset.namespace, uri.authority(), uri.path()))
                    };
                    state.lacks_exporter = claims.any(|uri| exporter(uri).is_none());
                    state.cache = Some(cache.clone());
                    if let Some(Report::Cache(cache_report)) = report {
                        state.worker_capacities = self.workers.capacities(&cache.dataset.uid, &cache_report.nodes);
                        state.cache_report = Some(cache_report.clone());
                    }
                }
                (Work::Engine(work), report) => {
                    let report = if let Some(Report::Engine(report)) = report { Some(report) } else { None };
                    state.engine = Some(fluvial_model::engines::status(&self.cluster, work, report));
                    state.engine_nodes.clone_from(&work.worker_nodes);
                }
                (_, Some(Report::Scan(scan))) => state.problem.clone_from(&scan.problem),
                _ => {}
            }
        }
        Some(dataset_states)
    }

    fn engines(&self) -> EnabledEngines {
        let pods = self.engine_pods();
        EnabledEngines {
            cluster: self.cluster.clone(),
            incomplete: pods.is_some_and(|pods| !pods.is_synced()),
            names: pods.map(EnginePods::enabled).unwrap_or_default(),
        }
    }

    /// A stream that yields whenever the assignments, reports, nodes, mounts, pins or engine pods change.
    fn changes(&self) -> BoxStream<'static, ()> {
        let changes = self.ledger.changes();
        let report_changes = self.ledger.report_changes();
        let updates =
            futures::stream::select(WatchStream::from_changes(changes), WatchStream::from_changes(report_changes));
        let nodes = WatchStream::from_changes(self.workers.changed()).map(drop);
        let mounts = WatchStream::from_changes(self.workers.mounts()).map(drop);
        let engines = self.engine_pods().map(|pods| WatchStream::from_changes(pods.changes()).boxed());
        let pins = WatchStream::from_changes(self.pod_pins.subscribe()).map(drop);
        let per_node = WatchStream::from_changes(self.node_reports.subscribe()).map(drop);
        let streams = [updates.boxed(), nodes.boxed(), mounts.boxed(), pins.boxed(), per_node.boxed()];
        futures::stream::select_all(streams.into_iter().chain(engines)).boxed()
    }
}

#[cfg(test)]
mod tests;
