//! ⑦ What an agent says of its work. Kept in the store under `/reports/CLUSTER/ID`, so that any hub can go on from it.
//!
//! Invariants: a report speaks of one assignment at one generation; a later report replaces the earlier whole.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::kinds::{NodeUsage, Progress, SnapshotInfo};
use crate::manifest::Digest;

/// The start of every report's key.
pub const REPORTS: &str = "/reports/";

/// The start of one cluster's reports.
#[must_use]
pub fn reports_prefix(cluster: &str) -> String {
    format!("{REPORTS}{cluster}/")
}

/// The key of one report.
#[must_use]
pub fn report_key(cluster: &str, id: &str) -> String {
    format!("{REPORTS}{cluster}/{id}")
}

/// Cluster and assignment id of a report's key.
#[must_use]
pub fn split_report_key(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix(REPORTS)?.split_once('/')
}

/// Why a piece of work cannot be done, as far as the agent can tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// One word that programs can branch on: `NotFound`, `AccessDenied`, `ReadOnly`, `NoSpace`, `Unreachable`,
    /// `SourceChanged`, `Corrupt`, `Unsupported`, `Invalid`, `Internal`, `WrongPassword`, `Locked`.
    pub reason: String,
    pub message: String,
    /// Whether the agent goes on trying by itself.
    pub retrying: bool,
}

/// Totals of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
}

/// A version of a dataset, as found.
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
    Cache(CacheReport),
    Migrate(MigrateReport),
    Remove(RemoveReport),
    Mount(MountReport),
    Serve(ServeReport),
    Backup(BackupReport),
    Restore(RestoreReport),
    Repository(RepositoryReport),
    Load(LoadReport),
    Process(ProcessReport),
    Leave(LeaveReport),
}

/// A scan ended, or cannot end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanReport {
    /// The dataset generation that was scanned.
    pub generation: i64,
    /// What the scan was for.
    #[serde(default)]
    pub request: String,
    pub found: Option<Version>,
    /// What the sources have and the version does not, for people; empty if nothing was left out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub skipped: String,
    pub problem: Option<Problem>,
}

/// What the agent has made in its cluster's API server is gone, or cannot go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveReport {
    pub left: bool,
    pub problem: Option<Problem>,
}

/// How far a process is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessPhase {
    /// Something is in the way of its beginning.
    #[default]
    Waiting,
    Running,
    /// It has ended, and said that it went well.
    Done,
    Failed,
    /// It was stopped because that was asked for.
    Stopped,
}

/// A process runs, or has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessReport {
    pub phase: ProcessPhase,
    /// What it waits for, or how it ended.
    pub message: String,
    /// What it has to say to those that go on with it; at most [`MOST_RESULT`] bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub result: String,
    pub problem: Option<Problem>,
}

/// As much as Kubernetes takes of a container.
pub const MOST_RESULT: u64 = 4096;

/// What the cache holds of a dataset.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CacheReport {
    /// Whose it is, such as `alluxio`; the native engine's if nothing is said.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub engine: String,
    /// `Filling`, `Ready`, `Partial` or `Failed`.
    pub phase: String,
    pub root: String,
    pub cached_bytes: u64,
    pub total_bytes: u64,
    pub cached_files: u64,
    pub total_files: u64,
    pub nodes: Vec<NodeUsage>,
    /// Another text whenever something was written through a volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub written: String,
    pub problem: Option<Problem>,
}

/// What a cluster says of a cache when its agent's machine says `own` and its other nodes say `others`.
///
/// What is placed every node is to hold, and what is read each node that reads it: the cluster holds at least what the
/// node holds that has the most. It is as far as the node that is behind.
#[must_use]
pub fn merge<'a>(own: CacheReport, others: impl Iterator<Item = &'a CacheReport>) -> CacheReport {
    // The worst first.
    let rank = |phase: &str| ["Failed", "Partial", "Filling", "OnDemand", "Ready"].iter().position(|p| *p == phase);
    let mut merged = own;
    for other in others.filter(|other| other.phase == "Failed" || !other.root.is_empty()) {
        if !other.written.is_empty() {
            // As long as one of them, however many they are.
            merged.written = Digest::of(format!("{},{}", merged.written, other.written).as_bytes()).to_string();
        }
        merged.nodes.extend(other.nodes.iter().cloned());
        // What a node holds of another version than the one that is wanted now is only so many bytes.
        if other.root != merged.root {
            merged.phase = if merged.phase == "Ready" { "Filling".to_owned() } else { merged.phase };
            continue;
        }
        if rank(&other.phase) < rank(&merged.phase) {
            merged.phase.clone_from(&other.phase);
        }
        if other.cached_bytes > merged.cached_bytes {
            (merged.cached_bytes, merged.cached_files) = (other.cached_bytes, other.cached_files);
        }
        if merged.problem.is_none() {
            merged.problem.clone_from(&other.problem);
        }
    }
    merged
}

/// What a cluster says of a load that its nodes do, each for itself: all of it together, and as far as the one that is behind.
#[must_use]
pub fn merge_loads(root: &str, said: &[LoadReport]) -> LoadReport {
    let sum = |of: fn(&Progress) -> u64| said.iter().map(|load| of(&load.progress)).sum();
    let progress = Progress {
        files_done: sum(|progress| progress.files_done),
        files_total: sum(|progress| progress.files_total),
        bytes_done: sum(|progress| progress.bytes_done),
        bytes_total: sum(|progress| progress.bytes_total),
        bytes_per_second: said.iter().map(|load| load.progress.bytes_per_second).sum(),
        eta_seconds: said.iter().filter_map(|load| load.progress.eta_seconds).reduce(f64::max),
    };
    let is_over = !said.is_empty() && said.iter().all(|load| load.phase != LoadPhase::Loading);
    let phase = match said.iter().any(|load| load.phase == LoadPhase::Failed) {
        _ if !is_over => LoadPhase::Loading,
        true => LoadPhase::Failed,
        false => LoadPhase::Done,
    };
    let nobody = || Problem {
        reason: "NodeAway".to_owned(),
        message: "no node that may keep the dataset has a session with the agent of its cluster".to_owned(),
        retrying: true,
    };
    let problem = said.iter().find_map(|load| load.problem.clone()).or_else(|| said.is_empty().then(nobody));
    LoadReport {
        phase,
        idle: false,
        root: root.to_owned(),
        progress,
        page_cache_bytes: said.iter().filter_map(|load| load.page_cache_bytes).reduce(u64::saturating_add),
        message: said.iter().map(|load| load.message.clone()).find(|message| !message.is_empty()).unwrap_or_default(),
        problem,
    }
}

/// Where a migration stands on the agent.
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

/// How far a migration is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MigrateReport {
    pub phase: MigratePhase,
    pub progress: Progress,
    /// With `Done`: bytes taken from the previous copy at the target instead of the sources.
    #[serde(default)]
    pub unchanged_bytes: u64,
    /// With `Done`: the version at the target.
    pub version: Option<Version>,
    pub problem: Option<Problem>,
}

/// A home was removed, or cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveReport {
    pub removed: bool,
    pub problem: Option<Problem>,
}

/// Sources are served to another agent, or cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServeReport {
    pub problem: Option<Problem>,
}

/// How a mount stands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountReport {
    /// Readers are served.
    pub mounted: bool,
    /// The version that is shown.
    pub root: String,
    /// The process that serves it.
    pub process: Option<u32>,
    /// Complete files are read by the kernel from the cache.
    pub passthrough: bool,
    /// Why they are not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub without_passthrough: String,
    /// It is written through, at the dataset's sources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writable: bool,
    /// Another text whenever something was written.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub written: String,
    pub problem: Option<Problem>,
}

/// How far a backup is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BackupReport {
    pub progress: Progress,
    /// With the end: the snapshot, what was read for it, and how many were forgotten after it.
    pub written: Option<WrittenSnapshot>,
    pub problem: Option<Problem>,
}

/// A snapshot that stands in its repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenSnapshot {
    pub snapshot: SnapshotInfo,
    pub bytes_read: u64,
    pub forgotten: u64,
    /// What the check found, if there was one.
    pub check_problems: Option<Vec<String>>,
    /// Why retention or the check could not be done; the snapshot stands all the same.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remark: String,
}

/// How far a restore is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// As of a migration.
    pub copy: MigrateReport,
    /// With the end: which snapshot it was, …
    pub snapshot: Option<SnapshotInfo>,
    /// … and the objects of the catalog that came with it, as JSON.
    pub catalog: Option<String>,
}

/// What came of looking after a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryReport {
    /// What it was for.
    pub request: String,
    /// The snapshots that it has, once the task is done.
    pub found: Option<FoundSnapshots>,
    /// After a check: what is wrong.
    pub problems: Option<Vec<String>>,
    pub problem: Option<Problem>,
}

/// Snapshots of a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundSnapshots {
    /// The newest, the newest first.
    pub newest: Vec<SnapshotInfo>,
    pub count: u64,
}

/// Where a load stands on the agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadPhase {
    #[default]
    Loading,
    Done,
    Failed,
}

/// How far a load is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadReport {
    pub phase: LoadPhase,
    /// From a node that does not keep the dataset: it has nothing to do unless it takes the place of one that does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// The version that is loaded.
    pub root: String,
    pub progress: Progress,
    /// Bytes in the page cache, if they were to be there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_cache_bytes: Option<u64>,
    /// With `Done`: what is to be known of it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    pub problem: Option<Problem>,
}

/// A report and the assignment generation that it speaks of, as stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredReport {
    pub generation: u64,
    /// Larger in each later report of the generation; 0 from agents that do not count.
    #[serde(default)]
    pub sequence: u64,
    pub report: Report,
}

/// What an agent says of itself, when it connects and when it changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentReport {
    /// `host` or `kubernetes`.
    pub platform: String,
    pub version: String,
    /// Tells one installation of the agent (one data directory) from another.
    pub instance: String,
    /// Tells one process of that installation from another: made anew at each start.
    #[serde(default)]
    pub process: String,
    /// Tells the machine, and what the agent sees of its file systems, from others: who reads the same text sees the
    /// same mounts.
    #[serde(default)]
    pub machine: String,
    pub engines: Vec<String>,
    pub nodes: Vec<NodeUsage>,
    /// Where other agents reach it, `HOST:PORT`; empty if they do not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Of a pod that gives folders of PersistentVolumeClaims of its namespace: which, `CLAIM/DIR`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn says(node: &str, phase: &str, root: &str, cached_bytes: u64) -> CacheReport {
        let nodes = vec![NodeUsage { node: node.to_owned(), ..NodeUsage::default() }];
        let (phase, root) = (phase.to_owned(), root.to_owned());
        CacheReport { phase, root, cached_bytes, total_bytes: 100, nodes, ..CacheReport::default() }
    }

    #[test]
    fn a_cluster_is_as_far_as_the_node_that_is_behind_and_holds_what_one_holds() {
        let (ready, filling) = (says("a", "Ready", "r", 100), says("b", "Filling", "r", 40));
        let merged = merge(ready.clone(), [&filling].into_iter());
        assert_eq!((merged.phase.as_str(), merged.cached_bytes, merged.nodes.len()), ("Filling", 100, 2));
        let merged = merge(filling, [&ready].into_iter());
        assert_eq!((merged.phase.as_str(), merged.cached_bytes, merged.nodes.len()), ("Filling", 100, 2));
        let older = says("b", "Ready", "before", 300);
        let merged = merge(ready.clone(), [&older].into_iter());
        assert_eq!((merged.phase.as_str(), merged.cached_bytes), ("Filling", 100), "it holds another version");
        assert_eq!(merge(ready.clone(), std::iter::empty()), ready);
    }

    #[test]
    fn a_cluster_says_something_else_whenever_a_node_has_written() {
        let wrote = |node: &str, written: &str| CacheReport { written: written.into(), ..says(node, "Ready", "r", 1) };
        let of = |a: &str, b: &str| merge(says("own", "Ready", "r", 1), [wrote("a", a), wrote("b", b)].iter()).written;
        assert_eq!(of("", ""), "");
        let all = BTreeSet::from([of("1", ""), of("2", ""), of("", "1"), of("1", "1"), of("1", "2"), of("2", "1")]);
        // Whose it is does not matter: nobody writes at the moment of another.
        assert_eq!(all.len(), 5);
    }

    fn load(phase: LoadPhase, bytes_done: u64) -> LoadReport {
        let progress = Progress { bytes_done, bytes_total: 10, ..Progress::default() };
        LoadReport { phase, progress, ..LoadReport::default() }
    }

    #[test]
    fn a_load_on_several_nodes_is_over_when_all_of_them_have_ended() {
        use LoadPhase::{Done, Failed, Loading};
        let phase = |said: &[LoadReport]| merge_loads("r", said).phase;
        assert_eq!(phase(&[load(Done, 10), load(Loading, 3)]), Loading);
        assert_eq!(phase(&[load(Done, 10), load(Done, 10)]), Done);
        assert_eq!(phase(&[load(Done, 10), load(Failed, 3)]), Failed);
        let progress = merge_loads("r", &[load(Done, 10), load(Loading, 3)]).progress;
        assert_eq!((progress.bytes_done, progress.bytes_total), (13, 20));
        let nobody = merge_loads("r", &[]);
        assert_eq!((nobody.phase, nobody.problem.unwrap().reason.as_str()), (Loading, "NodeAway"));
    }
}
