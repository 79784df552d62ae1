//! ③ Kueue's admission check: maps the state of a Workload's datasets to `Pending`, `Ready`, `Retry` or `Rejected`.
//!
//! Invariants: `Ready` needs a complete load or a cache report for every dataset; a Workload that makes no progress
//! gives its quota back.
//!
//! The check pins nothing, so the cache may evict an admitted Workload's data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::operations::dataload::{LoadTarget, MAX_TARGETS};
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::workload::SKIP_LOAD;
use crate::protocol::desired::{CacheWork, PinnedVersion};

/// How long a missing dataset may take to appear, since manifests are applied in any order.
const MISSING_GRACE: Duration = Duration::from_secs(10);
/// How long a Workload holds its quota without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The delays after which Kueue queues a Workload again.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(600));
/// Retries after which a Workload is rejected: about an hour's worth.
const MAX_RETRIES: u64 = 10;
/// How often a Workload is retried after a load has run out of cache space. The space may free up, but the limit is low
/// because each attempt evicts what others have cached.
const MAX_RETRIES_FOR_SPACE: u64 = 2;

/// The state of the dataset behind one PersistentVolumeClaim. Each variant has a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Done(String),
    /// The dataset is being scanned or loaded, and this many bytes are done.
    Waiting(String, u64),
    /// Someone has to create or repair the dataset.
    Missing(String),
    /// The dataset's load has failed, and may be retried this many times.
    Failed(String, u64),
}

impl Finding {
    fn message(&self) -> &str {
        match self {
            Self::Done(message) | Self::Waiting(message, _) | Self::Missing(message) | Self::Failed(message, _) => {
                message
            }
        }
    }

    /// The state of a dataset according to the status of its DataLoad `name`.
    pub fn of_load(name: &str, status: &OperationStatus) -> Self {
        let OperationStatus { reason, message, progress, .. } = status;
        let failure =
            |hint: &str, retries| Self::Failed(format!("DataLoad {name} failed: {reason}: {message}{hint}"), retries);
        let skip_hint = format!("; to run without a load, name the claim in the pod annotation {SKIP_LOAD}");
        match status.phase {
            OperationPhase::Complete => Self::Done(format!("loaded by DataLoad {name}")),
            OperationPhase::Cancelled => Self::Failed(format!("DataLoad {name} was cancelled"), MAX_RETRIES),
            OperationPhase::Failed => match reason {
                Reason::NoSpace => failure(&skip_hint, MAX_RETRIES_FOR_SPACE),
                Reason::Unsupported => failure(&skip_hint, 0),
                Reason::TargetNotFound => {
                    // Replace the advice at the end of the message. It is meant for the author of a DataLoad, whereas
                    // here the path comes from a pod's `subPath`.
                    let problem =
                        message.split_once(": correct the path").map_or(message.as_str(), |(problem, _)| problem);
                    Self::Failed(format!("{reason}: {problem}: correct the subPath"), 0)
                }
                Reason::Invalid | Reason::NoSuchVersion | Reason::VersionGone => failure("", 0),
                _ => failure("", MAX_RETRIES),
            },
            phase => {
                let mut text = format!("DataLoad {name} is {}", phase.as_str());
                if progress.bytes_total > 0 {
                    text +=
                        &format!(" at {} of {}", human_bytes(progress.bytes_done), human_bytes(progress.bytes_total));
                }
                if !message.is_empty() {
                    text += &format!(" ({message})");
                }
                Self::Waiting(text, progress.bytes_done)
            }
        }
    }
}

/// Converts the paths that pods mount into the targets of a DataLoad. Returns an empty list, which means the whole
/// dataset, if a pod mounts the root or there are too many paths.
///
/// A load of the whole dataset would not notice the `missing` paths, which the version lacks, so they are loaded first.
pub fn targets(paths: &BTreeSet<String>, missing: &[String]) -> Vec<LoadTarget> {
    let target = |path: &String| LoadTarget { path: format!("/{path}"), replicas: None };
    if paths.contains("") || paths.len() > MAX_TARGETS {
        return missing.iter().take(MAX_TARGETS).map(target).collect();
    }
    paths.iter().map(target).collect()
}

/// Whether a cache report proves that a load would fetch nothing. The load is of `version` if given, and otherwise of
/// the current version.
pub fn is_cached(cache: &CacheWork, version: Option<&PinnedVersion>, report: &CacheReport, workers: usize) -> bool {
    let is_whole = cache.paths.is_empty() && version.is_none_or(|version| version.paths.is_empty());
    if !is_whole || cache.external.is_some() || report.describes_other_paths(&cache.paths_digest()) {
        return false;
    }
    report.of_root(version.map_or(&cache.root, |version| &version.root)).is_some_and(|cached| match cached.phase {
        CachePhase::Ready => workers > 0,
        // The report does not say that every worker has what fits it, so it replaces a load only if there is one.
        CachePhase::OnDemand => workers == 1 && cached.total_files > 0 && cached.cached_files == cached.total_files,
        _ => false,
    })
}

/// The room that one dataset of a Workload needs on its workers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Demand {
    /// The root of the version. Claims with the same root share their cache, and so need the room only once.
    pub root: String,
    pub bytes: u64,
    /// The capacity of each worker, by its name.
    pub workers: BTreeMap<String, u64>,
}

impl Demand {
    fn pool_bytes(&self) -> u64 {
        self.workers.values().copied().fold(0, u64::saturating_add)
    }

    /// What the dataset takes on a worker with this capacity: all of it if that fits, and otherwise the worker's share.
    fn bytes_on(&self, capacity: u64) -> u64 {
        let share = (u128::from(self.bytes) * u128::from(capacity)).checked_div(u128::from(self.pool_bytes()));
        share.filter(|_| self.bytes > capacity).and_then(|share| u64::try_from(share).ok()).unwrap_or(self.bytes)
    }
}

/// Returns an error message if a dataset exceeds its workers' caches, or some node's cache is too small for all of a
/// Workload's datasets together, so that they would evict each other. Each demand comes with its claim's name.
pub fn lack_of_room(demands: &[(&str, Demand)]) -> Option<String> {
    let advice = format!("to run without a load, name a claim in the pod annotation {SKIP_LOAD}");
    if let Some((claim, demand)) =
        demands.iter().find(|(_, demand)| demand.workers.len() > 1 && demand.bytes > demand.pool_bytes())
    {
        let (nodes, room, bytes) = (demand.workers.len(), human_bytes(demand.pool_bytes()), human_bytes(demand.bytes));
        return Some(format!(
            "NoSpace: the caches of {nodes} nodes hold {room}, and {claim} would take {bytes}; {advice}"
        ));
    }
    let workers: BTreeMap<&String, &u64> = demands.iter().flat_map(|(_, demand)| &demand.workers).collect();
    workers.into_iter().find_map(|(node, capacity)| {
        let on_node = demands.iter().filter(|(_, demand)| demand.workers.contains_key(node));
        let by_root: BTreeMap<&String, _> =
            on_node.map(|(claim, demand)| (&demand.root, (*claim, demand.bytes_on(*capacity)))).collect();
        let bytes = by_root.values().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        let claims: BTreeSet<&str> = by_root.values().map(|(claim, _)| *claim).collect();
        (bytes > *capacity).then(|| {
            format!(
                "NoSpace: the cache of node {node} holds {}, and {} would take {}; {advice}",
                human_bytes(*capacity),
                Vec::from_iter(claims).join(" and "),
                human_bytes(bytes)
            )
        })
    })
}

/// The state of a check, as Kueue names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Pending,
    Ready,
    /// After this many seconds, Kueue releases the quota and queues the Workload again.
    Retry(u64),
    /// Kueue deactivates the Workload.
    Rejected,
}

impl State {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Ready => "Ready",
            Self::Retry(_) => "Retry",
            Self::Rejected => "Rejected",
        }
    }
}

/// How long a Workload has waited.
#[derive(Debug, Clone, Copy, Default)]
pub struct Waited {
    /// The time since the Workload got its quota.
    pub in_all: Duration,
    /// The time since the last progress in bytes or datasets.
    pub without_progress: Duration,
    /// The number of earlier quota reservations that ended with `Retry`.
    pub retries: u64,
}

/// Returns a number that changes whenever a Workload's datasets make progress: the bytes done so far, plus 1 for each
/// finished dataset.
pub fn progress(findings: &[(&str, Finding)]) -> u64 {
    let of = |(_, finding): &(&str, Finding)| match finding {
        Finding::Waiting(_, bytes) => *bytes,
        Finding::Done(_) => 1,
        Finding::Missing(_) | Finding::Failed(..) => 0,
    };
    findings.iter().map(of).fold(0, u64::wrapping_add)
}

/// Decides the state and message of Kueue's admission check for a Workload. `findings` has the name and state of each
/// PersistentVolumeClaim that is, or may become, a dataset's.
pub fn decide(findings: &[(&str, Finding)], waited: Waited) -> (State, String) {
    if findings.is_empty() {
        return (State::Ready, "its pods mount no dataset to load".to_owned());
    }
    let lines = findings.iter().map(|(claim, finding)| format!("{claim}: {}", finding.message()));
    let message = lines.collect::<Vec<_>>().join("; ");
    let retry = State::Retry(BACKOFF.delay_after(u32::try_from(waited.retries).unwrap_or(u32::MAX)).as_secs());
    let allowed_retries = findings.iter().filter_map(|(_, finding)| match finding {
        Finding::Failed(_, retries) => Some(*retries),
        Finding::Missing(_) if waited.in_all >= MISSING_GRACE => Some(MAX_RETRIES),
        _ => None,
    });
    // The failure that allows the fewest retries decides.
    match allowed_retries.min() {
        Some(0) => (State::Rejected, message),
        Some(allowed) if waited.retries >= allowed => {
            (State::Rejected, format!("after {} retries, {message}", waited.retries))
        }
        Some(_) => (retry, message),
        None if findings.iter().all(|(_, finding)| matches!(finding, Finding::Done(_))) => (State::Ready, message),
        None if waited.without_progress >= STALL_TIMEOUT => {
            (retry, format!("no progress for {} minutes: {message}", STALL_TIMEOUT.as_secs() / 60))
        }
        None => (State::Pending, message),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn load(phase: OperationPhase, reason: &str) -> Finding {
        Finding::of_load("l", &OperationStatus { phase, reason: reason.into(), ..OperationStatus::default() })
    }

    // A Workload is rejected before any load if its whole datasets exceed the cache of a node that they share. The size
    // of a `subPath` is not known beforehand.
    // A Workload's admission check reports `Rejected` if a path does not exist, if the datasets do not fit into a
    // node's cache together, or if no retries are left.
    #[test]
    fn datasets_must_fit_together_on_each_node_that_they_share() {
        let demand = |root: &str, node: &str| Demand {
            root: root.to_owned(),
            bytes: 70 << 20,
            workers: [(node.to_owned(), 100 << 20)].into(),
        };
        let refusal = lack_of_room(&[("p", demand("1", "n1")), ("q", demand("2", "n1"))]).unwrap();
        assert!(refusal.contains("node n1") && refusal.contains("p and q would take 140"), "{refusal}");
        assert_eq!(lack_of_room(&[("p", demand("1", "n1")), ("q", demand("2", "n2"))]), None);
        assert_eq!(lack_of_room(&[("p", demand("1", "n1")), ("p.1", demand("1", "n1"))]), None);
    }

    #[test]
    fn a_dataset_that_exceeds_a_node_needs_only_its_share_there() {
        let demand = |root: &str, mebibytes: u64| Demand {
            root: root.to_owned(),
            bytes: mebibytes << 20,
            workers: [("n1".to_owned(), 100 << 20), ("n2".to_owned(), 100 << 20)].into(),
        };
        assert_eq!(lack_of_room(&[("p", demand("1", 144)), ("q", demand("2", 20))]), None);
        assert!(lack_of_room(&[("p", demand("1", 144)), ("q", demand("2", 30))]).is_some());
        let refusal = lack_of_room(&[("p", demand("1", 201))]).unwrap();
        assert!(refusal.contains("2 nodes hold 200") && refusal.contains("p would take 201"), "{refusal}");
    }

    // A Workload's admission check reports `Rejected` if a path does not exist, if the datasets do not fit into a
    // node's cache together, or if no retries are left.
    // Promise: kubernetes/ready
    #[test]
    fn the_worst_dataset_decides() {
        use OperationPhase::{Cancelled, Complete, Executing, Failed, Paused};
        let missing = || Finding::Missing(String::new());
        for (finding, seconds, retries, expected) in [
            (load(Complete, "Loaded"), 0, 0, State::Ready),
            (load(Executing, "Loading"), 599, 0, State::Pending),
            (load(Paused, ""), 600, 99, State::Retry(600)),
            (missing(), 9, 10, State::Pending),
            (missing(), 10, 1, State::Retry(30)),
            (missing(), 10, 10, State::Rejected),
            (load(Cancelled, "Cancelled"), 0, 0, State::Retry(15)),
            (load(Failed, "SourceUnreadable"), 0, 9, State::Retry(600)),
            (load(Failed, "NoSpace"), 0, 1, State::Retry(30)),
            (load(Failed, "NoSpace"), 0, 2, State::Rejected),
            (load(Failed, "TargetNotFound"), 0, 0, State::Rejected),
        ] {
            let time = Duration::from_secs(seconds);
            let findings = [("a", load(Complete, "Loaded")), ("b", finding)];
            let (state, message) = decide(&findings, Waited { in_all: time, without_progress: time, retries });
            assert_eq!(state, expected, "{message}");
        }
    }

    // Promise: kubernetes/ready
    #[test]
    fn a_report_replaces_a_load_only_if_it_covers_everything_on_every_worker() {
        let dataset = json!({ "namespace": "n", "name": "d", "uid": "u" });
        let whole: CacheWork =
            serde_json::from_value(json!({ "dataset": dataset, "root": "r", "sources": [] })).unwrap();
        let part = CacheWork { paths: vec!["a".into()], ..whole.clone() };
        let report = |phase, root: &str, cached_files, of: &CacheWork| CacheReport {
            phase,
            root: root.into(),
            cached_files,
            total_files: 2,
            paths_digest: of.paths_digest(),
            ..CacheReport::default()
        };
        for (cache, report, workers, expected) in [
            (&whole, report(CachePhase::Ready, "r", 2, &whole), 3, true),
            (&whole, report(CachePhase::Ready, "old", 2, &whole), 3, false),
            (&whole, report(CachePhase::Ready, "r", 2, &part), 3, false),
            (&part, report(CachePhase::Ready, "r", 2, &part), 3, false),
            (&whole, report(CachePhase::OnDemand, "r", 2, &whole), 1, true),
            (&whole, report(CachePhase::OnDemand, "r", 1, &whole), 1, false),
            (&whole, report(CachePhase::OnDemand, "r", 2, &whole), 2, false),
        ] {
            assert_eq!(is_cached(cache, None, &report, workers), expected, "{report:?} {workers}");
        }
    }

    #[test]
    fn a_missing_path_is_a_target_even_if_the_whole_dataset_is_mounted() {
        let loaded = |paths: [&str; 2], missing: &[String]| {
            Vec::from_iter(targets(&paths.map(str::to_owned).into(), missing).into_iter().map(|target| target.path))
        };
        assert_eq!(loaded(["a", "new"], &["new".to_owned()]), ["/a", "/new"]);
        assert_eq!(loaded(["", "new"], &["new".to_owned()]), ["/new"]);
        assert!(loaded(["", "new"], &[]).is_empty());
    }
}
