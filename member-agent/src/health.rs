//! Measures this machine and the cluster's nodes for `fluvial doctor`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::Reloadable;
use fluvial_diagnostics::machine;
use fluvial_model::health::Machine;
use futures::future::join_all;
use jiff::Timestamp;

use crate::identity::{self, AgentFile};
use crate::nodes::Nodes;
use crate::outbound;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Inspector {
    pub node: String,
    /// The data directory, then the cache tiers.
    pub directories: Vec<PathBuf>,
    /// Whether this machine caches, and so mounts.
    pub caches: bool,
    pub credentials: Arc<Reloadable>,
    pub nodes: Nodes,
}

impl Inspector {
    pub async fn describe(&self, agent: &AgentFile) -> Machine {
        // A node has shown that it reaches the cluster's agent by getting the question.
        let hubs = join_all(agent.hubs.iter().filter(|_| agent.node.is_none()).map(|hub| probe_hub(hub)));
        let listening = join_all(self.nodes.addresses().into_iter().map(|address| probe("the node at", address)));
        let (hubs, listening, (nodes, silent_nodes)) = tokio::join!(hubs, listening, self.nodes.describe_machines());
        let (hubs, proxies): (Vec<_>, Vec<_>) = hubs.into_iter().unzip();
        let own = machine::measure(&self.node, &self.directories, self.caches).await;
        let leaf = identity::verified(&self.credentials.current().bundle, &agent.trust_domain);
        Machine {
            certificate: leaf.ok().map(|leaf| (leaf.issued_at, leaf.not_after)),
            unreachable: hubs.into_iter().chain(listening).flatten().collect(),
            proxy_failures: proxies.into_iter().flatten().collect(),
            nodes,
            silent_nodes,
            disconnected_nodes: self.nodes.disconnected(),
            time: Timestamp::now(),
            ..own
        }
    }
}

/// Says why a hub takes no direct connection if that is the way to it, and why the proxy does not lead to it if that is.
async fn probe_hub(address: &str) -> (Option<String>, Option<String>) {
    match tokio::time::timeout(CONNECT_TIMEOUT, outbound::probe_proxy(address)).await {
        Ok(None) => (probe("the hub at", address.to_owned()).await, None),
        Ok(Some(proxied)) => (None, proxied.err().map(|error| format!("the hub at {address} through {error}"))),
        Err(_) => (None, Some(format!("the hub at {address} through its proxy: no answer within {CONNECT_TIMEOUT:?}"))),
    }
}

/// Says why `address` takes no connection, if it does not.
async fn probe(what: &'static str, address: String) -> Option<String> {
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, fluvial_runtime::connect(&address)).await {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {CONNECT_TIMEOUT:?}"),
    };
    Some(format!("{what} {address}: {why}"))
}
