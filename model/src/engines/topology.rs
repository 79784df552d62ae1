//! ⑤ Which nodes run an engine's components.
//!
//! Invariant: a node stays a worker while it is eligible, because moving it loses its cache.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A component of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Runs on the first worker.
    Master,
    /// Runs on every worker.
    Worker,
    /// Runs on every worker, and on any other node that reads the dataset.
    Client,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Master, Self::Worker, Self::Client];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Worker => "worker",
            Self::Client => "client",
        }
    }
}

/// The layout of an engine that all nodes of a cluster must agree on: its workers and its master's address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Topology {
    /// Node names. The first one runs the master.
    pub workers: Vec<String>,
    pub master_host: String,
    /// The first port of the master's node.
    pub master_port: u16,
    /// Each worker's `HOST:PORT` by node, if the engine's clients cannot ask a master for them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub worker_addresses: BTreeMap<String, String>,
    /// In Kubernetes, the profile or class, which only the cluster agent can read.
    pub template: Option<Template>,
}

impl Topology {
    /// Chooses up to `replicas` worker nodes. Current workers stay if they are still `eligible` or `may_return`, which
    /// is true for nodes that left only recently.
    ///
    /// The rest come from `eligible`, which is in order of preference.
    pub fn next_workers(&self, eligible: &[String], may_return: impl Fn(&str) -> bool, replicas: usize) -> Vec<String> {
        let staying = self.workers.iter().filter(|node| eligible.contains(node) || may_return(node));
        let new = eligible.iter().filter(|node| !self.workers.contains(node));
        staying.chain(new).take(replicas).cloned().collect()
    }
}

/// The commands, variables and options of a ThinRuntimeProfile or CacheRuntimeClass. Fields that only a pod needs are
/// left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Template {
    pub components: BTreeMap<Role, Command>,
    /// The command that mounts the sources. It runs beside the master, and is repeated until all sources are mounted.
    pub mount_sources: Vec<String>,
    /// The port or command of the master's readiness probe, if `mount_sources` waits for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_port: Option<u16>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub master_check: Vec<String>,
    /// The command that prints the cache's usage. It runs beside the master.
    pub report_summary: Vec<String>,
}

/// How a template runs one component.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Command {
    /// The program and its arguments; empty for an image's entry point.
    pub arguments: Vec<String>,
    pub env: Vec<(String, String)>,
    pub options: BTreeMap<String, String>,
}
