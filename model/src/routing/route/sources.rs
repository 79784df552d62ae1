//! ③ The places from which a version of a dataset can be read: its own sources and its copies.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::registration;
use fluvial_kinds::sources::loans::Access;
use fluvial_kinds::uri::Uri;

use crate::copies::kept;
use crate::endpoint::{copy_endpoint, is_service_name, mount_endpoints, storage_endpoint};
use crate::protocol::desired::{Endpoint, KeptVersion};
use crate::tenancy::residency::Scope;
use crate::tenancy::{detached, lending};

/// A place from which a whole version of the dataset can be read: a copy, or the dataset's own sources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    pub(super) fn is_only_in(&self, cluster: &str) -> bool {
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

/// Like [`sources()`], for an operation that reads all files. If the last scan succeeded, the dataset's own sources
/// come before mirrors, which may change during the operation. If that scan found unreadable entries, copies are left
/// out, because no copy accounts for those entries.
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
        what: format!("the mount of {}", engine.name),
        ..Source::default()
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
