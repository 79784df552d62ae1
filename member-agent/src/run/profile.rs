//! The agent's report about itself: its platform, protocol, engines, nodes and mounted datasets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fluvial_engine::engine::Engine;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::protocol::report::AgentReport;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::machine::engines::Engines;
use crate::machine::platform::kubernetes::Kubernetes;
use crate::machine::volumes::Volumes;
use crate::peers::nodes::Nodes;
use crate::state::identity::AgentFile;
use crate::state::workers::Workers;

/// Refresh interval of the agent report.
const PROFILE_INTERVAL: Duration = Duration::from_secs(10);

/// Builds the agent report.
pub(super) struct Profile {
    pub kubernetes: Option<Kubernetes>,
    pub agent: AgentFile,
    pub process: String,
    pub address: String,
    pub public_address: String,
    pub unreachable_peers: watch::Receiver<BTreeMap<String, String>>,
    pub nodes: Nodes,
    pub workers: Arc<Workers>,
    pub engine: Arc<dyn Engine>,
    pub engines: Engines,
    pub volumes: Volumes,
    /// Whether this machine caches data.
    pub caches: bool,
    pub claims: BTreeSet<String>,
}

impl Profile {
    /// Builds the agent's current report about itself. The cluster's agent also updates its entry in the node list, and
    /// the counts of mounted datasets.
    pub(super) async fn describe(&self) -> AgentReport {
        let mut nodes = self.engine.usage().await.unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot read cache usage");
            Vec::new()
        });
        let capacities = nodes.iter().flat_map(|node| &node.media).map(|medium| medium.capacity_bytes);
        let is_draining = *self.workers.draining().borrow();
        let own_node = Node {
            name: nodes.first().map(|node| node.node.clone()).unwrap_or_default(),
            address: self.address.clone(),
            capacity_bytes: capacities.fold(0, u64::saturating_add),
            is_cluster_agent: true,
            is_draining,
            ..Node::default()
        };
        // Only the cluster's agent, which has no node name, keeps the list of nodes.
        self.nodes.set_own(self.agent.node.is_none().then_some(own_node));
        if !self.caches {
            nodes.clear();
        }
        nodes.extend(self.nodes.usage());
        let mut mounted_uids: BTreeSet<String> =
            self.volumes.datasets().into_iter().map(|dataset| dataset.uid).collect();
        let mut pod_pins = self.volumes.pod_pins();
        // The cluster's agent collects all nodes' mounts and pins, and reports none itself. A node reports its own.
        if self.agent.node.is_none() {
            self.workers.set_mounts(std::mem::take(&mut mounted_uids).into_iter().chain(self.nodes.mounted()));
            let own_pins = std::mem::take(&mut pod_pins);
            if let Some(kubernetes) = &self.kubernetes {
                kubernetes.record_pod_pins(own_pins, self.nodes.pod_pins());
            }
        }
        let engines_in_pods =
            self.kubernetes.iter().filter_map(Kubernetes::engine_pods).flat_map(|pods| pods.enabled());
        AgentReport {
            platform: if self.kubernetes.is_some() { "kubernetes" } else { "host" }.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            control_plane: self.kubernetes.as_ref().and_then(Kubernetes::control_plane),
            protocol: fluvial_base::compatibility::PROTOCOL,
            instance: self.agent.instance.clone(),
            process: self.process.clone(),
            machine: fluvial_mount::machine::id(),
            engines: [self.engine.name().to_owned()]
                .into_iter()
                .chain(self.engines.enabled())
                .chain(engines_in_pods)
                .collect(),
            has_engine_data: self.engines.has_data(),
            is_draining,
            mounted: mounted_uids,
            pod_pins,
            nodes,
            address: self.address.clone(),
            public_address: self.public_address.clone(),
            unreachable_peers: self.unreachable_peers.borrow().clone(),
            claims: self.claims.clone(),
        }
    }

    /// Keeps the agent's report in `report_sender` up to date until `cancel`. It is rebuilt periodically, and whenever
    /// the nodes, the routes, the engines' data or the volumes change.
    pub(super) async fn keep(self, report_sender: watch::Sender<AgentReport>, cancel: CancellationToken) {
        let mut node_changes = self.nodes.changed();
        let mut unmet_rules = self.workers.subscribe_unmet();
        let mut draining = self.workers.draining();
        let mut engine_data = self.engines.watch_data();
        let mut staged_volumes = self.volumes.watch_staged();
        let mut unreachable_peers = self.unreachable_peers.clone();
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(PROFILE_INTERVAL) => {}
                Ok(()) = node_changes.changed() => {}
                Ok(()) = unmet_rules.changed() => {}
                Ok(()) = draining.changed() => {}
                Ok(()) = engine_data.changed() => {}
                Ok(()) = unreachable_peers.changed() => {}
                Ok(()) = staged_volumes.changed() => {}
            }
            let report = self.describe().await;
            report_sender.send_if_modified(|published| std::mem::replace(published, report) != *published);
        }
    }
}
