//! ③ The DataProcess state machine.
//!
//! Pending → Executing → Complete, Failed or Cancelled. The cluster is chosen once: the named one, or the one that has
//! the dataset or can get it soonest ([`crate::routing::ranking`]). On a host, the dataset is first mounted through a
//! DatasetMount owned by the operation. On Kubernetes, pods use a volume, provided by a Placement or the cluster's own
//! runtime. A dataset of another namespace is mounted in that namespace, and only on a host ([`shared`]).
//!
//! Invariants: the work is assigned to one cluster and only its agent's report ends it, so nothing runs twice; finished
//! work stays assigned, because the agent keeps the log only that long; a final phase never changes.

mod environment;
mod inputs;
mod results;
mod shared;
mod volumes;

/// How long a process waits for a dataset that does not exist to be created.
const DATASET_WAIT: SignedDuration = SignedDuration::from_mins(10);

use fluvial_base::cache::DatasetKey;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::{DatasetMountPhase, DatasetMountSpec, DatasetMountStatus};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::operations::dataprocess::{ClaimedDataset, DataProcess, DataProcessStatus, VolumeMode};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::SignedDuration;

pub use self::environment::processor;
pub use self::inputs::Inputs;
use self::inputs::runs_jobs_on_hosts;
use self::results::Results;
pub use self::results::version_change;
use self::shared::Loss;
use self::volumes::Unresolved;
use crate::datasets::unlisted;
use crate::operations::{dependency, hold_up};
use crate::protocol::desired::{JOB_MOUNTS, ProcessMount, ProcessWork};
use crate::protocol::report::{ProcessPhase, ProcessReport};
use crate::routing::ranking::Candidate;
use crate::tenancy::lending;
use crate::tenancy::residency::Scope;

/// A mount that a process needs on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobMount {
    /// The position among the process's datasets. The main dataset has 0.
    pub number: usize,
    /// The namespace of the dataset, and so of the mount.
    pub namespace: String,
    pub spec: DatasetMountSpec,
}

/// The desired state after this step.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    pub status: DataProcessStatus,
    /// The desired mounts, the main dataset's first.
    pub mounts: Vec<JobMount>,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, ProcessWork)>,
    /// The datasets whose status may have changed: written in the same transaction.
    pub datasets: Vec<Dataset>,
}

/// Decides the next status, mounts and assignment of a DataProcess.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    if status.operation.phase.is_final() {
        // Finished work stays assigned so that its log can be read, unless that would delay the removal of its cluster.
        let stays = |cluster: &str| {
            inputs.clusters.get(cluster).is_some_and(|cluster| cluster.state() != ClusterState::Leaving)
        };
        let log = inputs.assigned.filter(|(cluster, _)| stays(cluster));
        let assignment = log.map(|(cluster, work)| (cluster.to_owned(), work.clone()));
        return Plan { status, assignment, ..Plan::default() };
    }
    let stop = inputs.operation.spec.common.cancel || inputs.operation.metadata.deletion_timestamp.is_some();
    match inputs.assigned {
        Some((cluster, work)) => running(inputs, status, cluster, work, stop),
        None if stop => finish(inputs, status, OperationPhase::Cancelled, Reason::Cancelled, "stopped before it began"),
        None if status.operation.phase == OperationPhase::Executing => mounting(inputs, status),
        None => begin(inputs, status),
    }
}

/// Ends the process with a final phase. Its work stays assigned, because the agent keeps the log only for that long.
fn finish(
    inputs: &Inputs<'_>,
    mut status: DataProcessStatus,
    phase: OperationPhase,
    reason: Reason,
    message: &str,
) -> Plan {
    status.operation.finish(phase, reason, message, inputs.now);
    let ended = |work: &ProcessWork| {
        let has_started = work.has_started || (work.directory.is_empty() && phase == OperationPhase::Complete);
        ProcessWork { has_started, ..work.clone() }
    };
    let assignment = inputs.assigned.map(|(cluster, work)| (cluster.to_owned(), ended(work)));
    Plan { status, assignment, ..Plan::default() }
}

/// Handles a process for which no cluster has been chosen yet: waits for its dependency and its dataset's scan, chooses
/// the cluster, resolves the dataset versions, and starts the process.
fn begin(inputs: &Inputs<'_>, mut status: DataProcessStatus) -> Plan {
    let spec = &inputs.operation.spec;
    let fail = |status, reason: Reason, message: &str| finish(inputs, status, OperationPhase::Failed, reason, message);
    let wait = |mut status: DataProcessStatus, message: String| {
        status.operation.wait(message);
        Plan { status, ..Plan::default() }
    };
    if !spec.common.dry_run && !dependency::check(&mut status.operation, inputs.dependency_state, inputs.now) {
        return Plan { status, ..Plan::default() };
    }

    // The job must be allowed to read its datasets, and the main one must exist and have been scanned.
    if let Some(Loss { reason, message }) = shared::first_loss(inputs, "") {
        return fail(status, reason, &message);
    }
    let Some(dataset) = inputs.dataset() else {
        return fail(status, Reason::DatasetNotFound, &format!("there is no dataset {}", spec.dataset.name));
    };
    if !spec.cluster.is_empty() && !inputs.clusters.contains_key(&spec.cluster) {
        return fail(status, Reason::ClusterNotFound, &format!("there is no cluster {}", spec.cluster));
    }
    let dataset_status = dataset.status.clone().unwrap_or_default();
    if dataset_status.root.is_none() {
        return wait(status, unlisted::waiting_message(&dataset_status));
    }
    // Fail immediately if the named cluster can never run the job. Either the job mounts another namespace's dataset,
    // which pods cannot do, or it needs to write with a Secret that never leaves another cluster.
    let permanent_refusal = |named_cluster| {
        shared::pods_refusal(inputs, named_cluster).or_else(|| read_only_refusal(inputs, named_cluster))
    };
    if let Some(why) = inputs.clusters.get(&spec.cluster).and_then(permanent_refusal) {
        return fail(status, Reason::Invalid, &why);
    }

    let chosen_candidate = match choose_cluster(inputs) {
        Ok(candidate) => candidate,
        Err(refusals) => {
            let why = if refusals.is_empty() { "there is none".to_owned() } else { refusals.join("; ") };
            let message = format!("waiting for a cluster that can run it: {why}");
            // A real job waits until a cluster can run it. A dry run fails instead, because its user is waiting for the
            // result.
            return if spec.common.dry_run { fail(status, Reason::NoCluster, &message) } else { wait(status, message) };
        }
    };

    // Resolve the versions that the job will see, and record the start. A dry run ends here.
    let cluster = &chosen_candidate.cluster;
    let volumes = match volumes::resolve(inputs, cluster) {
        Ok(volumes) => volumes,
        Err(Unresolved::Waits(message)) => return wait(status, message),
        Err(Unresolved::Fails(reason, message)) => return fail(status, reason, &message),
    };
    let why = if chosen_candidate.reasons.is_empty() {
        String::new()
    } else {
        format!(", which {}", chosen_candidate.reasons.join("; "))
    };
    status.operation.begin(cluster, format!("by {cluster}{why}"), inputs.now);
    status.operation.progress =
        Progress { bytes_total: dataset_status.total_bytes, files_total: dataset_status.files, ..Progress::default() };
    if spec.common.dry_run {
        let message = format!("planned only: it would run in {cluster}{why}");
        return finish(inputs, status, OperationPhase::Complete, Reason::DryRun, &message);
    }
    let no_outputs = &[];
    status.inputs = volumes::read(&volumes, no_outputs);
    status.volumes = volumes;
    place(inputs, status)
}

/// Chooses the best-ranked cluster that the namespace may use and that can run the process. If there is none, `Err` has
/// the reasons against the clusters that were tried.
fn choose_cluster<'a>(inputs: &'a Inputs<'_>) -> Result<&'a Candidate, Vec<String>> {
    let spec = &inputs.operation.spec;
    let mut refusals = Vec::new();
    let candidates =
        inputs.ranked.iter().filter(|candidate| spec.cluster.is_empty() || candidate.cluster == spec.cluster);
    let scope = Scope::of(inputs.grants, &inputs.operation.metadata);
    let mut candidates =
        candidates.filter(|candidate| scope.may_use(&candidate.cluster, candidate.cluster == spec.cluster)).peekable();
    if candidates.peek().is_none() && !inputs.grants.is_open() {
        refusals.push(scope.refusal(Some(spec.cluster.as_str()).filter(|name| !name.is_empty())));
    }
    // Clusters that reach the versions which the job names are tried first. Within each group, the ranking decides.
    let (reaching_candidates, other_candidates): (Vec<_>, Vec<_>) =
        candidates.partition(|candidate| volumes::reaches_named_versions(inputs, &candidate.cluster));
    for candidate in reaching_candidates.into_iter().chain(other_candidates) {
        match refusal(inputs, candidate) {
            Some(why) => refusals.push(format!("{}: {why}", candidate.cluster)),
            None => return Ok(candidate),
        }
    }
    Err(refusals)
}

/// Why a cluster cannot run the process; `None` if it can.
fn refusal(inputs: &Inputs<'_>, candidate: &Candidate) -> Option<String> {
    let cluster = inputs.clusters.get(&candidate.cluster)?;
    if let Some(why) = shared::refusal(inputs, cluster) {
        return Some(why);
    }
    if !candidate.fits {
        return Some(candidate.reasons.join("; "));
    }
    if cluster.state() != ClusterState::Ready {
        return Some(format!("it is {}", cluster.describe_state()));
    }
    if let Some(why) = identity_refusal(inputs, &candidate.cluster) {
        return Some(why);
    }
    if runs_jobs_on_hosts(cluster) {
        return None;
    }
    let name = &candidate.cluster;
    if let Some(why) = read_only_refusal(inputs, cluster) {
        return Some(why);
    }
    let dataset = volumes::first_unplaced(inputs, name)?;
    Some(format!(
        "its pods do not have the dataset {dataset}: place it there with a Placement, as in `fluvial placement create \
         {dataset}-{name} --dataset {dataset} --cluster {name} -n {}`",
        inputs.operation.metadata.namespace
    ))
}

/// Why the job's pods could not write their results in a cluster.
fn read_only_refusal(inputs: &Inputs<'_>, cluster: &Cluster) -> Option<String> {
    let why = volumes::read_only_results(inputs, &cluster.metadata.name).filter(|_| !runs_jobs_on_hosts(cluster))?;
    Some(format!("{why}; a job that only reads it can mount it with readOnly, or name a version"))
}

/// Returns a refusal if a job that no administrator created could misuse the cloud identity of `cluster`.
fn identity_refusal(inputs: &Inputs<'_>, cluster: &str) -> Option<String> {
    let metadata = &inputs.operation.metadata;
    if metadata.trusted() == Some(true) {
        return None;
    }
    let cluster = inputs.clusters.get(cluster)?;
    lending::program_refusal(cluster, &metadata.namespace)
}

/// Handles a process whose cluster has been chosen. On a host, requests the mounts first. On Kubernetes, assigns the
/// work immediately.
fn place(inputs: &Inputs<'_>, status: DataProcessStatus) -> Plan {
    let cluster = status.operation.executor.clone();
    if inputs.clusters.get(&cluster).is_none_or(runs_jobs_on_hosts) {
        return Plan { mounts: mounts(inputs, &status, &cluster), status, ..Plan::default() };
    }
    assign(inputs, status, cluster, &[])
}

/// The mounts that the process needs on a host. Datasets of other namespaces that it may no longer read are left out.
fn mounts(inputs: &Inputs<'_>, status: &DataProcessStatus, cluster: &str) -> Vec<JobMount> {
    let metadata = &inputs.operation.metadata;
    let mount = |(number, claim): (usize, &ClaimedDataset)| {
        let (namespace, name) = claim.shared().unwrap_or((&metadata.namespace, &claim.dataset));

        // The main dataset's directory has no suffix. Those of the others end in `.0`, `.1` and so on.
        let suffix = number.checked_sub(1).map(|other| format!(".{other}")).unwrap_or_default();
        let pinned = status.volumes.get(number).filter(|volume| volume.mode == VolumeMode::Pinned);
        let spec = DatasetMountSpec {
            dataset: name.to_owned(),
            version: pinned.map(|volume| volume.start.version.to_string()).unwrap_or_default(),
            cluster: cluster.to_owned(),
            directory: format!("{JOB_MOUNTS}/{}{suffix}", metadata.uid),
            read_only: claim.read_only,
            ..DatasetMountSpec::default()
        };
        JobMount { number, namespace: namespace.to_owned(), spec }
    };
    let claims = inputs.operation.all_claims();
    claims.iter().enumerate().filter(|(_, claim)| shared::loss(inputs, claim, cluster).is_none()).map(mount).collect()
}

/// Assigns the work to a cluster. `mounts` are the host mounts, in order.
fn assign(inputs: &Inputs<'_>, mut status: DataProcessStatus, cluster: String, mounts: &[JobMount]) -> Plan {
    let Some(dataset) = inputs.dataset() else {
        return finish(inputs, status, OperationPhase::Failed, Reason::DatasetNotFound, "the dataset was deleted");
    };
    let DataProcess { metadata, spec, .. } = inputs.operation;

    // Without host mounts the job runs in pods, which get their datasets through PersistentVolumeClaims.
    let pod_volumes: &[_] = if mounts.is_empty() { &status.volumes } else { &[] };
    let work = ProcessWork {
        dataset: DatasetKey {
            // Use the job's namespace even if the dataset is in another one, because the agent confines the job to the
            // namespace that is given here.
            namespace: metadata.namespace.clone(),
            name: dataset.metadata.name.clone(),
            uid: dataset.metadata.uid.clone(),
        },
        operation: metadata.uid.clone(),
        name: metadata.name.clone(),
        mount_path: spec.dataset.mount_path.clone(),
        sub_path: spec.dataset.sub_path.clone().unwrap_or_default(),
        processor: Box::new(processor(spec)),
        retries: spec.retries(),
        timeout_seconds: spec.timeout_seconds,
        cancel: false,
        has_started: false,
        folder_access: Default::default(),
        hidden_folders: Vec::new(),
        network: Default::default(),
        confined: metadata.trusted() == Some(false),
        versions: volumes::pinned_claims(pod_volumes),
        datasets: pod_volumes.iter().map(|volume| (volume.start.dataset.clone(), volume.start.uid.clone())).collect(),
        directory: mounts.first().map(|mount| mount.spec.directory.clone()).unwrap_or_default(),
        others: inputs.operation.claims().into_iter().zip(mounts.iter().skip(1)).map(process_mount).collect(),
    };
    for volume in status.volumes.iter_mut().filter(|volume| volume.start.namespace.is_empty()) {
        volume.write_token = inputs.write_tokens.get(&volume.start.dataset).cloned();
    }
    status.operation.reason = Reason::Starting;
    Plan { status, mounts: mounts.to_vec(), assignment: Some((cluster, work)), ..Plan::default() }
}

/// Pairs the host directory of an additional dataset's mount with the path at which the job sees it.
fn process_mount((claim, mount): (ClaimedDataset, &JobMount)) -> ProcessMount {
    let ClaimedDataset { mount_path, sub_path, .. } = claim;
    ProcessMount { directory: mount.spec.directory.clone(), mount_path, sub_path }
}

/// Handles a process whose datasets are being mounted on the chosen host. Assigns the work once all are mounted, and
/// fails if a mount fails or the job may no longer run there.
fn mounting(inputs: &Inputs<'_>, mut status: DataProcessStatus) -> Plan {
    let cluster = status.operation.executor.clone();
    if !inputs.clusters.contains_key(&cluster) {
        let message = format!("cluster {cluster}, which was to run it, was removed");
        return finish(inputs, status, OperationPhase::Failed, Reason::ClusterRemoved, &message);
    }
    if let Some(why) = identity_refusal(inputs, &cluster) {
        return finish(inputs, status, OperationPhase::Failed, Reason::IdentityNotLent, &why);
    }
    if let Some(Loss { reason, message }) = shared::first_loss(inputs, &cluster) {
        return finish(inputs, status, OperationPhase::Failed, reason, &message);
    }
    if let Some(why) = inputs.clusters.get(&cluster).and_then(|executor| shared::pods_refusal(inputs, executor)) {
        return finish(inputs, status, OperationPhase::Failed, Reason::Invalid, &why);
    }

    // Look up the status of each mount that the job needs.
    let wanted_mounts = mounts(inputs, &status, &cluster);
    let status_of = |spec: &DatasetMountSpec| {
        let mount = inputs.mounts.iter().find(|mount| mount.spec.directory == spec.directory);
        mount.and_then(|mount| mount.status.clone()).unwrap_or_default()
    };
    let mount_statuses: Vec<_> = inputs
        .operation
        .all_claims()
        .into_iter()
        .zip(&wanted_mounts)
        .map(|(claim, mount)| (claim.dataset, status_of(&mount.spec)))
        .collect();
    let is_overdue = status.operation.started_time.is_some_and(|time| inputs.now.duration_since(time) > DATASET_WAIT);
    let has_failed = |mount: &DatasetMountStatus| {
        mount.phase == DatasetMountPhase::Failed || (is_overdue && mount.reason == Reason::DatasetNotFound)
    };
    if let Some((dataset, failed_mount)) = mount_statuses.iter().find(|(_, mount_status)| has_failed(mount_status)) {
        let message = format!("dataset {dataset} cannot be mounted: {}", failed_mount.message);
        return finish(inputs, status, OperationPhase::Failed, Reason::NotMounted, &message);
    }
    let Some((dataset, pending_mount)) =
        mount_statuses.iter().find(|(_, mount_status)| mount_status.phase != DatasetMountPhase::Mounted)
    else {
        return assign(inputs, status, cluster, &wanted_mounts);
    };
    status.operation.reason = Reason::Mounting;
    if !pending_mount.message.is_empty() {
        status.operation.message = format!("dataset {dataset} is being mounted: {}", pending_mount.message);
    }
    place(inputs, status)
}

/// Advances an assigned process according to its agent's report. The job is cancelled if `user_stopped` is set or it
/// has lost access to a dataset.
fn running(
    inputs: &Inputs<'_>,
    mut status: DataProcessStatus,
    cluster: &str,
    work: &ProcessWork,
    user_stopped: bool,
) -> Plan {
    let Some(executor) = inputs.clusters.get(cluster) else {
        let message = format!("cluster {cluster}, which ran it, was removed");
        return finish(inputs, status, OperationPhase::Failed, Reason::ClusterRemoved, &message);
    };
    hold_up::record(&mut status.operation, executor, None, inputs.now);
    let report = inputs.report.cloned().unwrap_or_default();
    status.result.clone_from(&report.result);
    let mounts = if work.directory.is_empty() { Vec::new() } else { mounts(inputs, &status, cluster) };
    // A job that was seen to exit before it lost a dataset has read all that it needed.
    let access_loss = shared::first_loss(inputs, cluster).filter(|_| status.exited_time.is_none());
    match report.phase {
        ProcessPhase::Done | ProcessPhase::Stopped | ProcessPhase::Failed => {
            return exited(inputs, status, &report, mounts, user_stopped, access_loss);
        }
        ProcessPhase::Running => {
            status.operation.record_progress(Reason::Running, &Progress::default(), report.problem.as_ref());
            status.operation.message = report.message;
        }
        ProcessPhase::Waiting => {
            status.operation.record_progress(Reason::Starting, &Progress::default(), report.problem.as_ref());
            if status.operation.message.is_empty() {
                let waiting_message = format!("waiting for the agent of {cluster}");
                status.operation.message = if report.message.is_empty() { waiting_message } else { report.message };
            }
        }
    }
    let should_cancel = user_stopped || access_loss.is_some();
    if let Some(access_loss) = access_loss {
        status.operation.message = access_loss.message;
    }
    if should_cancel {
        status.operation.reason = Reason::Cancelling;
    }
    let has_started = work.has_started || (work.directory.is_empty() && report.phase == ProcessPhase::Running);
    let work = ProcessWork { cancel: work.cancel || should_cancel, has_started, ..work.clone() };
    Plan { status, mounts, assignment: Some((cluster.to_owned(), work)), ..Plan::default() }
}

/// Finishes a process that has exited, once the datasets that it may have written are scanned. Its mounts stay until
/// then, because they report whether it wrote.
///
/// `user_stopped` means that the user has cancelled it, and `access_loss` that it has lost access to a dataset.
fn exited(
    inputs: &Inputs<'_>,
    mut status: DataProcessStatus,
    report: &ProcessReport,
    mounts: Vec<JobMount>,
    user_stopped: bool,
    access_loss: Option<Loss>,
) -> Plan {
    let is_on_host = !mounts.is_empty();
    let Results { datasets, waits_for, failure, warnings } = results::collect(inputs, &mut status, is_on_host);
    if let Some(Loss { reason, message }) = access_loss.filter(|_| !user_stopped) {
        return Plan { datasets, ..finish(inputs, status, OperationPhase::Failed, reason, &message) };
    }
    let (phase, reason, message) = match (report.phase, waits_for, failure) {
        (ProcessPhase::Stopped, ..) => (OperationPhase::Cancelled, Reason::Cancelled, report.message.clone()),
        (_, Some(_), _) if user_stopped => {
            (OperationPhase::Cancelled, Reason::Cancelled, format!("{}; its results were not awaited", report.message))
        }
        (_, Some(message), _) => {
            status.operation.reason = Reason::ListingResults;
            status.operation.message = message;
            let as_started =
                |work: &ProcessWork| ProcessWork { has_started: work.directory.is_empty(), ..work.clone() };
            let assignment = inputs.assigned.map(|(cluster, work)| (cluster.to_owned(), as_started(work)));
            return Plan { status, mounts, assignment, datasets };
        }
        (ProcessPhase::Done, None, None) => (OperationPhase::Complete, Reason::Processed, report.message.clone()),
        (ProcessPhase::Done, None, Some((reason, message))) => (OperationPhase::Failed, reason, message),
        (_, None, failure) => {
            let (reason, message) = report
                .problem
                .as_ref()
                .map_or((Reason::Failed, &report.message), |problem| (problem.reason.clone(), &problem.message));
            let why =
                failure.map(|(_, why)| why).or_else(|| volumes::read_only_hint(inputs, &status.operation.executor));
            (OperationPhase::Failed, reason, why.map_or_else(|| message.clone(), |why| format!("{message}; {why}")))
        }
    };
    Plan { datasets, ..finish(inputs, status, phase, reason, &(message + &warnings)) }
}

#[cfg(test)]
mod tests;
