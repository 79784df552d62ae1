//! ③ The DataProcess (job) state machine.
//!
//! Pending → Executing → Complete, Failed or Cancelled. The cluster is chosen once: the named one, or the one that has
//! the dataset or can get it soonest ([`crate::ranking`]). On a host, the dataset is first mounted through a
//! DatasetMount owned by the operation. On Kubernetes, pods use a volume, provided by a Placement or the cluster's own
//! runtime.
//!
//! Invariants: the work is assigned to one cluster and only its agent's report ends it, so nothing runs twice; finished
//! work stays assigned, because the agent keeps the log only that long; a final phase never changes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use crate::dependency::{self, DependencyState};
use crate::desired::{DatasetKey, ProcessMount, ProcessWork};
use crate::kinds::dataprocess::ClaimedDataset;
use crate::kinds::{
    Cluster, ClusterState, DataProcess, DataProcessStatus, Dataset, DatasetMount, DatasetMountPhase, DatasetMountSpec,
    DatasetMountStatus, OperationPhase, Progress,
};
use crate::ranking::Candidate;
use crate::report::{ProcessPhase, ProcessReport};

/// The platform whose agents run processes by themselves.
const HOST: &str = "host";
/// The host directory for the mounts of processes.
pub const MOUNTS: &str = "/run/fluvial/processes";
/// How the message of a mount begins whose dataset does not exist.
pub const NO_DATASET: &str = "there is no dataset";
/// How long a process waits for such a dataset to be created.
const DATASET_WAIT: SignedDuration = SignedDuration::from_mins(10);

/// The inputs for reconciling a DataProcess.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataProcess,
    pub dataset: Option<&'a Dataset>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    /// The candidate clusters, best first.
    pub ranked: &'a [Candidate],
    /// The clusters with a cache assignment for the dataset.
    pub caches: &'a BTreeSet<String>,
    /// The operation's own mounts.
    pub mounts: &'a [&'a DatasetMount],
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a ProcessWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a ProcessReport>,
    /// The state of the dependency, if the process runs after another operation.
    pub dependency_state: Option<&'a DependencyState>,
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataProcessStatus,
    /// The desired mounts, the main dataset's first.
    pub mounts: Vec<DatasetMountSpec>,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, ProcessWork)>,
}

/// Decides the next state.
#[must_use]
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    if status.operation.phase.is_final() {
        // Keeping the log must not hold up a cluster that is leaving.
        let stays = |cluster: &str| inputs.clusters.get(cluster).is_some_and(|it| it.state() != ClusterState::Leaving);
        let log = inputs.assigned.filter(|(cluster, _)| stays(cluster));
        let assignment = log.map(|(cluster, work)| (cluster.to_owned(), work.clone()));
        return Plan { status, mounts: Vec::new(), assignment };
    }
    let stop = inputs.operation.spec.cancel || inputs.operation.metadata.deletion_timestamp.is_some();
    match inputs.assigned {
        Some((cluster, work)) => running(inputs, status, cluster, work, stop),
        None if stop => finish(inputs, status, OperationPhase::Cancelled, "Cancelled", "stopped before it began"),
        None if status.operation.phase == OperationPhase::Executing => mounting(inputs, status),
        None => begin(inputs, status),
    }
}

fn finish(
    inputs: &Inputs<'_>,
    mut status: DataProcessStatus,
    phase: OperationPhase,
    reason: &str,
    message: &str,
) -> Plan {
    status.operation.finish(phase, reason, message, inputs.now);
    let ended = |work: &ProcessWork| {
        let has_started = work.has_started || (work.directory.is_empty() && phase == OperationPhase::Complete);
        ProcessWork { has_started, ..work.clone() }
    };
    let assignment = inputs.assigned.map(|(cluster, work)| (cluster.to_owned(), ended(work)));
    Plan { status, mounts: Vec::new(), assignment }
}

/// No cluster was chosen yet.
fn begin(inputs: &Inputs<'_>, mut status: DataProcessStatus) -> Plan {
    let spec = &inputs.operation.spec;
    let fail = |status, reason: &str, message: &str| finish(inputs, status, OperationPhase::Failed, reason, message);
    let wait = |mut status: DataProcessStatus, message: String| {
        status.operation.wait(message);
        Plan { status, mounts: Vec::new(), assignment: None }
    };
    if !spec.dry_run && !dependency::check(&mut status.operation, inputs.dependency_state, inputs.now) {
        return Plan { status, mounts: Vec::new(), assignment: None };
    }
    let Some(dataset) = inputs.dataset else {
        return fail(status, "DatasetNotFound", &format!("there is no dataset {}", spec.dataset.name));
    };
    if !spec.cluster.is_empty() && !inputs.clusters.contains_key(&spec.cluster) {
        return fail(status, "ClusterNotFound", &format!("there is no cluster {}", spec.cluster));
    }
    let known = dataset.status.clone().unwrap_or_default();
    if known.observed_generation != dataset.metadata.generation || known.root.is_none() {
        return wait(status, "waiting until the dataset's sources are listed".to_owned());
    }
    let mut refused = Vec::new();
    let mut eligible = inputs.ranked.iter().filter(|at| spec.cluster.is_empty() || at.cluster == spec.cluster);
    let chosen = eligible.find(|candidate| match refusal(inputs, candidate) {
        Some(why) => {
            refused.push(format!("{}: {why}", candidate.cluster));
            false
        }
        None => true,
    });
    let Some(chosen) = chosen else {
        let why = if refused.is_empty() { "there is none".to_owned() } else { refused.join("; ") };
        let message = format!("waiting for a cluster that can run it: {why}");
        return if spec.dry_run { fail(status, "NoCluster", &message) } else { wait(status, message) };
    };
    let cluster = &chosen.cluster;
    let why = if chosen.reasons.is_empty() { String::new() } else { format!(", which {}", chosen.reasons.join("; ")) };
    status.operation.begin(cluster, format!("by {cluster}{why}"), inputs.now);
    status.operation.progress =
        Progress { bytes_total: known.total_bytes, files_total: known.files, ..Progress::default() };
    if spec.dry_run {
        let message = format!("planned only: it would run in {cluster}{why}");
        return finish(inputs, status, OperationPhase::Complete, "DryRun", &message);
    }
    place(inputs, status)
}

/// Why a cluster cannot run it.
fn refusal(inputs: &Inputs<'_>, candidate: &Candidate) -> Option<String> {
    let cluster = inputs.clusters.get(&candidate.cluster)?;
    if !candidate.fits {
        return Some(candidate.reasons.join("; "));
    }
    if cluster.state() != ClusterState::Ready {
        return Some(format!("it is {}", cluster.state().as_str()));
    }
    (!runs_jobs_on_hosts(cluster) && !inputs.caches.contains(&candidate.cluster))
        .then(|| "its pods do not have the dataset: place it there with a Placement".to_owned())
}

fn runs_jobs_on_hosts(cluster: &Cluster) -> bool {
    cluster.status.as_ref().is_none_or(|status| status.platform.is_empty() || status.platform == HOST)
}

/// The cluster was chosen: it gets the work as soon as the dataset can be read there.
fn place(inputs: &Inputs<'_>, status: DataProcessStatus) -> Plan {
    let cluster = status.operation.executor.clone();
    if inputs.clusters.get(&cluster).is_none_or(runs_jobs_on_hosts) {
        return Plan { status, mounts: mounts(inputs.operation, &cluster), assignment: None };
    }
    assign(inputs, status, cluster, &[])
}

/// The mounts that the process needs on a host.
fn mounts(operation: &DataProcess, cluster: &str) -> Vec<DatasetMountSpec> {
    let directory = format!("{MOUNTS}/{}", operation.metadata.uid);
    let mount = |dataset: &str, directory: String, read_only| DatasetMountSpec {
        dataset: dataset.to_owned(),
        cluster: cluster.to_owned(),
        directory,
        read_only,
        ..DatasetMountSpec::default()
    };
    let claims = operation.spec.claims();
    let others = claims.iter().enumerate();
    let others = others.map(|(number, claim)| mount(&claim.dataset, format!("{directory}.{number}"), claim.read_only));
    [mount(&operation.spec.dataset.name, directory.clone(), false)].into_iter().chain(others).collect()
}

/// Assigns the work to a cluster. `mounts` are the host mounts, in order.
fn assign(inputs: &Inputs<'_>, mut status: DataProcessStatus, cluster: String, mounts: &[DatasetMountSpec]) -> Plan {
    let Some(dataset) = inputs.dataset else {
        return finish(inputs, status, OperationPhase::Failed, "DatasetNotFound", "the dataset was deleted");
    };
    let DataProcess { metadata, spec, .. } = inputs.operation;
    let work = ProcessWork {
        dataset: DatasetKey {
            namespace: dataset.metadata.namespace.clone(),
            name: dataset.metadata.name.clone(),
            uid: dataset.metadata.uid.clone(),
        },
        operation: metadata.uid.clone(),
        name: metadata.name.clone(),
        mount_path: spec.dataset.mount_path.clone(),
        sub_path: spec.dataset.sub_path.clone().unwrap_or_default(),
        processor: Box::new(spec.processor.clone()),
        retries: spec.retries(),
        timeout_seconds: spec.timeout_seconds,
        cancel: false,
        has_started: false,
        versions: BTreeMap::new(),
        directory: mounts.first().map(|mount| mount.directory.clone()).unwrap_or_default(),
        others: spec.claims().into_iter().zip(mounts.iter().skip(1)).map(shown).collect(),
    };
    "Starting".clone_into(&mut status.operation.reason);
    Plan { status, mounts: mounts.to_vec(), assignment: Some((cluster, work)) }
}

fn shown((claim, mount): (ClaimedDataset, &DatasetMountSpec)) -> ProcessMount {
    let ClaimedDataset { mount_path, sub_path, .. } = claim;
    ProcessMount { directory: mount.directory.clone(), mount_path, sub_path }
}

/// A machine was chosen, and the dataset is being mounted there.
fn mounting(inputs: &Inputs<'_>, mut status: DataProcessStatus) -> Plan {
    let cluster = status.operation.executor.clone();
    if !inputs.clusters.contains_key(&cluster) {
        let message = format!("cluster {cluster}, which was to run it, was removed");
        return finish(inputs, status, OperationPhase::Failed, "ClusterRemoved", &message);
    }
    let wanted = mounts(inputs.operation, &cluster);
    let current = |spec: &DatasetMountSpec| {
        let mount = inputs.mounts.iter().find(|mount| mount.spec.directory == spec.directory);
        mount.and_then(|mount| mount.status.clone()).unwrap_or_default()
    };
    let all: Vec<_> = wanted.iter().map(|spec| (&spec.dataset, current(spec))).collect();
    let is_overdue = status.operation.started_time.is_some_and(|time| inputs.now.duration_since(time) > DATASET_WAIT);
    let has_failed = |mount: &DatasetMountStatus| {
        mount.phase == DatasetMountPhase::Failed || (is_overdue && mount.message.starts_with(NO_DATASET))
    };
    if let Some((dataset, failed)) = all.iter().find(|(_, current)| has_failed(current)) {
        let message = format!("dataset {dataset} cannot be mounted: {}", failed.message);
        return finish(inputs, status, OperationPhase::Failed, "NotMounted", &message);
    }
    let Some((dataset, waits)) = all.iter().find(|(_, current)| current.phase != DatasetMountPhase::Mounted) else {
        return assign(inputs, status, cluster, &wanted);
    };
    "Mounting".clone_into(&mut status.operation.reason);
    if !waits.message.is_empty() {
        status.operation.message = format!("dataset {dataset} is being mounted: {}", waits.message);
    }
    place(inputs, status)
}

/// Handles a process that is assigned.
fn running(inputs: &Inputs<'_>, mut status: DataProcessStatus, cluster: &str, work: &ProcessWork, stop: bool) -> Plan {
    if !inputs.clusters.contains_key(cluster) {
        let message = format!("cluster {cluster}, which ran it, was removed");
        return finish(inputs, status, OperationPhase::Failed, "ClusterRemoved", &message);
    }
    let report = inputs.report.cloned().unwrap_or_default();
    status.result.clone_from(&report.result);
    let ended = |phase, reason: &str, message: &str| finish(inputs, status.clone(), phase, reason, message);
    match report.phase {
        ProcessPhase::Done => return ended(OperationPhase::Complete, "Processed", &report.message),
        ProcessPhase::Stopped => return ended(OperationPhase::Cancelled, "Cancelled", &report.message),
        ProcessPhase::Failed => {
            let reason = report.problem.as_ref().map_or("Failed", |problem| problem.reason.as_str());
            let message = report.problem.as_ref().map_or(&report.message, |problem| &problem.message);
            return ended(OperationPhase::Failed, reason, message);
        }
        ProcessPhase::Running => {
            status.operation.record_progress("Running", &Progress::default(), report.problem.as_ref());
            status.operation.message = report.message;
        }
        ProcessPhase::Waiting => {
            status.operation.record_progress("Starting", &Progress::default(), report.problem.as_ref());
            if status.operation.message.is_empty() {
                let silent = format!("waiting for the agent of {cluster}");
                status.operation.message = if report.message.is_empty() { silent } else { report.message };
            }
        }
    }
    if stop {
        "Cancelling".clone_into(&mut status.operation.reason);
    }
    let mounts = if work.directory.is_empty() { Vec::new() } else { mounts(inputs.operation, cluster) };
    let has_started = work.has_started || (work.directory.is_empty() && report.phase == ProcessPhase::Running);
    let work = ProcessWork { cancel: work.cancel || stop, has_started, ..work.clone() };
    Plan { status, mounts, assignment: Some((cluster.to_owned(), work)) }
}

#[cfg(test)]
mod tests;
