//! ③ The backup state machine: picks the agent that writes a dataset's snapshot and turns its reports into status.
//!
//! Pending → Executing (Planning, BackingUp) → Complete, Failed or Cancelled. Snapshots are atomic: a backup that is
//! stopped or loses its agent needs no rollback.
//!
//! Deliberately absent: data transfer and retention (with restic's rules), which the agent does.

use std::collections::BTreeMap;

use fluvial_base::copies::file_report::{FileReason, Summary};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::backuprepository::{BackupRepository, BackupRepositoryStatus};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::databackup::{BackupInfos, DataBackup, DataBackupStatus};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::source::SecretKeySelector;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;

use crate::copies::kept;
use crate::copies::overlaps::{Occupant, Role};
use crate::copies::versions::{self};
use crate::datasets::dataset_controller::rescan;
use crate::datasets::unlisted;
use crate::operations::dependency::{self, DependencyState};
use crate::operations::{chosen_version, hold_up};
use crate::protocol::desired::{BackupWork, Endpoint, REPOSITORY_PASSWORD};
use crate::protocol::report::{BackupReport, WrittenSnapshot};
use crate::routing::route::{self, NoRoute, Route, Source};
use crate::tenancy::folders;
use crate::tenancy::residency::Scope;

mod damage;
pub mod repository;
pub mod restore;

/// The endpoint of a repository, with its password among the secrets; `None` if its URI is invalid.
pub fn endpoint(repository: &BackupRepository) -> Option<Endpoint> {
    let mut endpoint = route::storage_endpoint(&as_storage(repository, ""), Uri::parse(&repository.spec.uri).ok()?);
    let mut password: SecretKeySelector = repository.spec.password_secret_ref.clone();
    if password.namespace.is_empty() {
        "default".clone_into(&mut password.namespace);
    }
    endpoint.secrets.insert(REPOSITORY_PASSWORD.to_owned(), password);
    Some(endpoint)
}

/// Describes the location that a repository occupies, so that other writers can be checked for overlaps with it.
/// Returns `None` if the repository was itself refused for an overlap.
pub fn occupant(repository: &BackupRepository) -> Option<Occupant> {
    let mut conditions = repository.status.iter().flat_map(|status| &status.conditions);
    if conditions.any(|condition| condition.reason == Reason::Overlap.as_str()) {
        return None;
    }
    let mut endpoint = endpoint(repository)?;
    endpoint.secrets.remove(REPOSITORY_PASSWORD);
    Some(Occupant {
        role: Role::Repository,
        namespace: String::new(),
        name: repository.metadata.name.clone(),
        copy: String::new(),
        endpoint,
        cluster: repository.spec.cluster.clone(),
        found_at: None,
        gives_way: false,
        takes_uploads: false,
    })
}

/// The message that tells the user why backups do not apply a repository's retention, and how to resume it.
fn retention_paused(repository: &BackupRepository) -> String {
    format!(
        "the retention is not applied, because it is from before the hub was restored: check it, then run `fluvial repository \
         prune {}`",
        repository.metadata.name
    )
}

/// Updates a running operation's repository endpoint with the repository's current options and Secrets. Keeps the
/// `assigned` endpoint if the repository is gone or has another URI now.
fn refreshed_repository(assigned: &Endpoint, repository: Option<&BackupRepository>) -> Endpoint {
    repository.and_then(endpoint).filter(|current| current.uri == assigned.uri).unwrap_or_else(|| assigned.clone())
}

/// Represents a repository as a Storage for routing, in the repository's cluster or else in `cluster`.
fn as_storage(repository: &BackupRepository, cluster: &str) -> Storage {
    let spec = &repository.spec;
    let cluster = if spec.cluster.is_empty() { cluster } else { &spec.cluster };
    let spec = StorageSpec {
        uri: spec.uri.clone(),
        cluster: cluster.to_owned(),
        options: spec.options.clone(),
        encrypt_options: spec.encrypt_options.clone(),
        ..StorageSpec::default()
    };
    Storage::new("", &repository.metadata.name, spec)
}

/// Chooses the agent that reads the dataset and writes the repository: the agent of the repository's cluster if the
/// repository names one, and otherwise the agent nearest to the data.
fn route(
    sources: &[Source],
    repository: &BackupRepository,
    clusters: &BTreeMap<String, Cluster>,
    scope: Scope<'_>,
) -> Result<Route, NoRoute> {
    if !repository.spec.cluster.is_empty() {
        return route::direct(sources, &as_storage(repository, ""), clusters, scope);
    }
    route::via_nearest_agent(sources, |cluster| as_storage(repository, cluster), clusters, scope)
}

/// The inputs for reconciling a backup.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataBackup,
    pub dataset: Option<&'a Dataset>,
    pub repository: Option<&'a BackupRepository>,
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub grants: &'a Grants,
    /// The Placements that name the dataset.
    pub placements: &'a [&'a Placement],
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a BackupWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a BackupReport>,
    /// The state of the dependency, if the backup runs after another operation.
    pub dependency_state: Option<&'a DependencyState>,
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataBackupStatus,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, BackupWork)>,
    /// The dataset's next status, if this step requests a scan or records the snapshot's root in the history.
    pub dataset: Option<DatasetStatus>,
}

/// Decides the next state of a backup.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    if status.operation.phase.is_final() {
        return Plan { status, assignment: None, dataset: None };
    }
    if inputs.operation.spec.common.cancel || inputs.operation.metadata.deletion_timestamp.is_some() {
        // Unassigning stops the work, and leaves no visible snapshot.
        return finish(
            inputs,
            status,
            OperationPhase::Cancelled,
            Reason::Cancelled,
            "stopped: no snapshot was written",
        );
    }
    match inputs.assigned {
        Some((cluster, work)) => running(inputs, status, cluster, work),
        None => begin(inputs, status),
    }
}

/// Ends the backup with a final phase, and withdraws its assignment.
fn finish(
    inputs: &Inputs<'_>,
    mut status: DataBackupStatus,
    phase: OperationPhase,
    reason: Reason,
    message: &str,
) -> Plan {
    status.operation.finish(phase, reason, message, inputs.now);
    Plan { status, assignment: None, dataset: None }
}

/// Handles a backup that is not assigned yet: waits for its dependency and any needed scan, chooses the version and the
/// agent, and assigns the work.
fn begin(inputs: &Inputs<'_>, mut status: DataBackupStatus) -> Plan {
    let spec = &inputs.operation.spec;
    let earlier_problem = status.operation.problem.take();
    let fail =
        |status, reason: Reason, message: String| finish(inputs, status, OperationPhase::Failed, reason, &message);
    if !spec.common.dry_run && !dependency::check(&mut status.operation, inputs.dependency_state, inputs.now) {
        return Plan { status, assignment: None, dataset: None };
    }

    // The dataset and the repository must exist.
    if spec.repository.is_empty() {
        let message = format!("spec.backupPath {} is not a repository: name one in spec.repository", spec.backup_path);
        return fail(status, Reason::PathNotSupported, message);
    }
    let Some(dataset) = inputs.dataset else {
        return fail(status, Reason::DatasetNotFound, format!("there is no dataset {}", spec.dataset));
    };
    let Some((repository, endpoint)) =
        inputs.repository.and_then(|repository| Some((repository, endpoint(repository)?)))
    else {
        return fail(status, Reason::RepositoryNotFound, format!("there is no BackupRepository {}", spec.repository));
    };

    // Wait until the dataset has been scanned, then choose the version to save.
    let mut dataset_status = dataset.status.clone().unwrap_or_default();
    let reads_sources = spec.version.is_empty() && dataset_status.rollback.is_none();
    let is_spec_unscanned = dataset_status.observed_generation != dataset.metadata.generation;
    if (reads_sources && is_spec_unscanned) || dataset_status.root.is_none() {
        status.operation.wait(unlisted::waiting_message(&dataset_status));
        return Plan { status, assignment: None, dataset: None };
    }
    let version_to_save =
        match chosen_version::choose(dataset, inputs.storages, &spec.version, status.version, inputs.now) {
            Ok(version_to_save) => version_to_save,
            Err((reason, message)) => return fail(status, reason, message),
        };
    status.version = version_to_save.as_ref().map(|version_to_save| version_to_save.version.number);
    // If a copy may be read, a scan must first confirm that it is current. Without a copy, the backup reads the sources
    // directly and needs no scan.
    if reads_sources
        && kept::has_current_copy(&dataset_status)
        && let Some(why) = rescan::scan_first(&mut status.operation, &mut dataset_status, inputs.clusters, inputs.now)
    {
        status.operation.wait(why);
        let updated_status = Some(dataset_status).filter(|updated| dataset.status.as_ref() != Some(updated));
        return Plan { status, assignment: None, dataset: updated_status };
    }

    if reads_sources && let Some(message) = stale_refusal(inputs, dataset, &status) {
        return fail(status, Reason::SourceUnreadable, message);
    }

    // Choose where to read and which agent runs the backup, and wait until it can start.
    let (bytes_total, files_total, sources) = match version_to_save {
        Some(version_to_save) => {
            (version_to_save.version.bytes, version_to_save.version.files, version_to_save.sources)
        }
        None => (dataset_status.total_bytes, dataset_status.files, sources_to_save(dataset, inputs.storages)),
    };
    let route = match route(&sources, repository, inputs.clusters, Scope::of(inputs.grants, &inputs.operation.metadata))
    {
        Ok(route) => route,
        Err(no_route) if no_route.may_change => {
            status.operation.problem = earlier_problem;
            hold_up::wait_for_agent(&mut status.operation, &no_route, inputs.now);
            return Plan { status, assignment: None, dataset: None };
        }
        Err(no_route) => return fail(status, Reason::NoRoute, no_route.reasons.join("; ")),
    };
    if !spec.common.dry_run && is_being_created(repository) {
        status.operation.wait(format!("waiting until repository {} has been created", spec.repository));
        return Plan { status, assignment: None, dataset: None };
    }

    // Record the start. A dry run ends here.
    status.operation.report = if reads_sources { dataset_status.report.clone() } else { None };
    status.reasons.clone_from(&route.reasons);
    status.infos = BackupInfos { path: endpoint.uri.to_string(), node: route.executor.clone() };
    status.operation.progress = Progress { bytes_total, files_total, ..Progress::default() };
    let message = format!("{} by {}", route.source.what, route.executor);
    status.operation.begin(&route.executor, message, inputs.now);
    if spec.common.dry_run {
        return finish(inputs, status, OperationPhase::Complete, Reason::DryRun, "planned only: nothing was written");
    }
    // In a damaged repository, the older snapshots may be the only ones that can be restored.
    let keeps_all_snapshots = repository.is_retention_paused() || damage::distrust(repository).is_some();
    let work = BackupWork {
        dataset: dataset.work_key(),
        incarnation: inputs.assigned.and_then(|(_, work)| work.incarnation.clone()),
        operation: inputs.operation.metadata.uid.clone(),
        repository: endpoint,
        root: route.source.root.clone(),
        sources: with_all_links(&route.source.endpoints, route.source.root.is_some()),
        catalog: catalog(dataset, inputs.placements),
        retention: if keeps_all_snapshots { None } else { repository.spec.retention.clone() },
        check: spec.check,
        expects_files: route.source.root.is_none() && rescan::expects_files(dataset),
        folders: match route.source.root {
            Some(_) => Default::default(),
            None => folders::check(dataset, &route.executor, inputs.clusters),
        },
    };
    Plan { status, assignment: Some((route.executor, work)), dataset: None }
}

/// Why a backup of the sources may not read a copy instead: the sources could not be listed, so the copy may be stale.
/// A backup that has begun goes on with the version that its scan has confirmed.
fn stale_refusal(inputs: &Inputs<'_>, dataset: &Dataset, status: &DataBackupStatus) -> Option<String> {
    let dataset_status = dataset.status.as_ref()?;
    let is_confirmed = inputs.assigned.is_some() && status.operation.scan.is_some();
    if inputs.operation.spec.allow_stale
        || is_confirmed
        || dataset.sources().is_empty()
        || !kept::has_current_copy(dataset_status)
    {
        return None;
    }
    let why = rescan::problem(dataset_status, inputs.clusters)?;
    let time = rescan::version_time(dataset_status);
    Some(format!(
        "the sources could not be listed: {why}; to back up a copy of what they had at {time}, use --allow-stale"
    ))
}

/// Whether an agent is about to create the repository. This is false once the creation has failed, so that the backup
/// stops waiting, runs, and reports the cause itself.
fn is_being_created(repository: &BackupRepository) -> bool {
    let is_pending = |status: &BackupRepositoryStatus| {
        status.observed_generation == 0 && status.conditions.iter().all(|ready| ready.status != ConditionStatus::False)
    };
    repository.spec.create && repository.status.as_ref().is_none_or(is_pending)
}

/// The sources and copies from which a backup may read a dataset, best first.
///
/// If the scan has left out unsupported entries, source folders are preferred over copies: those entries may be links,
/// which a backup can save but the copies lack.
fn sources_to_save(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Source> {
    let mut sources = route::sources_to_copy(dataset, storages);
    let report = dataset.status.as_ref().and_then(|status| status.report.as_ref());
    if report.is_some_and(|report| report.count(FileReason::Unsupported) > 0) {
        let hides_links = |endpoint: &Endpoint| !endpoint.uri.is_object_store() && !endpoint.keeps_links;
        let has_more_links = |source: &Source| source.root.is_none() && source.endpoints.iter().any(hides_links);
        sources.sort_by_key(|source| (source.has_outage, !has_more_links(source)));
    }
    sources
}

/// Makes source folders list all their symbolic links, as they do for a sync. The endpoints are unchanged for the
/// backup of a version (`is_version`), which must contain exactly that version's entries.
fn with_all_links(sources: &[Endpoint], is_version: bool) -> Vec<Endpoint> {
    let keeps_links = |source: &Endpoint| source.keeps_links || !(is_version || source.uri.is_object_store());
    sources.iter().map(|source| Endpoint { keeps_links: keeps_links(source), ..source.clone() }).collect()
}

/// The metadata saved with the snapshot, as JSON: the dataset in a form that can be applied, and its Placements.
/// Secrets appear by reference only.
fn catalog(dataset: &Dataset, placements: &[&Placement]) -> String {
    let metadata = &dataset.metadata;
    let placed: Vec<_> = placements
        .iter()
        .map(|placement| serde_json::json!({"name": placement.metadata.name, "spec": placement.spec}))
        .collect();
    serde_json::json!({
        "apiVersion": dataset.api_version,
        "kind": dataset.kind,
        "metadata": {
            "namespace": metadata.namespace,
            "name": metadata.name,
            "labels": metadata.labels,
            "annotations": metadata.annotations,
        },
        "spec": dataset.spec,
        "placements": placed,
    })
    .to_string()
}

/// The dataset's status after recording which version a snapshot holds. `None` if the status does not change.
fn with_snapshot(dataset: &Dataset, written: &WrittenSnapshot) -> Option<DatasetStatus> {
    let mut status = dataset.status.clone()?;
    versions::record_backup(&mut status, &written.snapshot.root, written.listed_as.as_deref()?);
    Some(status).filter(|status| dataset.status.as_ref() != Some(status))
}

/// Whether the copy or the sources that a backup reads currently have an outage.
fn reads_place_with_outage(dataset: &Dataset, work: &BackupWork, storages: &BTreeMap<String, Storage>) -> bool {
    let Some(status) = &dataset.status else { return false };
    if work.root.is_none() {
        return status.source_outage.is_some();
    }
    let unavailable = status.homes.iter().filter(|copy| copy.outage.is_some());
    let mut endpoints =
        unavailable.filter_map(|copy| route::copy_source(copy, storages)).flat_map(|source| source.endpoints);
    endpoints.any(|lost| work.sources.iter().any(|read| read.uri == lost.uri && read.server() == lost.server()))
}

/// Handles an assigned backup: switches to another source during an outage, records the agent's progress, and ends the
/// backup when the agent reports a snapshot or a permanent failure.
fn running(inputs: &Inputs<'_>, mut status: DataBackupStatus, cluster: &str, work: &BackupWork) -> Plan {
    let dataset = inputs.dataset.filter(|dataset| dataset.metadata.uid == work.dataset.uid);
    let has_snapshot = inputs.report.is_some_and(|report| report.written.is_some() || report.incomplete.is_some());
    if let Some(dataset) =
        dataset.filter(|dataset| !has_snapshot && reads_place_with_outage(dataset, work, inputs.storages))
    {
        // Try to continue from another source. Little work is lost, because the repository keeps the data written so
        // far.
        let mut restart_status = status.clone();
        if let Some(scan) = &mut restart_status.operation.scan {
            // Mark the earlier scan as fresh. Otherwise `begin` would discard an old scan and request a new one, and
            // the backup could switch to a newer version.
            scan.answered_time = Some(inputs.now);
        }
        let restart_plan = begin(inputs, restart_status);
        let new_assignment = restart_plan.assignment.as_ref();
        if new_assignment.is_some_and(|(_, new_work)| !reads_place_with_outage(dataset, new_work, inputs.storages)) {
            return restart_plan;
        }
    }
    let Some(executor) = inputs.clusters.get(cluster) else {
        let message = format!("cluster {cluster}, whose agent was running the operation, was removed");
        return finish(inputs, status, OperationPhase::Failed, Reason::ClusterRemoved, &message);
    };

    // Record what holds the backup up, if anything, and refresh the assignment's options and keys.
    hold_up::record(
        &mut status.operation,
        executor,
        inputs.report.and_then(|report| report.problem.as_ref()),
        inputs.now,
    );
    let sources = dataset.and_then(|dataset| route::refreshed_sources(&work.sources, dataset, inputs.storages));
    let work = BackupWork {
        repository: refreshed_repository(&work.repository, inputs.repository),
        sources: with_all_links(sources.as_ref().unwrap_or(&work.sources), work.root.is_some()),
        ..work.clone()
    };
    let keep_assigned = |status| Plan { status, assignment: Some((cluster.to_owned(), work.clone())), dataset: None };
    let Some(report) = inputs.report else {
        status.operation.message = format!("waiting for the agent of {cluster}");
        return keep_assigned(status);
    };
    let problem = report.problem.as_ref();
    status.operation.record_progress(Reason::BackingUp, &report.progress, problem);

    if let Some(written) = report.written.as_ref().or(report.incomplete.as_deref()) {
        let plan = finish_with_snapshot(inputs, status, &work, written);
        return Plan { dataset: dataset.and_then(|dataset| with_snapshot(dataset, written)), ..plan };
    }
    match problem.filter(|problem| !problem.retrying) {
        Some(problem) => finish(inputs, status, OperationPhase::Failed, problem.reason.clone(), &problem.message),
        None => keep_assigned(status),
    }
}

/// Ends a backup whose agent has written a snapshot: records the snapshot, and composes the final message.
fn finish_with_snapshot(
    inputs: &Inputs<'_>,
    mut status: DataBackupStatus,
    work: &BackupWork,
    written: &WrittenSnapshot,
) -> Plan {
    status.bytes_read = written.bytes_read;
    status.forgotten = written.forgotten;
    status.check_problems.clone_from(&written.check_problems);
    let short_id: String = written.snapshot.id.chars().take(8).collect();
    let mut message = format!("snapshot {short_id}");
    message.extend(status.version.map(|number| format!(" of version {number}")));
    if !written.remark.is_empty() {
        message.push_str(&format!("; {}", written.remark));
    }
    if let Some(repository) = inputs.repository.filter(|repository| repository.is_retention_paused()) {
        message += &format!("; {}", retention_paused(repository));
    }
    let reads_copy = work.root.is_some();
    let operation = &mut status.operation;
    if reads_copy && let Some(remark) = operation.scan.as_ref().and_then(|scan| scan.remark.as_ref()) {
        message += &format!("; {remark}");
    }
    // A backup that read a copy also lacks the files that the scan left out, so it keeps the scan's report.
    let scan_report = if reads_copy { operation.report.take() } else { None };
    operation.report = written.files.clone().or(scan_report);
    operation.data_left_out = operation.report.as_ref().and_then(|report| report.data_left_out().try_into().ok());
    message.extend(operation.report.iter().map(Summary::remark));
    status.snapshot = Some(written.snapshot.clone());

    // Despite the snapshot, the backup fails if the repository is damaged or some files could not be saved.
    let check_problems = written.check_problems.as_ref().filter(|check_problems| !check_problems.is_empty());
    let new_damage = check_problems.map(|check_problems| format!("the check found: {}", check_problems.join("; ")));
    if let Some(why) = new_damage.or_else(|| damage::distrust(inputs.repository?)) {
        finish(inputs, status, OperationPhase::Failed, Reason::Damaged, &format!("{message}; {why}"))
    } else if written.files.as_ref().is_some_and(|files| files.failed > 0) {
        finish(inputs, status, OperationPhase::Failed, Reason::Incomplete, &message)
    } else {
        finish(inputs, status, OperationPhase::Complete, Reason::BackedUp, &message)
    }
}

#[cfg(test)]
mod tests;
