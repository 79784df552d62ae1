//! Reading files without a mount: which agent serves a read, and from which source. [`http`] decides the response to a
//! request.

pub mod http;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Root;
use fluvial_kinds::access::UserInfo;
use fluvial_kinds::kinds::data::backuprepository::SnapshotInfo;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::reference::UnknownVersion;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use url::{Host, Url};

use crate::protocol::desired::Endpoint;
use crate::routing::route::{self, Source};
use crate::tenancy::detached;

/// The version of a dataset that a read refers to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetVersion {
    pub dataset: DatasetKey,
    pub root: Root,
    /// The version's `rewrites` counter, which grows when files change without a new size or time. It is part of each
    /// file's [`http::etag`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewrites: Option<u32>,
    /// Whether a file must still have its recorded modification time to be served. False for copies in Storages, whose
    /// files may have other times.
    pub check_mtime: bool,
    /// Whether the hub reads the whole file and checks its digest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_download: bool,
    /// The reader's user name, if the dataset records its readers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reader: String,
}

impl DatasetVersion {
    /// Describes a read of the version `root` from `source`. Modification times are checked only if `source` is not a
    /// copy.
    pub fn new(dataset: &Dataset, root: Root, source: &Source) -> Self {
        let rewrites = rewrites(dataset, root);
        let dataset = dataset.work_key();
        Self { dataset, root, rewrites, check_mtime: source.root.is_none(), is_download: false, reader: String::new() }
    }

    /// Records the reading user's name, if the dataset records its readers.
    #[must_use]
    pub fn read_by(self, dataset: &Dataset, user: Option<UserInfo<'_>>) -> Self {
        let user = if fluvial_kinds::usage::records_readers(&dataset.metadata) { user } else { None };
        Self { reader: user.map(|who| who.user.to_owned()).unwrap_or_default(), ..self }
    }

    /// Whether the file `found` at the source is still the `recorded` one.
    pub fn matches(&self, recorded: &File, found: &File) -> bool {
        recorded.size == found.size && (!self.check_mtime || recorded.mtime_ns == found.mtime_ns)
    }
}

/// The `rewrites` counter of the version `root`, which grows when files change without a new size or time. It is part
/// of each file's [`http::etag`].
pub fn rewrites(dataset: &Dataset, root: Root) -> Option<u32> {
    dataset.status.as_ref()?.version_of(&root.to_string())?.rewrites
}

/// The key of the gRPC metadata in which the hub tells an agent why a version was not found.
pub const REASON_KEY: &str = "fluvial-reason";

/// Where an agent serves reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadEndpoint {
    /// The S3 endpoint.
    pub url: String,
    /// The abstract Unix socket that passes file descriptors, as `@NAME`.
    pub socket: String,
}

impl ReadEndpoint {
    /// Whether the URL only works on the agent's own machine.
    pub fn is_loopback(&self) -> bool {
        Url::parse(&self.url).is_ok_and(|url| match url.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            host => host == Some(Host::Domain("localhost")),
        })
    }
}

/// The location that a client reports. Both fields may be empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct Client<'a> {
    /// The cluster that the client prefers.
    pub cluster: &'a str,
    /// Boot ID and mount namespace, as agents report them.
    pub machine: &'a str,
}

/// An agent that can serve a version, and the source that it would use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub cluster: String,
    pub source: Source,
    /// The cluster has a cache of the version.
    pub cached: bool,
    /// The agent runs on the client's machine.
    pub local: bool,
    /// Whether the agent may use the cloud identity that the source needs. True if the source needs none.
    pub is_lent: bool,
}

/// Resolves a version reference to the root hash of the manifest to read.
///
/// A reference that is a full root hash is used as it is, unless a copy has since given the version a newer manifest
/// with digests.
///
/// # Errors
/// If the history has no such version.
pub fn manifest(status: &DatasetStatus, reference: &str, now: Timestamp) -> Result<Root, UnknownVersion> {
    let version = status.resolve_at(reference, now)?;
    let is_exact = status.root.as_deref() == Some(reference) || (!version.digested && version.has_root(reference));
    let root = if is_exact { reference } else { &version.root };
    root.parse().map_err(|_| UnknownVersion::NotFound(reference.to_owned()))
}

/// The error message for a version that no source or copy holds.
pub fn no_copy_left(dataset: &Dataset, root: &str) -> String {
    match dataset.status.as_ref().and_then(|status| status.version_of(root)) {
        Some(version) => version_gone(dataset, version),
        None => gone(dataset, &format!("{root:.12}")),
    }
}

/// The error message for a known version that no copy holds. Unlike [`no_copy_left`], it does not look the version up
/// by its root, which several versions may share.
pub(crate) fn version_gone(dataset: &Dataset, version: &Version) -> String {
    let tag = version.tags.first().map(|tag| format!(" ({tag})")).unwrap_or_default();
    let is_at_sources = dataset.status.as_ref().is_some_and(|status| status.version_at_sources() == Some(version));
    if is_at_sources && let Some(why) = detached::refusal(dataset) {
        return format!(
            "version {}{tag} of dataset \"{}\" is only at its source: {why}",
            version.number, dataset.metadata.name
        );
    }
    if dataset.status.as_ref().is_some_and(|status| status.has_all_files_at_sources(version)) {
        let name = &dataset.metadata.name;
        return format!(
            "no copy of version {}{tag} of dataset \"{name}\" exists, but its files are unchanged at the source: \
             `fluvial sync {name} --to STORAGE` keeps them",
            version.number
        );
    }
    gone(dataset, &format!("{}{tag}", version.number))
}

/// The message for a version of which no copy is left. `version` is its name in the message.
fn gone(dataset: &Dataset, version: &str) -> String {
    format!(
        "no copy of version {version} of dataset \"{}\" is left: the source has only those of its files that are \
         unchanged, and only a backup can bring back the others",
        dataset.metadata.name
    )
}

/// The copies and own sources from which the version `root` can be read.
///
/// The dataset's own sources are assumed to hold the current and the last scanned version. If nothing is usable,
/// damaged copies are put first, so that their intact files can still be read.
pub fn sources(dataset: &Dataset, storages: &BTreeMap<String, Storage>, root: Root) -> Vec<Source> {
    let Some(status) = &dataset.status else { return Vec::new() };
    let root = root.to_string();
    let version = status.version_of(&root);
    let is_current = status.root.as_ref() == Some(&root);
    let is_syncing = status.homes.iter().any(|copy| copy.keeping.pass.is_some());
    // A repair of late writes sets aside files of the version that stays current until the next scan has ended.
    let is_repaired =
        dataset.cutover().and_then(|cutover| cutover.old_sources.as_ref()).is_some_and(|old| old.is_repaired);
    // Unless the version is current and stable, a mirror may have set some of its files aside, or may do so soon.
    let outlasts_passes =
        !is_current || is_syncing || is_repaired || status.kept_versions().any(|kept| kept.root == root);
    let mut sources = route::copies(status, storages, &root, outlasts_passes);
    let is_at_own_sources = (is_current && status.rollback.is_none())
        || status.scanned_root.as_ref() == Some(&root)
        || (version.is_some() && version == status.version_at_sources());
    if is_at_own_sources {
        sources.extend(route::own_sources(dataset, storages));
    }
    if let Some(version) = version
        && !sources.iter().any(|source| is_usable(status, source))
    {
        sources.splice(..0, route::damaged_copies(status, storages, version));
    }
    sources
}

/// Whether `source` is believed to be readable. It must have no outage, and the dataset's own sources must also have no
/// known problem.
fn is_usable(status: &DatasetStatus, source: &Source) -> bool {
    !source.has_outage && (source.root.is_some() || status.source_problem().is_none())
}

/// Like [`sources`], but if none of those is usable, the clusters' complete caches of the version come first. A cache
/// that fills itself uses [`super::cache_routes`] instead.
pub fn sources_or_caches(dataset: &Dataset, storages: &BTreeMap<String, Storage>, root: Root) -> Vec<Source> {
    let mut sources = sources(dataset, storages, root);
    if let Some(status) = &dataset.status
        && let Some(version) = status.version_of(&root.to_string())
        && !sources.iter().any(|source| is_usable(status, source))
    {
        let cache = |cluster: &String| Source {
            endpoints: vec![Endpoint::new(Uri::cache(&version.root))],
            cluster: Some(cluster.clone()),
            root: Some(version.root.clone()),
            what: format!("the cache of cluster {cluster}"),
            ..Source::default()
        };
        sources.splice(..0, version.cached_in.iter().map(cache));
    }
    sources
}

/// Like [`sources_or_caches`], for reads of single files.
///
/// If nothing has the whole version, the dataset's own sources are returned. They still have the version's unchanged
/// files, and each read checks the file's size and time.
pub fn sources_of_files(dataset: &Dataset, storages: &BTreeMap<String, Storage>, root: Root) -> Vec<Source> {
    let whole = sources_or_caches(dataset, storages, root);
    let status = match &dataset.status {
        Some(status) if whole.is_empty() => status,
        _ => return whole,
    };
    // Once a file was rewritten with the same size and time, a matching size and time no longer prove that a file at
    // the sources belongs to an earlier version.
    let is_recognisable =
        status.version_of(&root.to_string()).is_some_and(|version| version.rewrites == status.rewrites);
    if is_recognisable { route::own_sources(dataset, storages).into_iter().collect() } else { whole }
}

/// Whether a snapshot is of this dataset, and not of a deleted one that had its name.
pub fn is_snapshot_of(snapshot: &SnapshotInfo, dataset: &Dataset) -> bool {
    let meta = &dataset.metadata;
    snapshot.dataset.split_once('/') == Some((&meta.namespace, &meta.name))
        && meta.creation_timestamp.is_none_or(|created| created <= snapshot.time)
}

/// Every pair of an agent and a source that it can read, best first. The criteria are, in order: the agent needs no
/// upgrade; it has the identity that the source needs; it is in the preferred cluster; it is Ready; it runs on the
/// client's machine; it has the fullest cache; the source is early in `sources`; the source is in the agent's own
/// cluster. `caches` has the cached bytes by cluster.
pub fn candidates(
    sources: &[Source],
    clusters: &[Cluster],
    caches: &BTreeMap<String, u64>,
    client: Client<'_>,
) -> Vec<Candidate> {
    // Machines are compared by boot ID alone. A sandboxed client has its own mount namespace, but still shares the
    // loopback interface and sockets with an agent on its machine.
    let client_boot_id = client.machine.split_whitespace().next();
    let mut ranked_candidates = Vec::new();
    for cluster in clusters {
        let name = &cluster.metadata.name;
        let is_preferred = name == client.cluster;
        let cached_bytes = caches.get(name);
        let is_on_client_machine = client_boot_id.is_some()
            && client_boot_id == cluster.status.as_ref().and_then(|status| status.machine.split_whitespace().next());
        for (index, source) in sources.iter().enumerate() {
            let is_lent = source.identity_refusal(cluster).is_none();
            // A folder that may be shared is tried only by the preferred cluster and by clusters with a cache.
            if source.reached_by(name) || (source.maybe_shared && (is_preferred || cached_bytes.is_some())) {
                let is_ready = cluster.state() == ClusterState::Ready;
                let is_own_source = source.cluster.as_ref() == Some(name);
                let candidate = Candidate {
                    cluster: name.clone(),
                    source: source.clone(),
                    cached: cached_bytes.is_some(),
                    local: is_on_client_machine,
                    is_lent,
                };
                ranked_candidates.push((
                    (
                        cluster.state() != ClusterState::NeedsUpgrade,
                        is_lent,
                        is_preferred,
                        is_ready,
                        is_on_client_machine,
                        cached_bytes,
                        Reverse(index),
                        is_own_source,
                    ),
                    candidate,
                ));
            }
        }
    }
    ranked_candidates.sort_by_key(|(rank, _)| Reverse(*rank));
    ranked_candidates.into_iter().map(|(_, candidate)| candidate).collect()
}
