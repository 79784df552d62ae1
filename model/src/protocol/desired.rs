//! ④ Desired state: the assignments of an agent, and the rule by which it accepts them.
//!
//! An assignment is stored under `/assignments/CLUSTER/ID` and sent with a generation that increases on every change.
//! It refers to secrets by name; their values are added when it is sent and are never stored with it.
//!
//! Invariants: an id is never reused for other work; an agent never reverts to an older generation; the same generation
//! never has different content.

mod acceptance;
mod cached_model;
mod contents;
mod copies;
mod fallback;
mod follows;
mod passes;
mod pinned;
mod process;
mod relayed;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::DatasetKey;
use fluvial_base::incarnation::Incarnation;
use fluvial_base::manifest::hash::{Digest, short_hash};
use fluvial_base::owner::Owner;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_base::store::ASSIGNMENTS;
use fluvial_kinds::kinds::data::backuprepository::Retention;
use fluvial_kinds::kinds::data::dataset::history::KnownDigests;
use fluvial_kinds::kinds::engines::cachetiers::LoadTier;
use fluvial_kinds::uri::Uri;
use serde::{Deserialize, Serialize};

pub use self::acceptance::{Acceptance, accept};
pub use self::cached_model::CachedModel;
pub use self::contents::{ContentsTask, ContentsWork};
pub use self::copies::{
    Allowance, ClaimWork, DescribeWork, KeepWork, MigrateWork, Relay, RemoveWork, ServeWork, ServedCache,
};
pub use self::fallback::Fallback;
pub use self::follows::Follows;
pub use self::passes::{
    Comparison, CopySettings, Keep, LateWrites, LocationPass, Mirror, NewCopy, Pass, ReplaceLimit, TableCheck,
    Transfer, Undo,
};
pub use self::pinned::PinnedVersion;
pub use self::process::{JobNetwork, ProcessMount, ProcessWork};
pub use self::relayed::{RelayedSource, RelayedSources, SHARED_CONNECTIONS, place_id, write_probe_id};
pub use self::watch::{WatchTask, WatchWork};
pub use crate::endpoint::{Endpoint, KeptVersion, WorkerNodes};
use crate::engines::EngineWork;
use crate::protocol::preconditions::{FolderCheck, Preconditions};

/// The host directory for the mounts of processes.
pub const JOB_MOUNTS: &str = "/run/fluvial/processes";

/// The key prefix of one cluster's assignments.
pub fn assignments_prefix(cluster: &str) -> String {
    format!("{ASSIGNMENTS}{cluster}/")
}

/// The key of one assignment.
pub fn assignment_key(cluster: &str, id: &str) -> String {
    format!("{ASSIGNMENTS}{cluster}/{id}")
}

/// Splits an assignment's store key into its cluster and its id.
pub fn split_assignment_key(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix(ASSIGNMENTS)?.split_once('/')
}

/// An assignment to list the sources of a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScanWork {
    pub dataset: DatasetKey,
    /// The dataset's generation: a change triggers a new scan.
    pub generation: i64,
    /// The request ID; a new value triggers a new scan.
    #[serde(default)]
    pub request: String,
    pub sources: Vec<Endpoint>,
    /// Whether a prefix without objects counts as an empty source rather than a mistyped path. It is set for writable
    /// datasets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
    /// The root of the dataset's current version, if that has digests. The scan reports this root if the sources still
    /// have the same files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_root: Option<String>,
    /// The digests of the files that the sources had last, and the dataset's generation at that time. The scan carries
    /// over the digests of the files that are unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_digests: Option<(KnownDigests, i64)>,
    /// For a partial scan: the root of the last scan, and the prefixes of the paths that have changed since. An agent
    /// may list everything instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<(String, Vec<String>)>,
    /// Set when a sync is about to read the sources anyway. The scan then stops once it has found this many files, and
    /// only lists objects whose metadata would cost one request each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stops_after: Option<u64>,
    /// Set while the dataset has no version. The scan then looks up only a sample of a large bucket's objects, unless
    /// the sample has metadata.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first: bool,
    #[serde(default, skip_serializing_if = "FolderCheck::is_default")]
    pub folders: FolderCheck,
}

/// An assignment to keep a dataset in a cluster's cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CacheWork {
    pub dataset: DatasetKey,
    /// The root of the version to cache.
    pub root: String,
    /// The number of that version, unless the cache holds only pinned versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_version: Option<u64>,
    /// The endpoints from which the version's files are read.
    pub sources: Vec<Endpoint>,
    /// The relay through which the version is read instead of `sources`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relayed: Option<Box<RelayedSources>>,
    /// The relay to another cluster's cache, which is asked before `sources` because it costs less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cheaper_cache: Option<Box<RelayedSources>>,
    /// The [ids](place_id) of the sources that the cluster's agent must test, reporting whether it reaches each. They
    /// may belong to any version.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub probes: BTreeSet<String>,
    /// A message for the status of the cluster's Dataset that says why its PersistentVolumeClaims do not get the
    /// current version. Empty if they do.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub outdated: String,
    /// Whether the files in `sources` may change although the version has digests, because they are the user's sources
    /// or a synced copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sources_may_change: bool,
    /// Whether the files are read from a copy, whose ranges are checked before they are served.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_copy: bool,
    /// Whether the route of any version has a price, so that the cache fetches less ahead of readers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_priced: bool,
    /// The places to read from if `sources` fail, nearest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallbacks: Vec<Fallback>,
    /// The versions that mounts, Placements and jobs have pinned, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<PinnedVersion>,
    /// Whether only pinned versions are cached, and not the current one. `root` is then that of the first entry in
    /// `versions`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_pinned: bool,
    /// Whether the current version is no longer wanted. It stays assigned until no pod uses its PersistentVolumeClaim.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    /// Messages for the users of each PersistentVolumeClaim, keyed by the reference of its version. The key is empty
    /// for the claim that follows the dataset.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notices: BTreeMap<String, Notice>,
    /// A request ID. A new value asks each node to verify its cached files once.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub verification: String,
    /// The paths to cache; the whole dataset if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    #[serde(default)]
    pub pinned: bool,
    /// Do not prefetch: files are cached as they are read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_demand: bool,
    /// Whether this cluster registered the dataset from its own Kubernetes API server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own: bool,
    /// Fluid serves the dataset in this cluster; the agent only reports what Fluid's cache holds.
    #[serde(rename = "adopted", default, skip_serializing_if = "std::ops::Not::not")]
    pub served_by_fluid: bool,
    /// The external engine that caches the dataset. `None` if the native cache does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalCache>,
    /// How many nodes keep data that is cached on demand; the others evict it when they have no readers. All nodes if
    /// unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// The nodes that may cache the dataset; any if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_nodes: Option<WorkerNodes>,
    /// Per-node limit on bytes cached on demand; limited only by capacity if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// Pods start only after the whole dataset is loaded into this tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_first: Option<LoadTier>,
    /// The model by whose name pods may ask for the dataset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<Box<CachedModel>>,
    /// The endpoints that the dataset's volumes write to; empty if it is read-only.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "homes")]
    pub write_targets: Vec<Endpoint>,
    /// Why this cluster cannot write to a dataset that others can, for the status of the cluster's Dataset.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub read_only_reason: String,
    /// Paths that stay read-only in writable volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_only_paths: Vec<String>,
    /// The user and group that volumes show as the owner of the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// The files that the last scan could not read, for the status of the cluster's Dataset.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unreadable: String,
    /// The id of a cutover's request to pause writes. Writable volumes make writes wait for as long as this is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
}

impl CacheWork {
    /// A digest of the paths to cache, including those of prefetched pinned versions. Reports carry it instead of the
    /// paths, because they are frequent and must stay small.
    pub fn paths_digest(&self) -> String {
        let mut paths = self.paths.join("\0");
        for version in self.versions.iter().filter(|version| !version.on_demand && version.root != self.root) {
            paths += &format!("\0\0{}\0{}", version.number, version.paths.join("\0"));
        }
        Digest::of(paths.as_bytes()).to_string()
    }

    /// The roots of all versions to hold.
    pub fn roots(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.root).chain(self.versions.iter().map(|version| &version.root))
    }

    /// The places from which the main version may be read: its sources, then their fallbacks.
    pub fn places(&self) -> impl Iterator<Item = &[Endpoint]> {
        std::iter::once(&self.sources[..]).chain(self.fallbacks.iter().map(|fallback| &fallback.sources[..]))
    }

    /// The relays of all versions. Versions may share a relay.
    pub fn relays(&self) -> impl Iterator<Item = &RelayedSources> {
        let relays = self.relayed.iter().chain(self.versions.iter().flat_map(|version| &version.relayed));
        relays.map(|relayed| &**relayed).chain(self.cheaper_caches())
    }

    /// The relays among [`Self::relays`] that only save money.
    pub fn cheaper_caches(&self) -> impl Iterator<Item = &RelayedSources> {
        let pinned = self.versions.iter().flat_map(|version| &version.cheaper_cache);
        self.cheaper_cache.iter().chain(pinned).map(|relayed| &**relayed)
    }

    /// The version that pods may mount as `NAME@reference`.
    pub fn version(&self, reference: &str) -> Option<&PinnedVersion> {
        self.versions.iter().find(|version| version.references.iter().any(|known| known == reference))
    }
}

/// A message for the users of a PersistentVolumeClaim, which is shown in the status of its Dataset.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notice {
    pub reason: Reason,
    pub message: String,
}

/// An external engine that caches a dataset in place of the native cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExternalCache {
    pub engine: String,
    /// The names of the engine's worker nodes.
    pub workers: Vec<String>,
}

/// An assignment to mount a dataset on the member's machine. The dataset's cache assignment provides the data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MountWork {
    pub dataset: DatasetKey,
    /// The uid of the DatasetMount.
    pub mount: String,
    /// The user to whom the mount's reads are attributed, if known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reader: String,
    /// The version to mount; empty for a writable mount, and while `sources` are set.
    pub root: String,
    /// Where a read-only mount looks up and reads files while the dataset's first scan runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<Endpoint>,
    /// The mount is pinned: it never switches to another version, and it reports a file that it cannot read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// The absolute path of the mount point.
    pub directory: String,
    /// The node to mount on; the agent's own machine if empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The endpoints that a writable mount writes to; empty if the mount serves a fixed version.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "homes")]
    pub write_targets: Vec<Endpoint>,
    /// Paths that stay read-only in a writable mount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_only_paths: Vec<String>,
    /// The mode of a read-only mount's top directory, unless it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
    /// The owner of the entries that have none of their own, unless it is the agent's user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// Who may enter a mount without an `owner`, unless it is the agent's user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<Owner>,
    /// Whether every user of the machine may enter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_other: bool,
    /// The id of a cutover's request to pause writes. Writes wait for as long as this is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// The folders in which `directory` may lie.
    #[serde(default, skip_serializing_if = "FolderAccess::is_unrestricted")]
    pub folder_access: FolderAccess,
}

/// An assignment to write a snapshot of a dataset into a backup repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupWork {
    pub dataset: DatasetKey,
    /// The identity of the dataset's namespace, with which the snapshot is tagged. It tells that namespace from others
    /// that have had the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Box<Incarnation>>,
    /// The uid of the DataBackup.
    pub operation: String,
    /// The repository; its secret [`REPOSITORY_PASSWORD`] opens it.
    pub repository: Endpoint,
    pub sources: Vec<Endpoint>,
    /// The root of the version to back up, if the sources are a copy. Otherwise the backup takes what the sources hold
    /// now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The catalog objects to save with the data, as JSON.
    pub catalog: String,
    /// The retention policy to apply afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Check the repository's structure afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check: bool,
    /// Fail if the sources have no files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expects_files: bool,
    #[serde(default, skip_serializing_if = "FolderCheck::is_default")]
    pub folders: FolderCheck,
}

/// An assignment to restore all or part of a snapshot. It runs as a copy whose source is a repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreWork {
    /// The target and the cancel flag. The source is the repository.
    pub copy: MigrateWork,
    /// A snapshot id prefix, or `latest`.
    pub snapshot: String,
    /// The namespace and name of the dataset whose newest snapshot is restored if `snapshot` is `latest`.
    pub origin: (String, String),
    /// The namespaces whose snapshots may be restored; all if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
    /// The incarnation of each of those namespaces, by name. Snapshots from another namespace that had the same name
    /// are not restored.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub incarnations: BTreeMap<String, Incarnation>,
    /// Files and directories to restore; everything if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
}

/// An assignment to run a maintenance task on a backup repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RepositoryWork {
    /// Name and uid of the BackupRepository; it has no namespace.
    pub repository: DatasetKey,
    #[serde(rename = "place")]
    pub endpoint: Endpoint,
    /// The request ID; a new value runs the task again.
    pub request: String,
    pub task: RepositoryTask,
    #[serde(rename = "guard", default, skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<Box<Preconditions>>,
}

/// A repository maintenance task.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "task", rename_all = "lowercase")]
pub enum RepositoryTask {
    /// List the snapshots. With `create`, initialize a missing repository.
    List { create: bool },
    /// Check the repository, and read all its contents if `read_data` is set.
    Check { read_data: bool },
    /// Apply the retention policy and remove unreferenced data.
    Prune { retention: Option<Retention> },
}

/// The endpoint option that holds a repository's password.
pub const REPOSITORY_PASSWORD: &str = "password";

/// An assignment to prefetch files into the cache that the dataset's cache assignment maintains.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LoadWork {
    pub dataset: DatasetKey,
    /// The uid of the DataLoad.
    pub operation: String,
    /// The version that the cache is to hold.
    pub root: String,
    /// Files and directories; everything if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Also load the files into the page cache.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub page_cache: bool,
    /// Fluid serves the dataset in this cluster and performs the load.
    #[serde(rename = "adopted", default, skip_serializing_if = "std::ops::Not::not")]
    pub served_by_fluid: bool,
}

/// The cluster is being removed: delete the objects that the agent created in its API server, and uninstall the agent.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaveWork {
    /// Name and uid of the Cluster; it has no namespace.
    pub cluster: DatasetKey,
}

/// An assignment whose work is suspended, so that it can be resumed later.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PausedWork {
    pub paused: Box<Work>,
    /// Whether the values of the work's Secrets are withheld from the agent, because the work lacks a grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_secrets: bool,
}

/// What an assignment asks for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "work", rename_all = "lowercase")]
pub enum Work {
    Scan(ScanWork),
    Contents(ContentsWork),
    Cache(CacheWork),
    Engine(EngineWork),
    Migrate(MigrateWork),
    Remove(RemoveWork),
    Keep(KeepWork),
    Claim(ClaimWork),
    Watch(WatchWork),
    Mount(MountWork),
    Serve(ServeWork),
    Backup(BackupWork),
    Restore(RestoreWork),
    Repository(RepositoryWork),
    Load(LoadWork),
    Process(ProcessWork),
    Paused(PausedWork),
    Leave(LeaveWork),
}

impl Work {
    /// The underlying work, whether paused or not.
    pub fn underlying(&self) -> &Self {
        if let Self::Paused(work) = self { &work.paused } else { self }
    }

    /// The uid of the operation that this work belongs to, if any.
    pub fn operation(&self) -> Option<&str> {
        match self.underlying() {
            Self::Migrate(w) | Self::Restore(RestoreWork { copy: w, .. }) => Some(&w.operation),
            Self::Serve(w) => w.cache.is_none().then_some(&w.operation),
            Self::Backup(w) => Some(&w.operation),
            Self::Load(w) => Some(&w.operation),
            Self::Process(w) => Some(&w.operation),
            Self::Scan(_)
            | Self::Contents(_)
            | Self::Cache(_)
            | Self::Engine(_)
            | Self::Remove(_)
            | Self::Keep(_)
            | Self::Claim(_)
            | Self::Watch(_)
            | Self::Mount(_)
            | Self::Repository(_)
            | Self::Paused(_)
            | Self::Leave(_) => None,
        }
    }

    /// The id of the assignment: one for each piece of work.
    pub fn id(&self) -> String {
        let DatasetKey { namespace, name, uid } = self.dataset();
        let id = |kind: &str, last_part: &str| format!("{kind}/{namespace}/{name}/{last_part}");
        match self {
            Self::Scan(_) => id("scan", uid),
            Self::Contents(ContentsWork { task: ContentsTask::Describe, .. }) => id("contents", uid),
            Self::Contents(ContentsWork { task: ContentsTask::Digests, .. }) => id("digests", uid),
            Self::Cache(work) => work.dataset.cache_id(),
            Self::Engine(_) => id("engine", uid),
            Self::Migrate(work) => id("migrate", &work.operation),
            Self::Remove(work) if work.mirror_root.is_some() => {
                id("remove", &short_hash(&format!("{} {}", work.target.server(), work.target.uri), 16))
            }
            Self::Remove(work) => id("remove", work.target.uri.path().rsplit('/').next().unwrap_or_default()),
            Self::Keep(work) => id("keep", &work.request),
            Self::Claim(work) => id("claim", &work.request),
            Self::Watch(work) => id("watch", &work.request),
            Self::Mount(work) => id("mount", &work.mount),
            Self::Serve(work) if work.cache.is_some() => id("relay", &work.operation),
            Self::Serve(work) => id("serve", &work.operation),
            Self::Backup(work) => id("backup", &work.operation),
            Self::Restore(work) => id("restore", &work.copy.operation),
            // `-` is not a valid namespace name.
            Self::Repository(_) => format!("repository/-/{name}/{uid}"),
            Self::Load(work) => id("load", &work.operation),
            Self::Process(work) => id("process", &work.operation),
            Self::Paused(work) => work.paused.id(),
            Self::Leave(_) => format!("leave/-/{name}/{uid}"),
        }
    }

    /// The dataset that the work is for.
    pub fn dataset(&self) -> &DatasetKey {
        match self {
            Self::Scan(w) => &w.dataset,
            Self::Contents(w) => &w.dataset,
            Self::Cache(w) => &w.dataset,
            Self::Engine(w) => &w.dataset,
            Self::Migrate(w) => &w.dataset,
            Self::Remove(w) => &w.dataset,
            Self::Keep(w) => &w.dataset,
            Self::Claim(w) => &w.dataset,
            Self::Watch(w) => &w.dataset,
            Self::Mount(w) => &w.dataset,
            Self::Serve(w) => &w.dataset,
            Self::Backup(w) => &w.dataset,
            Self::Restore(w) => &w.copy.dataset,
            Self::Repository(w) => &w.repository,
            Self::Load(w) => &w.dataset,
            Self::Process(w) => &w.dataset,
            Self::Paused(w) => w.paused.dataset(),
            Self::Leave(w) => &w.cluster,
        }
    }

    /// The dataset sources that the assigned agent reads itself. It is empty for a migration that reads through a
    /// relay.
    pub fn sources(&self) -> &[Endpoint] {
        match self.underlying() {
            Self::Scan(w) => &w.sources,
            Self::Contents(w) => &w.sources,
            Self::Watch(w) => &w.sources,
            Self::Cache(w) => &w.sources,
            Self::Migrate(w) if w.relay.is_none() => &w.sources,
            Self::Serve(w) => &w.sources,
            Self::Backup(w) => &w.sources,
            Self::Keep(w) => &w.imports,
            Self::Mount(w) => &w.sources,
            Self::Engine(_)
            | Self::Migrate(_)
            | Self::Remove(_)
            | Self::Claim(_)
            | Self::Restore(_)
            | Self::Repository(_)
            | Self::Load(_)
            | Self::Process(_)
            | Self::Paused(_)
            | Self::Leave(_) => &[],
        }
    }

    /// The directory with the files of a copy's earlier versions, if the work uses it in addition to its target.
    pub fn target_area(&self) -> Option<&Uri> {
        match self.underlying() {
            Self::Migrate(w) => w.area(),
            Self::Remove(w) => w.area.as_ref(),
            Self::Keep(w) => Some(&w.area.uri),
            _ => None,
        }
    }

    /// What the work must check before it changes its target.
    pub fn preconditions(&self) -> Option<&Preconditions> {
        match self.underlying() {
            Self::Migrate(w) | Self::Restore(RestoreWork { copy: w, .. }) => w.preconditions.as_deref(),
            Self::Remove(w) => w.preconditions.as_deref(),
            Self::Keep(w) => w.preconditions.as_deref(),
            Self::Repository(w) => w.preconditions.as_deref(),
            Self::Claim(w) => Some(&w.preconditions),
            _ => None,
        }
    }

    /// What the work must check before it lists the folders among its [`Self::sources`].
    pub fn folders(&self) -> Option<&FolderCheck> {
        match self {
            Self::Scan(w) => Some(&w.folders),
            Self::Migrate(w) => Some(&w.folders),
            Self::Serve(w) => Some(&w.folders),
            Self::Backup(w) => Some(&w.folders),
            _ => None,
        }
    }

    /// The endpoints from which a cache reads if its sources fail, for all its versions. The work opens them if it can,
    /// and runs without them otherwise.
    pub fn fallback_endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let cache = if let Self::Cache(w) = self.underlying() { Some(w) } else { None };
        let pinned = cache.into_iter().flat_map(|w| &w.versions).flat_map(|version| &version.fallbacks);
        cache.into_iter().flat_map(|w| &w.fallbacks).chain(pinned).flat_map(|fallback| &fallback.sources)
    }

    /// Every endpoint that the work must open, [`Self::sources`] first.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let (other_endpoints, target): (&[Endpoint], Option<&Endpoint>) = match self.underlying() {
            Self::Cache(work) => (&work.write_targets, None),
            Self::Mount(work) => (&work.write_targets, None),
            Self::Watch(work) => (&work.mirrors, None),
            Self::Migrate(work) => {
                let opens_target = !matches!(work.pass, Pass::Compare(_)) || work.filtered_new_source().is_some();
                (&[], opens_target.then_some(&work.target))
            }
            Self::Remove(work) => (&[], Some(&work.target)),
            Self::Keep(work) => (&[], Some(&work.area)),
            Self::Claim(work) => (&[], Some(&work.target)),
            Self::Backup(work) => (&[], Some(&work.repository)),
            Self::Restore(work) => (&work.copy.sources, Some(&work.copy.target)),
            Self::Repository(work) => (&[], Some(&work.endpoint)),
            Self::Scan(_)
            | Self::Contents(_)
            | Self::Engine(_)
            | Self::Serve(_)
            | Self::Load(_)
            | Self::Process(_)
            | Self::Paused(_)
            | Self::Leave(_) => (&[], None),
        };
        let engine_mounts = if let Self::Engine(work) = self { &work.mounts[..] } else { &[] };
        let pinned_versions = if let Self::Cache(work) = self { &work.versions[..] } else { &[] };
        let other_endpoints = other_endpoints.iter().chain(pinned_versions.iter().flat_map(|version| &version.sources));
        self.sources()
            .iter()
            .chain(other_endpoints)
            .chain(target)
            .chain(engine_mounts.iter().map(|mount| &mount.endpoint))
    }
}
