//! ③ Routing: where a dataset version is read from, and which agent moves it.
//!
//! A local path (`file://`), or a store whose credentials are kept in a cluster, is reachable only by that cluster's
//! agent. So is a store at the name of a Kubernetes Service. Other stores count as reachable by all agents until a
//! pass finds out that they are not. A local mount outside any Storage may be a shared file
//! system, so as a last resort another agent may try the same path. A cache compares the files with the
//! manifest, and a copy must show that it has the same folder (see `folders`).
//!
//! If no agent reaches both ends, the target's agent reads through the source's agent (`relay`). [`relays`] decides
//! how the two are connected.
//!
//! Deliberately absent: prices (see `pricing`), and checking that an address is reachable, which the agents find out.

mod sources;

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::operations::datamigrate::Ends;
use fluvial_kinds::sources::lending::OPTION;
use fluvial_kinds::sources::loans::Access;
use fluvial_kinds::uri::Uri;

pub use self::sources::{
    Source, copy_source, lacks_identity, lent_to, nearest, owners, refreshed_sources, refreshed_target, server_side,
    sources, sources_to_copy,
};
pub(crate) use self::sources::{copies, damaged_copies, own_sources, prefer_objects, version_source};
use crate::endpoint::is_service_name;
pub use crate::endpoint::{mount_endpoints, storage_endpoint};
use crate::protocol::desired::Relay;
use crate::routing::relays::{self, Path};
use crate::tenancy::lending;
use crate::tenancy::residency::Scope;

/// The route of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// `pull`, `push`, `local` or `relay`.
    pub name: &'static str,
    pub executor: String,
    pub source: Source,
    /// The agent through which the source is read.
    pub relay: Option<Relay>,
    pub reasons: Vec<String>,
}

/// The reasons why no agent can do the transfer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NoRoute {
    pub reasons: Vec<String>,
    /// Whether waiting may help (an agent is offline). If not, the request can never succeed unchanged.
    pub may_change: bool,
    /// The first of `reasons` that an AccessGrant would resolve.
    pub missing_grant: Option<String>,
    /// Which side to upgrade, if an agent that could do the transfer uses another protocol.
    pub upgrade_advice: Option<String>,
}

impl NoRoute {
    /// The refusal of work whose namespace is granted no cluster that could do it.
    pub(crate) fn not_granted(why: String) -> Self {
        Self { reasons: vec![why.clone()], missing_grant: Some(why), ..Self::default() }
    }

    /// Records that the transfer could run once the agent of `cluster` is available again.
    fn wait_for(&mut self, cluster: &Cluster) {
        self.may_change = true;
        self.upgrade_advice = self.upgrade_advice.take().or_else(|| cluster.upgrade_advice());
    }
}

/// Chooses a route to `target`. The target's agent pulls if it reaches the source. Otherwise the source's agent pushes,
/// and as a last resort the target's agent pulls through the source's agent.
///
/// # Errors
/// With the reason for every pair of source and agent, when none can do it.
pub fn choose(
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    choose_around(Ends::default(), sources, target, clusters, scope)
}

/// Like [`choose`], but assumes that the ends marked in `private` (source, target or both) can be reached only by the
/// agents of their own clusters.
pub(crate) fn choose_around(
    private: Ends,
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let private = Ends { target: private.target || is_service(target), ..private };
    let mut search = Search { private, ..Search::new(target, clusters, scope) };
    search.run(sources).ok_or(search.refused)
}

/// The cluster to relay through for one of several targets, given the cluster `through` that the user has named. Empty
/// if the target's Storage belongs to that cluster, whose agent needs no relay.
pub(crate) fn through_for<'a>(through: &'a str, target: Option<&Storage>) -> &'a str {
    if target.is_some_and(|target| target.spec.cluster == through) { "" } else { through }
}

/// The route on which the agent of `executor` writes the target, and reads the source through the agent of `through`.
///
/// # Errors
/// With the reason, if either agent cannot do its part.
pub(crate) fn relayed_by(
    (through, executor): (&str, &str),
    source: &Source,
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let mut search = Search { cluster: executor, ..Search::new(target, clusters, scope) };
    let route_text = format!("relay from {} by {executor} through {through}", source.what);
    // Check that each of the two clusters is granted, is available and can open its end.
    for (name, is_only_way) in [(through, source.is_only_in(through)), (executor, search.is_local)] {
        if !scope.may_use(name, is_only_way) {
            search.refuse_without_grant(&route_text, name);
            continue;
        }
        let why = match clusters.get(name) {
            None => Some(format!("there is no cluster {name}")),
            Some(cluster) if !is_available(cluster) => {
                search.refused.may_change = cluster.metadata.deletion_timestamp.is_none();
                search.refused.upgrade_advice = cluster.upgrade_advice();
                Some(format!("cluster {name} is {}", cluster.describe_state()))
            }
            Some(_) if name == executor => search.write_refusal(name),
            Some(_) if !source.reached_by(name) => Some(format!("{name} does not reach {}", place(source))),
            Some(cluster) => source.identity_refusal(cluster),
        };
        if let Some(why) = why {
            search.refuse(format!("{route_text}: {why}"));
        }
    }

    // If both can, connect them as though the source belonged to the cluster `through`.
    let served_source = Source { cluster: Some(through.to_owned()), ..source.clone() };
    let route = if search.refused.reasons.is_empty() { search.relayed(&served_source) } else { None };
    route.map(|route| Route { source: source.clone(), ..route }).ok_or(search.refused)
}

/// Whether a Storage's endpoint is the name of a Kubernetes Service. In another cluster, that name would lead to
/// another server.
pub(crate) fn is_service(storage: &Storage) -> bool {
    storage.spec.options.get("endpoint").is_some_and(|server| is_service_name(server))
}

/// Chooses a route without a relay, on which one agent reaches both ends.
///
/// # Errors
/// With the reason for every agent, when none does.
pub fn direct(
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let mut search = Search { needs_one_agent: true, ..Search::new(target, clusters, scope) };
    match search.run(sources) {
        Some(route) if route.relay.is_none() => return Ok(route),
        Some(_) => search.refuse(NOT_RELAYED.to_owned()),
        None => {}
    }
    Err(search.refused)
}

const NOT_RELAYED: &str = "only migrations to Storages are relayed";

/// The search for a route to one target. It collects the reason why each candidate is refused.
struct Search<'a> {
    target: &'a Storage,
    /// The cluster whose agent writes the target. By default it is the one that the target's Storage names.
    cluster: &'a str,
    /// The target is on a machine's own disks.
    is_local: bool,
    /// The work cannot be relayed.
    needs_one_agent: bool,
    /// The ends that only the agents of their own clusters can reach.
    private: Ends,
    clusters: &'a BTreeMap<String, Cluster>,
    scope: Scope<'a>,
    refused: NoRoute,
}

impl<'a> Search<'a> {
    fn new(target: &'a Storage, clusters: &'a BTreeMap<String, Cluster>, scope: Scope<'a>) -> Self {
        let is_local = Uri::parse(&target.spec.uri).is_ok_and(|uri| uri.is_local());
        Self {
            target,
            cluster: &target.spec.cluster,
            is_local,
            needs_one_agent: false,
            private: Ends::default(),
            clusters,
            scope,
            refused: NoRoute::default(),
        }
    }

    /// Finds a route from any of the sources: by a single agent if possible, and otherwise through a relay or a shared
    /// folder. If there is none, `self.refused` has the reasons.
    fn run(&mut self, sources: &[Source]) -> Option<Route> {
        if let Some(route) = sources.iter().find_map(|source| self.by_one_agent(source)) {
            return Some(route);
        }
        let is_granted = self.scope.may_use(self.cluster, self.is_local);
        if !is_granted && self.is_local {
            self.refused = NoRoute::not_granted(self.scope.refusal(Some(self.cluster)));
            return None;
        }
        let can_write = is_granted
            && self.clusters.get(self.cluster).is_some_and(is_available)
            && self.write_refusal(self.cluster).is_none();
        // An indirect route is not tried if a direct route fails only because its agent is offline, since waiting is
        // better.
        if can_write
            && !self.refused.may_change
            && let Some(route) = self.indirectly(sources)
        {
            return Some(route);
        }
        self.note_offline_relays(sources);
        if self.refused.reasons.is_empty() {
            self.refuse("the dataset has no source that this release can read".to_owned());
        }
        None
    }

    /// Finds a route on which one agent both reads `source` and writes the target.
    ///
    /// Tries the target's agent, and then the source's agent. If the target is a bucket whose cluster is not granted,
    /// any granted cluster is tried too.
    fn by_one_agent(&mut self, source: &Source) -> Option<Route> {
        let owner = source.cluster.as_deref();
        let mut executors: Vec<&str> = [Some(self.cluster), owner].into_iter().flatten().collect();
        if !self.is_local && !self.scope.may_choose(self.cluster) {
            let other_clusters = self.clusters.keys().map(String::as_str).filter(|name| Some(*name) != owner);
            executors.extend(other_clusters.filter(|name| self.scope.may_choose(name) && source.reached_by(name)));
        }
        executors.into_iter().find_map(|executor| self.by_agent(executor, source))
    }

    /// The route on which the agent of `executor` both reads the source and writes the target. If it cannot, records
    /// the reason and returns `None`.
    fn by_agent(&mut self, executor: &str, source: &Source) -> Option<Route> {
        let route_name = match (executor == self.cluster, source.cluster.as_deref() == Some(self.cluster)) {
            (true, true) => "local",
            (true, false) => "pull",
            (false, _) => "push",
        };
        let route_text = format!("{route_name} from {} by {executor}", source.what);
        let identity_refusal = lending::refusal(self.clusters, executor, &source.endpoints, Access::Read)
            .or_else(|| self.write_refusal(executor));
        let is_cut_off = self.private.source && source.cluster.as_deref().is_some_and(|owner| owner != executor);
        let why = if is_cut_off || !source.reached_by(executor) {
            format!("it does not reach {}", place(source))
        } else if (self.is_local || self.private.target) && executor != self.cluster {
            format!("it does not reach {}", self.target.spec.uri)
        } else if !self.scope.may_use(executor, self.is_local || source.is_only_in(executor)) {
            self.refuse_without_grant(&route_text, executor);
            return None;
        } else if let Some(why) = identity_refusal {
            why
        } else {
            match self.clusters.get(executor) {
                None => format!("there is no cluster {executor}"),
                Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => {
                    "the cluster is being removed".to_owned()
                }
                Some(cluster) if is_available(cluster) => {
                    return Some(self.chosen(route_name, executor, source, &route_text));
                }
                Some(cluster) => {
                    self.refused.wait_for(cluster);
                    format!("the cluster is {}", cluster.describe_state())
                }
            }
        };
        self.refuse(format!("{route_text}: {why}"));
        None
    }

    /// Lets the target's agent read through a relay, or else try the source's folder on its own machine, in case the
    /// folder is shared.
    fn indirectly(&mut self, sources: &[Source]) -> Option<Route> {
        // A relay is not tried if the source's folder is known to be on the target's machine.
        let machine_of = |cluster: &str| Some(self.clusters.get(cluster)?.status.as_ref()?.machine.as_str());
        let is_on_same_machine = |source: &Source| {
            let machine = source.cluster.as_deref().and_then(machine_of).filter(|text| !text.is_empty());
            self.is_local && source.maybe_shared && machine.is_some() && machine == machine_of(self.cluster)
        };
        if !sources.iter().any(is_on_same_machine)
            && let Some(route) = sources.iter().find_map(|source| self.relayed(source))
        {
            return Some(route);
        }
        let shared_source = sources.iter().find(|source| self.is_local && source.maybe_shared)?;
        let route_text = format!("pull from {} by {}, which may see the same files", shared_source.what, self.cluster);
        Some(self.chosen("pull", self.cluster, shared_source, &route_text))
    }

    /// The route on which the target's agent reads a source through the agent of the source's cluster, if both can be
    /// connected and that cluster is granted.
    fn relayed(&mut self, source: &Source) -> Option<Route> {
        let owner = source.cluster.as_deref().filter(|owner| *owner != self.cluster)?;
        let cluster = self.clusters.get(owner)?;
        if !is_available(cluster) || source.identity_refusal(cluster).is_some() {
            return None;
        }
        let plan = format!("relay from {} by {} through {owner}", source.what, self.cluster);
        let path = match self.path(owner) {
            Ok(path) => path,
            Err(why) => {
                self.refuse(format!("{plan}: {why}"));
                return None;
            }
        };
        if !self.scope.may_use(owner, source.is_only_in(owner)) {
            self.refuse_without_grant(&plan, owner);
            return None;
        }
        let relay = path.relay();
        let dials = if relay.address.is_empty() && !path.uses_hub() { ", which dials it" } else { "" };
        Some(Route { relay: Some(relay), ..self.chosen("relay", self.cluster, source, &format!("{plan}{dials}")) })
    }

    /// How the target's agent would connect to that of `owner`.
    fn path(&self, owner: &str) -> Result<Path, String> {
        let path = relays::between(owner, self.cluster, self.clusters, self.scope);
        // A path through a hub exists for any two clusters. For work that cannot be relayed it must not count, or the
        // search would never go on to try a shared folder.
        if self.needs_one_agent && !path.as_ref().is_ok_and(Path::has_address) {
            Err(NOT_RELAYED.to_owned())
        } else {
            path
        }
    }

    /// Records that waiting may help for each relay that fails only because one of its clusters is unreachable or
    /// needs an upgrade. These reasons are put before all others.
    fn note_offline_relays(&mut self, sources: &[Source]) {
        let target = self.cluster;
        let clusters = self.clusters;
        for owner in sources.iter().filter_map(|source| source.cluster.as_deref()).filter(|owner| *owner != target) {
            let is_away =
                |cluster: &&Cluster| matches!(cluster.state(), ClusterState::Unreachable | ClusterState::NeedsUpgrade);
            if self.path(owner).is_ok()
                && let Some(away) = [owner, target].into_iter().filter_map(|name| clusters.get(name)).find(is_away)
            {
                self.refused.wait_for(away);
                let why = format!("cluster {} is {}", away.metadata.name, away.describe_state());
                self.refused.reasons.insert(0, format!("relay by {target} through {owner}: {why}"));
            }
        }
    }

    /// Why the agent of `cluster` may not write to the target with its cloud identity. `None` if it may, or if the
    /// target needs no identity.
    fn write_refusal(&self, cluster: &str) -> Option<String> {
        let written = Uri::parse(&self.target.spec.uri).ok().map(|uri| storage_endpoint(self.target, uri));
        lending::refusal(self.clusters, cluster, written.as_slice(), Access::Write)
    }

    /// Builds the chosen route. Its reasons name the choice first, and then the candidates that were refused before it.
    fn chosen(&self, name: &'static str, executor: &str, source: &Source, plan: &str) -> Route {
        let refused = self.refused.reasons.iter().map(|why| format!("refused: {why}"));
        let reasons = std::iter::once(format!("chosen: {plan}")).chain(refused).collect();
        Route { name, executor: executor.to_owned(), source: source.clone(), relay: None, reasons }
    }

    /// Records the reason why a candidate route is refused.
    fn refuse(&mut self, why: String) {
        self.refused.reasons.push(why);
    }

    /// Records that the candidate route `plan` is refused because the namespace is not granted `cluster`.
    fn refuse_without_grant(&mut self, plan: &str, cluster: &str) {
        let why = format!("{plan}: {}", self.scope.refusal(Some(cluster)));
        self.refused.missing_grant.get_or_insert_with(|| why.clone());
        self.refuse(why);
    }
}

/// Chooses a route to a target that belongs to no cluster, by the agent nearest to the data that reaches both ends.
///
/// `target` builds the target as a Storage of a given cluster.
///
/// # Errors
/// With the reason for every agent, if none reaches both ends.
pub fn via_nearest_agent(
    sources: &[Source],
    target: impl Fn(&str) -> Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let source_clusters = sources.iter().filter_map(|source| source.cluster.clone());
    // Waiting is pointless if the ends need a cloud identity that no existing cluster lends.
    let needs_identity = |source: &Source| source.endpoints.iter().any(|endpoint| endpoint.identity.is_some());
    let needs_grant = sources.iter().any(needs_identity) || target("").spec.options.contains_key(OPTION);
    let mut refusal = NoRoute {
        reasons: vec!["there is no cluster".to_owned()],
        may_change: clusters.is_empty() || !needs_grant,
        ..NoRoute::default()
    };
    let is_granted = |name: &String| scope.may_use(name, sources.iter().any(|source| source.is_only_in(name)));
    if !clusters.is_empty() && !clusters.keys().any(is_granted) {
        return Err(NoRoute::not_granted(scope.refusal(None)));
    }
    // Try the sources' own clusters first, and then all others. The last refusal is the one that is reported.
    for cluster in source_clusters.chain(clusters.keys().cloned()).filter(is_granted) {
        match direct(sources, &target(&cluster), clusters, scope) {
            Ok(route) => return Ok(route),
            Err(no_route) => {
                let may_change = refusal.may_change || no_route.may_change;
                let upgrade_advice = refusal.upgrade_advice.or(no_route.upgrade_advice);
                refusal = NoRoute { may_change, upgrade_advice, ..no_route };
            }
        }
    }
    Err(refusal)
}

/// Whether a cluster can be given work.
pub fn is_available(cluster: &Cluster) -> bool {
    let leaving = cluster.metadata.deletion_timestamp.is_some();
    !leaving && matches!(cluster.state(), ClusterState::Ready | ClusterState::Suspect)
}

/// Whether a cluster's agent is in contact, even if it gets no work until an upgrade. Its files then still count.
pub(crate) fn is_connected(cluster: &Cluster) -> bool {
    is_available(cluster) || cluster.state() == ClusterState::NeedsUpgrade
}

/// Why the cluster `name`, which is not available, cannot be given work.
pub(crate) fn absence(name: &str, clusters: &BTreeMap<String, Cluster>) -> String {
    clusters.get(name).and_then(Cluster::upgrade_advice).unwrap_or_else(|| format!("cluster {name} is not connected"))
}

/// A source's URIs, joined for a message.
fn place(source: &Source) -> String {
    source.endpoints.iter().map(|endpoint| endpoint.uri.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
