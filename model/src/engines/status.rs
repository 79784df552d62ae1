//! ⑦ Reports on an engine.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::definition::Usage;
use super::plan::address;
use super::topology::{Role, Topology};
use super::work::EngineWork;

/// An engine's state on one node or, in the cluster agent's report, on all nodes that run the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineReport {
    pub engine: String,
    /// The topology that the cluster's agent has chosen.
    pub topology: Option<Topology>,
    pub nodes: Vec<NodeReport>,
    /// Why the engine cannot run at all.
    pub problem: Option<String>,
}

/// An engine's state on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub node: String,
    /// The [`EngineWork::revision`] that the node has applied.
    pub revision: String,
    pub host: String,
    /// The first of the engine's ports on the node.
    pub port: u16,
    /// The engine's directory on the node.
    pub directory: String,
    /// Other directories of the node that the components use.
    pub folders: Vec<String>,
    /// The components that should run on the node. In Kubernetes, the cluster agent creates a pod for each.
    pub components: Vec<ComponentReport>,
    /// Whether something on the node reads through the engine.
    pub in_use: bool,
    /// Why the node does not serve.
    pub problem: Option<String>,
    pub usage: Option<Usage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exits: Option<Exits>,
}

/// The unexpected exits of a node's components.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exits {
    pub count: u32,
    /// The time of the latest exit. `role` and `cause` describe the same exit.
    pub time: Timestamp,
    pub role: Role,
    pub cause: String,
}

impl Exits {
    /// Describes the latest exit. The text begins with its time, so that later ones sort higher.
    pub fn describe(&self, engine: &str, node: &str) -> String {
        let Self { time, role, cause, .. } = self;
        let has_lost = super::runtime::holds_objects(engine) && *role != Role::Master;
        let loss = if has_lost { " and lost its objects" } else { "" };
        format!("{time:.0}: the {} of {engine} on node {node} exited{loss}; {cause}", role.as_str())
    }
}

/// One component on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentReport {
    pub role: Role,
    /// The component's revision. A new value restarts the component.
    pub revision: String,
    pub ready: bool,
}

impl EngineReport {
    /// Updates [`Topology::worker_addresses`] from the nodes' reports. The map stays empty for every engine but EFC,
    /// because each change of it restarts the clients.
    pub fn update_worker_addresses(&mut self) {
        let Some(Topology { workers, worker_addresses, .. }) = &mut self.topology else { return };
        for node in &self.nodes {
            // A role's discriminant is the offset of its port from the node's first port.
            let port = node.port.saturating_add(Role::Worker as u16);
            worker_addresses.insert(node.node.clone(), address(&node.host, port));
        }
        worker_addresses.retain(|node, _| self.engine == super::runtime::EFC && workers.contains(node));
    }

    /// How often the components of all nodes have exited.
    pub fn restarts(&self) -> u32 {
        self.nodes.iter().filter_map(|node| Some(node.exits.as_ref()?.count)).fold(0, u32::saturating_add)
    }

    /// Describes the latest exit on any node; empty if there was none.
    pub fn last_exit(&self) -> String {
        let exits = self.nodes.iter().filter_map(|node| Some(node.exits.as_ref()?.describe(&self.engine, &node.node)));
        exits.max().unwrap_or_default()
    }

    /// The number of ready components with this role.
    pub fn ready(&self, role: Role) -> u32 {
        let components = self.nodes.iter().flat_map(|node| &node.components);
        components.map(|component| u32::from(component.role == role && component.ready)).sum()
    }

    /// The number of workers that serve.
    pub fn ready_workers(&self) -> u32 {
        let is_worker = |node: &&NodeReport| self.topology.iter().any(|topology| topology.workers.contains(&node.node));
        let workers = self.nodes.iter().filter(is_worker);
        workers.map(|node| u32::from(node.problem.is_none() && !node.components.is_empty())).sum()
    }

    /// What the engine is still waiting for before it serves as `work` asks; `None` if it is ready.
    pub fn waiting_for(&self, work: &EngineWork) -> Option<String> {
        if self.problem.is_some() {
            return self.problem.clone();
        }
        let Some(topology) = &self.topology else { return Some("waiting for the cluster's agent".to_owned()) };
        let revision = work.revision();
        topology.workers.iter().find_map(|name| match self.nodes.iter().find(|node| node.node == *name) {
            None => Some(format!("node {name} is not connected")),
            Some(node) if node.revision != revision => Some(format!("node {name} is applying the configuration")),
            Some(node) => node.problem.as_ref().map(|problem| format!("node {name}: {problem}")),
        })
    }
}
