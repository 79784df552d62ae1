//! ③⑧ Repository maintenance. A repository is listed when its spec changes, after each backup and on request; it is
//! pruned and checked on request. One task runs at a time, identified by its request ID.

use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::grants::Need;
use fluvial_kinds::kinds::data::backuprepository::{
    BackupRepository, BackupRepositoryStatus, CHECK_REQUESTED, CheckResult, LIST_REQUESTED, PRUNE_REQUESTED,
};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use jiff::Timestamp;

use super::{damage, endpoint, retention_paused};
use crate::copies::overlaps::{self, Registry, Role, Target};
use crate::protocol::desired::{RepositoryTask, RepositoryWork};
use crate::protocol::report::RepositoryReport;
use crate::tenancy::residency::{Scope, maintenance_clusters};

/// The inputs for reconciling a repository.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub repository: &'a BackupRepository,
    pub clusters: &'a BTreeMap<String, Cluster>,
    /// When the last backup to this repository ended.
    pub last_backup: Option<Timestamp>,
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a RepositoryWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a RepositoryReport>,
    /// The places that others occupy near this repository. They are needed to check a new repository for overlaps.
    pub registry: &'a Registry,
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: BackupRepositoryStatus,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, RepositoryWork)>,
}

/// Decides the next maintenance task of a repository, and which agent runs it.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let repository = inputs.repository;
    let mut status = repository.status.clone().unwrap_or_default();
    if repository.metadata.deletion_timestamp.is_some() {
        return Plan { status, assignment: None };
    }

    // Bring the status up to date.
    if let (Some((_, work)), Some(report)) = (inputs.assigned, inputs.report)
        && report.request == work.request
    {
        apply_report(inputs, &mut status, work, report);
    }
    set_retention_condition(inputs, &mut status);
    status.outside = ungranted_namespaces(inputs, &status);

    // Choose the next task and its cluster.
    let Some((request, task)) = next_task(inputs, &status) else { return Plan { status, assignment: None } };
    let chosen_cluster = choose_cluster(inputs);
    let Some(endpoint) = endpoint(repository) else { return Plan { status, assignment: None } };
    let Some(cluster) = chosen_cluster else {
        let message = match repository.spec.cluster.as_str() {
            "" if !inputs.registry.grants.is_open() => {
                "waiting for a Ready cluster that its namespaces are granted".to_owned()
            }
            "" => "waiting for a Ready cluster".to_owned(),
            named_cluster => format!("there is no cluster {named_cluster}"),
        };
        set_ready(inputs, &mut status, ConditionStatus::Unknown, Reason::NoCluster.as_str(), &message);
        return Plan { status, assignment: None };
    };

    // Before a repository is first created, check that its location overlaps no source or copy.
    let mut preconditions = None;
    if task == (RepositoryTask::List { create: true }) && status.observed_generation == 0 {
        let advice = "choose another location, or set spec.create to false to open a repository that is there";
        let target = Target { endpoint: &endpoint, cluster: &cluster, dataset: ("", ""), advice };
        let sources_and_copies = inputs.registry.occupants.iter().filter(|occupant| occupant.role != Role::Repository);
        match overlaps::preconditions(target, sources_and_copies, inputs.clusters) {
            Ok(agent_checks) => preconditions = Some(Box::new(agent_checks)),
            Err(why) => {
                set_ready(inputs, &mut status, ConditionStatus::False, Reason::Overlap.as_str(), &why);
                return Plan { status, assignment: None };
            }
        }
    }
    let metadata = &repository.metadata;
    let repository = DatasetKey { namespace: String::new(), name: metadata.name.clone(), uid: metadata.uid.clone() };
    Plan { status, assignment: Some((cluster, RepositoryWork { repository, endpoint, request, task, preconditions })) }
}

/// Returns the repository marked as damaged, as by a check that reads the data, if a restore has ended with `outcome`
/// because of its contents.
pub fn damaged_for_restore(
    repository: &BackupRepository,
    outcome: &OperationStatus,
    now: Timestamp,
) -> Option<BackupRepository> {
    // The restore's own message is not recorded: it names a file, and other namespaces see the repository.
    const FINDING: &str = "a restore could not read its snapshot";
    // A target that returns other bytes is `Corrupt` too.
    let blames_repository = outcome.message.starts_with("repository ") && outcome.message.contains(" is damaged: ");
    if outcome.phase != OperationPhase::Failed || outcome.reason != Reason::Corrupt || !blames_repository {
        return None;
    }
    let mut status = repository.status.clone().unwrap_or_default();
    // What a check has found says more.
    if status.last_check.as_ref().is_some_and(|check| check.read_data && !check.problems.is_empty()) {
        return None;
    }
    let generation = repository.metadata.generation;
    let not_ready = Condition {
        kind: "Ready".to_owned(),
        status: ConditionStatus::False,
        observed_generation: generation,
        reason: Reason::Damaged.as_str().to_owned(),
        message: FINDING.to_owned(),
        last_transition_time: now,
    };
    set_condition(&mut status.conditions, not_ready);
    let check = CheckResult { request: String::new(), read_data: true, time: now, problems: vec![FINDING.to_owned()] };
    damage::record_check(&mut status, check, generation);
    Some(BackupRepository { status: Some(status), ..repository.clone() })
}

/// The cluster that runs the repository's next task. Unless the spec names one, keeps the assigned cluster or takes the
/// first available.
fn choose_cluster(inputs: &Inputs<'_>) -> Option<String> {
    let repository = inputs.repository;
    match repository.spec.cluster.as_str() {
        "" => {
            let mut candidates = maintenance_clusters(
                &inputs.registry.grants,
                &Need::Repository(repository.metadata.name.clone()),
                inputs.clusters,
            );
            candidates.retain(|name| inputs.clusters.get(name).is_some_and(crate::routing::route::is_available));
            inputs
                .assigned
                .and_then(|(assigned_cluster, _)| candidates.take(assigned_cluster))
                .or_else(|| candidates.pop_first())
        }
        named_cluster => inputs.clusters.contains_key(named_cluster).then(|| named_cluster.to_owned()),
    }
}

/// The namespaces that have snapshots in the repository without being granted it, each with the refusal message.
fn ungranted_namespaces(inputs: &Inputs<'_>, status: &BackupRepositoryStatus) -> BTreeMap<String, String> {
    let grants = &*inputs.registry.grants;
    let BackupRepository { metadata, spec, .. } = inputs.repository;
    let is_local =
        endpoint(inputs.repository).is_some_and(|endpoint| endpoint.uri.is_local()) && !spec.cluster.is_empty();
    let mut needs = vec![Need::Repository(metadata.name.clone())];
    if is_local {
        needs.push(Need::Cluster(spec.cluster.clone()));
    }
    let refused = status.snapshots.iter().filter_map(|snapshot| {
        let (namespace, _) = snapshot.dataset.split_once('/')?;
        // One person's backups in `default` need no grant.
        let scope = Scope { grants, namespace, trusted: Some(namespace == "default") };
        scope.lacks(&needs).filter(|_| !scope.is_unbound()).map(|why| (namespace.to_owned(), why))
    });
    refused.collect()
}

/// Sets the condition that says that the retention is paused after a hub restore, or removes it once the pause has
/// ended.
fn set_retention_condition(inputs: &Inputs<'_>, status: &mut BackupRepositoryStatus) {
    const CONDITION: &str = "RetentionApplied";
    let repository = inputs.repository;
    if !repository.is_retention_paused() {
        status.restored_generation = None;
    }
    if status.restored_generation.is_none() {
        return status.conditions.retain(|condition| condition.kind != CONDITION);
    }
    // `kubectl get` shows the first condition in the column `Ready`, so this condition must not come first.
    if !status.conditions.is_empty() {
        let condition = Condition {
            kind: CONDITION.to_owned(),
            status: ConditionStatus::False,
            observed_generation: repository.metadata.generation,
            reason: "HubRestored".to_owned(),
            message: retention_paused(repository),
            last_transition_time: inputs.now,
        };
        set_condition(&mut status.conditions, condition);
    }
}

/// The next task and its request ID; `None` if nothing is pending.
fn next_task(inputs: &Inputs<'_>, status: &BackupRepositoryStatus) -> Option<(String, RepositoryTask)> {
    let repository = inputs.repository;
    let list = list_request(inputs);
    if status.list_handled != list {
        // Do not create the repository again once it has been opened: if it is missing now, its volume may just not be
        // mounted.
        let create = repository.spec.create && status.observed_generation != repository.metadata.generation;
        return Some((list, RepositoryTask::List { create }));
    }
    let prune = repository.annotation(PRUNE_REQUESTED);
    if prune != status.prune_handled {
        return Some((
            format!("prune/{prune}"),
            RepositoryTask::Prune { retention: repository.spec.retention.clone() },
        ));
    }
    let check = repository.annotation(CHECK_REQUESTED);
    if check != status.check_handled {
        return Some((format!("check/{check}"), RepositoryTask::Check { read_data: check.starts_with("data") }));
    }
    // A listing that could not open the repository stays assigned. The agent repeats it when one of its Secrets
    // changes.
    let was_opened = status.observed_generation == repository.metadata.generation;
    (!was_opened).then_some((list, RepositoryTask::List { create: repository.spec.create }))
}

/// The request ID of the listing. It changes with the spec, after each backup and on a user's request, and each change
/// causes a new listing.
fn list_request(inputs: &Inputs<'_>) -> String {
    let repository = inputs.repository;
    let backup = inputs.last_backup.map(|time| time.to_string()).unwrap_or_default();
    format!("list/{}/{backup}/{}", repository.metadata.generation, repository.annotation(LIST_REQUESTED))
}

/// Applies an agent's report to the repository's status. Once the task has succeeded or failed for good, marks its
/// request as handled.
fn apply_report(
    inputs: &Inputs<'_>,
    status: &mut BackupRepositoryStatus,
    work: &RepositoryWork,
    report: &RepositoryReport,
) {
    if let Some(problem) = &report.problem {
        let message = format!("{}: {}", problem.reason, problem.message);
        set_ready(inputs, status, ConditionStatus::False, problem.reason.as_str(), &message);
        if problem.retrying {
            return;
        }
    }
    if let Some(snapshot_listing) = &report.found {
        status.snapshots.clone_from(&snapshot_listing.newest);
        status.snapshot_count = snapshot_listing.count;
        status.observed_generation = inputs.repository.metadata.generation;
    } else if report.problem.is_none() {
        return;
    }
    match &work.task {
        RepositoryTask::List { .. } => status.list_handled.clone_from(&work.request),
        RepositoryTask::Prune { .. } => {
            status.prune_handled = annotation_of_request(&work.request);
            if report.found.is_some() {
                status.last_prune_time = Some(inputs.now);
                status.restored_generation = None;
            }
        }
        RepositoryTask::Check { read_data } => {
            status.check_handled = annotation_of_request(&work.request);
            // A check that could not run has no findings, and says nothing about damage.
            if let Some(problems) = report.problems.clone() {
                let request = annotation_of_request(&work.request);
                let check = CheckResult { request, read_data: *read_data, time: inputs.now, problems };
                damage::record_check(status, check, inputs.repository.metadata.generation);
            }
        }
    }
    if report.found.is_some() {
        match damage::known(status).map(|damage| damage.message.clone()) {
            Some(damage) => set_ready(inputs, status, ConditionStatus::False, Reason::Damaged.as_str(), &damage),
            None => set_ready(inputs, status, ConditionStatus::True, "Opened", "the repository can be used"),
        }
    }
}

/// Extracts the annotation value from a request ID of the form `prune/VALUE` or `check/VALUE`.
fn annotation_of_request(request: &str) -> String {
    request.split_once('/').map_or(request, |(_, text)| text).to_owned()
}

/// Sets the repository's `Ready` condition.
fn set_ready(
    inputs: &Inputs<'_>,
    status: &mut BackupRepositoryStatus,
    is: ConditionStatus,
    reason: &str,
    message: &str,
) {
    let condition = Condition {
        kind: "Ready".to_owned(),
        status: is,
        observed_generation: inputs.repository.metadata.generation,
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: inputs.now,
    };
    set_condition(&mut status.conditions, condition);
}
