//! ③ The restore state machine: picks the agent that restores a snapshot, and updates the dataset.
//!
//! Pending → Executing (Planning, Copying, Verifying, CuttingOver) → Complete, Failed or Cancelled, like a migration
//! whose source is a repository. Invariants: a copy is recorded only after the agent reports it complete and verified;
//! a missing dataset is created together with its first copy; the agent removes the output of an unfinished restore
//! before the operation can be deleted.

use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::copies::transfer::DEFAULT_STREAMS;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::history::Cause;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, DataRestoreStatus};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::{RESTORE_SCOPE, TRUSTED};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;

use super::{endpoint, refreshed_repository};
use crate::copies::overlaps::{self, Registry, Role, Target};
use crate::copies::versions::Found;
use crate::copies::{claims, copy_state, kept, records};
use crate::datasets::dataset_controller::derive_phase_and_sizes;
use crate::operations::hold_up;
use crate::operations::migration::{failure, not_cleaned_up, phase_reason};
use crate::protocol::desired::{Endpoint, LocationPass, MigrateWork, Pass, RestoreWork};
use crate::protocol::preconditions::Preconditions;
use crate::protocol::report::{MigratePhase, RestoreReport};
use crate::routing::route::{self, Source};
use crate::tenancy::residency::Scope;

/// The inputs for reconciling a restore.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataRestore,
    pub dataset: Option<&'a Dataset>,
    pub repository: Option<&'a BackupRepository>,
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a RestoreWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a RestoreReport>,
    /// The sources, copies and repositories near the target, for the overlap check when the restore begins.
    pub registry: &'a Registry,
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataRestoreStatus,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, RestoreWork)>,
    /// The dataset with its new copy, updated or created in the same transaction as the status.
    pub dataset: Option<Dataset>,
    /// Whether no partial output remains to be removed, so that the operation may be deleted.
    pub remove_finalizer: bool,
}

/// Decides the next status and assignment of a restore.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    if status.operation.phase.is_final() {
        return Plan { status, assignment: None, dataset: None, remove_finalizer: true };
    }
    let stop = inputs.operation.spec.common.cancel || inputs.operation.metadata.deletion_timestamp.is_some();
    match inputs.assigned {
        Some((cluster, work)) => running(inputs, status, cluster, work, stop),
        None if stop => {
            finish(inputs, status, OperationPhase::Cancelled, Reason::Cancelled, "cancelled before it began")
        }
        None => begin(inputs, status),
    }
}

/// Fails a restore because its namespace's Quota allows no more datasets. If the restore is already assigned, its agent
/// first removes what it has written.
pub fn over_quota(inputs: &Inputs<'_>, message: String) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    let Some((cluster, work)) = inputs.assigned else {
        return finish(inputs, status, OperationPhase::Failed, Reason::OverQuota, &message);
    };
    status.operation.reason = Reason::OverQuota;
    status.operation.message = message;
    let mut work = work.clone();
    work.copy.cancel = true;
    Plan { status, assignment: Some((cluster.to_owned(), work)), dataset: None, remove_finalizer: false }
}

/// Ends the restore with a final phase, withdraws its assignment, and allows its deletion.
fn finish(
    inputs: &Inputs<'_>,
    mut status: DataRestoreStatus,
    phase: OperationPhase,
    reason: Reason,
    message: &str,
) -> Plan {
    status.operation.finish(phase, reason, message, inputs.now);
    Plan { status, assignment: None, dataset: None, remove_finalizer: true }
}

/// Handles a restore that is not assigned yet: finds its repository and target, chooses the agent, checks for overlaps,
/// and assigns the work.
fn begin(inputs: &Inputs<'_>, mut status: DataRestoreStatus) -> Plan {
    let spec = &inputs.operation.spec;
    let earlier_problem = status.operation.problem.take();
    let fail =
        |status, reason: Reason, message: String| finish(inputs, status, OperationPhase::Failed, reason, &message);
    let Some((repository, endpoint)) =
        inputs.repository.and_then(|repository| Some((repository, endpoint(repository)?)))
    else {
        return fail(status, Reason::RepositoryNotFound, format!("there is no BackupRepository {}", spec.repository));
    };
    let (storage, target) = match target(inputs) {
        Ok(target) => target,
        Err((reason, message)) => return fail(status, reason, message),
    };

    // Selected paths of a snapshot may not become the version of an existing dataset.
    if spec.directory.is_none() && !spec.paths.is_empty() && inputs.dataset.is_some() {
        let message = format!(
            "dataset {} already exists: part of a snapshot cannot become its version; name a new dataset or a \
             directory",
            spec.dataset
        );
        return fail(status, Reason::PartOfVersion, message);
    }

    // Route the restore like a copy whose source is the repository.
    let cluster = Some(repository.spec.cluster.clone()).filter(|cluster| !cluster.is_empty());
    let what = format!("repository {}", repository.metadata.name);
    let source = Source { endpoints: vec![endpoint], cluster, what, ..Source::default() };
    // The repository's agent can reach a Storage in an object store; a directory is reachable only by its own cluster's
    // agent.
    let route = match route::direct(
        &[source],
        &storage,
        inputs.clusters,
        Scope::of(&inputs.registry.grants, &inputs.operation.metadata),
    ) {
        Ok(route) => route,
        Err(no_route) if no_route.may_change => {
            // An agent may still become available, so the restore waits. The problem keeps its start time.
            status.operation.problem = earlier_problem;
            hold_up::wait_for_agent(&mut status.operation, &no_route, inputs.now);
            return Plan { status, assignment: None, dataset: None, remove_finalizer: false };
        }
        Err(no_route) => return fail(status, Reason::NoRoute, no_route.reasons.join("; ")),
    };
    let preconditions = match preconditions(inputs, &storage, &target) {
        Ok(preconditions) => preconditions,
        Err(why) => return fail(status, Reason::Overlap, why),
    };
    status.reasons.clone_from(&route.reasons);
    status.uri = target.uri.to_string();
    let message = format!("{} from {} by {}", route.name, route.source.what, route.executor);
    status.operation.begin(&route.executor, message, inputs.now);
    // A dry run ends only here, so that it reports a missing route or an overlap as a real restore would.
    if spec.common.dry_run {
        return finish(inputs, status, OperationPhase::Complete, Reason::DryRun, "planned only: nothing was restored");
    }
    let work = restore_work(inputs, route.source.endpoints.clone(), target, preconditions);
    Plan { status, assignment: Some((route.executor, work)), dataset: None, remove_finalizer: false }
}

/// The assignment that restores the snapshot from the repository at `sources` to `target`.
fn restore_work(
    inputs: &Inputs<'_>,
    sources: Vec<Endpoint>,
    target: Endpoint,
    preconditions: Preconditions,
) -> RestoreWork {
    let spec = &inputs.operation.spec;
    let metadata = &inputs.operation.metadata;
    let (namespace, name) = spec.origin(&metadata.namespace);
    let uid = inputs.dataset.map_or_else(String::new, |dataset| dataset.metadata.uid.clone());
    RestoreWork {
        copy: MigrateWork {
            dataset: DatasetKey { namespace: metadata.namespace.clone(), name: spec.dataset.clone(), uid },
            operation: metadata.uid.clone(),
            sources,
            root: None,
            target,
            allowance: None,
            // The user has chosen the prefix, so others may write there meanwhile.
            shares_target: spec.directory.is_some() && !spec.storage.is_empty(),
            relay: None,
            verify: MigrateVerify::default(),
            streams: spec.parallelism.unwrap_or(DEFAULT_STREAMS),
            cancel: false,
            pass: Pass::Restore,
            pass_number: 0,
            assigned: metadata.creation_timestamp.unwrap_or_default(),
            probes: Default::default(),
            bytes_per_second: None,
            // The user of a command on folders or URIs is waiting, so a full target fails the restore.
            location: is_registered(metadata)
                .then(|| Box::new(LocationPass { gives_up: true, ..LocationPass::default() })),
            preconditions: Some(Box::new(preconditions)),
            folders: Default::default(),
        },
        snapshot: if spec.snapshot.is_empty() { "latest".to_owned() } else { spec.snapshot.clone() },
        namespaces: metadata.annotations.get(RESTORE_SCOPE).map(|scope| scope.split(',').map(str::to_owned).collect()),
        incarnations: BTreeMap::new(),
        origin: (namespace.to_owned(), name.to_owned()),
        paths: spec.paths.clone(),
    }
}

/// Builds what the agent must check before it writes: the locations that the target must not overlap and, for a new
/// copy, its ownership claim. Fails if an overlap is already certain.
fn preconditions(inputs: &Inputs<'_>, storage: &Storage, endpoint: &Endpoint) -> Result<Preconditions, String> {
    let spec = &inputs.operation.spec;
    let metadata = &inputs.operation.metadata;
    let dataset = (&*metadata.namespace, &*spec.dataset);
    let origin_dataset = spec.origin(&metadata.namespace);
    // A restore into a directory may overlap the dataset's own source, so that lost files can be put back there.
    let is_own_source = |occupant: &overlaps::Occupant| {
        occupant.role == Role::Source
            && occupant.namespace == metadata.namespace
            && [dataset, origin_dataset].iter().any(|(namespace, name)| occupant.is_of(namespace, name))
    };
    let occupants =
        inputs.registry.occupants.iter().filter(|occupant| spec.directory.is_none() || !is_own_source(occupant));
    let advice = if spec.directory.is_some() { "choose another directory" } else { "choose another Storage" };
    let target = Target { endpoint, cluster: &storage.spec.cluster, dataset, advice };
    let mut preconditions = overlaps::preconditions(target, occupants, inputs.clusters)?;
    if spec.directory.is_none() {
        let owner = Dataset::new(dataset.0, dataset.1, DatasetSpec::default());
        let copy = new_copy_record(inputs, storage, endpoint);
        let claim = claims::wanted(&owner, &DatasetStatus::default(), &copy, inputs.registry);
        preconditions.claim = claims::token(&copy, storage, claim, Some(&metadata.uid));
    }
    Ok(preconditions)
}

/// Builds the dataset's record of the copy that the restore makes. The restore writes the copy's first ownership claim,
/// so the claim's counter is 1.
fn new_copy_record(inputs: &Inputs<'_>, storage: &Storage, target: &Endpoint) -> DatasetCopy {
    let mut copy = DatasetCopy::new(storage, &target.uri, &inputs.operation.metadata.uid, false, inputs.now);
    copy.claim.counter = 1;
    copy
}

/// Determines where the snapshot is restored to: the named directory, or a new directory in the named Storage. Returns
/// a Storage for routing (synthetic for a directory) and the exact endpoint.
fn target(inputs: &Inputs<'_>) -> Result<(Storage, Endpoint), (Reason, String)> {
    let spec = &inputs.operation.spec;
    if let Some(directory) = spec.directory.as_ref().filter(|_| spec.storage.is_empty()) {
        let uri = format!("file://{}", directory.path);
        let directory_uri = Uri::parse(&uri).map_err(|error| (Reason::Invalid, error.to_string()))?;
        let storage_spec = StorageSpec { uri, cluster: directory.cluster.clone(), ..StorageSpec::default() };
        let storage = Storage::new("", "", storage_spec);
        let endpoint = route::storage_endpoint(&storage, directory_uri);
        return Ok((storage, endpoint));
    }
    let storage = inputs.storages.get(&spec.storage);
    let storage = storage.ok_or_else(|| (Reason::StorageNotFound, format!("there is no Storage {}", spec.storage)))?;
    let metadata = &inputs.operation.metadata;
    if let Some(directory) = &spec.directory {
        // No quota would count these files, and nothing would keep them in the namespace's part of the Storage.
        if metadata.trusted() == Some(false) {
            let why = "only administrators may choose the directory in a Storage: name the Storage alone";
            return Err((Reason::Invalid, why.to_owned()));
        }
        let uri = format!("{}{}", storage.spec.uri.trim_end_matches('/'), directory.path.trim_end_matches('/'));
        let uri = Uri::parse(&uri).map_err(|error| (Reason::Invalid, error.to_string()))?;
        return Ok((storage.clone(), route::storage_endpoint(storage, uri)));
    }
    // Each restore gets its own directory, as migrations do.
    let unique_name: String = metadata.uid.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
    let storage_uri = Uri::parse(&storage.spec.uri);
    let dataset_uri = storage_uri.and_then(|uri| uri.join(&metadata.namespace)).and_then(|uri| uri.join(&spec.dataset));
    let copy_uri = dataset_uri.and_then(|uri| uri.join(&unique_name));
    let copy_uri =
        copy_uri.map_err(|error| (Reason::Invalid, format!("the URI of Storage {}: {error}", spec.storage)))?;
    Ok((storage.clone(), route::storage_endpoint(storage, copy_uri)))
}

/// Advances an assigned restore according to its agent's report. `user_stopped` means that the user has cancelled or
/// deleted it, so the agent must remove its output before the restore ends.
fn running(
    inputs: &Inputs<'_>,
    mut status: DataRestoreStatus,
    cluster: &str,
    work: &RestoreWork,
    user_stopped: bool,
) -> Plan {
    // The Storage or the repository may have been edited since the work was assigned, for example to change a Secret.
    let mut work = work.clone();
    work.copy.target = route::refreshed_target(&work.copy.target, inputs.storages.get(&inputs.operation.spec.storage));
    for source in &mut work.copy.sources {
        *source = refreshed_repository(source, inputs.repository);
    }
    let work = &work;

    // Keeps the assignment. With `cancel` set, the agent removes what it has written.
    let keep_assigned = |status: DataRestoreStatus, cancel: bool| {
        let work = RestoreWork { copy: MigrateWork { cancel, ..work.copy.clone() }, ..work.clone() };
        Plan { status, assignment: Some((cluster.to_owned(), work)), dataset: None, remove_finalizer: false }
    };
    let Some(executor) = inputs.clusters.get(cluster) else {
        let message = format!("cluster {cluster}, whose agent was running the operation, was removed");
        let phase = if user_stopped { OperationPhase::Cancelled } else { OperationPhase::Failed };
        return finish(inputs, status, phase, Reason::ClusterRemoved, &message);
    };
    hold_up::record(
        &mut status.operation,
        executor,
        inputs.report.and_then(|report| report.copy.problem.as_ref()),
        inputs.now,
    );
    let Some(report) = inputs.report.filter(|report| !report.copy.is_elsewhere(&work.copy.target)) else {
        status.operation.message = format!("waiting for the agent of {cluster}");
        return keep_assigned(status, user_stopped);
    };
    let copy_report = &report.copy;
    let problem = copy_report.problem.as_ref();
    // The agent is also asked to remove its output when the hub rejects the result, without the user stopping it.
    let is_discarding = work.copy.cancel;
    if let Some((phase, message)) = not_cleaned_up(&work.copy, problem, user_stopped) {
        return finish(inputs, status, phase, Reason::NotCleanedUp, &message);
    }
    match copy_report.phase {
        MigratePhase::Done if !user_stopped && !is_discarding => match complete(inputs, status.clone(), work, report) {
            Ok(plan) => plan,
            Err((reason, message)) => {
                // The restored copy cannot be used. The agent removes it before the operation fails.
                status.operation.reason = reason;
                status.operation.message = message;
                keep_assigned(status, true)
            }
        },
        MigratePhase::Discarded if user_stopped => finish(
            inputs,
            status,
            OperationPhase::Cancelled,
            Reason::Cancelled,
            "stopped, and its partial output was removed",
        ),
        MigratePhase::Discarded => {
            // The hub itself had the output removed, and recorded why in the status at that time.
            let reason = status.operation.reason.clone();
            let message = status.operation.message.clone();
            finish(inputs, status, OperationPhase::Failed, reason, &message)
        }
        MigratePhase::Failed if !user_stopped && !is_discarding => {
            let (reason, message) = failure(copy_report);
            finish(inputs, status, OperationPhase::Failed, reason, message)
        }
        // Progress is not recorded, because it would overwrite the reason for the failure.
        _ if is_discarding && !user_stopped => keep_assigned(status, true),
        phase => {
            status.operation.record_progress(phase_reason(phase, user_stopped), &copy_report.progress, problem);
            keep_assigned(status, user_stopped)
        }
    }
}

/// Completes the restore and creates or updates the dataset, or returns the reason why it cannot.
fn complete(
    inputs: &Inputs<'_>,
    mut status: DataRestoreStatus,
    work: &RestoreWork,
    report: &RestoreReport,
) -> Result<Plan, (Reason, String)> {
    let spec = &inputs.operation.spec;
    let manifest =
        report.copy.version.clone().ok_or_else(|| (Reason::Internal, "the agent reported no version".to_owned()))?;
    status.snapshot.clone_from(&report.snapshot);
    status.root = Some(manifest.root.clone());
    status.operation.record_progress(Reason::CuttingOver, &report.copy.progress, None);

    // Word the result. A snapshot that lacks files is restored, but the operation fails as Incomplete.
    let short_id: String = report.snapshot.as_ref().map_or("", |snapshot| &snapshot.id).chars().take(8).collect();
    let file_summary = report.copy.result.as_ref().map(|result| result.files.clone()).unwrap_or_default();
    let is_incomplete = file_summary.failed > 0;
    let missing_files = file_summary.line();
    let mut message = format!("snapshot {short_id} is restored and verified");
    if is_incomplete {
        message += &format!("; it lacks files: in its backup, {missing_files}");
    } else {
        message += &file_summary.remark();
    }
    status.operation.data_left_out = std::num::NonZeroU64::new(file_summary.data_left_out());
    status.operation.report = file_summary.non_empty();
    let (phase, reason) = if is_incomplete {
        (OperationPhase::Failed, Reason::Incomplete)
    } else {
        (OperationPhase::Complete, Reason::Restored)
    };
    // A plain directory does not become a copy of the dataset, so there is nothing to record.
    if spec.directory.is_some() {
        return Ok(finish(inputs, status, phase, reason, &message));
    }
    let storage = inputs.storages.get(&spec.storage);
    let storage =
        storage.ok_or_else(|| (Reason::StorageNotFound, format!("Storage {} was deleted meanwhile", spec.storage)))?;

    // Build the record of the restored copy, in a Storage that must still be the same one.
    let mut copy = new_copy_record(inputs, storage, &work.copy.target);
    copy_state::completed(&mut copy, &manifest, inputs.now);
    if !copy.is_in(storage) {
        let message = format!("Storage {} was replaced meanwhile by one at another location", spec.storage);
        return Err((Reason::StorageNotFound, message));
    }
    let listed_as = report.copy.result.as_ref().and_then(|result| result.listed_as.as_deref());
    let restored_version = Found { manifest: &manifest, listed_as, cause: Cause::Restore, time: inputs.now };
    // The assignment has the dataset's uid from when the restore began, or an empty uid if there was no dataset.
    let mut dataset = match inputs.dataset {
        Some(dataset) if dataset.metadata.uid == work.copy.dataset.uid => {
            let mut dataset = dataset.clone();
            let mut dataset_status = dataset.status.take().unwrap_or_default();
            if is_incomplete && dataset_status.homes.iter().any(|other| other.uri != copy.uri) {
                let message = format!(
                    "snapshot {short_id} would replace copies of dataset {} that may have the files it lacks: name a \
                     complete snapshot, a new dataset or a directory; in its backup, {missing_files}",
                    spec.dataset
                );
                return Err((Reason::PartOfVersion, message));
            }
            dataset_status.homes.retain(|other| other.uri != copy.uri);
            let other_copies = dataset_status.homes.clone();
            let mut dataset_status = with_restored_copy(dataset_status, &restored_version, copy.clone());
            // A Storage holds one version, so an older copy there is removed.
            for other in other_copies.iter().filter(|other| other.storage == copy.storage && !other.mirror) {
                if !dataset.has_source_in(other) {
                    kept::retire(&mut dataset_status, other, &copy);
                }
            }
            dataset.status = Some(dataset_status);
            dataset
        }
        _ if !work.copy.dataset.uid.is_empty() => {
            return Err((Reason::DatasetNotFound, "the dataset was deleted meanwhile".to_owned()));
        }
        Some(_) => return Err((Reason::DatasetExists, "a dataset of this name was created meanwhile".to_owned())),
        None => {
            let recreated = recreated_dataset(inputs, report.catalog.as_deref(), &restored_version, copy);
            if !recreated.spec.mounts.is_empty() {
                let name = &spec.dataset;
                message +=
                    &format!("; backups and syncs ignore the sources until you run `fluvial dataset rescan {name}`");
            }
            recreated
        }
    };
    let restored_status = dataset.status.get_or_insert_default();
    restored_status.top_mode = report.top_mode;
    derive_phase_and_sizes(restored_status, dataset.metadata.generation);
    let mut plan = finish(inputs, status, phase, reason, &message);
    plan.dataset = Some(dataset);
    Ok(plan)
}

/// Adds the restored copy to a dataset's status, and makes its version the current one.
fn with_restored_copy(mut status: DatasetStatus, version: &Found<'_>, copy: DatasetCopy) -> DatasetStatus {
    status.homes.push(copy);
    records::make_current(&mut status, version);
    status
}

/// Recreates a missing dataset from the JSON that the snapshot has saved (`catalog`), or without sources if there is
/// none.
///
/// The restored version is its current one, and its sources are scanned only on request.
fn recreated_dataset(inputs: &Inputs<'_>, catalog: Option<&str>, version: &Found<'_>, copy: DatasetCopy) -> Dataset {
    let restore_metadata = &inputs.operation.metadata;
    let saved_dataset = catalog.and_then(|text| Dataset::from_bytes(text.as_bytes()).ok());
    let spec = saved_dataset.as_ref().map_or_else(DatasetSpec::default, |saved_dataset| saved_dataset.spec.clone());
    let mut dataset = Dataset::new(&restore_metadata.namespace, &inputs.operation.spec.dataset, spec);
    if let Some(saved_dataset) = saved_dataset {
        dataset.metadata.labels = saved_dataset.metadata.labels;
        dataset.metadata.annotations = saved_dataset.metadata.annotations;
        // This rescan request was already handled in the original federation.
        dataset.metadata.annotations.remove(crate::datasets::dataset_controller::rescan::REQUESTED);
    }
    // The new dataset is trusted as an administrator's only if both the snapshot's dataset and this restore are
    // trusted.
    let trust_marks = [dataset.metadata.trusted(), restore_metadata.trusted()];
    let trusted = if trust_marks.contains(&Some(false)) { Some(false) } else { trust_marks[0].and(trust_marks[1]) };
    dataset.metadata.inherit_creator(restore_metadata);
    dataset.metadata.annotations.retain(|key, _| key != RESTORE_SCOPE && key != TRUSTED);
    dataset.metadata.annotations.extend(trusted.map(|mark| (TRUSTED.to_owned(), mark.to_string())));
    dataset.metadata.generation = 1;
    dataset.metadata.creation_timestamp = Some(inputs.now);
    let scanned_status =
        DatasetStatus { observed_generation: 1, scanned_time: Some(inputs.now), ..DatasetStatus::default() };
    dataset.status = Some(with_restored_copy(scanned_status, version, copy));
    dataset
}
