//! Builds the agent's components from its configuration and its open stores. `Agent::start` sets the order.

use std::sync::Arc;

use fluvial_certs::identity::TrustDomain;
use fluvial_engine::engine::Engine;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::protocol::report::AgentReport;
use fluvial_model::routing::reads::ReadEndpoint;
use fluvial_proto::services::GrpcServices;
use tokio::sync::watch;
use tokio_seqpacket::UnixSeqpacketListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::config::{AgentConfig, STAGING_BYTES, StartError};
use super::disk::Opened;
use super::download::Downloader;
use super::profile::Profile;
use crate::files::reads::Files;
use crate::machine::csi::{self, Driver, Pods};
use crate::machine::engines::{self, Engines};
use crate::machine::mounts::{MountLauncher, Mounts};
use crate::machine::platform::kubernetes::Kubernetes;
use crate::machine::processes::Processes;
use crate::machine::volumes::Volumes;
use crate::metrics;
use crate::peers::copies::CopyServer;
use crate::peers::health::Inspector;
use crate::peers::listener::{self, AgentHandler, Port, Rules};
use crate::peers::nodes::Nodes;
use crate::peers::peer_cache::RangeServer;
use crate::peers::relay::reverse::ReverseConnections;
use crate::peers::relay::serve::{Relays, StaticExports};
use crate::reconciler::work::{Components, Core, Dispatcher, Requests, TaskEnvironment};
use crate::state::blocks::HubLink;
use crate::state::journal_backups::JournalBackups;
use crate::state::rates::Rates;
use crate::state::stores::Stores;
use crate::state::usage::Meter;
use crate::uplink::{Logs, Uplink, UplinkState};

/// Creates the manager of this machine's external cache engines. Unless a host name is configured for them, they use
/// the host that `port` advertises.
pub(super) fn external_engines(config: &AgentConfig, port: Option<&Port>) -> Engines {
    let advertised = match port {
        // `mounts_end` is set for sidecars and for the members of `fluvial up`. No other machine uses their engines.
        Some(port) if !config.mounts_end => port.address.rsplit_once(':'),
        _ => None,
    };
    let host = advertised.map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
    let engines = engines::Config { host: config.engines.host.clone().or(host), ..config.engines.clone() };
    Engines::new(&config.data_dir, engines)
}

/// What the agent runs on its own machine.
pub(super) struct MachineParts {
    pub stores: Stores,
    /// The native cache.
    pub engine: Arc<dyn Engine>,
    pub engines: Engines,
    pub processes: Processes,
    pub mounts: Mounts,
    pub volumes: Volumes,
}

/// The local sockets of the mount processes and the CSI driver, after they are bound and before they are served.
pub(super) struct MachineSockets {
    /// Mount processes connect here.
    pub mounts: UnixSeqpacketListener,
    pub csi: Option<Driver>,
}

impl MachineParts {
    /// Resumes the mounts and volumes of the previous agent, and binds their sockets.
    pub(super) fn open(
        config: &AgentConfig,
        opened: &Opened,
        engines: Engines,
        link: HubLink,
        kubernetes: Option<&Kubernetes>,
        cancel: &CancellationToken,
    ) -> Result<(Self, MachineSockets), StartError> {
        let data_dir = &config.data_dir;
        let engine: Arc<dyn Engine> = opened.cache.clone();
        let program = config.program.clone().map_or_else(std::env::current_exe, Ok).map_err(StartError::Program)?;
        let processes = Processes::new(data_dir, program.clone(), config.process_user);

        let launcher = MountLauncher { program, control_groups: config.control_groups.clone() };
        let staging_bytes = config.staging_bytes.unwrap_or(STAGING_BYTES);
        let (mounts, listener) =
            Mounts::open(data_dir, launcher, engine.clone(), staging_bytes).map_err(StartError::Mounts)?;

        let meter = Meter::new(data_dir, link.clone(), opened.agent.node.is_none(), Some(opened.cache.clone()));
        let stores = Stores { ledger: opened.ledger.clone(), blocks: opened.blocks.clone(), link, meter };
        let volumes =
            Volumes::open(data_dir, stores.clone(), mounts.clone(), engine.clone(), engines.clone(), cancel.clone())
                .map_err(StartError::Volumes)?;
        let csi_sockets = csi::Sockets::new(config.csi.clone(), config.kubelet.clone());
        let pods: Option<Arc<dyn Pods>> = match kubernetes {
            Some(kubernetes) => Some(Arc::new(kubernetes.clone())),
            None if opened.agent.node.is_some() => Some(Arc::new(stores.link.clone())),
            None => None,
        };
        let driver =
            csi_sockets.map(|sockets| Driver::open(&sockets, &opened.node.node, volumes.clone(), pods, config.in_pod));
        let sockets = MachineSockets { mounts: listener, csi: driver.transpose().map_err(StartError::Csi)? };
        Ok((Self { stores, engine, engines, processes, mounts, volumes }, sockets))
    }
}

/// What the agent serves to other agents.
pub(super) struct PeerParts {
    pub nodes: Nodes,
    pub relays: Relays,
    pub handler: AgentHandler,
}

impl PeerParts {
    /// Builds the services. On the cluster's agent, `nodes` publishes the list of the cluster's nodes in `sharing`.
    pub(super) fn new(
        config: &AgentConfig,
        opened: &Opened,
        machine: &MachineParts,
        kubernetes: Option<&Kubernetes>,
        sharing: &watch::Sender<Vec<Node>>,
    ) -> Result<Self, StartError> {
        let agent = &opened.agent;
        let memory = config.memory;
        let is_cluster_agent = agent.node.is_none();
        let trust_domain = TrustDomain::new(agent.trust_domain.clone()).map_err(StartError::TrustDomain)?;
        let nodes = Nodes::new(
            &agent.cluster,
            machine.stores.clone(),
            opened.denied.clone(),
            if is_cluster_agent { sharing.clone() } else { watch::Sender::default() },
            !config.without_cache,
            kubernetes.cloned(),
            is_cluster_agent.then(|| opened.workers.clone()),
        );

        // A PVC exporter exports its volumes. A node's agent exports its host directories, unless it is a reader pod.
        let is_machine = agent.node.is_some() && agent.reads.is_none();
        let exports = match &config.claims {
            Some(claims) => StaticExports::Claims(claims.clone()),
            None if is_machine => StaticExports::Folders(config.folder.clone(), machine.engines.clone()),
            None => StaticExports::Nothing,
        };
        let relays = Relays::new(memory.relayed(), exports);

        // Assemble the gRPC services. The join service is added only if the Kubernetes cluster provides one.
        let join_service = kubernetes.and_then(Kubernetes::gate);
        let accepts_joins = join_service.is_some();
        let services = GrpcServices::default()
            .relay_service(Box::new(relays.clone()))
            .agent_service(Box::new(nodes.clone()))
            .copy_service(Box::new(CopyServer::new(memory, config.transfer.clone())))
            .share_service(Box::new(RangeServer::new(opened.cache.clone(), memory.served())));
        let services = match join_service {
            Some(join_service) => services.join_service(Box::new(join_service)),
            None => services,
        };
        let services = services.into_routes().into_axum_router();
        let handler = AgentHandler {
            rules: Rules {
                cluster: agent.cluster.clone(),
                is_cluster_agent,
                accepts_joins,
                is_pvc_exporter: config.claims.is_some(),
            },
            authenticator: listener::authenticator(opened.credentials.clone(), trust_domain, &opened.denied),
            services,
            awaited: ReverseConnections::new(config.listen.is_some()),
        };
        Ok(Self { nodes, relays, handler })
    }
}

/// The channels in which the uplink publishes what it learns. The other components hold their receivers.
pub(super) struct UplinkSenders {
    /// The list of the cluster's nodes.
    pub sharing: watch::Sender<Vec<Node>>,
    /// The connection to the current hub.
    pub channel: watch::Sender<Option<Channel>>,
    pub state: watch::Sender<UplinkState>,
}

/// The handles from which the agent's long-running tasks are built.
pub(super) struct Parts {
    pub config: AgentConfig,
    pub opened: Opened,
    pub machine: MachineParts,
    pub kubernetes: Option<Kubernetes>,
    pub peers: PeerParts,
    pub rates: Rates,
    /// Saves journals in the Storages. It is set only if the data directory is lost when the agent's pod ends.
    pub journal_backups: Option<Arc<JournalBackups>>,
    pub cancel: CancellationToken,
}

impl Parts {
    pub(super) fn new(
        config: AgentConfig,
        opened: Opened,
        machine: MachineParts,
        kubernetes: Option<Kubernetes>,
        peers: PeerParts,
        cancel: CancellationToken,
    ) -> Self {
        let is_installed = config.kubernetes.as_ref().is_some_and(|platform| platform.installed);
        let journal_backups = is_installed.then(Arc::<JournalBackups>::default);
        Self { config, opened, machine, kubernetes, peers, rates: Rates::default(), journal_backups, cancel }
    }

    /// Collects what the agent's report about itself is built from.
    pub(super) fn profile(&self, port: Option<&Port>) -> Profile {
        Profile {
            kubernetes: self.kubernetes.clone(),
            agent: self.opened.agent.clone(),
            nodes: self.peers.nodes.clone(),
            workers: self.opened.workers.clone(),
            process: uuid::Uuid::new_v4().to_string(),
            address: port.map(|port| port.address.clone()).unwrap_or_default(),
            public_address: self.config.public_address.clone().unwrap_or_default(),
            unreachable_peers: self.peers.handler.awaited.direct_failures(),
            engine: self.machine.engine.clone(),
            engines: self.machine.engines.clone(),
            volumes: self.machine.volumes.clone(),
            caches: !self.config.without_cache,
            claims: self.config.claims.as_ref().map(|claims| claims.given.clone()).unwrap_or_default(),
        }
    }

    /// Builds the stores and the environment that all kinds of work share.
    pub(super) fn core(&self) -> Core {
        let env = TaskEnvironment {
            nodes: self.peers.nodes.clone(),
            node: self.opened.node.node.clone(),
            is_cluster_agent: self.opened.agent.node.is_none(),
            caches: !self.config.without_cache,
            cache: self.opened.cache.clone(),
            checker: self.opened.checker.clone(),
            share: self.opened.share.clone(),
            folder: self.config.folder.clone(),
            transfer: self.config.transfer.clone(),
            engines: self.machine.engines.clone(),
            kubernetes: self.kubernetes.clone(),
        };
        Core::new(self.machine.stores.clone(), env)
    }

    /// Builds the dispatcher, which runs assignments.
    pub(super) fn dispatcher(&self, core: Arc<Core>) -> Dispatcher {
        let components = Components {
            journal: self.opened.journal.clone(),
            journal_backups: self.journal_backups.clone(),
            workers: self.opened.workers.clone(),
            mounts: self.machine.mounts.clone(),
            volumes: self.machine.volumes.clone(),
            processes: self.machine.processes.clone(),
            memory: self.config.memory,
            rates: self.rates.clone(),
            dialler: self.opened.dialler.clone(),
            relays: self.peers.relays.clone(),
            handler: self.peers.handler.clone(),
        };
        Dispatcher::new(core, components)
    }

    /// Builds the service that reads and writes files on request, outside of assignments.
    pub(super) fn files(&self, core: Arc<Core>, dispatcher: Arc<Dispatcher>, endpoint: Option<ReadEndpoint>) -> Files {
        let requests = Arc::new(Requests::new(core, self.opened.journal.clone()));
        Files::new(requests, dispatcher, self.machine.stores.clone(), self.opened.checker.clone(), endpoint)
    }

    /// Collects the components that the metrics endpoint reads.
    pub(super) fn metrics_sources(&self, state: watch::Receiver<UplinkState>, files: Arc<Files>) -> metrics::Sources {
        metrics::Sources {
            started: jiff::Timestamp::now(),
            data_dir: self.opened.dir.path().to_owned(),
            credentials: self.opened.credentials.clone(),
            trust_domain: self.opened.agent.trust_domain.clone(),
            state,
            ledger: self.opened.ledger.clone(),
            engine: self.opened.cache.clone(),
            engines: self.machine.engines.clone(),
            files,
        }
    }

    /// Builds the uplink, which maintains the agent's session with a hub.
    pub(super) fn uplink(
        &self,
        senders: UplinkSenders,
        profile: watch::Receiver<AgentReport>,
        files: Arc<Files>,
    ) -> Uplink {
        let inspector = Inspector {
            node: self.opened.node.node.clone(),
            directories: self.config.directories(),
            caches: !self.config.without_cache,
            credentials: self.opened.credentials.clone(),
            nodes: self.peers.nodes.clone(),
        };
        Uplink {
            dir: self.opened.dir.clone(),
            agent: self.opened.agent.clone(),
            pod: self.config.pod.clone(),
            is_behind_hub: false.into(),
            ledger: self.opened.ledger.clone(),
            credentials: self.opened.credentials.clone(),
            denied: self.opened.denied.clone(),
            dialler: self.opened.dialler.clone(),
            sharing: senders.sharing,
            rates: self.rates.clone(),
            channel: senders.channel,
            state: senders.state,
            profile,
            files: Some(files),
            inspector: Some(Arc::new(inspector)),
            logs: Logs { processes: self.machine.processes.clone(), kubernetes: self.kubernetes.clone() },
            cancel: self.cancel.clone(),
        }
    }

    /// The downloader of a reader pod. `None` for any other agent.
    pub(super) fn downloader(&self) -> Option<Downloader> {
        let dataset = self.opened.agent.reads.clone()?;
        Some(Downloader { dataset, stores: self.machine.stores.clone(), sharing: self.opened.share.clone() })
    }
}
