//! Agent wiring, startup and shutdown, used in-process by `up` and by `member run`.
//!
//! All state is in the data directory: `agent.json` and the other identity files, `ledger.db`, `journal.db`, `blocks/`,
//! `cache.db`, `usage.db`, `usage/`, `mounts.sock` and, by default, `cache/`.

mod config;
mod disk;
mod download;
mod drain;
mod parts;
mod pod;
mod profile;
mod resume;

use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::listen::accept::RunningServer;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::config::{AgentConfig, STAGING_BYTES, StartError};
pub use self::download::{Downloaded, Downloader};
use self::drain::Drain;
pub use self::drain::STOP_TIMEOUT_ON_HOST;
use self::parts::{MachineParts, MachineSockets, Parts, PeerParts, UplinkSenders};
pub use self::resume::Resume;
use crate::files::reads;
use crate::machine::engines::Engines;
use crate::machine::garbage;
use crate::machine::mounts::Mounts;
use crate::machine::platform::kubernetes::Kubernetes;
use crate::machine::processes::Processes;
use crate::machine::volumes::Volumes;
use crate::metrics::endpoint::Endpoint;
use crate::peers::listener::{self, Port};
use crate::peers::nodes::Nodes;
use crate::reconciler;
use crate::reconciler::apply::Runner;
use crate::state::blocks::HubLink;
use crate::state::identity::AgentFile;
use crate::state::usage::Meter;
use crate::state::{headers, own_files};
use crate::uplink::UplinkState;

/// Shutdown timeout: the reconciler's timeout plus a margin.
const SHUTDOWN: Duration = Duration::from_secs(25);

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
    drain: Drain,
}

impl Agent {
    /// Opens the stores and starts the tasks. Needs no hub: existing assignments resume.
    pub fn start(config: AgentConfig) -> BoxFuture<'static, Result<RunningAgent, StartError>> {
        async move {
            own_files::close_to_users(&config.directories(), config.folder.as_deref());
            let port = match config.listen {
                Some(listen) => Some(Port::open(listen, config.advertise.clone()).await.map_err(StartError::Listen)?),
                None => None,
            };
            let engines = parts::external_engines(&config, port.as_ref());
            let read_server = match config.reads.clone() {
                Some(config) => Some(reads::Server::open(config).await.map_err(StartError::Reads)?),
                None => None,
            };
            let senders = UplinkSenders {
                sharing: watch::Sender::new(Vec::new()),
                channel: watch::Sender::new(None),
                state: watch::Sender::new(UplinkState::Connecting),
            };
            let (parts, sockets) = open_parts(config, engines, &senders).boxed().await?;
            serve(parts, sockets, senders, port, read_server).boxed().await
        }
        .boxed()
    }
}

/// Opens the data directory, and builds the components in the order of their dependencies.
async fn open_parts(
    config: AgentConfig,
    engines: Engines,
    senders: &UplinkSenders,
) -> Result<(Parts, MachineSockets), StartError> {
    let thread_config = config.clone();
    let nodes = senders.sharing.subscribe();
    let uplink_state = senders.state.subscribe();
    let is_refused = move || matches!(*uplink_state.borrow(), UplinkState::Revoked { .. });
    let link = HubLink::new(senders.channel.subscribe(), is_refused);
    let thread_link = link.clone();
    let opened = fluvial_runtime::spawn_blocking(move || disk::open(thread_config, nodes, thread_link))
        .await
        .map_err(|_| StartError::Ending)??;

    let kubernetes = match &config.kubernetes {
        Some(platform) => {
            let ledger = opened.ledger.clone();
            let blocks = opened.blocks.clone();
            let link = link.clone();
            let workers = opened.workers.clone();
            let connect_result =
                Kubernetes::new(platform, &opened.agent.cluster, &config.data_dir, ledger, blocks, link, workers).await;
            Some(connect_result.map_err(StartError::Kubernetes)?)
        }
        None => None,
    };
    let cancel = CancellationToken::new();
    let (machine, sockets) = MachineParts::open(&config, &opened, engines, link, kubernetes.as_ref(), &cancel)?;
    let peers = PeerParts::new(&config, &opened, &machine, kubernetes.as_ref(), &senders.sharing)?;
    Ok((Parts::new(config, opened, machine, kubernetes, peers, cancel), sockets))
}

/// Starts serving the agent's ports, spawns all its long-running tasks, and returns the running agent.
async fn serve(
    parts: Parts,
    sockets: MachineSockets,
    senders: UplinkSenders,
    port: Option<Port>,
    read_server: Option<reads::Server>,
) -> Result<RunningAgent, StartError> {
    let uplink_state = senders.state.subscribe();
    let cancel = parts.cancel.clone();
    let profile = parts.profile(port.as_ref());
    let agent_report = watch::Sender::new(profile.describe().await);
    let server = match port {
        Some(port) => Some(port.serve(parts.peers.handler.clone()).map_err(StartError::Serve)?),
        None => None,
    };
    let core = Arc::new(parts.core());
    // The dispatcher runs assignments, and `files` answers direct reads and writes. The tasks below share both.
    let dispatcher = Arc::new(parts.dispatcher(core.clone()));
    let files =
        Arc::new(parts.files(core, dispatcher.clone(), read_server.as_ref().map(|server| server.endpoint.clone())));

    // Start the optional endpoints for direct reads and for metrics.
    let mut tasks = JoinSet::new();
    if let Some(server) = read_server {
        tasks.spawn(server.run(files.clone(), parts.machine.stores.link.clone(), cancel.clone()).boxed());
    }
    if let Some(config) = parts.config.metrics.clone() {
        let sources = parts.metrics_sources(uplink_state.clone(), files.clone());
        let endpoint = Endpoint::open(config, sources).await.map_err(StartError::Metrics)?;
        tasks.spawn(endpoint.run(cancel.clone()).boxed());
    }
    // Start the connection to the hub, the tasks of this machine, the Kubernetes operator and the reconciler.
    let uplink = parts.uplink(senders, agent_report.subscribe(), files);
    let runner = Runner::new(dispatcher);
    tasks.spawn(uplink.run().boxed());
    tasks.spawn(profile.keep(agent_report, cancel.clone()).boxed());
    spawn_machine_tasks(&mut tasks, &parts, sockets);
    if let Some(kubernetes) = parts.kubernetes.clone() {
        let nodes = parts.peers.nodes.clone();
        let operate = async move {
            tokio::join!(Box::pin(kubernetes.operate()), nodes.report_claims(), nodes.report_per_node());
        };
        tasks.spawn(until_cancelled(&cancel, operate));
    }
    spawn_reconciler(&mut tasks, &parts, runner);

    let downloader = parts.downloader();
    let Parts { config, opened, machine, peers, .. } = parts;
    Ok(RunningAgent {
        agent: opened.agent,
        cancel,
        tasks,
        state: uplink_state,
        mounts: machine.mounts,
        mounts_end: config.mounts_end,
        engines: machine.engines,
        processes: machine.processes,
        volumes: machine.volumes,
        nodes: peers.nodes,
        server,
        meter: machine.stores.meter,
        downloader,
        drain: Drain { cache: opened.cache, workers: opened.workers, in_pod: config.in_pod },
    })
}

/// Makes a task end when `cancel` fires.
fn until_cancelled(cancel: &CancellationToken, task: impl Future + Send + 'static) -> BoxFuture<'static, ()> {
    cancel.clone().run_until_cancelled_owned(task).map(drop).boxed()
}

/// Starts the tasks that serve mounts, collect garbage, count usage and serve the kubelet.
fn spawn_machine_tasks(tasks: &mut JoinSet<()>, parts: &Parts, sockets: MachineSockets) {
    let MachineParts { stores, mounts, volumes, .. } = &parts.machine;
    let nodes = &parts.peers.nodes;
    let cancel = &parts.cancel;
    let is_assigned = {
        let ledger = stores.ledger.clone();
        let volumes = volumes.clone();
        move |mount: &str| ledger.has_mount(mount) || volumes.has_mount(mount)
    };
    tasks.spawn(mounts.clone().run(sockets.mounts, is_assigned, cancel.clone()).boxed());
    tasks.spawn(until_cancelled(cancel, fluvial_runtime::clock::track(parts.opened.dir.path())));
    let garbage_collection = garbage::run(stores.clone(), parts.opened.journal.clone(), mounts.clone());
    tasks.spawn(until_cancelled(cancel, garbage_collection));
    tasks.spawn(until_cancelled(cancel, headers::run(stores.clone())));
    let pod_volumes = volumes.clone();
    let metering = stores.meter.clone().run(move || pod_volumes.datasets());
    tasks.spawn(until_cancelled(cancel, metering));
    // With a CSI driver, also pass on the state of the pods' volumes to `nodes` whenever it changes.
    if let Some(driver) = sockets.csi {
        tasks.spawn(driver.run(cancel.clone()).boxed());
        tasks.spawn(until_cancelled(cancel, nodes.clone().follow_holds(volumes.holds())));
        tasks.spawn(until_cancelled(cancel, nodes.clone().follow_failed_reads(volumes.failed_reads())));
        tasks.spawn(until_cancelled(cancel, nodes.clone().follow(volumes.written())));
    }
}

/// Starts the reconciler. At shutdown, the cache and the backups of journals stop only after it, so that the last
/// backups include the last passes.
fn spawn_reconciler(tasks: &mut JoinSet<()>, parts: &Parts, runner: Runner) {
    let cancel = parts.cancel.clone();
    let reconciled = CancellationToken::new();
    if let Some(backups) = parts.journal_backups.clone() {
        let reconciled = reconciled.clone();
        tasks.spawn(async move { backups.run(reconciled).await }.boxed());
    }
    let ledger = parts.opened.ledger.clone();
    let engine = parts.machine.engine.clone();
    let resume = parts.config.resume.clone();
    tasks.spawn(
        async move {
            cancel.run_until_cancelled(resume.due(&ledger)).await;
            reconciler::run(ledger, runner, cancel).await;
            reconciled.cancel();
            engine.stop().await;
        }
        .boxed(),
    );
}

impl RunningAgent {
    /// The name of the agent's cluster.
    pub fn cluster(&self) -> &str {
        &self.agent.cluster
    }

    /// The name of the agent's node; `None` for the cluster's own agent.
    pub fn node(&self) -> Option<&str> {
        self.agent.node.as_deref()
    }

    /// Returns the downloader of a reader pod (an agent that serves one dataset to its pod). `None` for any other
    /// agent.
    pub const fn downloader(&self) -> Option<&Downloader> {
        self.downloader.as_ref()
    }

    /// Watches the state of the hub connection.
    pub fn state(&self) -> watch::Receiver<UplinkState> {
        self.state.clone()
    }

    /// Hands placed files over to the other nodes, and stops all tasks gracefully. Unfinished work resumes at the next
    /// start.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        async move {
            self.drain.run().boxed().await;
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
            let join_all_tasks = async { while self.tasks.join_next().await.is_some() {} };
            if tokio::time::timeout(SHUTDOWN, join_all_tasks).await.is_err() {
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
