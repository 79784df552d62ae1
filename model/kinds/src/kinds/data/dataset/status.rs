//! ⑧ The status of a dataset, and the lookups of its versions.

use std::collections::BTreeMap;

use fluvial_base::copies::file_report::{FileReason, Summary};
use fluvial_base::helpers::defaults::is_default;
use fluvial_base::storage::place::SourceFolder;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::history::{self, Rollback, Version};
use super::reference::{self, Selection, UnknownVersion};
use super::{
    ContentsState, CopyState, Cutover, DatasetCopy, NodeShares, OutsidePlace, Protection, Removal, ScanState,
    SyncedClaim, UntrackedCopy, WriteHold, scanned,
};
use crate::kinds::fleet::site::Site;
use crate::kinds::parts::outage::Outage;
use crate::kinds::parts::source::Mount;
use crate::meta::{Condition, ConditionStatus};

/// The reason of the condition `Engine` when the requested engine is not used.
pub const FALLBACK: &str = "NativeCache";
/// The type of the condition that says whether the queue of change notifications for a dataset's sources can be read.
pub const QUEUE_READABLE: &str = "QueueReadable";

/// An external engine that serves a dataset in one cluster.
#[skip_serializing_none]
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
    pub restarts: Option<u32>,
    /// The time of the latest exit, the component and its node, and its last log line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub last_exit: String,
    /// The number of named objects, if the engine holds objects instead of files.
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
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatasetStatus {
    pub phase: DatasetPhase,
    pub observed_generation: i64,
    /// The manifest root of the current version.
    pub root: Option<String>,
    /// The number of the current version.
    #[serde(skip_serializing_if = "is_default")]
    pub version: u64,
    /// The lowest number that a new version may get. A restored hub skips the numbers that may have been used since its
    /// snapshot.
    #[serde(skip_serializing_if = "is_default")]
    pub next_version: u64,
    /// The dataset's versions, ordered by number.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<Version>,
    pub rollback: Option<Rollback>,
    /// The version number that each Placement's `version` first resolved to, keyed by `UID@REF`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub placed_versions: BTreeMap<String, u64>,
    /// A number that grows whenever files are found rewritten without a change of size or time. It makes the ETags of
    /// the files change even so.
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
    pub source_cluster: Option<String>,
    /// The machines and file systems on which the source folders were found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_folders: Vec<SourceFolder>,
    /// The sources, copies and caches that hold the dataset's files, but are not granted to its namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outside: Vec<OutsidePlace>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub scanned_time: Option<Timestamp>,
    /// The manifest root from the last scan of the sources. `root` stays the same while this is unchanged.
    pub scanned_root: Option<String>,
    pub unscanned_backup: Option<history::UnscannedBackup>,
    #[serde(flatten)]
    pub scan: ScanState,
    #[serde(skip_serializing_if = "ContentsState::is_empty")]
    pub contents: ContentsState,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reported_runs: Vec<history::ReportedRun>,
    /// Hashes of the latest reported runs that have no record of their own, by which a repeated event is recognized.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub counted_runs: Vec<String>,
    /// What the last scan left out or found unreadable; `fluvial dataset report` lists it.
    pub report: Option<Summary>,
    /// The mirror that is read in place of `spec.mounts`.
    pub cutover: Option<Box<Cutover>>,
    pub write_hold: Option<Box<WriteHold>>,
    pub removal: Option<Box<Removal>>,
    /// The write state that writable mounts had reported when `sourceChanges` last counted a write. A different state
    /// means that they have written since.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub writes_noticed: String,
    /// The uid of the sync that will create the first version, so that the first scan need not query each object.
    pub first_sync: Option<String>,
    /// The permission bits of the top directory at the last scan, unless they are 0755.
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
    pub protection: Option<Box<Protection>>,
    /// The known cloud and region of each source on a server, keyed by its path in the dataset.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub source_sites: BTreeMap<String, Site>,
    /// The Storage that contains all sources. They have its price, unless the dataset states another.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_storage: String,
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
    /// In a Kubernetes cluster: each node's share and failure.
    pub nodes: Option<Box<NodeShares>>,
    pub conditions: Vec<Condition>,
    // Written by Fluid's controllers on clusters that have them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runtimes: Vec<BoundRuntime>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dataset_ref: Vec<String>,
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

    /// Why the sources have not been scanned, which mounts and operations wait for.
    pub fn scan_problem(&self) -> Option<String> {
        let scanned = self.conditions.iter().find(|condition| condition.kind == scanned::CONDITION)?;
        // If the native cache stands in for a missing engine, say so too: that is often why the sources cannot be read.
        let fallback = self.conditions.iter().find(|condition| condition.reason == FALLBACK);
        let fallback = fallback.map(|condition| format!("; {}", condition.message)).unwrap_or_default();
        (scanned.status == ConditionStatus::False).then(|| format!("{}{fallback}", scanned.message))
    }

    /// A message that names the lost versions, if there are any.
    pub fn cache_loss(&self) -> Option<String> {
        let describe = |version: &Version| {
            let clusters = version.cached_in.join(", ");
            format!("version {} is lost: only the cache in {clusters} had it, and that lacks files now", version.number)
        };
        let losses: Vec<String> = self.versions.iter().filter(|version| version.lost).map(describe).collect();
        (!losses.is_empty()).then(|| losses.join("; "))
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
