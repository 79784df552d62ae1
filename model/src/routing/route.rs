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

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::copies::kept;
use crate::endpoint::{copy_endpoint, is_service_name};
pub use crate::endpoint::{mount_endpoints, storage_endpoint};
use crate::kinds::datamigrate::Ends;
use crate::kinds::dataset::history::Version;
use crate::kinds::{Cluster, ClusterState, CopyState, Dataset, DatasetCopy, DatasetStatus, Storage};
use crate::protocol::desired::{Endpoint, KeptVersion, Relay};
use crate::registration;
use crate::routing::relays::{self, Path};
use crate::tenancy::detached;
use crate::tenancy::lending::{self, Access};
use crate::tenancy::residency::Scope;
use crate::uri::Uri;

/// A place from which a whole version of the dataset can be read: a copy, or the dataset's own sources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub endpoints: Vec<Endpoint>,
    /// The cluster that local endpoints belong to, or that the copy's Storage names.
    pub cluster: Option<String>,
    /// The root of the version, if this is a copy.
    pub root: Option<String>,
    /// The source is local and in no cluster's Storage, so other machines may see the same files.
    pub maybe_shared: bool,
    /// The copy is updated in place, so its files may come to differ from `root`.
    pub is_mirror: bool,
    /// The source is known to be unreachable or missing, so it is read only if no other source can be read.
    pub has_outage: bool,
    /// A description for messages: `copy in STORAGE` or `the dataset's mounts`.
    pub what: String,
}

impl Source {
    /// Whether the agent of `cluster` can reach this source. With an empty `cluster`, whether every agent can.
    pub fn reached_by(&self, cluster: &str) -> bool {
        // Local paths, Kubernetes Services and Secrets that a cluster stores are usable only in that cluster.
        let is_open_to_cluster = |endpoint: &Endpoint| {
            let kept_elsewhere = |owner: &str| !owner.is_empty() && owner != cluster;
            let is_service = self.cluster.is_some() && is_service_name(endpoint.server());
            !endpoint.uri.is_local()
                && !is_service
                && !endpoint.secrets.values().any(|secret| kept_elsewhere(&secret.cluster))
        };
        self.cluster.as_deref() == Some(cluster) || self.endpoints.iter().all(is_open_to_cluster)
    }

    /// Whether the agent of `cluster` can reach this source, and may use its cloud identity if the source needs one.
    pub(crate) fn opened_by(&self, cluster: &str, clusters: &BTreeMap<String, Cluster>) -> bool {
        self.reached_by(cluster) && lending::refusal(clusters, cluster, &self.endpoints, Access::Read).is_none()
    }

    /// Whether only the agent of `cluster` can reach this source.
    fn is_only_in(&self, cluster: &str) -> bool {
        self.cluster.as_deref() == Some(cluster) && !self.reached_by("")
    }

    /// Whether the agent of `cluster` can open this source, and the grants in `scope` allow using that cluster.
    pub(crate) fn is_granted_to(&self, cluster: &str, clusters: &BTreeMap<String, Cluster>, scope: Scope<'_>) -> bool {
        self.opened_by(cluster, clusters) && scope.may_use(cluster, self.is_only_in(cluster))
    }

    /// Why the cluster's agent may not read this source with its cloud identity. `None` if it may, or if the source
    /// needs no identity.
    pub(crate) fn identity_refusal(&self, cluster: &Cluster) -> Option<String> {
        lending::refusal_in(cluster, &self.endpoints, Access::Read)
    }
}

/// Leaves out the sources for which the cluster's agent may not use its cloud identity.
///
/// If the cluster could then read nothing, all sources are returned, so that the user sees the refusal with its advice.
pub fn lent_to<'a>(sources: &'a [Source], cluster: Option<&Cluster>) -> Cow<'a, [Source]> {
    let Some(cluster) = cluster else { return sources.into() };
    let is_lent = |source: &&Source| source.identity_refusal(cluster).is_none();
    if sources.iter().all(|source| is_lent(&source)) {
        return sources.into();
    }
    let lent: Vec<Source> = sources.iter().filter(is_lent).cloned().collect();
    if nearest(&lent, &cluster.metadata.name).is_some() { lent.into() } else { sources.into() }
}

/// Returns a message if the cluster reaches only sources for which it may not use its cloud identity, and otherwise
/// `None`.
pub fn lacks_identity(sources: &[Source], cluster: &Cluster) -> Option<String> {
    nearest(&lent_to(sources, Some(cluster)), &cluster.metadata.name)?.identity_refusal(cluster)
}

/// Describes a copy as a source to read from, whatever its state and version. `None` if its Storage is unknown or it
/// has no valid endpoint.
pub fn copy_source(copy: &DatasetCopy, storages: &BTreeMap<String, Storage>) -> Option<Source> {
    let storage = storages.get(&copy.storage)?;
    Some(Source {
        endpoints: vec![copy_endpoint(copy, storage)?],
        cluster: Some(copy.cluster.clone()),
        root: Some(copy.root.clone()),
        maybe_shared: false,
        is_mirror: copy.mirror,
        has_outage: copy.outage.is_some() || storage.outage().is_some(),
        what: format!("copy in {}", copy.storage),
    })
}

/// Like [`sources`], for an operation that reads all files. If the last scan succeeded, the dataset's own sources come
/// before mirrors, which may change during the operation. If that scan found unreadable entries, copies are left out,
/// because no copy accounts for those entries.
pub fn sources_to_copy(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let mut found = sources(dataset, storages);
    if let Some(status) = dataset.status.as_ref().filter(|status| status.is_scanned()) {
        found.retain(|source| source.root.is_none() || !status.has_unreadable_files());
        found.sort_by_key(|source| (source.has_outage, source.is_mirror));
    }
    found
}

/// When a bucket is copied to a bucket, moves the copies in directories to the end, because they lack content types,
/// user metadata and object tags.
pub(crate) fn prefer_objects(sources: &mut [Source], target: &Uri) {
    let is_directory = |source: &Source| source.endpoints.iter().all(|endpoint| !endpoint.uri.is_object_store());
    let dataset_is_in_bucket = sources.iter().any(|source| source.root.is_none() && !is_directory(source));
    if target.is_object_store() && dataset_is_in_bucket {
        sources.sort_by_key(is_directory);
    }
}

/// All places from which the current version can be read: the copies that hold it, then the dataset's own sources. The
/// own sources are left out if the dataset is rolled back to a version that they no longer have.
pub fn sources(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let Some(status) = &dataset.status else { return own_sources(dataset, storages) };
    let outlasts_passes = false;
    let mut places =
        status.root.as_ref().map(|root| copies(status, storages, root, outlasts_passes)).unwrap_or_default();
    if status.rollback.is_none() || status.version_at_sources().is_some_and(|version| version.number == status.version)
    {
        places.extend(own_sources(dataset, storages));
    }
    places.sort_by_key(|source| source.has_outage);
    places
}

/// The copies that hold the version `root`, the most reliable first.
///
/// With `outlasts_passes`, a mirror is read together with its directory of set-aside files, so that reads keep working
/// after a pass has replaced the mirror's files.
pub(crate) fn copies(
    status: &DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    root: &str,
    outlasts_passes: bool,
) -> Vec<Source> {
    let mut holders: Vec<&DatasetCopy> = status.homes.iter().filter(|copy| copy.holds(root)).collect();
    // Prefer copies that are reachable, have the whole version, are not being replaced, and are not mirrors.
    holders.sort_by_key(|copy| {
        let has_outage =
            copy.outage.is_some() || storages.get(&copy.storage).is_some_and(|storage| storage.outage().is_some());
        (has_outage, !copy.holds_whole(root), copy.keeping.replaced_by.is_some(), copy.mirror)
    });
    let source_of = |copy: &DatasetCopy| {
        let read_plain = || if copy.is_ready_with(root) { copy_source(copy, storages) } else { None };
        let read_kept = || version_source(copy, storages, root);
        if copy.mirror && outlasts_passes { read_kept().or_else(read_plain) } else { read_plain().or_else(read_kept) }
    };
    holders.into_iter().filter_map(source_of).collect()
}

/// The damaged copies that have files of a version. Each file that is read from such a copy is first checked against
/// its digest or checksum.
pub(crate) fn damaged_copies(
    status: &DatasetStatus,
    storages: &BTreeMap<String, Storage>,
    version: &Version,
) -> Vec<Source> {
    let is_damaged = |copy: &&DatasetCopy| copy.state == CopyState::Damaged && copy.outage.is_none();
    let damaged = status.homes.iter().filter(is_damaged).filter(|copy| {
        copy.has_files_of(version)
            && (version.digested || copy.root == version.root || copy.kept.contains(&version.root))
    });
    damaged.filter_map(|copy| version_source(copy, storages, &version.root)).collect()
}

/// A source that reads the version `root` from a copy and its directory of set-aside files, whatever the copy's state.
pub(crate) fn version_source(copy: &DatasetCopy, storages: &BTreeMap<String, Storage>, root: &str) -> Option<Source> {
    let area = kept::area(copy, storages.get(&copy.storage)?)?;
    let version = KeptVersion {
        root: root.parse().ok()?,
        area,
        is_present: copy.is_ready_with(root),
        is_damaged: copy.state == CopyState::Damaged,
    };
    let mut source = Source { root: Some(root.to_owned()), ..copy_source(copy, storages)? };
    source.endpoints.first_mut()?.version = Some(Box::new(version));
    Some(source)
}

/// The dataset's own sources, or the external engines through which they are read, whatever version they have.
pub(crate) fn own_sources(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let status = dataset.status.as_ref();
    let mut sources = Vec::new();
    let engines = || status.into_iter().flat_map(|status| &status.engines).filter(|engine| engine.source);
    sources.extend(engines().map(|engine| Source {
        endpoints: vec![Endpoint::engine()],
        cluster: Some(engine.cluster.clone()),
        root: None,
        maybe_shared: false,
        is_mirror: false,
        has_outage: false,
        what: format!("the mount of {}", engine.name),
    }));

    // The sources are opened directly only if no engine serves them, and the dataset is not detached from its cluster.
    let endpoints = mount_endpoints(dataset);
    if !endpoints.is_empty() && engines().next().is_none() && detached::refusal(dataset).is_none() {
        let cluster = status.and_then(|status| status.source_cluster.clone());
        let is_in_storage =
            owners(&endpoints, storages).iter().any(|owner| cluster.as_ref().is_none_or(|scanner| scanner == owner));
        let is_tied_to_cluster =
            registration::cluster_of(dataset).or(registration::former_cluster_of(dataset)).is_some() || is_in_storage;
        let maybe_shared = endpoints.iter().any(|endpoint| endpoint.uri.is_local()) && !is_tied_to_cluster;
        sources.push(Source {
            endpoints,
            cluster,
            root: None,
            maybe_shared,
            is_mirror: false,
            has_outage: status.is_some_and(|status| status.source_outage.is_some()),
            what: "the dataset's mounts".to_owned(),
        });
    }
    sources
}

/// A running operation's target with the options and Secrets that its Storage has now. The target is unchanged if the
/// Storage is gone or no longer contains it.
pub fn refreshed_target(target: &Endpoint, storage: Option<&Storage>) -> Endpoint {
    let holds = |storage: &&Storage| Uri::parse(&storage.spec.uri).is_ok_and(|base| base.contains(&target.uri));
    storage.filter(holds).map_or_else(|| target.clone(), |storage| storage_endpoint(storage, target.uri.clone()))
}

/// A running operation's sources with the options and Secrets that they have now. `None` if they are no longer the
/// dataset's own sources or one of its copies.
pub fn refreshed_sources(
    assigned: &[Endpoint],
    dataset: &Dataset,
    storages: &BTreeMap<String, Storage>,
) -> Option<Vec<Endpoint>> {
    let is_same =
        |(old, new): (&Endpoint, &Endpoint)| old.uri == new.uri && old.path == new.path && old.filter == new.filter;
    let copy_sources =
        dataset.status.iter().flat_map(|status| &status.homes).filter_map(|copy| copy_source(copy, storages));
    let mut candidates: Vec<_> =
        copy_sources.chain(own_sources(dataset, storages)).map(|source| source.endpoints).collect();
    candidates.retain(|endpoints| endpoints.len() == assigned.len() && assigned.iter().zip(endpoints).all(is_same));
    // Several candidates can match, because the same URI may exist on two servers and a mirror may also be the source.
    // The closest match is taken.
    let distance =
        |(old, new): (&Endpoint, &Endpoint)| (old.server() != new.server(), old.is_folder_copy != new.is_folder_copy);
    let closest = candidates.into_iter().min_by_key(|endpoints| assigned.iter().zip(endpoints).map(distance).max())?;
    Some(assigned.iter().zip(closest).map(|(old, new)| Endpoint { version: old.version.clone(), ..new }).collect())
}

/// Whether a server-side copy is possible: the source is in the target's object store and region.
/// `Some(true)` if the credentials are also the same; `Some(false)` if they are in different Secrets, whose values only
/// the agent can compare. The agent also detects whether the store supports it.
pub fn server_side(source: &Source, target: &Endpoint) -> Option<bool> {
    let [source_endpoint] = source.endpoints.as_slice() else { return None };
    let is_plain = |endpoint: &Endpoint| endpoint.uri.is_object_store() && endpoint.path.is_empty();
    let has_same_option = |key: &str| source_endpoint.options.get(key) == target.options.get(key);
    let same_store = source_endpoint.uri.scheme() == target.uri.scheme()
        && ["endpoint", "region", "account_name"].into_iter().all(has_same_option);
    let same_identity = source_endpoint.identity.is_some() == target.identity.is_some()
        && ["profile", "role_arn", "impersonate_service_account", "client_id"].into_iter().all(has_same_option);
    (is_plain(source_endpoint) && is_plain(target) && same_store && same_identity)
        .then(|| source_endpoint.secrets == target.secrets)
}

/// The clusters of the Storages that contain any of these local endpoints.
pub fn owners(endpoints: &[Endpoint], storages: &BTreeMap<String, Storage>) -> BTreeSet<String> {
    let holds = |storage: &&Storage| {
        let base = Uri::parse(&storage.spec.uri);
        base.is_ok_and(|base| endpoints.iter().any(|endpoint| endpoint.uri.is_local() && base.contains(&endpoint.uri)))
    };
    storages.values().filter(holds).map(|storage| storage.spec.cluster.clone()).collect()
}

/// The best source for `cluster`: one in the cluster itself, then any reachable one (copies before the dataset's own
/// sources), then a possibly shared file system. Among the reachable sources, those with an outage come last.
pub fn nearest<'a>(sources: &'a [Source], cluster: &str) -> Option<&'a Source> {
    let reachable = sources.iter().filter(|source| source.reached_by(cluster));
    let best = reachable.min_by_key(|source| (source.has_outage, source.cluster.as_deref() != Some(cluster)));
    best.or_else(|| sources.iter().find(|source| source.maybe_shared))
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
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NoRoute {
    pub reasons: Vec<String>,
    /// Whether waiting may help (an agent is offline). If not, the request can never succeed unchanged.
    pub may_change: bool,
    /// The first of `reasons` that an AccessGrant would resolve.
    pub missing_grant: Option<String>,
}

impl NoRoute {
    /// The refusal of work whose namespace is granted no cluster that could do it.
    pub(crate) fn not_granted(why: String) -> Self {
        Self { reasons: vec![why.clone()], may_change: false, missing_grant: Some(why) }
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
                Some(format!("cluster {name} is {}", cluster.state().as_str()))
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
                    self.refused.may_change = true;
                    format!("the cluster is {}", cluster.state().as_str())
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

    /// Records that waiting may help for each relay that fails only because one of its clusters is unreachable. These
    /// reasons are put before all others.
    fn note_offline_relays(&mut self, sources: &[Source]) {
        let target = self.cluster;
        let clusters = self.clusters;
        for owner in sources.iter().filter_map(|source| source.cluster.as_deref()).filter(|owner| *owner != target) {
            let is_away =
                |name: &&str| clusters.get(*name).is_some_and(|cluster| cluster.state() == ClusterState::Unreachable);
            if self.path(owner).is_ok()
                && let Some(away) = [owner, target].into_iter().find(is_away)
            {
                self.refused.may_change = true;
                self.refused
                    .reasons
                    .insert(0, format!("relay by {target} through {owner}: cluster {away} is Unreachable"));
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
    let needs_grant = sources.iter().any(needs_identity) || target("").spec.options.contains_key(lending::OPTION);
    let mut refusal = NoRoute {
        reasons: vec!["there is no cluster".to_owned()],
        may_change: clusters.is_empty() || !needs_grant,
        missing_grant: None,
    };
    let is_granted = |name: &String| scope.may_use(name, sources.iter().any(|source| source.is_only_in(name)));
    if !clusters.is_empty() && !clusters.keys().any(is_granted) {
        return Err(NoRoute::not_granted(scope.refusal(None)));
    }
    // Try the sources' own clusters first, and then all others. The last refusal is the one that is reported.
    for cluster in source_clusters.chain(clusters.keys().cloned()).filter(is_granted) {
        match direct(sources, &target(&cluster), clusters, scope) {
            Ok(route) => return Ok(route),
            Err(no_route) => refusal = NoRoute { may_change: refusal.may_change || no_route.may_change, ..no_route },
        }
    }
    Err(refusal)
}

/// Whether a cluster can be given work.
pub fn is_available(cluster: &Cluster) -> bool {
    let leaving = cluster.metadata.deletion_timestamp.is_some();
    !leaving && matches!(cluster.state(), ClusterState::Ready | ClusterState::Suspect)
}

/// A source's URIs, joined for a message.
fn place(source: &Source) -> String {
    source.endpoints.iter().map(|endpoint| endpoint.uri.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
