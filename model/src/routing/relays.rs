//! ③ How the two agents of a relay are connected: directly, or through a hub.
//!
//! An address is only a hint, since nobody knows whether the other cluster reaches it. So a [`Path`] lists every
//! connection that is allowed, and the reading agent tries them from the fastest to the slowest. When it had to fall
//! back to a hub it reports that, and the path's description changes, but not the assignments.

use std::collections::BTreeMap;

use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterStatus};
use fluvial_kinds::kinds::operations::datamigrate::MigratePlan;

use crate::endpoint::is_service_name;
use crate::protocol::desired::Relay;
use crate::tenancy::residency::Scope;

/// How to give two clusters a direct route.
pub const EXPOSE: &str =
    "expose either agent, with the chart's value publicAddress or with `member run --listen --advertise`";

/// The connections over which one cluster's agent may read through another's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    /// The cluster whose agent serves.
    owner: String,
    /// The address at which the reading agent dials the serving agent; empty if there is none.
    address: String,
    /// The address at which the serving agent dials the reading agent; empty if there is none.
    pub peer_address: String,
    /// Whether a hub may connect the agents if they cannot connect directly.
    pub through_hub: bool,
    /// The hubs' bandwidth limit, in bytes per second.
    hub_limit: Option<u64>,
    /// Why the reader's last attempt to connect directly failed.
    direct_failure: Option<String>,
}

impl Path {
    /// The connections that are now allowed from `reader` to the serving cluster `owner`. A path is returned even if
    /// none is allowed, so that work that has begun keeps its relay and waits.
    pub(crate) fn current(owner: &str, reader: &str, clusters: &BTreeMap<String, Cluster>, scope: Scope<'_>) -> Self {
        let status_of = |name: &str| clusters.get(name).and_then(|cluster| cluster.status.as_ref());
        let through_hub = hub_refusal(owner, reader, clusters, scope).is_none();
        // The address at which `caller` can dial the cluster `name`; empty if there is no useful one.
        let address = |name: &str, caller: &str| {
            let address = status_of(name).map_or("", advertised);
            // If the caller is in another Kubernetes cluster, a Service name leads to the caller's own agent and is
            // useless. A caller outside Kubernetes may resolve it, so the name is tried if there is no path through a
            // hub.
            let is_useless = is_service_name(address)
                && (through_hub || status_of(caller).is_some_and(|status| is_service_name(&status.address)));
            if is_useless { String::new() } else { address.to_owned() }
        };
        let hub_limits =
            [owner, reader].into_iter().filter_map(|name| status_of(name)?.hub_relay.as_ref()?.bytes_per_second);
        Self {
            owner: owner.to_owned(),
            address: address(owner, reader),
            peer_address: address(reader, owner),
            through_hub,
            hub_limit: hub_limits.min(),
            direct_failure: status_of(reader).and_then(|status| status.unreachable_peers.get(owner).cloned()),
        }
    }

    /// The settings with which the reading agent connects to the serving agent.
    pub fn relay(&self) -> Relay {
        Relay {
            cluster: self.owner.clone(),
            address: self.address.clone(),
            through_hub: self.through_hub,
            never_dials: self.through_hub && self.peer_address.is_empty(),
        }
    }

    /// Whether either agent has an address for the other.
    pub(crate) fn has_address(&self) -> bool {
        !self.address.is_empty() || !self.peer_address.is_empty()
    }

    /// The same path without the detour through a hub. `None` if there is no other way.
    pub(crate) fn without_hub(self) -> Option<Self> {
        self.has_address().then_some(Self { through_hub: false, ..self })
    }

    /// Whether the bytes are expected to pass through a hub.
    pub fn uses_hub(&self) -> bool {
        self.through_hub && (!self.has_address() || self.direct_failure.is_some())
    }

    /// Adds the path's description to a priced plan. If the path goes through a hub, the estimated duration is raised
    /// to the time that the hubs' bandwidth limit requires.
    pub(crate) fn add_to(&self, plan: &mut MigratePlan) {
        plan.connection = self.describe();
        if !self.uses_hub() {
            return;
        }
        let seconds = self.hub_limit.map(|limit| plan.bytes as f64 / limit as f64);
        plan.seconds = plan.seconds.into_iter().chain(seconds).reduce(f64::max);
        if plan.cost.is_some() {
            plan.reasons.push("the cost leaves out what the hub's provider charges for the relayed bytes".to_owned());
        }
    }

    /// How the agents are connected, and how to get a faster route. It begins with `directly` or `through a hub`.
    pub fn describe(&self) -> String {
        if !self.uses_hub() {
            let addresses = [&self.address, &self.peer_address].into_iter().filter(|address| !address.is_empty());
            return format!("directly, at {}", addresses.cloned().collect::<Vec<_>>().join(" or "));
        }
        let hub = through_a_hub(self.hub_limit);
        match &self.direct_failure {
            Some(why) if self.has_address() => format!("{hub}, since no direct connection succeeded ({why}); {EXPOSE}"),
            _ => format!("{hub}; for a faster route, {EXPOSE}"),
        }
    }
}

/// The phrase "through a hub" for messages, with the hubs' `limit` in bytes per second if there is one.
fn through_a_hub(limit: Option<u64>) -> String {
    let limit = limit.map(|bytes| format!(", at up to {}/s", human_bytes(bytes)));
    format!("through a hub{}", limit.unwrap_or_default())
}

/// The path over which the agent of `reader` can read through the agent of `owner`. The caller checks that both
/// clusters are available and granted.
///
/// # Errors
/// Why the agents cannot be connected, and what would connect them.
pub fn between(
    owner: &str,
    reader: &str,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Path, String> {
    let path = Path::current(owner, reader, clusters, scope);
    match hub_refusal(owner, reader, clusters, scope) {
        Some(why) if !path.has_address() => Err(format!("neither listens for other clusters, and {why}: {EXPOSE}")),
        _ => Ok(path),
    }
}

/// Why no hub may connect the agents of `owner` and `reader`. `None` if a hub may.
fn hub_refusal(owner: &str, reader: &str, clusters: &BTreeMap<String, Cluster>, scope: Scope<'_>) -> Option<String> {
    [owner, reader].into_iter().find_map(|name| {
        let Some(hub) = clusters.get(name).and_then(|cluster| cluster.status.as_ref()?.hub_relay.as_ref()) else {
            return Some("the hubs relay nothing (--relay-limit is off)".to_owned());
        };
        (!scope.may_pass_hubs(&hub.labels, [owner, reader])).then(|| {
            format!(
                "the hubs are not known to be in a place that namespace {} is granted (--relay-label says where they are)",
                scope.namespace
            )
        })
    })
}

/// The address that an agent gives to other clusters; empty if it does not listen.
fn advertised(status: &ClusterStatus) -> &str {
    if status.public_address.is_empty() { &status.address } else { &status.public_address }
}

/// What `fluvial doctor` says about the routes of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteFinding {
    /// Whether a route is missing or has failed. Otherwise it is merely slower than it could be.
    pub is_fault: bool,
    pub problem: String,
    pub advice: &'static str,
}

/// The findings about a cluster's routes that cannot use a direct connection. `is_alone` says that the fleet has no
/// other cluster.
pub fn findings(status: &ClusterStatus, is_alone: bool) -> Vec<RouteFinding> {
    let finding = |is_fault, problem| RouteFinding { is_fault, problem, advice: EXPOSE };
    let hub = status.hub_relay.as_ref().map(|hub| through_a_hub(hub.bytes_per_second));
    let failures = status.unreachable_peers.iter().map(|(peer, why)| {
        finding(true, format!("it last read from {peer} through a hub, since no direct connection succeeded ({why})"))
    });
    let mut findings: Vec<RouteFinding> = failures.collect();
    let address = advertised(status);
    if !is_alone && (address.is_empty() || is_service_name(address)) {
        let start = "its agent has no address for other clusters, so relays with clusters that have none either";
        findings.push(match hub {
            Some(hub) => finding(false, format!("{start} go {hub}")),
            None => finding(true, format!("{start} have no route: the hubs relay nothing")),
        });
    }
    findings
}

#[cfg(test)]
mod tests;
