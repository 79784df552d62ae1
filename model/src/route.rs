//! ③ Routing: where a dataset version is read from, and which agent moves it.
//!
//! A local path (`file://`), or a store whose credentials are kept in a cluster, is reachable only by that cluster's
//! agent. Other object stores are reachable by all agents. A local mount outside any Storage may be a shared file
//! system, so as a last resort another agent may try the same path. A cache compares the files with the
//! manifest, and a copy must show that it has the same folder (see `folders`).
//!
//! If no agent reaches both ends, the target's agent reads through the source's (`relay`). One of the two must listen;
//! the other dials.
//!
//! Deliberately absent: prices (see `pricing`), relaying through a hub, and checking that an address is reachable. The agents find that
//! out, and can use the other direction if both listen.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::desired::{Endpoint, KeptVersion, Relay};
pub use crate::endpoint::mount_endpoints;
use crate::endpoint::{Identity, secrets};
use crate::kinds::dataset::history::Version;
use crate::kinds::{Cluster, ClusterState, Dataset, DatasetStatus, Home, HomeState, Storage};
use crate::lending::{self, Access};
use crate::residency::Scope;
use crate::uri::Uri;
use crate::{dialect, kept, registration};

/// Somewhere that a whole version of the dataset can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub endpoints: Vec<Endpoint>,
    /// The cluster that local endpoints belong to, or that the home's Storage names.
    pub cluster: Option<String>,
    /// The version held, if it is a home.
    pub root: Option<String>,
    /// The source is local and in no cluster's Storage, so other machines may see the same files.
    pub maybe_shared: bool,
    /// The home is updated in place, so its files may move on from `root`.
    pub is_mirror: bool,
    /// It is known to be unreachable or missing, so it is read only if nothing else can be.
    pub is_absent: bool,
    /// A description for messages: `copy in STORAGE` or `the dataset's mounts`.
    pub what: String,
}

impl Source {
    /// Whether `cluster`'s agent can read it.
    #[must_use]
    pub fn reached_by(&self, cluster: &str) -> bool {
        let open = |e: &Endpoint| {
            let kept_elsewhere = |owner: &str| !owner.is_empty() && owner != cluster;
            !e.uri.is_local() && !e.secrets.values().any(|secret| kept_elsewhere(&secret.cluster))
        };
        self.cluster.as_deref() == Some(cluster) || self.endpoints.iter().all(open)
    }

    /// Whether `cluster`'s agent reaches it, and has the identity that it may need.
    pub(crate) fn opened_by(&self, cluster: &str, clusters: &BTreeMap<String, Cluster>) -> bool {
        self.reached_by(cluster) && lending::refusal(clusters, cluster, &self.endpoints, Access::Read).is_none()
    }

    /// Whether no other agent than that of `cluster` can read it.
    fn is_only_in(&self, cluster: &str) -> bool {
        self.cluster.as_deref() == Some(cluster) && !self.reached_by("")
    }

    /// Whether `cluster`'s agent can open it, and may do so for an object with this scope.
    pub(crate) fn is_granted_to(&self, cluster: &str, clusters: &BTreeMap<String, Cluster>, scope: Scope<'_>) -> bool {
        self.opened_by(cluster, clusters) && scope.may_use(cluster, self.is_only_in(cluster))
    }

    pub(crate) fn identity_refusal(&self, cluster: &Cluster) -> Option<String> {
        lending::refusal_in(cluster, &self.endpoints, Access::Read)
    }
}

/// Leaves out the sources for which a cluster's identity is not lent, unless it then has none: their refusal says what to do.
#[must_use]
pub fn lent_to<'a>(sources: &'a [Source], cluster: Option<&Cluster>) -> Cow<'a, [Source]> {
    let is_lent = |source: &&Source| cluster.is_none_or(|cluster| source.identity_refusal(cluster).is_none());
    let Some(cluster) = cluster.filter(|_| !sources.iter().all(|source| is_lent(&source))) else {
        return sources.into();
    };
    let lent: Vec<Source> = sources.iter().filter(is_lent).cloned().collect();
    if nearest(&lent, &cluster.metadata.name).is_some() { lent.into() } else { sources.into() }
}

/// The refusal, if all that a cluster reaches needs an identity that is not lent there.
#[must_use]
pub fn lacks_identity(sources: &[Source], cluster: &Cluster) -> Option<String> {
    nearest(&lent_to(sources, Some(cluster)), &cluster.metadata.name)?.identity_refusal(cluster)
}

/// The endpoint for a URI inside a Storage.
#[must_use]
pub fn storage_endpoint(storage: &Storage, uri: Uri) -> Endpoint {
    Endpoint {
        path: String::new(),
        options: dialect::options(uri.scheme(), &storage.spec.options),
        secrets: secrets(uri.scheme(), &storage.spec.encrypt_options, "default", false),
        filter: Default::default(),
        is_home: false,
        folder_access: Default::default(),
        version: None,
        identity: Identity::of_storage(storage, &uri),
        uri,
    }
}

/// A home as a source, whatever its state and version.
#[must_use]
pub fn home_source(home: &Home, storages: &BTreeMap<String, Storage>) -> Option<Source> {
    let storage = storages.get(&home.storage).filter(|storage| home.is_in(storage))?;
    let uri = Uri::parse(&home.uri).ok()?;
    Some(Source {
        endpoints: vec![Endpoint { is_home: !uri.is_object_store(), ..storage_endpoint(storage, uri) }],
        cluster: Some(home.cluster.clone()),
        root: Some(home.root.clone()),
        maybe_shared: false,
        is_mirror: home.mirror,
        is_absent: home.absence.is_some() || storage.outage().is_some(),
        what: format!("copy in {}", home.storage),
    })
}

/// [`sources`] for an operation that reads all files. While the dataset's own sources can be listed they come before
/// mirrors, which may change under it, and before all copies if they have unreadable entries, which no copy accounts for.
#[must_use]
pub fn sources_to_copy(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let mut found = sources(dataset, storages);
    if let Some(status) = dataset.status.as_ref().filter(|status| status.is_scanned()) {
        found.retain(|source| source.root.is_none() || !status.has_unreadable_files());
        found.sort_by_key(|source| (source.is_absent, source.is_mirror));
    }
    found
}

/// Puts copies in directories last if a bucket is copied to a bucket: they lack content types, user metadata and tags.
pub(crate) fn prefer_objects(sources: &mut [Source], target: &Uri) {
    let is_local = |source: &Source| source.endpoints.iter().all(|endpoint| !endpoint.uri.is_object_store());
    if target.is_object_store() && sources.iter().any(|source| source.root.is_none() && !is_local(source)) {
        sources.sort_by_key(is_local);
    }
}

/// Everywhere that the current version can be read: the homes that hold it, then the mounts, unless the dataset is rolled
/// back to a version that they no longer have.
#[must_use]
pub fn sources(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let Some(status) = &dataset.status else { return own_sources(dataset, storages) };
    let mut found = status.root.as_ref().map(|root| copies(status, storages, root, false)).unwrap_or_default();
    if status.rollback.is_none() || status.version_at_sources().is_some_and(|it| it.number == status.version) {
        found.extend(own_sources(dataset, storages));
    }
    found.sort_by_key(|source| source.is_absent);
    found
}

/// The homes that hold a version, the most reliable first. With `outlasts_passes`, a mirror that has it now is read in a way
/// that goes on working when a pass replaces its files.
pub(crate) fn copies(
    status: &DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    root: &str,
    outlasts_passes: bool,
) -> Vec<Source> {
    let mut homes: Vec<&Home> = status.homes.iter().filter(|home| home.holds(root)).collect();
    homes.sort_by_key(|home| {
        let is_absent = home.absence.is_some() || storages.get(&home.storage).is_some_and(|it| it.outage().is_some());
        (is_absent, !home.holds_whole(root), home.keeping.replaced_by.is_some(), home.mirror)
    });
    let source = |home: &Home| {
        let plain = || home_source(home, storages).filter(|_| home.is_ready_with(root));
        let kept = || version_source(home, storages, root);
        if home.mirror && outlasts_passes { kept().or_else(plain) } else { plain().or_else(kept) }
    };
    homes.into_iter().filter_map(source).collect()
}

/// The damaged homes with files of a version. Each file that is read from one is checked by its digest or checksum first.
pub(crate) fn damaged_copies(
    status: &DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    version: &Version,
) -> Vec<Source> {
    let is_damaged = |home: &&Home| home.state == HomeState::Damaged && home.absence.is_none();
    let homes = status.homes.iter().filter(is_damaged).filter(|home| {
        home.has_files_of(version)
            && (version.digested || home.root == version.root || home.kept.contains(&version.root))
    });
    homes.filter_map(|home| version_source(home, storages, &version.root)).collect()
}

/// A home and its area as the source of one version, whatever its state.
pub(crate) fn version_source(home: &Home, storages: &BTreeMap<String, Storage>, root: &str) -> Option<Source> {
    let area = kept::area(home, storages.get(&home.storage)?)?;
    let version = KeptVersion {
        root: root.parse().ok()?,
        area,
        is_present: home.is_ready_with(root),
        is_damaged: home.state == HomeState::Damaged,
    };
    let mut source = Source { root: Some(root.to_owned()), ..home_source(home, storages)? };
    source.endpoints.first_mut()?.version = Some(Box::new(version));
    Some(source)
}

/// The dataset's mounts, or the engines that stand for them, whatever version they have.
pub(crate) fn own_sources(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let (status, mut found) = (dataset.status.as_ref(), Vec::new());
    let engines = || status.into_iter().flat_map(|status| &status.engines).filter(|engine| engine.source);
    found.extend(engines().map(|engine| Source {
        endpoints: vec![Endpoint::engine()],
        cluster: Some(engine.cluster.clone()),
        root: None,
        maybe_shared: false,
        is_mirror: false,
        is_absent: false,
        what: format!("the mount of {}", engine.name),
    }));
    let endpoints = mount_endpoints(dataset);
    if !endpoints.is_empty() && engines().next().is_none() {
        let cluster = status.and_then(|status| status.source_cluster.clone());
        let is_in_storage = owners(&endpoints, storages).iter().any(|it| cluster.as_ref().is_none_or(|own| own == it));
        let is_registered = registration::cluster_of(dataset).is_some() || is_in_storage;
        let maybe_shared = endpoints.iter().any(|e| e.uri.is_local()) && !is_registered;
        found.push(Source {
            endpoints,
            cluster,
            root: None,
            maybe_shared,
            is_mirror: false,
            is_absent: status.is_some_and(|status| status.source_absence.is_some()),
            what: "the dataset's mounts".to_owned(),
        });
    }
    found
}

/// A running operation's endpoint with the options and Secrets that its Storage has now.
#[must_use]
pub fn refreshed_target(target: &Endpoint, storage: Option<&Storage>) -> Endpoint {
    let holds = |storage: &&Storage| Uri::parse(&storage.spec.uri).is_ok_and(|base| base.contains(&target.uri));
    storage.filter(holds).map_or_else(|| target.clone(), |storage| storage_endpoint(storage, target.uri.clone()))
}

/// A running operation's sources with the options and Secrets that they have now. `None` if they are no longer the
/// dataset's own or one of its homes.
#[must_use]
pub fn refreshed_sources(
    known: &[Endpoint],
    dataset: &Dataset,
    storages: &BTreeMap<String, Storage>,
) -> Option<Vec<Endpoint>> {
    let is_same =
        |(old, new): (&Endpoint, &Endpoint)| old.uri == new.uri && old.path == new.path && old.filter == new.filter;
    let homes = dataset.status.iter().flat_map(|status| &status.homes).filter_map(|home| home_source(home, storages));
    let mut candidates: Vec<_> = homes.chain(own_sources(dataset, storages)).map(|source| source.endpoints).collect();
    candidates.retain(|endpoints| endpoints.len() == known.len() && known.iter().zip(endpoints).all(is_same));
    // One URI may name places on two servers, and a mirror may also be the source.
    let distance = |(old, new): (&Endpoint, &Endpoint)| (old.server() != new.server(), old.is_home != new.is_home);
    let found = candidates.into_iter().min_by_key(|endpoints| known.iter().zip(endpoints).map(distance).max())?;
    Some(known.iter().zip(found).map(|(old, new)| Endpoint { version: old.version.clone(), ..new }).collect())
}

/// Whether a server-side copy is possible: the source is in the target's object store and region.
/// `Some(true)` if the credentials are also the same; `Some(false)` if they are in different Secrets, whose values only
/// the agent can compare. The agent also detects whether the store supports it.
#[must_use]
pub fn server_side(source: &Source, target: &Endpoint) -> Option<bool> {
    let [from] = source.endpoints.as_slice() else { return None };
    let is_plain = |it: &Endpoint| it.uri.is_object_store() && it.path.is_empty();
    let option = |key: &str| from.options.get(key) == target.options.get(key);
    let same_store =
        from.uri.scheme() == target.uri.scheme() && ["endpoint", "region", "account_name"].into_iter().all(option);
    let same_identity = from.identity.is_some() == target.identity.is_some()
        && ["profile", "role_arn", "impersonate_service_account", "client_id"].into_iter().all(option);
    (is_plain(from) && is_plain(target) && same_store && same_identity).then(|| from.secrets == target.secrets)
}

/// The clusters whose Storages hold local endpoints.
#[must_use]
pub fn owners(endpoints: &[Endpoint], storages: &BTreeMap<String, Storage>) -> BTreeSet<String> {
    let holds = |storage: &&Storage| {
        let base = Uri::parse(&storage.spec.uri);
        base.is_ok_and(|base| endpoints.iter().any(|e| e.uri.is_local() && base.contains(&e.uri)))
    };
    storages.values().filter(holds).map(|storage| storage.spec.cluster.clone()).collect()
}

/// The best source for `cluster`: its own, then any reachable one (homes before mounts), then a possibly shared file
/// system. Absent ones come last.
#[must_use]
pub fn nearest<'a>(sources: &'a [Source], cluster: &str) -> Option<&'a Source> {
    let reachable = sources.iter().filter(|s| s.reached_by(cluster));
    let best = reachable.min_by_key(|s| (s.is_absent, s.cluster.as_deref() != Some(cluster)));
    best.or_else(|| sources.iter().find(|s| s.maybe_shared))
}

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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoRoute {
    pub reasons: Vec<String>,
    /// Whether waiting may help (an agent is offline). If not, the request can never succeed unchanged.
    pub may_change: bool,
}

/// Chooses a route to `target`: the target's agent pulls if it reaches the source, else the source's agent pushes, else
/// the target's agent pulls through the source's.
///
/// # Errors
/// With the reason for every pair of source and agent, when none can do it.
pub fn choose(
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let target_local = Uri::parse(&target.spec.uri).is_ok_and(|uri| uri.is_local());
    let target_cluster = target.spec.cluster.as_str();
    let written = Uri::parse(&target.spec.uri).ok().map(|uri| storage_endpoint(target, uri));
    let write_refusal = |cluster: &str| lending::refusal(clusters, cluster, written.as_slice(), Access::Write);
    let mut refused = Vec::new();
    let mut may_change = false;
    for source in sources {
        let owner = source.cluster.as_deref();
        // Any granted cluster can stand in for that of a bucket.
        let needs_other = !target_local && !scope.may_choose(target_cluster);
        let others = clusters.keys().map(String::as_str).take_while(|_| needs_other);
        let others = others.filter(|name| Some(*name) != owner && scope.may_choose(name) && source.reached_by(name));
        for executor in [Some(target_cluster), owner].into_iter().flatten().chain(others) {
            let name = match (executor == target_cluster, owner == Some(target_cluster)) {
                (true, true) => "local",
                (true, false) => "pull",
                (false, _) => "push",
            };
            let plan = format!("{name} from {} by {executor}", source.what);
            if !source.reached_by(executor) {
                refused.push(format!("{plan}: it does not reach {}", place(source)));
                continue;
            }
            if target_local && executor != target_cluster {
                refused.push(format!("{plan}: it does not reach {}", target.spec.uri));
                continue;
            }
            if !scope.may_use(executor, target_local || source.is_only_in(executor)) {
                refused.push(format!("{plan}: {}", scope.refusal(Some(executor))));
                continue;
            }
            if let Some(why) = lending::refusal(clusters, executor, &source.endpoints, Access::Read)
                .or_else(|| write_refusal(executor))
            {
                refused.push(format!("{plan}: {why}"));
                continue;
            }
            match clusters.get(executor) {
                None => refused.push(format!("{plan}: there is no cluster {executor}")),
                Some(c) if c.metadata.deletion_timestamp.is_some() => {
                    refused.push(format!("{plan}: the cluster is being removed"));
                }
                Some(c) if matches!(c.state(), ClusterState::Ready | ClusterState::Suspect) => {
                    let mut reasons = vec![format!("chosen: {plan}")];
                    reasons.extend(refused.into_iter().map(|r| format!("refused: {r}")));
                    let (executor, source) = (executor.to_owned(), source.clone());
                    return Ok(Route { name, executor, source, relay: None, reasons });
                }
                Some(c) => {
                    may_change = true;
                    refused.push(format!("{plan}: the cluster is {}", c.state().as_str()));
                }
            }
        }
    }
    let is_target_granted = scope.may_use(target_cluster, target_local);
    if !is_target_granted && target_local {
        return Err(NoRoute { reasons: vec![scope.refusal(Some(target_cluster))], may_change: false });
    }
    let target_ready = is_target_granted
        && clusters.get(target_cluster).is_some_and(is_available)
        && write_refusal(target_cluster).is_none();
    // An agent with the same mounts as the source's agent can read the source directly.
    let machine = |cluster: &str| clusters.get(cluster).and_then(|c| c.status.as_ref()).map(|s| s.machine.as_str());
    let same_machine = |source: &Source| {
        let theirs = source.cluster.as_deref().and_then(machine).filter(|text| !text.is_empty());
        target_local && source.maybe_shared && theirs.is_some() && theirs == machine(target_cluster)
    };
    if !may_change && target_ready && !sources.iter().any(same_machine) {
        for source in sources {
            match relay(source, target_cluster, clusters) {
                Ok(relay) if !scope.may_use(&relay.cluster, source.is_only_in(&relay.cluster)) => {
                    refused.push(format!(
                        "{}: {}",
                        relay_plan(source, target_cluster, &relay.cluster),
                        scope.refusal(Some(&relay.cluster))
                    ));
                }
                Ok(relay) => {
                    let dials = if relay.address.is_empty() { ", which dials it" } else { "" };
                    let why = format!("chosen: {}{dials}", relay_plan(source, target_cluster, &relay.cluster));
                    let refused = refused.into_iter().map(|r| format!("refused: {r}"));
                    let reasons = std::iter::once(why).chain(refused).collect();
                    let (executor, source) = (target_cluster.to_owned(), source.clone());
                    return Ok(Route { name: "relay", executor, source, relay: Some(relay), reasons });
                }
                Err(why) => refused.extend(why),
            }
        }
    }
    if let Some(source) = sources.iter().find(|s| s.maybe_shared && target_local && target_ready && !may_change) {
        let why = format!("chosen: pull from {} by {target_cluster}, which may see the same files", source.what);
        let reasons = std::iter::once(why).chain(refused.into_iter().map(|r| format!("refused: {r}"))).collect();
        let (executor, source) = (target_cluster.to_owned(), source.clone());
        return Ok(Route { name: "pull", executor, source, relay: None, reasons });
    }
    for owner in sources.iter().filter_map(|source| source.cluster.as_deref()).filter(|owner| *owner != target_cluster)
    {
        let listens = [owner, target_cluster].iter().any(|name| !address(name, clusters).is_empty());
        let is_away = |name: &&str| clusters.get(*name).is_some_and(|it| it.state() == ClusterState::Unreachable);
        if let Some(away) = [owner, target_cluster].into_iter().find(is_away).filter(|_| listens) {
            may_change = true;
            refused.insert(0, format!("relay by {target_cluster} through {owner}: cluster {away} is Unreachable"));
        }
    }
    if refused.is_empty() {
        refused.push("the dataset has no source that this release can read".to_owned());
    }
    Err(NoRoute { reasons: refused, may_change })
}

/// A route on which one agent reaches both ends.
///
/// # Errors
/// With the reason for every agent, when none does.
pub fn direct(
    sources: &[Source],
    target: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    let route = choose(sources, target, clusters, scope)?;
    if route.relay.is_none() {
        return Ok(route);
    }
    let mut reasons: Vec<String> =
        route.reasons.iter().filter_map(|reason| reason.strip_prefix("refused: ")).map(str::to_owned).collect();
    reasons.push("only migrations to Storages are relayed".to_owned());
    Err(NoRoute { reasons, may_change: false })
}

/// Routes to a target that belongs to no cluster, through the agent nearest to the data that reaches both ends.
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
    let owners = sources.iter().filter_map(|source| source.cluster.clone());
    // A missing grant is not worth waiting for.
    let asks = |source: &Source| source.endpoints.iter().any(|endpoint| endpoint.identity.is_some());
    let needs_grant = sources.iter().any(asks) || target("").spec.options.contains_key(lending::OPTION);
    let mut refused =
        NoRoute { reasons: vec!["there is no cluster".to_owned()], may_change: clusters.is_empty() || !needs_grant };
    let is_granted = |name: &String| scope.may_use(name, sources.iter().any(|source| source.is_only_in(name)));
    if !clusters.is_empty() && !clusters.keys().any(is_granted) {
        return Err(NoRoute { reasons: vec![scope.refusal(None)], may_change: false });
    }
    for cluster in owners.chain(clusters.keys().cloned()).filter(is_granted) {
        match direct(sources, &target(&cluster), clusters, scope) {
            Ok(route) => return Ok(route),
            Err(none) => refused = NoRoute { may_change: refused.may_change || none.may_change, ..none },
        }
    }
    Err(refused)
}

/// Whether a cluster can be given work.
#[must_use]
pub fn is_available(cluster: &Cluster) -> bool {
    let leaving = cluster.metadata.deletion_timestamp.is_some();
    !leaving && matches!(cluster.state(), ClusterState::Ready | ClusterState::Suspect)
}

fn relay_plan(source: &Source, target: &str, through: &str) -> String {
    format!("relay from {} by {target} through {through}", source.what)
}

/// The relay through which `target`'s agent can read a source. The error has a reason if it is worth reporting.
fn relay(source: &Source, target: &str, clusters: &BTreeMap<String, Cluster>) -> Result<Relay, Option<String>> {
    let owner = source.cluster.as_deref().filter(|owner| *owner != target).ok_or(None)?;
    let plan = || relay_plan(source, target, owner);
    clusters
        .get(owner)
        .filter(|cluster| is_available(cluster) && source.identity_refusal(cluster).is_none())
        .ok_or(None)?;
    let address = address(owner, clusters);
    if address.is_empty() && self::address(target, clusters).is_empty() {
        return Err(Some(format!("{}: neither listens: run one of them with --listen and --advertise", plan())));
    }
    Ok(Relay { cluster: owner.to_owned(), address: address.to_owned() })
}

/// Where a cluster's agent listens; empty if nowhere, or if that is not known.
pub(crate) fn address<'a>(cluster: &str, clusters: &'a BTreeMap<String, Cluster>) -> &'a str {
    clusters.get(cluster).and_then(|c| c.status.as_ref()).map_or("", |status| &status.address)
}

fn place(source: &Source) -> String {
    source.endpoints.iter().map(|e| e.uri.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{ClusterSpec, ClusterStatus, SecretKeySelector, StorageSpec};

    fn clusters(states: &[(&str, ClusterState)]) -> BTreeMap<String, Cluster> {
        states
            .iter()
            .map(|(name, state)| {
                let mut cluster = Cluster::new("", name, ClusterSpec::default());
                cluster.status = Some(ClusterStatus { state: *state, ..ClusterStatus::default() });
                ((*name).to_owned(), cluster)
            })
            .collect()
    }

    fn storage(cluster: &str, uri: &str) -> Storage {
        Storage::new(
            "",
            "st",
            StorageSpec { uri: uri.to_owned(), cluster: cluster.to_owned(), ..StorageSpec::default() },
        )
    }

    fn choose(sources: &[Source], target: &Storage, clusters: &BTreeMap<String, Cluster>) -> Result<Route, NoRoute> {
        super::choose(sources, target, clusters, Scope::of(&Default::default(), &Default::default()))
    }

    fn source(cluster: &str, uri: &str) -> Source {
        let endpoint = Endpoint {
            path: String::new(),
            uri: Uri::parse(uri).unwrap(),
            options: BTreeMap::new(),
            secrets: BTreeMap::new(),
            filter: Default::default(),
            identity: None,
            is_home: false,
            folder_access: Default::default(),
            version: None,
        };
        Source {
            endpoints: vec![endpoint],
            cluster: Some(cluster.to_owned()),
            root: None,
            maybe_shared: false,
            is_mirror: false,
            is_absent: false,
            what: "mounts".to_owned(),
        }
    }

    #[test]
    fn the_agent_that_reaches_both_ends_moves_the_bytes() {
        let ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
        for (from, to, expected) in [
            ("file:///src", "s3://bucket/x", ("push", "a")),
            ("s3://source/x", "file:///dst", ("pull", "b")),
            ("s3://source/x", "s3://bucket/x", ("pull", "b")),
        ] {
            let route = choose(&[source("a", from)], &storage("b", to), &ready).unwrap();
            assert_eq!((route.name, route.executor.as_str()), expected, "{from} -> {to}");
        }
        let local = choose(&[source("b", "file:///src")], &storage("b", "file:///dst"), &ready).unwrap();
        assert_eq!((local.name, local.executor.as_str()), ("local", "b"));
    }

    #[test]
    fn server_side_copy_needs_the_same_store_and_credentials() {
        let home = Source { root: Some("r".to_owned()), ..source("a", "s3://one/x") };
        let endpoint = |uri: &str| source("b", uri).endpoints.remove(0);
        let target = endpoint("s3://two/y");
        assert_eq!(server_side(&home, &target), Some(true), "buckets may differ");
        assert_eq!(server_side(&home, &endpoint("file:///y")), None);
        for key in ["endpoint", "region"] {
            let mut other = target.clone();
            other.options.insert(key.to_owned(), "elsewhere".to_owned());
            assert_eq!(server_side(&home, &other), None, "{key}");
        }
        let mut other = target;
        let key =
            SecretKeySelector { namespace: "n".into(), name: "other".into(), key: "k".into(), ..Default::default() };
        other.secrets.insert("access_key_id".to_owned(), key);
        assert_eq!(server_side(&home, &other), Some(false));
    }

    #[test]
    fn two_machines_that_share_nothing_have_no_route_and_the_reasons_say_so() {
        let ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
        let refused = choose(&[source("a", "file:///src")], &storage("b", "file:///dst"), &ready).unwrap_err();
        assert!(!refused.may_change);
        assert_eq!(refused.reasons.len(), 3);
        assert!(refused.reasons[2].contains("relay from mounts by b through a: neither listens"));
    }

    #[test]
    fn unreachable_source_is_relayed_if_either_agent_listens() {
        let mut ready = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
        let listens = |cluster: &str, address: &str, clusters: &mut BTreeMap<String, Cluster>| {
            address.clone_into(&mut clusters.get_mut(cluster).unwrap().status.as_mut().unwrap().address);
        };
        listens("a", "10.0.0.1:7500", &mut ready);
        ready.get_mut("a").unwrap().status.as_mut().unwrap().machine = "m1".to_owned();
        let local = source("a", "file:///src");
        let route = choose(std::slice::from_ref(&local), &storage("b", "file:///dst"), &ready).unwrap();
        assert_eq!((route.name, route.executor.as_str(), route.reasons.len()), ("relay", "b", 3));
        assert_eq!(route.relay, Some(Relay { cluster: "a".to_owned(), address: "10.0.0.1:7500".to_owned() }));
        assert_eq!(route.reasons[0], "chosen: relay from mounts by b through a");
        let mut behind = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Ready)]);
        listens("b", "10.0.0.2:7500", &mut behind);
        let route = choose(std::slice::from_ref(&local), &storage("b", "file:///dst"), &behind).unwrap();
        assert_eq!(
            (route.name, route.executor.as_str()),
            ("relay", "b"),
            "the reader is the same, whichever side dials"
        );
        assert_eq!(route.relay, Some(Relay { cluster: "a".to_owned(), address: String::new() }));
        assert_eq!(route.reasons[0], "chosen: relay from mounts by b through a, which dials it");
        let direct = choose(&[source("a", "file:///src")], &storage("b", "s3://bucket/x"), &ready).unwrap();
        assert_eq!((direct.name, direct.relay), ("push", None), "an agent that reaches both ends needs no relay");

        // For possibly shared files, a relay is preferred unless both agents are known to see the same mounts.
        let shared = Source { maybe_shared: true, ..local };
        let choose =
            |ready: &_| choose(std::slice::from_ref(&shared), &storage("b", "file:///dst"), ready).unwrap().name;
        assert_eq!(choose(&ready), "relay");
        ready.get_mut("b").unwrap().status.as_mut().unwrap().machine = "m1".to_owned();
        assert_eq!(choose(&ready), "pull");
    }

    #[test]
    fn files_outside_any_storage_may_be_shared_with_the_target() {
        let states = [("a", ClusterState::Ready), ("b", ClusterState::Ready)];
        let shared = Source { maybe_shared: true, ..source("a", "file:///nfs/x") };
        let route = choose(std::slice::from_ref(&shared), &storage("b", "file:///dst"), &clusters(&states)).unwrap();
        assert_eq!((route.name, route.executor.as_str(), route.reasons.len()), ("pull", "b", 4));
        assert_eq!(nearest(std::slice::from_ref(&shared), "b"), Some(&shared));
        let object = choose(std::slice::from_ref(&shared), &storage("b", "s3://bucket/x"), &clusters(&states)).unwrap();
        assert_eq!((object.name, object.executor.as_str()), ("push", "a"), "routes known to work come first");

        let away = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Unreachable)]);
        assert!(choose(&[shared], &storage("b", "file:///dst"), &away).is_err());
    }

    #[test]
    fn a_storage_claims_the_files_below_it_for_its_cluster() {
        let endpoints = source("a", "file:///data/set").endpoints;
        let storages = |uri: &str| BTreeMap::from([("st".to_owned(), storage("a", uri))]);
        assert_eq!(owners(&endpoints, &storages("file:///data")), BTreeSet::from(["a".to_owned()]));
        assert_eq!(owners(&endpoints, &storages("file:///dat")), BTreeSet::new());
    }

    #[test]
    fn offline_agent_is_awaited_unless_another_can_do_the_transfer() {
        let target = storage("b", "s3://bucket/x");
        let away = clusters(&[("a", ClusterState::Ready), ("b", ClusterState::Unreachable)]);
        assert_eq!(choose(&[source("a", "s3://source/x")], &target, &away).unwrap().executor, "a");
        let both = clusters(&[("a", ClusterState::Unreachable), ("b", ClusterState::Unreachable)]);
        assert!(choose(&[source("a", "s3://source/x")], &target, &both).unwrap_err().may_change);
    }
}
