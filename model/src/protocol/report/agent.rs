//! ⑦ An agent's report on itself.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::NodeUsage;
use serde::{Deserialize, Serialize};

/// The numbers of the versions that pods keep because they started with them, by the uid of their dataset.
pub type PodPins = BTreeMap<String, BTreeSet<u64>>;

/// An agent's description of itself, sent when it connects and when it changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentReport {
    /// `host` or `kubernetes`.
    pub platform: String,
    pub version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<fluvial_kinds::kinds::fleet::cluster::ControlPlane>,
    /// The agent's [protocol number](fluvial_base::compatibility), or 0 if it states none. A hub must be able to read
    /// this report whatever the number is.
    #[serde(default)]
    pub protocol: u32,
    /// Identifies one installation of the agent (one data directory).
    pub instance: String,
    /// Identifies one process of that installation; regenerated at each start.
    #[serde(default)]
    pub process: String,
    /// Identifies the machine and mount namespace: agents with the same value see the same mounts.
    #[serde(default)]
    pub machine: String,
    pub engines: Vec<String>,
    /// Whether the machine still has the directory of an external engine, which holds secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_engine_data: bool,
    /// Whether the agent is about to stop, and hands its placed files over to the cluster's other nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_draining: bool,
    /// For a node's agent: the uids of the datasets that the node's pods have mounted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub mounted: BTreeSet<String>,
    /// For a node's agent: the versions that the node's pods keep.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_pins: PodPins,
    pub nodes: Vec<NodeUsage>,
    /// The address at which other agents reach this agent, as `HOST:PORT`; empty if it does not listen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The address for the agents of other clusters, if it differs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub public_address: String,
    /// The clusters from which this agent last read through a hub, each with the error of the direct connection.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable_peers: BTreeMap<String, String>,
    /// For a PVC exporter pod: the directories that it exports from its namespace, as `CLAIM/DIR`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<String>,
}
