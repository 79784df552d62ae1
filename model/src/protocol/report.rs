//! ⑦ Agents' reports on their assignments. Stored under `/reports/CLUSTER/ID`, so that any hub can take over.
//!
//! Invariants: a report describes one assignment at one generation; a later report fully replaces the earlier one.

mod contents;
mod process;

use std::collections::{BTreeMap, BTreeSet};

pub use fluvial_base::cache::{
    CachePhase, CacheReport, CacheVerification, ClaimStates, ClaimedVersions, FailedRead, Reach, VolumeWriters,
    numbered_claim,
};
use fluvial_base::place::SourceFolder;
pub use fluvial_base::problem::Problem;
use serde::{Deserialize, Serialize};

pub use self::contents::ContentsReport;
pub use self::process::{MAX_RESULT_BYTES, ProcessPhase, ProcessReport};
use crate::account::Account;
use crate::archive::{BucketSettings, Restores};
use crate::claim::Predecessor;
use crate::endpoint::Endpoint;
use crate::engines::{self, EngineReport};
use crate::file_report::Summary;
use crate::kinds::datamigrate::RelocatedTable;
use crate::kinds::dataset::history::KnownDigests;
use crate::kinds::{NodeUsage, Progress, SnapshotInfo};
use crate::manifest::Digest;
use crate::reason::Reason;
use crate::transfer::{Changes, Limit, PassTimes, SetAside, Traffic};

/// The key prefix of all reports.
pub const REPORTS: &str = "/reports/";

/// The key prefix of one cluster's reports.
pub fn reports_prefix(cluster: &str) -> String {
    format!("{REPORTS}{cluster}/")
}

/// The key of one report.
pub fn report_key(cluster: &str, id: &str) -> String {
    format!("{REPORTS}{cluster}/{id}")
}

/// Cluster and assignment id of a report's key.
pub fn split_report_key(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix(REPORTS)?.split_once('/')
}

/// Totals of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
}

/// A version of a dataset, as an agent has found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub root: String,
    pub totals: Totals,
    /// Whether every file's digest is in the manifest.
    pub digested: bool,
}

/// The state of a piece of work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "report", rename_all = "lowercase")]
pub enum Report {
    Scan(ScanReport),
    Contents(ContentsReport),
    Cache(CacheReport),
    Engine(EngineReport),
    Migrate(MigrateReport),
    Remove(RemoveReport),
    Keep(KeepReport),
    Claim(ClaimReport),
    Watch(crate::protocol::watch::WatchReport),
    Mount(MountReport),
    Serve(ServeReport),
    Backup(BackupReport),
    Restore(RestoreReport),
    Repository(RepositoryReport),
    Load(LoadReport),
    Process(ProcessReport),
    Leave(LeaveReport),
}

/// The result of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanReport {
    /// The dataset generation that was scanned.
    pub generation: i64,
    /// The scan's request ID.
    #[serde(default)]
    pub request: String,
    pub found: Option<Version>,
    /// The totals of the listing. A first scan sets this instead of `found` if it does not read the objects' metadata,
    /// because a sync will.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<Totals>,
    /// Like [`PassResult::listed_as`]. Set if the version has some digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_as: Option<String>,
    /// The files of `found`, with the digests that the scan has carried over from earlier manifests. `None` if no
    /// digest was carried over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_digests: Option<KnownDigests>,
    /// A file was written since the last scan, but still has the same size and time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rewrites: bool,
    /// A human-readable summary of what the scan skipped; empty if it skipped nothing.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub skipped: String,
    /// The full report on the skipped and unreadable files, which `skipped` summarises.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Summary>,
    /// The mode of the top directory, unless it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
    /// Where the folders among the sources were found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<SourceFolder>,
    pub problem: Option<Problem>,
}

/// The result of removing the agent's objects from its cluster's API server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveReport {
    pub left: bool,
    pub problem: Option<Problem>,
}

/// Merges the cache reports of the agent's machine (`own_report`) and the other nodes into one for the cluster.
///
/// Placed data is cached on every node, and on-demand data on each node that reads it, so the cluster holds at least as
/// much as its fullest node; the workers of a distributed engine add up. The phase is that of the least advanced node.
pub fn merge<'a>(own_report: CacheReport, others: impl Iterator<Item = &'a CacheReport>) -> CacheReport {
    let mut merged = own_report;
    // Nodes that report no version are skipped, unless they have failed.
    for node_report in
        others.filter(|node_report| node_report.phase == CachePhase::Failed || !node_report.root.is_empty())
    {
        // Combine the results of verification, and merge each pinned version with this node's report on it.
        let verifications = merged.verification.take().zip(node_report.verification.as_ref());
        merged.verification = verifications.and_then(|(so_far, of_node)| so_far.plus(of_node)).map(Box::new);
        let is_up_to_date = !node_report.describes_other_paths(&merged.paths_digest);
        for version in &mut merged.versions {
            match node_report.versions.iter().find(|node_version| is_up_to_date && node_version.root == version.root) {
                Some(node_version) => *version = merge(std::mem::take(version), std::iter::once(node_version)),
                None => version.phase = version.phase.min(CachePhase::Filling),
            }
        }
        if !node_report.written.is_empty() {
            // Combine the tokens that change on every write. Hashing keeps the length fixed for any number of nodes.
            merged.written = Digest::of(format!("{},{}", merged.written, node_report.written).as_bytes()).to_string();
        }
        merged.failed_read = merged.failed_read.or_else(|| node_report.failed_read.clone());
        merged.nodes.extend(node_report.nodes.iter().cloned());
        // A node that holds another version or other paths contributes only its space usage, and any failure.
        if node_report.root != merged.root || node_report.describes_other_paths(&merged.paths_digest) {
            if node_report.phase == CachePhase::Failed {
                merged.phase = node_report.phase;
            }
            merged.problem = merged.problem.or_else(|| node_report.problem.clone());
            merged.phase = if merged.phase == CachePhase::Ready { CachePhase::Filling } else { merged.phase };
            continue;
        }
        // This node caches the same files, so its phase and its amounts count too.
        merged.phase = merged.phase.min(node_report.phase);
        if engines::definition(&node_report.engine).is_some_and(|engine| engine.distributed) {
            merged.cached_bytes = merged.cached_bytes.saturating_add(node_report.cached_bytes);
            merged.cached_files = merged.cached_files.max(node_report.cached_files);
        } else if node_report.cached_bytes > merged.cached_bytes {
            merged.cached_bytes = node_report.cached_bytes;
            merged.cached_files = node_report.cached_files;
        }
        if merged.problem.is_none() {
            merged.problem.clone_from(&node_report.problem);
        }
    }
    merged
}

/// Merges the nodes' load reports: progress is summed, and the phase is that of the least advanced node.
pub fn merge_loads(root: &str, reports: &[LoadReport]) -> LoadReport {
    let sum = |field: fn(&Progress) -> u64| reports.iter().map(|load| field(&load.progress)).sum();
    let progress = Progress {
        files_done: sum(|progress| progress.files_done),
        files_total: sum(|progress| progress.files_total),
        bytes_done: sum(|progress| progress.bytes_done),
        bytes_total: sum(|progress| progress.bytes_total),
        bytes_per_second: reports.iter().map(|load| load.progress.bytes_per_second).sum(),
        eta_seconds: reports.iter().filter_map(|load| load.progress.eta_seconds).reduce(f64::max),
        bottleneck: None,
        nodes: None,
    };
    let all_have_ended = !reports.is_empty() && reports.iter().all(|load| load.phase != LoadPhase::Loading);
    let phase = if !all_have_ended {
        LoadPhase::Loading
    } else if reports.iter().any(|load| load.phase == LoadPhase::Failed) {
        LoadPhase::Failed
    } else {
        LoadPhase::Done
    };
    let no_node_connected = || Problem {
        reason: Reason::NodeAway,
        message: "no node that may cache the dataset is connected to the cluster's agent".to_owned(),
        retrying: true,
    };
    let problem =
        reports.iter().find_map(|load| load.problem.clone()).or_else(|| reports.is_empty().then(no_node_connected));
    LoadReport {
        phase,
        idle: false,
        root: root.to_owned(),
        progress,
        page_cache_bytes: reports.iter().filter_map(|load| load.page_cache_bytes).reduce(u64::saturating_add),
        message: reports
            .iter()
            .map(|load| load.message.clone())
            .find(|message| !message.is_empty())
            .unwrap_or_default(),
        problem,
    }
}

/// The phase of a migration on the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigratePhase {
    Planning,
    Copying,
    Verifying,
    /// The target holds the whole verified version: the hub may cut over.
    Done,
    Failed,
    /// Cancelled, and nothing is left at the target.
    Discarded,
}

/// The progress of a migration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MigrateReport {
    pub phase: MigratePhase,
    pub progress: Progress,
    /// Set in phase `Done`: the bytes that were taken from the previous copy at the target instead of the sources.
    #[serde(default)]
    pub unchanged_bytes: u64,
    /// Set in phase `Done`: the value of the target's option `endpoint` that the copy used. It is reported because
    /// users may edit the option while the copy runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// With `Done`: the version at the target.
    pub version: Option<Version>,
    pub problem: Option<Problem>,
    /// The number of the pass that this report describes.
    #[serde(default)]
    pub pass: u32,
    /// With `Failed` and `Discarded`: the pass has changed the target, and the changes were not undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept: bool,
    /// The result of a pass that ran to its end or hit a limit. The phase is `Failed` unless the pass has done all its
    /// work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<PassResult>>,
}

/// What a pass did or, in a dry run, would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassResult {
    pub changes: Changes,
    /// The tally of the files at both ends, set by a pass that has copied. Read it with [`Self::account`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
    /// For an estimate: what the pass would move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    pub files: Summary,
    pub stopped_by: Option<Limit>,
    pub set_aside: SetAside,
    /// Set if the pass has stopped before it replaced anything, so that the hub can inherit from this copy first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub times: Option<PassTimes>,
    /// The root that a scan of the same files would find. The blocks of that manifest are not stored.
    pub listed_as: Option<String>,
    /// The counts and the names of the files in which the two versions of a comparison differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_changes: Option<Box<(Changes, Summary)>>,
    /// The sources are really empty: the pass found no file, and would find none without the sources' filters either.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_empty_sources: bool,
    /// The pass has changed the contents of a mirror's file, while the file's size and time stayed the same.
    pub has_rewrites: bool,
    /// The number of symbolic links that lead out of the copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outer_links: Option<std::num::NonZeroU64>,
    /// The first few paths of other people's files at the target.
    pub foreign: Vec<String>,
    /// The first few paths at which a check has found other contents.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub different: Vec<String>,
    /// The first few directories of Iceberg tables, whose metadata name files by absolute paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub iceberg_tables: Vec<String>,
    /// Whether the files include table metadata. It is not sent, because only the agent needs it, to decide whether to
    /// read those files.
    #[serde(skip)]
    pub has_metadata: bool,
    /// Those paths in `foreign` (other people's files) that are inside a table or a directory with a completion marker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub foreign_in_tables: Vec<String>,
    /// Warnings from the metadata files about what programs would notice after a cutover. `None` if those files were
    /// not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
    /// A sentence for each directory whose metadata files name the old source, and are not rewritten.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names_old_place: Vec<String>,
    /// The first few tables that the pass has checked or relocated, starting with those that have a problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<RelocatedTable>>,
    /// The URI and settings of each source that is in a bucket, if they were asked for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<(String, BucketSettings)>,
    /// The restores of archived objects. They are not sent, because only the agent needs them, to decide whether the
    /// pass continues.
    #[serde(skip)]
    pub restores: Restores,
    /// The source's top-level names that collide with names which Fluvial reserves at the top of a Storage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<String>,
    /// Which of its earlier versions the copy still has. `None` if the pass had no versions to keep, or changed
    /// nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Inventory>,
    /// Like [`ScanReport::folders`], if the pass has listed the folders itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<SourceFolder>,
    /// A pod that was using the target's PersistentVolumeClaim when the pass ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_user: Option<String>,
    /// Like [`ServeReport::source_users`], if the pass has read the PersistentVolumeClaims itself and not via a relay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_users: Option<BTreeSet<String>>,
}

impl PassResult {
    /// Whether the pass met files that had changed or vanished since it listed them. It may have missed other changes.
    pub fn saw_source_change(&self) -> bool {
        self.changes.changed_meanwhile + self.files.count(crate::file_report::FileReason::Vanished) > 0
    }

    /// The pass's tally of the files at both ends. For a pass that has not copied, it is built from the counts of
    /// changes and the file report.
    pub fn account(&self) -> Account {
        self.account.unwrap_or_else(|| {
            let mut account = Account::of_report(self.changes.at_source(), &self.files);
            account.record(&self.changes);
            account
        })
    }
}

/// The result of checking or writing a copy's ownership record (claim). A refusal is a problem with the reason
/// `Overlap` or `NotOwner`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimReport {
    /// Neither the claim nor any file of the copy is there.
    pub is_missing: bool,
    /// The claim was refused, but the copy's files are still those that the hub has recorded.
    pub has_known_files: bool,
    /// The stored claim is older than the last pass that the hub knows of, as when a volume is restored from a
    /// snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
    pub problem: Option<Problem>,
}

/// Which of a copy's earlier versions are complete, and how much space their set-aside files take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The size of the files that are set aside.
    pub bytes: u64,
    /// The root of each version that was checked, with the path of its first missing file, if any.
    pub versions: Vec<(String, Option<String>)>,
}

/// The result of maintaining the directory in which a copy keeps the files of earlier versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepReport {
    /// Set when the work is done. The inventory's versions are the imported ones.
    pub inventory: Option<Inventory>,
    /// The candidate versions whose files are all in the copy. Each entry has the candidate's root and an equivalent
    /// manifest with digests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub covered: Vec<(String, Version)>,
    pub problem: Option<Problem>,
}

impl MigrateReport {
    /// The report of a copy that is not done.
    pub const fn unfinished(phase: MigratePhase, progress: Progress, problem: Option<Problem>) -> Self {
        Self {
            phase,
            progress,
            unchanged_bytes: 0,
            endpoint: None,
            version: None,
            problem,
            pass: 0,
            kept: false,
            result: None,
        }
    }

    /// Whether the copy was made on another server than the one that `target` names.
    pub fn is_elsewhere(&self, target: &Endpoint) -> bool {
        self.endpoint.as_ref().is_some_and(|written| written != target.server())
    }
}

/// The result of removing a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveReport {
    pub removed: bool,
    pub problem: Option<Problem>,
}

/// The state of relaying sources to another agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeReport {
    pub problem: Option<Problem>,
    /// The first few pods that have used the PersistentVolumeClaims among the sources while they were served. `None` if
    /// there are no claims, or if this is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_users: Option<BTreeSet<String>>,
}

/// The state of a mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountReport {
    /// Whether the mount is serving readers.
    pub mounted: bool,
    /// The mounted version.
    pub root: String,
    /// The id of the process that serves the mount.
    pub process: Option<u32>,
    /// Complete files are read by the kernel from the cache.
    pub passthrough: bool,
    /// Why passthrough is not in use, or why the process of another protocol is not replaced yet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remark: String,
    /// The mount is writable; writes go to the dataset's sources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writable: bool,
    /// A token that changes on every write.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub written: String,
    /// The first file that the mount could not read from its sources, and why.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unreadable: String,
    /// The id of the last request to stop writing (a "hold") that the mount has confirmed. The mount confirms when no
    /// file is open for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    pub problem: Option<Problem>,
}

/// The progress of a backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BackupReport {
    pub progress: Progress,
    /// When finished: the snapshot, the bytes read, and the number of snapshots removed by retention.
    pub written: Option<WrittenSnapshot>,
    /// Set instead of `written` for a snapshot that lacks files. The report then also has a `problem`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<Box<WrittenSnapshot>>,
    pub problem: Option<Problem>,
}

impl BackupReport {
    /// The report of a backup that has written its snapshot. If some files failed, the snapshot is reported as
    /// incomplete, with a problem.
    pub fn finished(progress: Progress, written: WrittenSnapshot) -> Self {
        let Some(files) = written.files.as_ref().filter(|files| files.failed > 0) else {
            return Self { progress, written: Some(written), ..Self::default() };
        };
        let message = format!("snapshot {:.8}; {}", written.snapshot.id, files.line());
        let problem = Problem { reason: Reason::Incomplete, message, retrying: false };
        Self { progress, written: None, incomplete: Some(Box::new(written)), problem: Some(problem) }
    }
}

/// A snapshot committed to its repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenSnapshot {
    pub snapshot: SnapshotInfo,
    pub bytes_read: u64,
    pub forgotten: u64,
    /// What the check found, if there was one.
    pub check_problems: Option<Vec<String>>,
    /// Why retention or the check could not run. The snapshot exists regardless.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remark: String,
    /// The root of the snapshot's manifest without digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_as: Option<String>,
    /// The files that the snapshot lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Summary>,
}

/// The progress of a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The progress of the copy, as for a migration.
    pub copy: MigrateReport,
    /// When finished: the restored snapshot.
    pub snapshot: Option<SnapshotInfo>,
    /// When finished: the catalog objects saved in the snapshot, as JSON.
    pub catalog: Option<String>,
    /// When finished: the permission bits of the top directory, unless they are 0755.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
}

/// The result of a repository maintenance task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryReport {
    /// The task's request ID.
    pub request: String,
    /// The repository's snapshots, once the task is done.
    pub found: Option<FoundSnapshots>,
    /// The problems found by a check.
    pub problems: Option<Vec<String>>,
    pub problem: Option<Problem>,
}

/// Snapshots of a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundSnapshots {
    /// The most recent snapshots, newest first.
    pub newest: Vec<SnapshotInfo>,
    pub count: u64,
}

/// The phase of a load on the agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadPhase {
    #[default]
    Loading,
    Done,
    Failed,
}

/// The progress of a load.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadReport {
    pub phase: LoadPhase,
    /// The node is not a cache worker for the dataset, and has nothing to do unless it replaces a worker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// The version that is loaded.
    pub root: String,
    pub progress: Progress,
    /// Bytes in the page cache, if that tier was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_cache_bytes: Option<u64>,
    /// With `Done`: a note on the result.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    pub problem: Option<Problem>,
}

/// A stored report with the assignment generation that it describes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredReport {
    pub generation: u64,
    /// Increases with each report of a generation.
    #[serde(default)]
    pub sequence: u64,
    pub report: Report,
}

/// An agent's description of itself, sent when it connects and when it changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentReport {
    /// `host` or `kubernetes`.
    pub platform: String,
    pub version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<crate::kinds::cluster::ControlPlane>,
    /// The agent's [protocol number](crate::compatibility), or 0 if it states none. A hub must be able to read this
    /// report whatever the number is.
    #[serde(default)]
    pub protocol: u32,
    /// Identifies one installation of the agent (one data directory).
    pub instance: String,
    /// Identifies one process of that installation; regenerated at each start.
    #[serde(default)]
    pub process: String,
    /// Identifies the machine and mount namespace: agents with the same value see the same mounts.
    #[serde(default)]
    pub machine: String,
    pub engines: Vec<String>,
    /// Whether the machine still has the directory of an external engine, which holds secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_engine_data: bool,
    /// For a node's agent: the uids of the datasets that the node's pods have mounted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub mounted: BTreeSet<String>,
    pub nodes: Vec<NodeUsage>,
    /// The address at which other agents reach this agent, as `HOST:PORT`; empty if it does not listen.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The address for the agents of other clusters, if it differs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub public_address: String,
    /// The clusters from which this agent last read through a hub, each with the error of the direct connection.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable_peers: BTreeMap<String, String>,
    /// For a PVC exporter pod: the directories that it exports from its namespace, as `CLAIM/DIR`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<String>,
}

#[cfg(test)]
mod tests;
