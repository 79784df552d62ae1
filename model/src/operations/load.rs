//! ③ The DataLoad state machine.
//!
//! Pending → Executing → Complete, Failed or Cancelled. The files are fetched by the named cluster, or by every cluster
//! that holds the dataset when the load starts. If the version changes meanwhile, the new one is loaded. A load needs
//! no cleanup: unassigning ends it, and fetched files stay cached as if they had been read.
//!
//! Invariants: work goes only to clusters with a cache assignment for the dataset, and for that assignment's version; a
//! report counts only for that version; a final phase never changes.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::CacheReport;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::reference::UnknownVersion;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::engines::cachetiers::LoadTier;
use fluvial_kinds::kinds::operations::dataload::{ClusterLoad, DataLoad, DataLoadStatus};
use fluvial_kinds::kinds::parts::operation::{OperationStatus, Progress};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::registration;
use jiff::Timestamp;

use crate::datasets::dataset_controller::rescan;
use crate::datasets::unlisted;
use crate::engines;
use crate::engines::definition::Access;
use crate::operations::dependency::{self, DependencyState};
use crate::operations::hold_up;
use crate::protocol::desired::LoadWork;
use crate::protocol::report::{LoadPhase, LoadReport, total_progress};
use crate::routing::reads::version_gone;

/// The inputs for reconciling a load.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataLoad,
    pub dataset: Option<&'a Dataset>,
    /// The names of all clusters.
    pub clusters: &'a BTreeSet<String>,
    /// The clusters whose agents do not answer.
    pub unreachable: &'a BTreeSet<String>,
    /// Why the load should wait for a scan, if it should. See [`rescan::pending_scan`].
    pub pending_scan: Option<&'a str>,
    /// For each cluster that caches the version to load, that version's root. The version is the [`pinned_version`], or
    /// else the current version.
    pub caches: &'a BTreeMap<String, String>,
    /// Whether the pinned version is no longer in any source or copy.
    pub is_version_gone: bool,
    /// The cache reports, by cluster.
    pub cache_reports: &'a BTreeMap<String, &'a CacheReport>,
    /// The current assignments, by cluster.
    pub assigned: &'a BTreeMap<String, LoadWork>,
    /// The agents' load reports, by cluster.
    pub reports: &'a BTreeMap<String, &'a LoadReport>,
    /// The state of the dependency, if the load runs after another operation.
    pub dependency_state: Option<&'a DependencyState>,
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataLoadStatus,
    /// The assignments that should exist, by cluster.
    pub assignments: BTreeMap<String, LoadWork>,
    /// Requests a rescan of the dataset's sources, with this request ID.
    pub rescan: Option<String>,
}

/// Resolves the version that the load's `spec.version` names, or returns `None` if that field is empty. A number that
/// an earlier step has recorded takes precedence, because a tag may move.
///
/// # Errors
/// If the dataset has no such version.
pub fn pinned_version<'a>(
    load: &DataLoad,
    dataset_status: &'a DatasetStatus,
) -> Result<Option<&'a Version>, UnknownVersion> {
    if load.spec.version.is_empty() {
        return Ok(None);
    }
    let number = load.status.as_ref().and_then(|status| status.version).map(|number| number.to_string());
    let reference = number.as_ref().unwrap_or(&load.spec.version);
    let created = load.metadata.creation_timestamp;
    dataset_status.resolve_at(reference, created.unwrap_or_default()).map(Some)
}

/// The name of the external cache that serves the dataset in a cluster, if any. Such a cache always loads the newest
/// data, whichever version is requested.
fn external_cache<'a>(dataset: &'a Dataset, cluster: &str) -> Option<&'a str> {
    let engine = dataset.status.as_ref()?.engine_in(cluster).map(|engine| engine.name.as_str());
    let has_cache = |name: &&str| engines::definition(name).is_some_and(|engine| engine.access != Access::Cached);
    match engine.filter(has_cache) {
        None if registration::is_served_by_fluid(dataset, cluster) => Some("Fluid"),
        engine => engine,
    }
}

/// Decides the next status and assignments of a DataLoad.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    if status.operation.phase.is_final() {
        return Plan { status, assignments: BTreeMap::new(), rescan: None };
    }
    if inputs.operation.spec.common.cancel || inputs.operation.metadata.deletion_timestamp.is_some() {
        return finish(
            inputs,
            status,
            OperationPhase::Cancelled,
            Reason::Cancelled,
            "stopped; data already loaded stays cached",
        );
    }
    if status.operation.phase == OperationPhase::Executing {
        return running(inputs, status);
    }
    // While the load waits, a failed scan is its problem. The earlier problem is put back first, so that `set_problem`
    // keeps the time at which the trouble began.
    let earlier_problem = status.operation.problem.clone();
    let mut plan = begin(inputs, status);
    let dataset_status = inputs.dataset.and_then(|dataset| dataset.status.as_ref());
    let is_waiting = plan.status.operation.phase == OperationPhase::Pending;
    let failed_scan = dataset_status.and_then(DatasetStatus::source_problem).filter(|_| is_waiting);
    plan.status.operation.problem = earlier_problem;
    plan.status.operation.set_problem(failed_scan.map(|why| (Reason::SourceUnreadable, why)), inputs.now);
    plan
}

/// Ends the load with a final phase and its average rate, and withdraws all its assignments.
fn finish(
    inputs: &Inputs<'_>,
    mut status: DataLoadStatus,
    phase: OperationPhase,
    reason: Reason,
    message: &str,
) -> Plan {
    let operation = &mut status.operation;
    operation.finish(phase, reason, message, inputs.now);
    operation.progress.bytes_per_second = operation.average_rate(inputs.now);
    Plan { status, assignments: BTreeMap::new(), rescan: None }
}

/// Keeps the load Pending with this message. `rescan` is the ID of a scan to request, if any.
fn wait(mut status: DataLoadStatus, message: &str, rescan: Option<String>) -> Plan {
    status.operation.wait(message.to_owned());
    Plan { status, assignments: BTreeMap::new(), rescan }
}

/// Handles a load that is not assigned yet: waits for its dependency and for any needed scan, resolves the version, and
/// assigns the load to the clusters that cache that version.
fn begin(inputs: &Inputs<'_>, mut status: DataLoadStatus) -> Plan {
    let spec = &inputs.operation.spec;
    let fail = |status, reason: Reason, message: &str| finish(inputs, status, OperationPhase::Failed, reason, message);
    if !spec.common.dry_run && !dependency::check(&mut status.operation, inputs.dependency_state, inputs.now) {
        return Plan { status, assignments: BTreeMap::new(), rescan: None };
    }

    // The dataset and the named cluster must exist, and the dataset must have been scanned.
    let Some(dataset) = inputs.dataset else {
        return fail(status, Reason::DatasetNotFound, "the dataset does not exist");
    };
    if !spec.cluster.is_empty() && !inputs.clusters.contains(&spec.cluster) {
        return fail(status, Reason::ClusterNotFound, &format!("there is no cluster {}", spec.cluster));
    }
    let dataset_status = dataset.status.clone().unwrap_or_default();
    if dataset_status.observed_generation != dataset.metadata.generation || dataset_status.root.is_none() {
        return wait(status, &unlisted::waiting_message(&dataset_status), None);
    }
    // With `loadMetadata`, request a new scan and wait for it. The request's id contains the load's uid, so the sources
    // are listed only once, however often the load is reconciled.
    if spec.load_metadata && !spec.common.dry_run {
        let request = format!("{}{}", rescan::BY_LOAD, inputs.operation.metadata.uid);
        if dataset_status.scan.rescan_handled != request {
            let is_requested = rescan::requested(dataset) == request;
            return wait(
                status,
                "waiting until the dataset's sources are listed again",
                (!is_requested).then_some(request),
            );
        }
    }
    let name = &dataset.metadata.name;
    let pinned_record = match pinned_version(inputs.operation, &dataset_status) {
        Ok(version) => version,
        Err(why) => return fail(status, Reason::NoSuchVersion, &format!("dataset \"{name}\" {why}")),
    };
    status.version = pinned_record.map(|version| version.number);
    // A version that no source or copy has any more is still loaded if some cluster caches it.
    if let Some(version) = pinned_record
        && inputs.is_version_gone
        && inputs.caches.is_empty()
    {
        return fail(status, Reason::VersionGone, &version_gone(dataset, version));
    }
    // Wait only for the changes that were reported so far. Otherwise a constant writer would delay the load for ever.
    if let Some(why) = inputs.pending_scan
        && !spec.common.dry_run
        && spec.version.is_empty()
    {
        let awaited_changes = *status.awaited_changes.get_or_insert(dataset_status.scan.source_changes);
        if dataset_status.scan.listed_changes < awaited_changes {
            return wait(status, why, None);
        }
    }

    // Find the clusters that cache the version, each with the version's root.
    let holders: Vec<(&String, &String)> =
        inputs.caches.iter().filter(|(cluster, _)| spec.cluster.is_empty() || **cluster == spec.cluster).collect();
    if holders.is_empty() {
        let dataset_label =
            if spec.version.is_empty() { "the dataset".to_owned() } else { format!("{name}@{}", spec.version) };
        let message = match spec.cluster.as_str() {
            "" => format!("no cluster holds {dataset_label}: create a Placement, or mount it"),
            cluster => format!("cluster {cluster} does not hold {dataset_label}: place it there, or mount it"),
        };
        // A real load waits until a Placement or a mount creates a cache. A dry run fails instead, because its user is
        // waiting for the result.
        return if spec.common.dry_run {
            fail(status, Reason::NotHeld, &message)
        } else {
            wait(status, &message, None)
        };
    }

    // An external cache engine cannot load a pinned version.
    if status.version.is_some()
        && let Some(engine) = holders.iter().find_map(|(cluster, _)| external_cache(dataset, cluster))
    {
        return fail(
            status,
            Reason::Unsupported,
            &format!("{engine} loads only the newest data, not {name}@{}", spec.version),
        );
    }
    if spec.common.dry_run {
        status.clusters = holders.iter().map(|(cluster, _)| planned(inputs, cluster)).collect();
        status.operation.progress = total_progress(status.clusters.iter().map(|load| &load.progress));
        return finish(inputs, status, OperationPhase::Complete, Reason::DryRun, "planned only: nothing was loaded");
    }
    assign(inputs, status, dataset, holders)
}

/// Assigns the load to each of the `holders`: a cluster, and the root of the version that it caches.
fn assign(
    inputs: &Inputs<'_>,
    mut status: DataLoadStatus,
    dataset: &Dataset,
    holders: Vec<(&String, &String)>,
) -> Plan {
    let spec = &inputs.operation.spec;
    let work_for = |(cluster, root): (&String, &String)| LoadWork {
        dataset: dataset.work_key(),
        operation: inputs.operation.metadata.uid.clone(),
        root: root.clone(),
        paths: inputs.operation.paths(),
        page_cache: spec.tier == LoadTier::PageCache,
        served_by_fluid: registration::is_served_by_fluid(dataset, cluster),
    };
    let assignments: BTreeMap<String, LoadWork> =
        holders.into_iter().map(|holder| (holder.0.clone(), work_for(holder))).collect();
    status.operation.phase = OperationPhase::Executing;
    status.operation.reason = Reason::Loading;
    status.operation.message = format!("in {}", assignments.keys().cloned().collect::<Vec<_>>().join(", "));
    status.operation.started_time = Some(inputs.now);
    "Unfinished".clone_into(&mut status.operation.duration);
    status.clusters = assignments
        .keys()
        .map(|cluster| ClusterLoad {
            cluster: cluster.clone(),
            phase: OperationPhase::Executing,
            ..ClusterLoad::default()
        })
        .collect();
    Plan { status, assignments, rescan: None }
}

/// Builds one cluster's entry in the result of a dry run, from its cache report. The numbers cover the whole dataset,
/// even if the load names only some paths.
fn planned(inputs: &Inputs<'_>, cluster: &str) -> ClusterLoad {
    let (files_done, bytes_done) =
        inputs.cache_reports.get(cluster).map_or((0, 0), |report| (report.cached_files, report.cached_bytes));
    let dataset_status = inputs.dataset.and_then(|dataset| dataset.status.clone()).unwrap_or_default();
    let pinned = pinned_version(inputs.operation, &dataset_status).ok().flatten();
    ClusterLoad {
        cluster: cluster.to_owned(),
        phase: OperationPhase::Pending,
        message: if inputs.operation.paths().is_empty() {
            String::new()
        } else {
            "the numbers cover the whole dataset".to_owned()
        },
        progress: Progress {
            files_done,
            files_total: pinned.map_or(dataset_status.files, |version| version.files),
            bytes_done,
            bytes_total: pinned.map_or(dataset_status.total_bytes, |version| version.bytes),
            ..Progress::default()
        },
        ..ClusterLoad::default()
    }
}

/// Advances an assigned load: applies each cluster's report, sums up the progress, and ends the load once all clusters
/// have finished.
fn running(inputs: &Inputs<'_>, mut status: DataLoadStatus) -> Plan {
    let mut assignments = inputs.assigned.clone();
    for load in &mut status.clusters {
        if load.phase.is_final() {
            // A finished cluster stays assigned until all are done.
            continue;
        }
        let (Some(work), Some(root)) = (assignments.get_mut(&load.cluster), inputs.caches.get(&load.cluster)) else {
            let message = "the cluster does not hold the dataset any more".to_owned();
            finish_cluster(load, OperationPhase::Failed, Reason::NotHeld, message);
            continue;
        };
        // The cache has moved to another version. The load follows it, and ignores the reports about the old one.
        if work.root != *root {
            work.root.clone_from(root);
            continue;
        }
        let Some(report) = inputs.reports.get(&load.cluster).filter(|report| report.root == work.root) else {
            continue;
        };
        apply_report(load, report);
    }
    let progress = total_progress(status.clusters.iter().map(|load| &load.progress));
    let earlier_progress = std::mem::replace(&mut status.operation.progress, progress);
    let unfinished_loads: Vec<&ClusterLoad> = status.clusters.iter().filter(|load| !load.phase.is_final()).collect();
    record_problem(inputs, &mut status.operation, &unfinished_loads, &earlier_progress);
    let describe = |loads: &[&ClusterLoad]| {
        let with_message = loads.iter().filter(|load| !load.message.is_empty());
        with_message.map(|load| format!("{}: {}", load.cluster, load.message)).collect::<Vec<_>>().join("; ")
    };
    if !unfinished_loads.is_empty() {
        let cluster_names: Vec<&str> = unfinished_loads.iter().map(|load| load.cluster.as_str()).collect();
        let problems = describe(&unfinished_loads);
        // An agent reports no problem between two attempts. Show the earlier one then, so the message does not flicker.
        let earlier_problem = status.operation.problem.as_ref().map(|problem| problem.message.clone());
        status.operation.message = if problems.is_empty() {
            earlier_problem.unwrap_or_else(|| format!("in {}", cluster_names.join(", ")))
        } else {
            problems
        };
        return Plan { status, assignments, rescan: None };
    }
    // Every cluster has finished. The first one that did not complete gives the load its reason.
    let all_loads: Vec<&ClusterLoad> = status.clusters.iter().collect();
    let failure_reason =
        all_loads.iter().find(|load| load.phase != OperationPhase::Complete).map(|load| load.reason.clone());
    let message = describe(&all_loads);
    match failure_reason {
        Some(reason) => finish(inputs, status, OperationPhase::Failed, reason, &message),
        None => {
            let version_message = record_version(inputs, &mut status);
            let message = if message.is_empty() { version_message } else { format!("{message}; {version_message}") };
            finish(inputs, status, OperationPhase::Complete, Reason::Loaded, &message)
        }
    }
}

/// Updates one cluster's part of the load from its agent's report.
fn apply_report(load: &mut ClusterLoad, report: &LoadReport) {
    load.progress = report.progress.clone();
    load.page_cache_bytes = report.page_cache_bytes;
    let problem = report.problem.as_ref();
    match report.phase {
        LoadPhase::Loading => {
            load.message = problem.map_or_else(String::new, |p| format!("{}: {}", p.reason, p.message));
        }
        LoadPhase::Done => finish_cluster(load, OperationPhase::Complete, Reason::Unset, report.message.clone()),
        LoadPhase::Failed => {
            let (reason, message) = problem.map_or((Reason::Internal, "the agent gave no reason".to_owned()), |p| {
                (p.reason.clone(), p.message.clone())
            });
            finish_cluster(load, OperationPhase::Failed, reason, message);
        }
    }
}

fn finish_cluster(load: &mut ClusterLoad, phase: OperationPhase, reason: Reason, message: String) {
    load.phase = phase;
    load.reason = reason;
    load.message = message;
}

/// Sets the load's problem to that of the first unfinished (`open`) cluster that has one.
///
/// An agent that retries reports no problem at first, so an earlier problem is cleared only when the progress exceeds
/// `before`, or when an unreachable agent answers again.
fn record_problem(inputs: &Inputs<'_>, status: &mut OperationStatus, open: &[&ClusterLoad], before: &Progress) {
    let problem_of = |load: &&ClusterLoad| {
        if inputs.unreachable.contains(&load.cluster) {
            return Some((Reason::AgentUnreachable, hold_up::silent_agent(&load.cluster)));
        }
        let problem = inputs.reports.get(&load.cluster)?.problem.as_ref()?;
        Some((problem.reason.clone(), format!("{}: {}", load.cluster, problem.message)))
    };
    let has_advanced = status.progress.bytes_done > before.bytes_done || status.progress.files_done > before.files_done;
    let was_silent = status.problem.as_ref().is_some_and(|problem| problem.reason == Reason::AgentUnreachable);
    match open.iter().find_map(problem_of) {
        Some((reason, message)) => status.set_problem(Some((reason, &message)), inputs.now),
        None if has_advanced || was_silent => status.set_problem(None, inputs.now),
        None => {}
    }
}

/// Returns a message that names the loaded version and its time. Also copies the scan's report of left-out files into
/// the load's status.
fn record_version(inputs: &Inputs<'_>, status: &mut DataLoadStatus) -> String {
    if let Some(number) = status.version {
        return format!("loaded version {number}");
    }
    let dataset_status = inputs.dataset.and_then(|dataset| dataset.status.clone()).unwrap_or_default();
    let roots: BTreeSet<&String> = inputs.assigned.values().map(|work| &work.root).collect();
    let describe = |root: &String| {
        if [&dataset_status.root, &dataset_status.scanned_root].iter().any(|current| current.as_ref() == Some(root)) {
            format!("version {root:.12} of {}", rescan::version_time(&dataset_status))
        } else {
            format!("version {root:.12}, which has been replaced since")
        }
    };
    let mut message = format!("loaded {}", roots.into_iter().map(describe).collect::<Vec<_>>().join(" and "));
    if let Some(report) = &dataset_status.report {
        message += &report.remark();
    }
    status.operation.report = dataset_status.report;
    message
}

#[cfg(test)]
mod tests;
