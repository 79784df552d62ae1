//! ① Cluster: a registered member. Created when its agent joins, or earlier by a user.

use std::collections::BTreeMap;
use std::sync::Arc;

use fluvial_base::cache::NodeUsage;
use fluvial_base::compatibility;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::meta::Condition;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};
use crate::sources::lending::LOCAL_ANNOTATION;
use crate::sources::loans::Loans;

/// The label that names a cluster's cloud.
pub const CLOUD_LABEL: &str = "fluvial.io/cloud";
/// The label that names a cluster's region.
pub const REGION_LABEL: &str = "topology.kubernetes.io/region";
/// The label that names a cluster's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The finalizer that a cluster keeps until its work has been unassigned.
pub const CLUSTER_FINALIZER: &str = "fluvial.io/leave";

/// The annotation that records who asked to register a cluster. It is only for people to read.
pub const REQUESTED_BY: &str = "fluvial.io/requested-by";

/// The maximum number of entries in a Cluster's `revokedNodes`.
const MAX_REVOKED_NODES: usize = 256;

object!(
    /// A member cluster.
    Cluster,
    ClusterSpec,
    ClusterStatus
);

/// The desired state of the cluster.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterSpec {
    /// Take no new work and move caches elsewhere.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drain: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<Taint>,
    /// Maximum concurrent operations in the cluster; others are queued. No limit if unset.
    pub max_operations: Option<u32>,
    /// Nodes whose certificates are to be revoked. The hub revokes all certificates issued to each listed node so far,
    /// and then removes the entry. The time only identifies the request: repeating a node's last time has no effect.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, crate::decoding::schema::Time>")]
    pub revoked_nodes: BTreeMap<String, Timestamp>,
    /// An agent that registers itself gets a certificate only if this is `Approved`. To deny it, delete the Cluster.
    pub approval: Option<Approval>,
}

/// Whether an agent that registers itself is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Approval {
    Pending,
    Approved,
}

/// The agent that asked for a cluster's name, with a reusable token or a service account token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Applicant {
    /// `jointoken/NAME` or `clusterissuer/NAME`.
    pub credential: String,
    /// The issuer of the agent's service account token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub issuer: String,
    /// The SHA-256 hash of the agent's public key, in hex.
    pub key_hash: String,
}

/// A mark on a cluster. Placements avoid the cluster unless they tolerate the taint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Taint {
    pub key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub value: String,
}

/// The liveness of a cluster, as seen by the hub.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum ClusterState {
    /// The cluster's agent has not connected yet.
    #[default]
    Pending,
    Ready,
    /// No contact for 10 s. No action is taken.
    Suspect,
    /// The agent is connected, but it and the hub use different protocols. It keeps its caches and mounts, and gets no
    /// new work until one of the two is upgraded.
    NeedsUpgrade,
    /// No contact for 30 s. Placements may choose another cluster; nothing is deleted.
    Unreachable,
    /// The cluster is being removed.
    Leaving,
}

impl ClusterState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Ready => "Ready",
            Self::Suspect => "Suspect",
            Self::NeedsUpgrade => "NeedsUpgrade",
            Self::Unreachable => "Unreachable",
            Self::Leaving => "Leaving",
        }
    }
}

/// The Kubernetes API server of a cluster, as its agent last found it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ControlPlane {
    /// The Kubernetes version, such as `v1.34.3`; empty if the API server has never answered.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Whether the API server's `/readyz` check succeeded.
    pub healthy: bool,
}

/// The relay that a hub offers to agents which cannot reach each other directly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HubRelay {
    /// The bandwidth that all relays through the hub share. No limit if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// The hubs' location, expressed in the same labels as a cluster's.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// What the cluster's agent reports.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterStatus {
    pub state: ClusterState,
    /// When the cluster entered this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub state_since: Option<Timestamp>,
    /// When the agent came into contact, if the state has only changed between Ready and NeedsUpgrade since.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub connected_since: Option<Timestamp>,
    pub observed_generation: i64,
    /// When the hub last heard from the agent; kept to within a minute while the cluster is Ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub last_seen: Option<Timestamp>,
    pub platform: String,
    pub agent_version: String,
    /// The state of the cluster's Kubernetes API server. Absent for hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<ControlPlane>,
    /// The number of the agent's protocol, which must be the hub's. Absent until the agent has connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u32>,
    pub engines: Vec<String>,
    pub nodes: Vec<NodeUsage>,
    /// The size of the caches, summed over all nodes and media.
    pub capacity_bytes: u64,
    /// The cached bytes, summed over all nodes and media.
    pub used_bytes: u64,
    /// Identifies one installation of the agent. Serial numbers and the like are not shown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub instance: String,
    /// Identifies the agent's process, and so changes with each restart.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub process: String,
    /// Identifies the agent's machine and mount namespace.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub machine: String,
    /// Where the agents of other clusters, and the nodes of this one, reach the agent: `HOST:PORT`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Where the agents of other clusters reach the agent, if not at `address`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub public_address: String,
    /// The relay that the agent's hub offers. Absent if the hub's relay is turned off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hub_relay: Option<HubRelay>,
    /// The clusters from which the agent last read through a hub because a direct connection failed, each with the
    /// error.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable_peers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applicant: Option<Box<Applicant>>,
    pub conditions: Vec<Condition>,
    /// Which namespaces may use the cloud identities of which agents, as routing needs to know. This field is never
    /// stored or sent: the hub attaches it before it makes a decision.
    #[serde(skip)]
    pub loans: Option<Arc<Loans>>,
}

impl Resource for Cluster {
    const INFO: KindInfo = KindInfo {
        kind: "Cluster",
        plural: "clusters",
        singular: "cluster",
        short_names: &["cl"],
        scope: Scope::Cluster,
        name_rule: NameRule::Dns1035Label,
        columns: &[
            PrinterColumn { name: "State", kind: "string", pointer: "/status/state", priority: 0 },
            PrinterColumn { name: "Platform", kind: "string", pointer: "/status/platform", priority: 0 },
            PrinterColumn { name: "Version", kind: "string", pointer: "/status/agentVersion", priority: 0 },
            PrinterColumn { name: "Capacity", kind: "integer", pointer: "/status/capacityBytes", priority: 0 },
            PrinterColumn { name: "Used", kind: "integer", pointer: "/status/usedBytes", priority: 0 },
            PrinterColumn { name: "Approval", kind: "string", pointer: "/spec/approval", priority: 1 },
            PrinterColumn { name: "Address", kind: "string", pointer: "/status/address", priority: 1 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let field = Path::root("spec").key("revokedNodes");
        if self.spec.revoked_nodes.len() > MAX_REVOKED_NODES {
            errors.push(
                &field,
                format!("must have at most {MAX_REVOKED_NODES} entries: add more once the hub has removed these"),
            );
        }
        if self.spec.max_operations == Some(0) {
            let field = Path::root("spec").key("maxOperations");
            errors.invalid(&field, "0", "must be at least 1; leave it out for no limit");
        }
        for node in self.spec.revoked_nodes.keys() {
            errors.check_name(&field, node, NameRule::Dns1123Subdomain);
        }
    }
}

impl Cluster {
    /// The labels, for selectors.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.metadata.labels
    }

    /// Whether `fluvial up` runs the cluster's agent, which then has the cloud identity of the administrator.
    pub fn has_local_identity(&self) -> bool {
        self.metadata.annotations.get(LOCAL_ANNOTATION).is_some_and(|value| value == "true")
    }

    /// The state, `Pending` if never reported.
    pub fn state(&self) -> ClusterState {
        self.status.as_ref().map_or(ClusterState::Pending, |s| s.state)
    }

    /// When the cluster entered its state, not counting changes between `Ready` and `NeedsUpgrade`.
    pub fn contact_since(&self) -> Option<Timestamp> {
        self.status.as_ref().and_then(|status| status.connected_since.or(status.state_since))
    }

    /// Says which side to upgrade, if the state is `NeedsUpgrade`.
    pub fn upgrade_advice(&self) -> Option<String> {
        let status = self.status.as_ref().filter(|status| status.state == ClusterState::NeedsUpgrade)?;
        Some(upgrade_advice(&self.metadata.name, status.protocol))
    }

    /// The state for a message, with the advice if it is `NeedsUpgrade`.
    pub fn describe_state(&self) -> String {
        let state = self.state().as_str();
        self.upgrade_advice().map_or_else(|| state.to_owned(), |advice| format!("{state} ({advice})"))
    }

    /// The boot ID and mount namespace of the cluster's agent, if the agent has reported them.
    pub fn machine(&self) -> Option<&str> {
        self.status.as_ref().map(|status| status.machine.as_str()).filter(|machine| !machine.is_empty())
    }
}

/// What to tell the user about the cluster `name`, whose state is `NeedsUpgrade` and whose agent uses `protocol`.
pub(crate) fn upgrade_advice(name: &str, protocol: Option<u32>) -> String {
    let agent = format!("the agent of cluster \"{name}\"");
    // The state follows the number by up to a second.
    protocol
        .and_then(|number| compatibility::mismatch("the hub", &agent, number))
        .unwrap_or_else(|| format!("{agent} is reconnecting after an upgrade"))
}
