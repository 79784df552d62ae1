//! ① Dataset: what the data is, where it came from, and where its copies of record are.

pub mod annotations;
pub mod changes;
mod contents_state;
mod copies;
mod cutover;
mod description;
pub mod history;
mod mount_validation;
mod outside;
mod protection;
pub mod reference;
mod scan_state;
pub mod scanned;
mod synced_claim;
mod untracked;

use std::collections::BTreeMap;

use fluvial_base::file_report::{FileReason, Summary};
use fluvial_base::place::{Place, SourceFolder};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub use self::contents_state::ContentsState;
pub use self::copies::{
    ClaimStatus, ClaimWrite, CopyAccount, CopyState, DatasetCopy, KeepStatus, Maintenance, MaintenanceFailure, Removal,
    SOURCE_IS_MIRROR, WriteHold,
};
pub use self::cutover::{Cutover, LeftOutEntries, OldSources, Patterns};
pub use self::description::{DescriptionEntry, DescriptionFailure, DescriptionStatus, DescriptionWrite};
use self::history::{Rollback, Version, VersionId};
use self::mount_validation::validate_mount;
pub use self::outside::OutsidePlace;
pub use self::protection::{Blocked, CopyTask, Peak, Protection, RuleState};
use self::reference::{Selection, UnknownVersion};
pub use self::scan_state::{ScanPhase, ScanState};
pub use self::synced_claim::SyncedClaim;
pub use self::untracked::UntrackedCopy;
use crate::field::{FieldErrors, Path};
use crate::kinds::embedded::{NodeSelector, Toleration};
use crate::kinds::outage::Outage;
use crate::kinds::runtime::RunAs;
use crate::kinds::site::Site;
use crate::kinds::source::{
    EncryptOption, Mount, server, validate_encrypt_options, validate_options, without_engine_options,
};
use crate::kinds::{DATA_GROUP, VERSION};
use crate::meta::{Condition, ConditionStatus};
use crate::names::NameRule;
use crate::resource::{KindInfo, PrinterColumn, Resource, Scope, Writers, common_methods, object};
use crate::uri::{Uri, UriError};

/// Maximum mounts per dataset.
pub const MAX_MOUNTS: usize = 64;

object!(
    /// A dataset: a tree of files with sources, copies and caches.
    Dataset,
    DatasetSpec,
    DatasetStatus
);

/// The desired state. Fields that only Kubernetes members act on are stored unchanged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatasetSpec {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shared_options: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_encrypt_options: Vec<EncryptOption>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_modes: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(extend("enum" = ["Exclusive", "", "Shared"]))]
    pub placement: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_affinity: Option<CacheableNodes>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_restore_location: Option<DataRestoreLocation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<RunAs>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runtimes: Vec<BoundRuntime>,
}

/// The nodes that may cache a dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CacheableNodes {
    pub required: Option<NodeSelector>,
}

/// Where Fluid's backup of a dataset's metadata is.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataRestoreLocation {
    /// `local://DIR` or `pvc://CLAIM/DIR`.
    pub path: Option<String>,
    /// The node that has the directory, if `path` is `local://DIR`.
    pub node_name: Option<String>,
}

/// A runtime that serves a dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BoundRuntime {
    pub name: Option<String>,
    pub namespace: Option<String>,
    pub category: Option<String>,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub master_replicas: Option<i32>,
    /// How many nodes of the cluster cache the dataset. Defaults to every node that reads it.
    pub replicas: Option<i32>,
    /// Maximum bytes of the dataset cached per node.
    pub quota_bytes: Option<u64>,
    /// Fluid serves the dataset, instead of the cluster's agent.
    #[serde(rename = "adopted")]
    pub served_by_fluid: Option<bool>,
    /// The external engine that serves the dataset, such as `juicefs`.
    pub engine: Option<String>,
    /// The runtime's fields that this engine honours.
    pub settings: Option<BTreeMap<String, String>>,
}

/// The reason of the condition `Engine` when the requested engine is not used.
pub const FALLBACK: &str = "NativeCache";
/// The type of the condition that says whether the queue of change notifications for a dataset's sources can be read.
pub const QUEUE_READABLE: &str = "QueueReadable";

/// An external engine that serves a dataset in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EngineStatus {
    pub cluster: String,
    /// The engine's name, such as `alluxio` or `thin/PROFILE`.
    pub name: String,
    /// The engine's release, as the running engine reports it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    pub ready: bool,
    /// Why the engine is not ready.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether scans, migrations and backups read the dataset through the engine.
    pub source: bool,
    pub desired_workers: u32,
    pub ready_workers: u32,
    pub ready_masters: u32,
    pub ready_clients: u32,
    /// How often the engine's components on connected nodes have exited. A replaced pod counts from zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The time of the latest exit, the component and its node, and its last log line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub last_exit: String,
    /// The number of named objects, if the engine holds objects instead of files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
    /// The runtime's fields that have an effect.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// The runtime's fields that have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored_fields: Vec<String>,
}

/// Where Hadoop's clients reach a dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HcfsStatus {
    pub endpoint: Option<String>,
    pub underlayer_file_system_version: Option<String>,
}

/// The phases that Fluid's clients read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DatasetPhase {
    /// Nothing serves the dataset yet.
    #[default]
    #[serde(alias = "")]
    NotBound,
    /// The dataset's contents are known, and a cache or a copy serves them.
    Bound,
    /// The dataset's sources cannot be read.
    Failed,
    /// A migration is under way.
    DataMigrating,
    /// Fluid's controllers have not reconciled the dataset yet.
    Pending,
    /// Fluid's controllers are applying changes to the mounts.
    Updating,
}

impl DatasetPhase {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotBound => "NotBound",
            Self::Bound => "Bound",
            Self::Failed => "Failed",
            Self::DataMigrating => "DataMigrating",
            Self::Pending => "Pending",
            Self::Updating => "Updating",
        }
    }
}

/// The observed state of the dataset. Sizes and counts are numeric; the string forms that Fluid's clients read are
/// separate fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatasetStatus {
    pub phase: DatasetPhase,
    pub observed_generation: i64,
    /// The manifest root of the current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The number of the current version.
    #[serde(skip_serializing_if = "is_zero")]
    pub version: u64,
    /// The lowest number that a new version may get. A restored hub skips the numbers that may have been used since its
    /// snapshot.
    #[serde(skip_serializing_if = "is_zero")]
    pub next_version: u64,
    /// The dataset's versions, ordered by number.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// The version number that each Placement's `version` first resolved to, keyed by `UID@REF`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub placed_versions: BTreeMap<String, u64>,
    /// A number that grows whenever files are found rewritten without a change of size or time. It makes the ETags of
    /// the files change even so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrites: Option<u32>,
    /// The uids that the dataset had before it was renamed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_uids: Vec<String>,
    /// Whether `root` covers every file's digest. Otherwise it covers only the listed sizes and times.
    pub digested: bool,
    pub total_bytes: u64,
    pub files: u64,
    pub directories: u64,
    /// The cluster that reads `spec.mounts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_cluster: Option<String>,
    /// The machines and file systems on which the source folders were found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_folders: Vec<SourceFolder>,
    /// The sources, copies and caches that hold the dataset's files, but are not granted to its namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outside: Vec<OutsidePlace>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub scanned_time: Option<Timestamp>,
    /// The manifest root from the last scan of the sources. `root` stays the same while this is unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scanned_root: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unscanned_backup: Option<history::UnscannedBackup>,
    #[serde(flatten)]
    pub scan: ScanState,
    #[serde(skip_serializing_if = "ContentsState::is_empty")]
    pub contents: ContentsState,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reported_runs: Vec<history::ReportedRun>,
    /// What the last scan left out or found unreadable; `fluvial dataset report` lists it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Summary>,
    /// The mirror that is read in place of `spec.mounts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cutover: Option<Box<Cutover>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_hold: Option<Box<WriteHold>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removal: Option<Box<Removal>>,
    /// The write state that writable mounts had reported when `sourceChanges` last counted a write. A different state
    /// means that they have written since.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub writes_noticed: String,
    /// The uid of the sync that will create the first version, so that the first scan need not query each object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_sync: Option<String>,
    /// The permission bits of the top directory at the last scan, unless they are 0755.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub homes: Vec<DatasetCopy>,
    /// The latest copies that were dropped from the catalog without removing their files, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub untracked: Vec<UntrackedCopy>,
    /// The latest PersistentVolumeClaims that the dataset was synced into, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub synced_claims: Vec<SyncedClaim>,
    /// Why the sources cannot be reached at present, if that is known without a scan.
    #[serde(rename = "sourceAbsence", skip_serializing_if = "Option::is_none")]
    pub source_outage: Option<Box<Outage>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<Box<Protection>>,
    /// The known cloud and region of each source on a server, keyed by its path in the dataset.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub source_sites: BTreeMap<String, Site>,
    /// The external engines that serve the dataset. In all other clusters, the native cache serves it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub engines: Vec<EngineStatus>,
    /// Running operations by kind, names joined by commas.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub operation_ref: BTreeMap<String, String>,
    /// `totalBytes` in human-readable form.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ufs_total: String,
    /// `files` as text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub file_num: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cache_states: BTreeMap<String, String>,
    pub conditions: Vec<Condition>,
    // Written by Fluid's controllers on clusters that have them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runtimes: Vec<BoundRuntime>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dataset_ref: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hcfs: Option<HcfsStatus>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data_load_ref: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data_backup_ref: String,
}

impl DatasetStatus {
    /// The version that a number, a tag, or a root or its prefix names.
    ///
    /// # Errors
    /// If the reference matches no version, or several.
    pub fn resolve(&self, reference: &str) -> Result<&Version, UnknownVersion> {
        reference::by_name(&self.versions, reference)
    }

    /// Like [`Self::resolve`], but also accepts a time. A tag takes precedence over a time with the same spelling.
    ///
    /// # Errors
    /// If the reference matches no version, or several.
    pub fn resolve_at(&self, reference: &str, now: Timestamp) -> Result<&Version, UnknownVersion> {
        self.resolve(reference).or_else(|unknown| match self.select_by_time(reference, now) {
            Some(selection) => Ok(selection?.version),
            None => Err(unknown),
        })
    }

    /// Like [`Self::resolve_at`], for callers that need only the list of files. A time selects the version that was
    /// current at that time, even if its files are no longer stored.
    pub fn resolve_listing(&self, reference: &str, now: Timestamp) -> Result<&Version, UnknownVersion> {
        self.resolve(reference).or_else(|unknown| {
            let time = reference::time(reference, now).ok_or(unknown)?;
            Ok(reference::by_time(&self.versions, (self.version, now), time, |_| true)?.for_listing()?.version)
        })
    }

    /// Whether the dataset did not exist yet at the time that `reference` names. False if the reference is not a time,
    /// or if version 1 has left the history, so that the answer is unknown.
    pub fn is_newer_than(&self, reference: &str, now: Timestamp) -> bool {
        let is_too_early = matches!(self.resolve_listing(reference, now), Err(UnknownVersion::TooEarly { .. }));
        is_too_early && self.version_numbered(1).is_some()
    }

    /// Selects the version for a reference that is a time, preferring versions whose files are still stored. Returns
    /// `None` if the reference is not a time, and an error if no version fits the time.
    pub fn select_by_time(&self, reference: &str, now: Timestamp) -> Option<Result<Selection<'_>, UnknownVersion>> {
        let is_stored = |version: &Version| {
            version.number == self.version || self.homes.iter().any(|copy| copy.has_files_of(version))
        };
        let time = reference::time(reference, now)?;
        Some(reference::by_time(&self.versions, (self.version, now), time, is_stored))
    }

    pub fn version_numbered(&self, number: u64) -> Option<&Version> {
        self.versions.iter().find(|version| version.number == number)
    }

    pub fn current_version(&self) -> Option<&Version> {
        self.version_numbered(self.version)
    }

    /// The version that has a manifest with this root hash. The current version is preferred if several do.
    pub fn version_of(&self, root: &str) -> Option<&Version> {
        let current = if self.root.as_deref() == Some(root) { self.current_version() } else { None };
        current.or_else(|| self.versions.iter().find(|version| version.has_root(root)))
    }

    /// The version whose paths, sizes, times and modes match `root`, the root of a manifest without digests. Prefers
    /// the current version, and then the newest.
    pub fn version_listed_as(&self, root: &str) -> Option<&Version> {
        let listing = history::listing_hash(root);
        self.current_version().into_iter().chain(self.versions.iter().rev()).find(|version| version.listing == listing)
    }

    /// The manifest of the current files that has the most digests; `None` before the first scan.
    pub fn digests(&self) -> Option<history::KnownDigests> {
        let carried = self.current_version().and_then(|version| version.known_digests.as_ref());
        Some(history::KnownDigests::choose(self.root.as_ref()?, self.digested, self.files, carried))
    }

    /// The newest version, up to the current one, for which an agent has read the headers of its table files.
    pub fn described_version(&self) -> Option<&Version> {
        self.versions.iter().rfind(|version| version.number <= self.version && version.contents_root.is_some())
    }

    /// The version that the sources had when they were last listed.
    pub fn version_at_sources(&self) -> Option<&Version> {
        let scanned = self.scanned_root.as_deref()?;
        self.version_listed_as(scanned).or_else(|| self.version_of(scanned))
    }

    /// Whether a comparison has shown that the sources, as last scanned, still have every file of `version` unchanged.
    /// They may have other files too.
    pub fn has_all_files_at_sources(&self, version: &Version) -> bool {
        let at_sources = self.version_at_sources().map(|scanned| scanned.number);
        version.compared_with.is_some_and(|other| other.has_all_files && Some(other.version) == at_sources)
    }

    /// The versions whose bytes are to be kept: tagged, in use, or rolled back to.
    pub fn kept_versions(&self) -> impl Iterator<Item = &Version> {
        let rollback_target = self.rollback.as_ref().map(|rollback| rollback.version);
        self.versions.iter().filter(move |version| {
            !version.tags.is_empty() || version.in_use || Some(version.number) == rollback_target
        })
    }

    /// The versions whose bytes copies keep for a while, for a CopyRule or so that a sync can be undone.
    pub fn restore_points(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| version.restore_point.is_some())
    }

    /// Whether `root` belongs to the current version, an earlier version, the last scan or a copy.
    pub fn has_root(&self, root: &str) -> bool {
        let homes = self.homes.iter().map(|copy| &copy.root);
        self.root.iter().chain(&self.scanned_root).chain(homes).any(|own| own == root)
            || self.version_of(root).is_some()
    }

    /// Whether a copy is Ready and holds the current version.
    pub fn is_current(&self, copy: &DatasetCopy) -> bool {
        copy.state == CopyState::Ready && self.root.as_ref() == Some(&copy.root)
    }

    /// Whether the last scan of the sources succeeded.
    pub fn is_scanned(&self) -> bool {
        self.conditions
            .iter()
            .any(|condition| condition.kind == scanned::CONDITION && condition.status == ConditionStatus::True)
    }

    /// Whether the last scan found unreadable entries, which may hide changes.
    pub fn has_unreadable_files(&self) -> bool {
        self.is_scanned() && self.report.as_ref().is_some_and(|report| report.count(FileReason::Unreadable) > 0)
    }

    /// The external engine in a cluster, if any.
    pub fn engine_in(&self, cluster: &str) -> Option<&EngineStatus> {
        self.engines.iter().find(|engine| engine.cluster == cluster)
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Dataset {
    /// The identifier by which other objects refer to a version of this dataset.
    pub fn version_id(&self, version: &Version) -> VersionId {
        let dataset = self.metadata.name.clone();
        let uid = self.metadata.uid.clone();
        VersionId { dataset, uid, version: version.number, root: version.root.clone(), ..VersionId::default() }
    }

    /// The cutover that is in force, if any. Changing the sources in the spec ends a cutover.
    pub fn cutover(&self) -> Option<&Cutover> {
        self.status.as_ref()?.cutover.as_deref().filter(|cutover| cutover.replaces == self.spec.locations())
    }

    /// The sources that are read: `spec.mounts`, or the mirror after a cutover. Use [`Self::readable_sources`] to get
    /// the mirror with the spec's patterns.
    pub fn sources(&self) -> &[Mount] {
        self.cutover().map_or(&self.spec.mounts, |cutover| std::slice::from_ref(&cutover.source))
    }

    /// Whether one of the dataset's sources is known to lie inside this copy. Such a copy is never written or removed.
    pub fn has_source_in(&self, dataset_copy: &DatasetCopy) -> bool {
        // After a cutover, the only source is the mirror.
        if let Some(cutover) = self.cutover() {
            return cutover.storage == dataset_copy.storage
                && crate::uri::contains(&dataset_copy.uri, &cutover.source.mount_point);
        }

        // An agent may have found that symbolic links lead a source folder into the copy.
        let mut folders = self.status.iter().flat_map(|status| &status.source_folders);
        if folders.any(|folder| !folder.in_copy.is_empty() && folder.in_copy == dataset_copy.uri) {
            return true;
        }

        // Otherwise compare addresses: each is a URI together with its cluster for a folder, or its server for a
        // bucket.
        let source_cluster =
            self.status.as_ref().and_then(|status| status.source_cluster.as_ref()).unwrap_or(&dataset_copy.cluster);
        let place_of_source = |(mount, uri): &(Mount, Uri)| {
            let uri_text = uri.to_string();
            let options = &mount.options;
            let secret_options = &mount.encrypt_options;
            Place::new(
                &uri_text,
                &if uri.is_folder() { source_cluster.clone() } else { server(&uri_text, options, secret_options) },
            )
        };
        let sources = self.spec.readable_mounts();
        let Some(copy_place) = dataset_copy.place() else { return false };
        // Copies from earlier releases have no server recorded yet, so only their paths are compared.
        let is_inside_copy = |source: Place| {
            copy_place.contains(&source) || (copy_place.server.is_empty() && copy_place.contains_path(&source))
        };
        sources.iter().filter_map(place_of_source).any(is_inside_copy)
    }

    /// Like [`DatasetSpec::readable_mounts`], but after a cutover it returns the mirror. The mirror gets the spec's
    /// patterns but not its options, with which a user could send the Storage's credentials to another server.
    pub fn readable_sources(&self) -> Vec<(Mount, Uri)> {
        let Some(cutover) = self.cutover() else { return self.spec.readable_mounts() };
        let source = cutover.filtered_source(&self.spec.mounts);
        Uri::parse(&source.mount_point).map(|uri| (source, uri)).into_iter().collect()
    }
}

impl Resource for Dataset {
    const INFO: KindInfo = KindInfo {
        group: DATA_GROUP,
        version: VERSION,
        kind: "Dataset",
        plural: "datasets",
        singular: "dataset",
        short_names: &["dataset"],
        categories: &["fluid"],
        scope: Scope::Namespaced,
        writers: Writers::Users,
        status: true,
        name_rule: NameRule::Dns1035Label,
        columns: &[
            PrinterColumn { name: "Ufs Total Size", kind: "string", pointer: "/status/ufsTotal", priority: 0 },
            PrinterColumn { name: "Cached", kind: "string", pointer: "/status/cacheStates/cached", priority: 0 },
            PrinterColumn {
                name: "Cache Capacity",
                kind: "string",
                pointer: "/status/cacheStates/cacheCapacity",
                priority: 0,
            },
            PrinterColumn {
                name: "Cached Percentage",
                kind: "string",
                pointer: "/status/cacheStates/cachedPercentage",
                priority: 0,
            },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "HCFS URL", kind: "string", pointer: "/status/hcfs/endpoint", priority: 10 },
            PrinterColumn { name: "TOTAL FILES", kind: "string", pointer: "/status/fileNum", priority: 11 },
            PrinterColumn {
                name: "CACHE HIT RATIO",
                kind: "string",
                pointer: "/status/cacheStates/cacheHitRatio",
                priority: 10,
            },
            PrinterColumn { name: "Age", kind: "date", pointer: "/metadata/creationTimestamp", priority: 0 },
            PrinterColumn { name: "Root", kind: "string", pointer: "/status/root", priority: 11 },
        ],
        secret: false,
    };

    common_methods!();

    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        annotations::validate_rescan(&self.metadata, errors);
        annotations::validate_history(&self.metadata, errors);
        annotations::validate_read_contents(&self.metadata, errors);
        annotations::validate_load_first(&self.metadata, errors);
        crate::usage::validate_annotation(&self.metadata, errors);
        let spec_path = Path::root("spec");
        let mounts_path = spec_path.key("mounts");
        if self.spec.mounts.len() > MAX_MOUNTS {
            errors.push(
                &mounts_path,
                format!("too many items: {}, must have at most {MAX_MOUNTS}", self.spec.mounts.len()),
            );
        }
        if !matches!(self.spec.placement.as_str(), "" | "Exclusive" | "Shared") {
            errors.invalid(&spec_path.key("placement"), &self.spec.placement, "must be Exclusive or Shared");
        }

        // Check the options, and each mount by itself.
        let is_stored = |key: &String, value: &String| old.is_some_and(|old| old.spec.has_option(key, value));
        validate_options(
            &without_engine_options(&self.spec.shared_options, &self.spec.mounts, is_stored),
            &[],
            &spec_path,
            errors,
        );
        validate_encrypt_options(&self.spec.shared_encrypt_options, &spec_path.key("sharedEncryptOptions"), errors);
        for (i, mount) in self.spec.mounts.iter().enumerate() {
            validate_mount(mount, &mounts_path.index(i), errors);
            let options = without_engine_options(&mount.options, std::slice::from_ref(mount), is_stored);
            validate_options(&options, &mount.encrypt_options, &mounts_path.index(i), errors);
        }

        // After a cutover, the patterns of all mounts are merged into one filter, which must be valid too.
        let old_with_other_mounts = old.filter(|old| old.spec.mounts != self.spec.mounts && errors.is_empty());
        if let Some(cutover) =
            old_with_other_mounts.and_then(Self::cutover).filter(|cutover| cutover.replaces == self.spec.locations())
            && let Err(error) = cutover.filtered_source(&self.spec.mounts).filter().compile()
        {
            errors.push(&mounts_path, format!("the patterns of all sources and of the cutover together: {error}"));
        }

        // No two mounts may overlap in the dataset's tree.
        for (i, mount) in self.spec.mounts.iter().enumerate() {
            let collides =
                self.spec.mounts.iter().take(i).any(|other| paths_collide(mount.tree_path(), other.tree_path()));
            if collides {
                errors.invalid(
                    &mounts_path.index(i).key("path"),
                    &format!("/{}", mount.tree_path()),
                    "is the same as, inside or above another mount's path; only a mount at / may have others inside it",
                );
            }
        }
    }
}

/// Whether two paths are equal, or one lies below the other.
fn paths_collide(a: &str, b: &str) -> bool {
    let inside = |outer: &str, inner: &str| {
        inner == outer || inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'))
    };
    inside(a, b) || inside(b, a)
}

impl DatasetSpec {
    /// Whether any mount, or the shared options, set `key` to `value`.
    fn has_option(&self, key: &String, value: &String) -> bool {
        let mut all = self.mounts.iter().map(|mount| &mount.options).chain([&self.shared_options]);
        all.any(|options| options.get(key) == Some(value))
    }

    /// Each source as `URI=PATH`.
    pub fn locations(&self) -> Vec<String> {
        self.mounts.iter().map(|mount| format!("{}={}", mount.mount_point, mount.tree_path())).collect()
    }

    /// The error for the first mount that Fluvial cannot read, such as one with another engine's scheme.
    pub fn unsupported_mount(&self) -> Option<UriError> {
        self.mounts.iter().find_map(|mount| Uri::parse(&mount.mount_point).err())
    }

    /// A mount with the shared options filled in.
    pub fn with_shared_options(&self, mount: &Mount) -> Mount {
        let mut mount = mount.clone();
        for (key, value) in &self.shared_options {
            mount.options.entry(key.clone()).or_insert_with(|| value.clone());
        }
        for option in &self.shared_encrypt_options {
            if !mount.encrypt_options.iter().any(|own| own.name == option.name) {
                mount.encrypt_options.push(option.clone());
            }
        }
        mount
    }

    /// The mounts whose locations this release reads, with the shared options filled in.
    pub fn readable_mounts(&self) -> Vec<(Mount, Uri)> {
        self.mounts
            .iter()
            .filter_map(|mount| Uri::parse(&mount.mount_point).ok().map(|uri| (self.with_shared_options(mount), uri)))
            .collect()
    }
}

#[cfg(test)]
mod tests;
