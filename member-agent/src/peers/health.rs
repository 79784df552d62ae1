//! Measures this machine and the cluster's nodes for `fluvial doctor`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::health::Machine;
use fluvial_certs::reload::Reloadable;
use fluvial_diagnostics::machine;
use futures::future::join_all;
use jiff::Timestamp;

use crate::network::outbound;
use crate::peers::nodes::Nodes;
use crate::state::identity::{self, AgentFile};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Inspector {
    pub node: String,
    /// The data directory, then the cache tiers.
    pub directories: Vec<PathBuf>,
    /// Whether this machine caches data, and therefore needs to mount.
    pub caches: bool,
    pub credentials: Arc<Reloadable>,
    pub nodes: Nodes,
}

impl Inspector {
    /// Measures this machine, tests its connections to the hubs and nodes, and collects the nodes' own measurements.
    pub async fn describe(&self, agent: &AgentFile) -> Machine {
        // Only the cluster's agent probes the hubs. A node needs to reach only that agent, and has shown that it does
        // by receiving this question.
        let hubs: &[String] = if agent.node.is_none() { &agent.hubs } else { &[] };
        let hub_probes = join_all(hubs.iter().map(|hub| probe_hub(hub)));
        let node_probes = join_all(self.nodes.addresses().into_iter().map(|address| probe("the node at", address)));
        let (hub_results, node_failures, (nodes, silent_nodes)) =
            tokio::join!(hub_probes, node_probes, self.nodes.describe_machines());
        let (hub_failures, proxy_failures): (Vec<_>, Vec<_>) =
            hub_results.into_iter().map(|hub| (hub.direct_failure, hub.proxy_failure)).unzip();

        // Measure this machine, and add the results of the connection tests.
        let this_machine = machine::measure(&self.node, &self.directories, self.caches).await;
        let certificate = identity::verified(&self.credentials.current().bundle, &agent.trust_domain);
        Machine {
            certificate: certificate.ok().map(|certificate| (certificate.lifetime_start(), certificate.not_after)),
            unreachable: hub_failures.into_iter().chain(node_failures).flatten().collect(),
            proxy_failures: proxy_failures.into_iter().flatten().collect(),
            nodes,
            silent_nodes,
            disconnected_nodes: self.nodes.disconnected(),
            time: Timestamp::now(),
            ..this_machine
        }
    }
}

/// Why a hub cannot be reached. Only the route that the agent uses is probed, so at most one field is set.
struct HubProbe {
    direct_failure: Option<String>,
    proxy_failure: Option<String>,
}

/// Tries to reach a hub the way the agent does: through the proxy if there is one, and otherwise directly.
async fn probe_hub(address: &str) -> HubProbe {
    let proxy_failure = match tokio::time::timeout(CONNECT_TIMEOUT, outbound::probe_proxy(address)).await {
        Ok(None) => {
            return HubProbe { direct_failure: probe("the hub at", address.to_owned()).await, proxy_failure: None };
        }
        Ok(Some(proxied)) => proxied.err().map(|error| format!("the hub at {address} through {error}")),
        Err(_) => Some(format!("the hub at {address} through its proxy: no answer within {CONNECT_TIMEOUT:?}")),
    };
    HubProbe { direct_failure: None, proxy_failure }
}

/// Tries to connect to `address`. Returns the reason if that fails.
async fn probe(what: &'static str, address: String) -> Option<String> {
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, fluvial_runtime::connect(&address)).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {CONNECT_TIMEOUT:?}"),
    };
    Some(format!("{what} {address}: {why}"))
}
