//! ⑦ The reports on loads and mounts, and how the reports of a cluster's nodes become one.

use fluvial_base::cache::{CachePhase, CacheReport, CacheShare};
use fluvial_base::manifest::hash::Digest;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::parts::operation::Progress;
use serde::{Deserialize, Serialize};

use super::version::Totals;
use crate::engines;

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
    /// Set by a node with the native cache: the files of the whole load, of which `progress` may count only a share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole: Option<Totals>,
    /// Bytes in the page cache, if that tier was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_cache_bytes: Option<u64>,
    /// With `Done`: a note on the result.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    pub problem: Option<Problem>,
}

impl LoadReport {
    /// Whether a node loads only a share, which changes when other nodes join or leave.
    pub fn is_share(&self) -> bool {
        self.whole.is_some_and(|whole| whole.bytes > self.progress.bytes_total)
    }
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

/// Merges the cache reports of the agent's machine (`own_report`) and the other nodes into one for the cluster.
///
/// The cluster holds at least as much as its fullest node; the nodes' shares, and the workers of a distributed engine,
/// add up. The phase is that of the least advanced node.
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
        merged.opens += node_report.opens;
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
        if let Some(share) = node_report.share {
            let sum = merged.share.get_or_insert(CacheShare { cached_bytes: 0, ..share });
            if share.pool == sum.pool {
                sum.cached_bytes = sum.cached_bytes.saturating_add(share.cached_bytes);
            }
            sum.placed_bytes = sum.placed_bytes.max(share.placed_bytes);
        }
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

/// Completes a report into which all nodes are merged: a version is cached as far as its shares together are.
pub fn count_shares(cluster: &mut CacheReport) {
    cluster.versions.iter_mut().for_each(count_shares);
    let Some(shares) = cluster.share.take() else { return };
    cluster.cached_bytes = cluster.cached_bytes.max(shares.cached_bytes.min(cluster.total_bytes));
    if cluster.total_bytes > 0 && shares.cached_bytes >= cluster.total_bytes {
        cluster.cached_files = cluster.total_files;
    }
    // The other nodes have not yet taken over the share of one that is gone.
    if cluster.cached_bytes.max(shares.cached_bytes) < shares.placed_bytes {
        cluster.phase = cluster.phase.min(CachePhase::Filling);
    }
}

/// Sums the progress of loads that run side by side. The ETA is the longest one.
pub(crate) fn total_progress<'a>(parts: impl Iterator<Item = &'a Progress>) -> Progress {
    let mut total = Progress::default();
    for progress in parts {
        total.files_done += progress.files_done;
        total.files_total += progress.files_total;
        total.bytes_done += progress.bytes_done;
        total.bytes_total += progress.bytes_total;
        total.bytes_per_second += progress.bytes_per_second;
        total.eta_seconds = total.eta_seconds.into_iter().chain(progress.eta_seconds).reduce(f64::max);
    }
    total
}

/// Expresses the summed progress of several nodes in the files of the `whole` load, however many nodes load each.
#[allow(clippy::cast_precision_loss, reason = "the rate is for display only")]
fn progress_of_whole(sum: Progress, whole: Totals) -> Progress {
    let scale = |done: u64, total: u64, whole: u64| {
        let scaled = (u128::from(done) * u128::from(whole)).checked_div(u128::from(total.max(whole)));
        u64::try_from(scaled.unwrap_or(0)).unwrap_or(whole)
    };
    Progress {
        files_done: scale(sum.files_done, sum.files_total, whole.files),
        files_total: whole.files,
        bytes_done: scale(sum.bytes_done, sum.bytes_total, whole.bytes),
        bytes_total: whole.bytes,
        bytes_per_second: sum.bytes_per_second * whole.bytes as f64 / sum.bytes_total.max(whole.bytes).max(1) as f64,
        ..sum
    }
}

/// Merges the nodes' load reports. The phase is that of the least advanced node, and the load is done only if the
/// nodes' shares cover it.
pub fn merge_loads(root: &str, reports: &[LoadReport]) -> LoadReport {
    let sum = total_progress(reports.iter().map(|load| &load.progress));
    let whole = reports.iter().filter_map(|load| load.whole).max_by_key(|whole| (whole.bytes, whole.files));
    let is_covered = whole.is_none_or(|whole| sum.bytes_total >= whole.bytes);
    let progress = match whole {
        Some(whole) => progress_of_whole(sum, whole),
        None => sum,
    };
    let all_have_ended = !reports.is_empty() && reports.iter().all(|load| load.phase != LoadPhase::Loading);
    let phase = if !all_have_ended {
        LoadPhase::Loading
    } else if reports.iter().any(|load| load.phase == LoadPhase::Failed) {
        LoadPhase::Failed
    } else if is_covered {
        LoadPhase::Done
    } else {
        LoadPhase::Loading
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
        whole: None,
        page_cache_bytes: reports.iter().filter_map(|load| load.page_cache_bytes).reduce(u64::saturating_add),
        message: reports
            .iter()
            .map(|load| load.message.clone())
            .find(|message| !message.is_empty())
            .unwrap_or_default(),
        problem,
    }
}
