//! Agent wiring, startup and shutdown, used in-process by `up` and by `member run`.
//!
//! All state is in the data directory: `agent.json` and the other identity files, `ledger.db`, `journal.db`, `blocks/`,
//! `cache.db`, `usage.db`, `usage/`, `mounts.sock` and, by default, `cache/`.

mod download;
mod pod;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::listen::RunningServer;
use fluvial_certs::tls::ALPN_H2;
use fluvial_certs::{Reloadable, TrustDomain};
use fluvial_engine::{Engine, EngineError, NodeCache, NodeCacheConfig, Peers};
use fluvial_model::kinds::NodeUsage;
use fluvial_model::peer_cache::Node;
use fluvial_model::report::AgentReport;
use fluvial_proto::services::GrpcServices;
use fluvial_transfer::{BlockStore, Journal, TransferError};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::download::{Downloaded, Downloader};
use crate::blocks::HubLink;
use crate::copies::CopyServer;
use crate::csi::{self, Driver};
use crate::denied::{self, Denials};
use crate::dial::Dialler;
use crate::engines::{self, Engines};
use crate::garbage;
use crate::identity::{self, AgentFile, DataDir};
use crate::join::PodConfig;
use crate::journal_backups::JournalBackups;
use crate::ledger::{self, Ledger, SecretStorage};
use crate::listener::{self, AgentHandler, Port, Rules};
use crate::memory::MemoryLimit;
use crate::metrics::{self, endpoint};
use crate::mounts::{self, MountLauncher, Mounts};
use crate::nodes::Nodes;
use crate::peer_cache::{RangeServer, Sharing};
use crate::platform::host::{self, TierConfig};
use crate::platform::kubernetes::{self, Kubernetes, Platform};
use crate::processes::Processes;
use crate::rates::Rates;
use crate::reads::{self, Files};
use crate::reconciler;
use crate::reconciler::apply::Runner;
use crate::reconciler::work::{self, WorkContext};
use crate::relay::{Claims, Relays, ReverseConnections, StaticExports};
use crate::stores::Stores;
use crate::uplink::{Logs, Uplink, UplinkState};
use crate::usage::Meter;
use crate::volumes::{self, Volumes};
use crate::workers::Workers;

/// How long startup waits for the previous agent to release the directory lock.
const LOCK_WAIT: Duration = Duration::from_secs(5);
/// Refresh interval of the agent report.
const PROFILE_INTERVAL: Duration = Duration::from_secs(10);
/// Default staging limit per writable mount: 10 GiB.
pub const STAGING_BYTES: u64 = 10 << 30;
/// Shutdown timeout: the reconciler's timeout plus a margin.
const SHUTDOWN: Duration = Duration::from_secs(25);

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";

/// The agent's configuration.
#[derive(Debug, Clone, Default)]
pub struct AgentConfig {
    /// The data directory, initialized by a join.
    pub data_dir: PathBuf,
    /// Further hubs (`HOST:PORT`) to try, until a hub has named the current ones.
    pub hubs: Vec<String>,
    /// Staging limit per writable mount; defaults to [`STAGING_BYTES`].
    pub staging_bytes: Option<u64>,
    /// The memory limit.
    pub memory: MemoryLimit,
    /// Cache tiers, fastest first; if empty, one SSD tier in the data directory.
    pub tiers: Vec<TierConfig>,
    /// This machine caches nothing: the other nodes of its cluster do.
    pub without_cache: bool,
    /// The external cache engines that may run here.
    pub engines: engines::Config,
    /// The node's name; defaults to the host name.
    pub node_name: Option<String>,
    /// The node's labels, of which zone and region are reported.
    pub labels: BTreeMap<String, String>,
    /// The executable for mount processes and job supervisors; defaults to the current one.
    pub program: Option<PathBuf>,
    /// The listen address for other agents, if any.
    pub listen: Option<SocketAddr>,
    /// The advertised `HOST:PORT`; defaults to the listen address.
    pub advertise: Option<String>,
    /// The metrics endpoint, if any.
    pub metrics: Option<endpoint::Config>,
    /// The S3 endpoint, if any. It also enables the socket for local readers.
    pub reads: Option<reads::Config>,
    /// The CSI endpoint socket, if any.
    pub csi: Option<PathBuf>,
    /// The kubelet's directory, for registering the CSI driver.
    pub kubelet: Option<PathBuf>,
    /// The Kubernetes cluster whose Datasets to reconcile, if any.
    pub kubernetes: Option<Platform>,
    /// The cgroup root. If set, mount processes get their own cgroup and outlive the agent's container.
    pub control_groups: Option<PathBuf>,
    /// Restricts datasets' host directories to this root, if set.
    pub folder: Option<PathBuf>,
    /// The PVCs that this pod exports to the cluster's nodes.
    pub claims: Option<Claims>,
    /// The join configuration of a reader or PVC exporter pod.
    pub pod: Option<PodConfig>,
    /// Whether the agent runs in a pod, so that all its disks are a node's.
    pub in_pod: bool,
    /// Whether a graceful shutdown unmounts everything and interrupts all jobs. Otherwise they keep running for the
    /// next agent.
    pub mounts_end: bool,
    /// The uid and gid that DataProcess jobs run as; defaults to the agent's.
    pub process_user: Option<(u32, u32)>,
}

/// Why an agent cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("start agent: {dir} has not joined a cluster yet: run `fluvial member join`")]
    NotJoined { dir: String },
    #[error("start agent: read identity")]
    Identity(#[source] identity::Error),
    #[error("start agent: prepare tls")]
    Tls(#[source] fluvial_certs::tls::Error),
    #[error("start agent")]
    Ledger(#[source] ledger::Error),
    #[error("start agent: prepare node")]
    Platform(#[source] host::Error),
    #[error("start agent: open stores")]
    Stores(#[source] TransferError),
    #[error("start agent: open cache")]
    Engine(#[source] EngineError),
    #[error("start agent: find the executable to start mount processes from")]
    Program(#[source] std::io::Error),
    #[error("start agent")]
    Mounts(#[source] mounts::Error),
    #[error("start agent: resume volumes")]
    Volumes(#[source] volumes::Error),
    #[error("start agent: serve volumes")]
    Csi(#[source] csi::Error),
    #[error("start agent: reach the cluster's API server")]
    Kubernetes(#[source] kubernetes::Error),
    #[error("start agent")]
    Denied(#[source] denied::Error),
    #[error("start agent")]
    Listen(#[source] listener::Error),
    #[error("start agent")]
    Metrics(#[source] endpoint::Error),
    #[error("start agent")]
    Reads(#[source] reads::ListenError),
    #[error("start agent: serve other agents")]
    Serve(#[source] std::io::Error),
    #[error("start agent: read identity")]
    TrustDomain(#[source] fluvial_certs::identity::Error),
    #[error("start agent: the program is shutting down")]
    Ending,
}

/// The entry point: see [`Agent::start`].
#[derive(Debug)]
pub struct Agent;

/// A running agent. Dropping it aborts the work, which can be resumed; [`RunningAgent::shutdown`] stops it gracefully.
#[derive(Debug)]
pub struct RunningAgent {
    agent: AgentFile,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
    state: watch::Receiver<UplinkState>,
    mounts: Mounts,
    mounts_end: bool,
    engines: Engines,
    processes: Processes,
    volumes: Volumes,
    nodes: Nodes,
    server: Option<RunningServer>,
    meter: Arc<Meter>,
    downloader: Option<Downloader>,
}

/// The agent's opened stores and credentials.
struct Opened {
    dir: DataDir,
    agent: AgentFile,
    credentials: Arc<Reloadable>,
    denied: Denials,
    dialler: Dialler,
    ledger: Ledger,
    blocks: BlockStore,
    journal: Journal,
    node: NodeUsage,
    cache: Arc<NodeCache>,
    workers: Arc<Workers>,
    share: Arc<Sharing>,
}

impl Agent {
    /// Opens the stores and starts the tasks. Needs no hub: existing assignments resume.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(config: AgentConfig) -> BoxFuture<'static, Result<RunningAgent, StartError>> {
        async move {
            let (data_dir, program, mounts_end) = (config.data_dir.clone(), config.program.clone(), config.mounts_end);
            let (memory, platform, folder) = (config.memory, config.kubernetes.clone(), config.folder.clone());
            let (claims, process_user) = (config.claims.clone(), config.process_user);
            let csi = csi::Sockets::new(config.csi.clone(), config.kubelet.clone());
            let staging_bytes = config.staging_bytes.unwrap_or(STAGING_BYTES);
            let (caches, control_groups, pod) =
                (!config.without_cache, config.control_groups.clone(), config.pod.clone());
            let (metrics, in_pod) = (config.metrics.clone(), config.in_pod);
            let is_installed = platform.as_ref().is_some_and(|platform| platform.installed);
            let journal_backups = is_installed.then(Arc::<JournalBackups>::default);
            let tiers = config.tiers.iter().map(|tier| tier.dir.clone());
            let directories: Vec<_> = std::iter::once(data_dir.clone()).chain(tiers).collect();
            crate::own_files::close_to_users(&directories, folder.as_deref());
            let port = match config.listen {
                Some(listen) => Some(Port::open(listen, config.advertise.clone()).await.map_err(StartError::Listen)?),
                None => None,
            };
            // The members of `up` have no other machines.
            let advertised = port.as_ref().filter(|_| !mounts_end).and_then(|port| port.address.rsplit_once(':'));
            let host = advertised.map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
            let engines = engines::Config { host: config.engines.host.clone().or(host), ..config.engines.clone() };
            let engines = Engines::new(&data_dir, engines);
            let read_server = match config.reads.clone() {
                Some(config) => Some(reads::Server::open(config).await.map_err(StartError::Reads)?),
                None => None,
            };
            let sharing = watch::Sender::new(Vec::new());
            let shared = sharing.subscribe();
            let Opened {
                dir,
                agent,
                credentials,
                denied,
                dialler,
                ledger,
                blocks,
                journal,
                node,
                cache,
                workers,
                share,
            } = fluvial_runtime::spawn_blocking(move || open(config, shared))
                .await
                .map_err(|_| StartError::Ending)??;
            let (engine, node_name): (Arc<dyn Engine>, _) = (cache.clone(), node.node.clone());
            let program = program.map_or_else(std::env::current_exe, Ok).map_err(StartError::Program)?;
            let processes = Processes::new(&data_dir, program.clone(), process_user);
            let launcher = MountLauncher { program, control_groups };
            let (mounts, listener) =
                Mounts::open(&data_dir, launcher, engine.clone(), staging_bytes).map_err(StartError::Mounts)?;
            let cancel = CancellationToken::new();
            let (channel, uplink_state) = (watch::Sender::new(None), watch::Sender::new(UplinkState::Connecting));
            let link = HubLink::new(channel.subscribe());
            let state = uplink_state.subscribe();
            let meter = Meter::new(&data_dir, link.clone(), agent.node.is_none());
            let stores =
                Stores { ledger: ledger.clone(), blocks: blocks.clone(), link: link.clone(), meter: meter.clone() };
            let volumes = Volumes::open(
                &data_dir,
                stores.clone(),
                mounts.clone(),
                engine.clone(),
                engines.clone(),
                cancel.clone(),
            )
            .map_err(StartError::Volumes)?;
            let is_assigned = {
                let (ledger, volumes) = (ledger.clone(), volumes.clone());
                move |mount: &str| ledger.has_mount(mount) || volumes.has_mount(mount)
            };
            let driver = csi.map(|sockets| Driver::open(&sockets, &node.node, volumes.clone(), in_pod)).transpose();
            let driver = driver.map_err(StartError::Csi)?;
            let kubernetes = match &platform {
                Some(platform) => Some(
                    Kubernetes::new(platform, &agent.cluster, &data_dir, ledger.clone(), link.clone(), workers.clone())
                        .await,
                ),
                None => None,
            };
            let kubernetes = kubernetes.transpose().map_err(StartError::Kubernetes)?;
            let process = uuid::Uuid::new_v4().to_string();
            let is_cluster_agent = agent.node.is_none();
            let trust_domain = TrustDomain::new(agent.trust_domain.clone()).map_err(StartError::TrustDomain)?;
            let nodes = Nodes::new(
                &agent.cluster,
                stores.clone(),
                denied.clone(),
                if is_cluster_agent { sharing.clone() } else { watch::Sender::default() },
                caches,
                kubernetes.clone(),
                is_cluster_agent.then(|| workers.clone()),
            );
            let rates = Rates::default();
            let pvcs = claims.as_ref().map(|claims| claims.given.clone());
            let is_machine = agent.node.is_some() && agent.reads.is_none();
            let exports = match claims {
                Some(claims) => StaticExports::Claims(claims),
                None if is_machine => StaticExports::Folders(folder.clone(), engines.clone()),
                None => StaticExports::Nothing,
            };
            let relays = Relays::new(memory.relayed(), exports);
            let gate = kubernetes.as_ref().and_then(Kubernetes::gate);
            let accepts_joins = gate.is_some();
            let services = GrpcServices::default()
                .relay_service(Box::new(relays.clone()))
                .agent_service(Box::new(nodes.clone()))
                .copy_service(Box::new(CopyServer::new(memory)))
                .share_service(Box::new(RangeServer::new(cache.clone(), memory.served())));
            let services = match gate {
                Some(gate) => services.join_service(Box::new(gate)),
                None => services,
            };
            let services = services.into_routes().into_axum_router();
            let handler = AgentHandler {
                rules: Rules {
                    cluster: agent.cluster.clone(),
                    is_cluster_agent,
                    accepts_joins,
                    is_pvc_exporter: pvcs.is_some(),
                },
                guard: listener::guard(credentials.clone(), trust_domain, &denied),
                services,
                awaited: ReverseConnections::new(port.is_some()),
            };
            let downloader = agent.reads.clone().map(|dataset| Downloader {
                dataset,
                stores: stores.clone(),
                sharing: share.clone(),
            });
            let peers = work::TaskEnvironment {
                journal_backups: journal_backups.clone(),
                dialler: dialler.clone(),
                relays,
                handler: handler.clone(),
                nodes: nodes.clone(),
                node: node.node.clone(),
                is_cluster_agent,
                caches,
                workers: workers.clone(),
                share,
                folder,
                rates: rates.clone(),
                memory,
                engines: engines.clone(),
                processes: processes.clone(),
                kubernetes: kubernetes.clone(),
            };
            let inspector = crate::health::Inspector {
                node: node_name,
                directories,
                caches,
                credentials: credentials.clone(),
                nodes: nodes.clone(),
            };
            let profile = Profile {
                kubernetes: kubernetes.clone(),
                agent: agent.clone(),
                nodes: nodes.clone(),
                workers: workers.clone(),
                process,
                address: port.as_ref().map(|port| port.address.clone()).unwrap_or_default(),
                engine: engine.clone(),
                engines: engines.clone(),
                volumes: volumes.clone(),
                caches,
                claims: pvcs.unwrap_or_default(),
            };
            let reported = watch::Sender::new(profile.describe().await);
            let server = match port {
                Some(port) => Some(port.serve(handler).map_err(StartError::Serve)?),
                None => None,
            };

            let garbage = garbage::run(stores.clone(), journal.clone(), mounts.clone());
            let works =
                Arc::new(WorkContext::new(stores, journal, engine.clone(), mounts.clone(), volumes.clone(), peers));
            let read_endpoint = read_server.as_ref().map(|server| server.endpoint.clone());
            let files = Arc::new(Files::new(works.clone(), link.clone(), blocks, read_endpoint, meter.clone()));

            let mut tasks = JoinSet::new();
            if let Some(server) = read_server {
                tasks.spawn(server.run(files.clone(), link, cancel.clone()).boxed());
            }
            if let Some(config) = metrics {
                let sources = metrics::Sources {
                    started: jiff::Timestamp::now(),
                    data_dir: dir.path().to_owned(),
                    credentials: credentials.clone(),
                    trust_domain: agent.trust_domain.clone(),
                    state: state.clone(),
                    ledger: ledger.clone(),
                    engine: cache,
                    engines: engines.clone(),
                    files: files.clone(),
                };
                let endpoint = endpoint::Endpoint::open(config, sources).await.map_err(StartError::Metrics)?;
                tasks.spawn(endpoint.run(cancel.clone()).boxed());
            }
            let uplink = Uplink {
                dir,
                agent: agent.clone(),
                pod,
                ledger: ledger.clone(),
                credentials,
                denied,
                dialler,
                sharing,
                rates,
                channel,
                state: uplink_state,
                profile: reported.subscribe(),
                files: Some(files),
                inspector: Some(Arc::new(inspector)),
                logs: Logs { processes: processes.clone(), kubernetes: kubernetes.clone() },
                cancel: cancel.clone(),
            };
            let runner = Runner::new(works);
            tasks.spawn(uplink.run().boxed());
            tasks.spawn(profile.keep(reported, cancel.clone()).boxed());
            tasks.spawn(mounts.clone().run(listener, is_assigned, cancel.clone()).boxed());
            tasks.spawn(cancel.clone().run_until_cancelled_owned(garbage).map(drop).boxed());
            let in_pods = volumes.clone();
            let metering = meter.clone().run(move || in_pods.datasets());
            tasks.spawn(cancel.clone().run_until_cancelled_owned(metering).map(drop).boxed());
            if let Some(driver) = driver {
                tasks.spawn(driver.run(cancel.clone()).boxed());
                let holds = nodes.clone().follow_holds(volumes.holds());
                tasks.spawn(cancel.clone().run_until_cancelled_owned(holds).map(drop).boxed());
                let (nodes, written, cancel) = (nodes.clone(), volumes.written(), cancel.clone());
                tasks.spawn(
                    async move { cancel.run_until_cancelled(nodes.follow(written)).await.unwrap_or_default() }.boxed(),
                );
            }
            if let Some(kubernetes) = kubernetes {
                let cancel = cancel.clone();
                tasks.spawn(
                    async move { cancel.run_until_cancelled(Box::pin(kubernetes.operate())).await.unwrap_or_default() }
                        .boxed(),
                );
            }
            // The last backups follow the last passes.
            let (reconcile, reconciled) = (cancel.clone(), CancellationToken::new());
            if let Some(backups) = journal_backups {
                let reconciled = reconciled.clone();
                tasks.spawn(async move { backups.run(reconciled).await }.boxed());
            }
            tasks.spawn(
                async move {
                    reconciler::run(ledger, runner, reconcile).await;
                    reconciled.cancel();
                    engine.stop().await;
                }
                .boxed(),
            );
            Ok(RunningAgent {
                agent,
                cancel,
                tasks,
                state,
                mounts,
                mounts_end,
                engines,
                processes,
                volumes,
                nodes,
                server,
                meter,
                downloader,
            })
        }
        .boxed()
    }
}

/// Opens everything that is on disk.
fn open(config: AgentConfig, sharing: watch::Receiver<Vec<Node>>) -> Result<Opened, StartError> {
    let AgentConfig { data_dir, hubs, memory, tiers, without_cache, node_name, labels, in_pod, kubernetes, .. } =
        config;
    let dir = DataDir::open(&data_dir).map_err(StartError::Identity)?;
    let agent = dir.agent().map_err(StartError::Identity)?;
    let mut agent = agent.ok_or_else(|| StartError::NotJoined { dir: data_dir.display().to_string() })?;
    agent.hubs.retain(|known| !hubs.contains(known));
    agent.hubs = [hubs, agent.hubs].concat();
    crate::own_files::protect_data_dir(&data_dir);
    let in_pod = in_pod || kubernetes.is_some_and(|platform| platform.installed);
    let ledger = open_ledger(&dir, &if in_pod { SecretStorage::of_pod() } else { SecretStorage::Disk })?;
    dir.take_join(|| ledger.forget_epoch()).map_err(StartError::Ledger)?;
    let bundle = dir.bundle().map_err(StartError::Identity)?;
    let credentials = Arc::new(Reloadable::new(bundle, &[ALPN_H2]).map_err(StartError::Tls)?);
    let denied = Denials::open(&data_dir).map_err(StartError::Denied)?;
    let blocks = BlockStore::open(data_dir.join("blocks")).map_err(StartError::Stores)?;
    blocks.clear_scratch();
    let journal = Journal::open(data_dir.join("journal.db")).map_err(StartError::Stores)?;
    let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
    let node = NodeUsage {
        node: agent.node.clone().or(node_name).map_or_else(host::node_name, Ok).map_err(StartError::Platform)?,
        zone: label(ZONE),
        region: label(REGION),
        media: Vec::new(),
    };
    let tiers = if without_cache { Ok(Vec::new()) } else { host::tiers(&tiers, &data_dir) };
    let tiers = tiers.map_err(StartError::Platform)?;
    let trust_domain = TrustDomain::new(agent.trust_domain.clone()).map_err(StartError::TrustDomain)?;
    let dialler = Dialler::new(credentials.clone(), trust_domain, denied.clone());
    let workers = Arc::new(Workers::new(&node.node, sharing));
    let share = Arc::new(Sharing::new(&agent.cluster, &node.node, dialler.clone(), workers.clone()));
    let peers = Some(share.clone() as Arc<dyn Peers>);
    let cache = NodeCacheConfig {
        index: data_dir.join("cache.db"),
        tiers,
        node: node.clone(),
        blocks: blocks.clone(),
        peers,
        in_flight: memory.in_flight(),
    };
    let cache = Arc::new(NodeCache::open(cache).map_err(StartError::Engine)?);
    Ok(Opened { dir, agent, credentials, denied, dialler, ledger, blocks, journal, node, cache, workers, share })
}

/// Opens the ledger, waiting for its lock: a just-dropped agent holds it until its last call returns.
fn open_ledger(dir: &DataDir, secrets: &SecretStorage) -> Result<Ledger, StartError> {
    let deadline = Instant::now() + LOCK_WAIT;
    loop {
        match Ledger::open_with(dir.path(), secrets) {
            Err(ledger::Error::Locked { .. }) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(20));
            }
            opened => return opened.map_err(StartError::Ledger),
        }
    }
}

/// Builds the agent report.
struct Profile {
    kubernetes: Option<Kubernetes>,
    agent: AgentFile,
    process: String,
    address: String,
    nodes: Nodes,
    workers: Arc<Workers>,
    engine: Arc<dyn Engine>,
    engines: Engines,
    volumes: Volumes,
    /// Whether this machine caches data.
    caches: bool,
    claims: BTreeSet<String>,
}

impl Profile {
    async fn describe(&self) -> AgentReport {
        let mut nodes = self.engine.usage().await.unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot read cache usage");
            Vec::new()
        });
        let capacity = nodes.iter().flat_map(|node| &node.media).map(|medium| medium.capacity_bytes);
        let own = Node {
            name: nodes.first().map(|node| node.node.clone()).unwrap_or_default(),
            address: self.address.clone(),
            capacity_bytes: capacity.fold(0, u64::saturating_add),
            is_cluster_agent: true,
            ..Node::default()
        };
        self.nodes.set_own(self.agent.node.is_none().then_some(own));
        if !self.caches {
            nodes.clear();
        }
        nodes.extend(self.nodes.usage());
        let mut mounted: BTreeSet<String> = self.volumes.datasets().into_iter().map(|dataset| dataset.uid).collect();
        if self.agent.node.is_none() {
            self.workers.set_mounts(std::mem::take(&mut mounted).into_iter().chain(self.nodes.mounted()));
        }
        let in_pods = self.kubernetes.iter().filter_map(Kubernetes::engine_pods).flat_map(|pods| pods.enabled());
        AgentReport {
            platform: if self.kubernetes.is_some() { "kubernetes" } else { "host" }.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            control_plane: self.kubernetes.as_ref().and_then(Kubernetes::control_plane),
            features: fluvial_model::features::supported(),
            instance: self.agent.instance.clone(),
            process: self.process.clone(),
            machine: fluvial_mount::machine::id(),
            engines: [self.engine.name().to_owned()].into_iter().chain(self.engines.enabled()).chain(in_pods).collect(),
            has_engine_data: self.engines.has_data(),
            mounted,
            nodes,
            address: self.address.clone(),
            claims: self.claims.clone(),
        }
    }

    /// Refreshes the report periodically and when nodes change.
    async fn keep(self, reported: watch::Sender<AgentReport>, cancel: CancellationToken) {
        let (mut changed, mut unmet) = (self.nodes.changed(), self.workers.subscribe_unmet());
        let (mut engine_data, mut staged) = (self.engines.watch_data(), self.volumes.watch_staged());
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(PROFILE_INTERVAL) => {}
                Ok(()) = changed.changed() => {}
                Ok(()) = unmet.changed() => {}
                Ok(()) = engine_data.changed() => {}
                Ok(()) = staged.changed() => {}
            }
            let now = self.describe().await;
            reported.send_if_modified(|known| {
                let changed = *known != now;
                *known = now;
                changed
            });
        }
    }
}

impl RunningAgent {
    /// The name of the agent's cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.agent.cluster
    }

    /// Downloads the dataset of a reader pod. `None` for any other agent.
    #[must_use]
    pub const fn downloader(&self) -> Option<&Downloader> {
        self.downloader.as_ref()
    }

    /// Watches the state of the hub connection.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<UplinkState> {
        self.state.clone()
    }

    /// Stops all tasks gracefully. Unfinished work resumes at the next start.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        async move {
            if self.mounts_end {
                let processes = self.processes.clone();
                let _ = fluvial_runtime::spawn_blocking(move || processes.interrupt()).await;
                self.mounts.unmount_all().await;
            }
            self.meter.flush().await;
            self.cancel.cancel();
            self.volumes.ended().await;
            self.nodes.shutdown().await;
            if let Some(server) = self.server.take() {
                listener::end(server).await;
            }
            let all = async { while self.tasks.join_next().await.is_some() {} };
            if tokio::time::timeout(SHUTDOWN, all).await.is_err() {
                tracing::warn!("the agent did not shut down in time and was dropped");
                self.tasks.shutdown().await;
            }
            if self.mounts_end {
                self.engines.stop_all().await;
            }
        }
        .boxed()
    }
}

impl Drop for RunningAgent {
    fn drop(&mut self) {
        // Dropping the `JoinSet` aborts the remaining tasks.
        self.cancel.cancel();
    }
}
