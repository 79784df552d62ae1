//! ③ The migration state machine.
//!
//! Pending → Executing (Planning, Copying, Verifying, CuttingOver) → Complete, Failed or Cancelled. An agent moves the
//! data; this module picks the agent, and decides when the catalog may point at the copy and what must be cleaned up.
//!
//! Invariants: a home is added only after the agent reports the whole version copied and verified; adding the home and
//! ending the operation are one transaction; a final phase never changes; the agent discards the output of an
//! unfinished operation before the operation can be deleted.

use std::collections::BTreeMap;

use fluvial_base::problem::UNEXPECTEDLY_EMPTY;
pub use fluvial_base::transfer::DEFAULT_STREAMS;
use jiff::Timestamp;

use crate::bandwidth;
use crate::budget::OVER_BUDGET;
use crate::copies::holds_source;
use crate::dataset_controller::rescan;
use crate::dependency::{self, DependencyState};
use crate::desired::{DatasetKey, MigrateWork, Relay, ServeWork};
use crate::display::human_bytes;
use crate::kinds::datamigrate::MigratePlan;
use crate::kinds::dataset::scanned;
use crate::kinds::{
    Cluster, DataMigrate, DataMigrateStatus, Dataset, Home, HomeState, Link, MigrateMode, OperationPhase, Progress,
    Storage,
};
use crate::report::{MigratePhase, MigrateReport, Problem, Version};
use crate::route::{self, Route};
use crate::uri::Uri;

pub mod external;

/// The inputs for reconciling a migration.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataMigrate,
    pub dataset: Option<&'a Dataset>,
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub links: &'a BTreeMap<String, Link>,
    /// An operation on the same dataset that goes first.
    pub earlier: Option<&'a str>,
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a MigrateWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a MigrateReport>,
    /// The problem reported by the relay agent, if it cannot serve the sources.
    pub not_served: Option<&'a Problem>,
    /// The state of the dependency, if the migration runs after another operation.
    pub dependency_state: Option<&'a DependencyState>,
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataMigrateStatus,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, MigrateWork)>,
    /// The relay agent's cluster and assignment.
    pub serving: Option<(String, ServeWork)>,
    /// The dataset's homes and version after cutting over: written in the same transaction as the status.
    pub cut_over: Option<CutOver>,
    /// Whether nothing is left to clean, so that the operation may be deleted.
    pub remove_finalizer: bool,
}

/// The dataset's homes and version after the cutover.
#[derive(Debug, Clone, PartialEq)]
pub struct CutOver {
    pub homes: Vec<Home>,
    /// `None` if the dataset has moved on from the version that was copied.
    pub version: Option<Version>,
}

/// Decides the next state.
#[must_use]
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.operation.status.clone().unwrap_or_default();
    status.operation.observed_generation = inputs.operation.metadata.generation;
    if status.operation.phase.is_final() {
        // An agent may still hold the work; unassigning makes it drop its state.
        return Plan { status, assignment: None, serving: None, cut_over: None, remove_finalizer: true };
    }
    let stop = inputs.operation.spec.cancel || inputs.operation.metadata.deletion_timestamp.is_some();
    match inputs.assigned {
        Some((cluster, work)) => running(inputs, status, cluster, work, stop),
        None if stop => finish(inputs, status, OperationPhase::Cancelled, "Cancelled", "cancelled before it began"),
        None => begin(inputs, status),
    }
}

fn finish(
    inputs: &Inputs<'_>,
    mut status: DataMigrateStatus,
    phase: OperationPhase,
    reason: &str,
    message: &str,
) -> Plan {
    status.operation.end(phase, reason, message, inputs.now);
    if phase == OperationPhase::Complete {
        status.operation.progress.eta_seconds = None;
        status.operation.progress.bytes_per_second = status.operation.average_rate(inputs.now);
    }
    Plan { status, assignment: None, serving: None, cut_over: None, remove_finalizer: true }
}

fn wait(mut status: DataMigrateStatus, message: String) -> Plan {
    status.operation.wait(message);
    Plan { status, assignment: None, serving: None, cut_over: None, remove_finalizer: false }
}

/// Handles a migration that is not assigned yet.
fn begin(inputs: &Inputs<'_>, mut status: DataMigrateStatus) -> Plan {
    let fail = |status, reason: &str, message: String| finish(inputs, status, OperationPhase::Failed, reason, &message);
    if !inputs.operation.spec.dry_run && !dependency::check(&mut status.operation, inputs.dependency_state, inputs.now)
    {
        let remove_finalizer = status.operation.phase.is_final();
        return Plan { status, assignment: None, serving: None, cut_over: None, remove_finalizer };
    }
    if let Some(earlier) = inputs.earlier {
        return wait(status, format!("waits for {earlier}, which migrates the same dataset"));
    }
    let Some(dataset) = inputs.dataset else {
        return fail(status, "DatasetNotFound", "the dataset does not exist".to_owned());
    };
    let target_name = inputs.operation.target().unwrap_or_default();
    let outside = match external::place(inputs.operation, dataset) {
        Ok(outside) => outside,
        Err(why) => return fail(status, "NotWritable", why),
    };
    let Some(target) = outside.as_ref().or_else(|| inputs.storages.get(target_name)) else {
        return fail(status, "StorageNotFound", format!("there is no Storage {target_name}"));
    };
    let known = dataset.status.clone().unwrap_or_default();
    if known.observed_generation != dataset.metadata.generation || known.root.is_none() {
        let problem = known.conditions.iter().find(|c| c.kind == scanned::CONDITION && !c.message.is_empty());
        let why = problem.map_or(String::new(), |c| format!(": {}", c.message));
        return wait(status, format!("waiting until the dataset's sources are listed{why}"));
    }
    if let Some(why) = rescan::awaited_scan(&known, inputs.clusters).filter(|_| !inputs.operation.spec.dry_run) {
        return wait(status, why);
    }
    let there = known.homes.iter().find(|home| home.is_in(target) && known.is_current(home));
    if let Some(home) = there
        && !inputs.operation.spec.dry_run
    {
        return plan_without_copy(inputs, status, &known.homes, home);
    }
    let arrives = external::source(inputs.operation);
    // The size of an external source is unknown until it is read.
    let (bytes, files) = if arrives.is_some() { (0, 0) } else { (known.total_bytes, known.files) };
    let sources = arrives.map_or_else(|| route::sources(dataset, inputs.storages), |source| vec![source]);
    let route = match outside {
        None => route::choose(&sources, target, inputs.clusters),
        Some(_) => external::route(&sources, target, inputs.clusters),
    };
    let route = match route {
        Ok(route) => route,
        Err(none) if none.may_change => {
            return wait(status, format!("waiting for an agent: {}", none.reasons.join("; ")));
        }
        Err(none) => return fail(status, "NoRoute", none.reasons.join("; ")),
    };
    let available = target
        .spec
        .capacity_bytes
        .map(|capacity| capacity.saturating_sub(target.status.as_ref().map_or(0, |s| s.used_bytes)));
    if let Some(available) = available.filter(|available| *available < known.total_bytes) {
        let message =
            format!("Storage {target_name} has room for {available} bytes, but the dataset has {}", known.total_bytes);
        return fail(status, "NoSpace", message);
    }
    let Some(target_uri) = home_uri(inputs.operation, target) else {
        return fail(status, "Invalid", format!("{} cannot hold this dataset", target.spec.uri));
    };
    let mut plan = plan(&route, target, &target_uri, bytes, files);
    // Files without digests must be read to compute them, which rules out a server-side copy.
    let inside = route::server_side(&route.source, &route::storage_endpoint(target, target_uri.clone()));
    match inside.filter(|_| known.digested) {
        Some(true) => {
            plan.reasons.insert(0, format!("server-side copy, directed by {}", plan.executor));
            "server-side".clone_into(&mut plan.route);
        }
        Some(false) => {
            plan.reasons.push("if both ends use the same keys, the store performs the copy itself".to_owned())
        }
        None => {}
    }
    let forecast = bandwidth::forecast(inputs.links, inputs.clusters, &plan.from_cluster, &plan.to_cluster, bytes);
    (plan.seconds, plan.cost) = (forecast.seconds, forecast.cost);
    plan.reasons.extend(forecast.reasons);
    status.plan = Some(plan);
    status.operation.progress = Progress { bytes_total: bytes, files_total: files, ..Progress::default() };
    if inputs.operation.spec.dry_run {
        return finish(inputs, status, OperationPhase::Complete, "DryRun", "planned only: nothing was copied");
    }
    let cost = status.plan.as_ref().and_then(|plan| plan.cost).unwrap_or_default();
    if let Some(max) = inputs.operation.spec.max_cost.filter(|max| cost > *max) {
        return fail(status, OVER_BUDGET, format!("estimated cost {cost:.2} exceeds the limit of {max:.2}"));
    }
    if let Some(why) = closed(inputs, &status) {
        status.operation.set_queued(why);
        return Plan { status, assignment: None, serving: None, cut_over: None, remove_finalizer: false };
    }
    let work = MigrateWork {
        dataset: DatasetKey {
            namespace: dataset.metadata.namespace.clone(),
            name: dataset.metadata.name.clone(),
            uid: dataset.metadata.uid.clone(),
        },
        operation: inputs.operation.metadata.uid.clone(),
        root: route.source.root.clone(),
        relay: route.relay.clone(),
        sources: route.source.endpoints.clone(),
        shares_target: outside.is_some() && !target_uri.is_local(),
        target: route::storage_endpoint(target, target_uri),
        streams: inputs.operation.spec.parallelism.unwrap_or(DEFAULT_STREAMS),
        verify: inputs.operation.spec.verify,
        cancel: false,
    };
    status.operation.phase = OperationPhase::Executing;
    "Planning".clone_into(&mut status.operation.reason);
    status.operation.message = format!("{} by {}", route.name, route.executor);
    let serving = serving(inputs, &work, &route.executor);
    status.operation.started_time = Some(inputs.now);
    "Unfinished".clone_into(&mut status.operation.duration);
    Plan { status, assignment: Some((route.executor, work)), serving, cut_over: None, remove_finalizer: false }
}

/// The reason why the planned transfer cannot run now, if a Link on its path is outside its windows.
fn closed(inputs: &Inputs<'_>, status: &DataMigrateStatus) -> Option<String> {
    let plan = status.plan.as_ref()?;
    bandwidth::closed(inputs.links, inputs.clusters, &plan.from_cluster, &plan.to_cluster, inputs.now)
}

/// The relay's assignment for serving the sources of `work` to `executor`.
fn serving(inputs: &Inputs<'_>, work: &MigrateWork, executor: &str) -> Option<(String, ServeWork)> {
    let through = work.relay.as_ref().filter(|_| !work.cancel)?;
    let serve = ServeWork {
        dataset: work.dataset.clone(),
        operation: work.operation.clone(),
        peer: executor.to_owned(),
        peer_address: route::address(executor, inputs.clusters).to_owned(),
        sources: work.sources.clone(),
    };
    Some((through.cluster.clone(), serve))
}

/// The work with the current addresses and Secrets of its relay, sources and target.
fn refreshed(inputs: &Inputs<'_>, work: &MigrateWork) -> MigrateWork {
    let relay = |known: &Relay| Relay {
        cluster: known.cluster.clone(),
        address: route::address(&known.cluster, inputs.clusters).to_owned(),
    };
    let dataset = inputs.dataset.filter(|dataset| dataset.metadata.uid == work.dataset.uid);
    let dataset = dataset.filter(|_| external::source(inputs.operation).is_none());
    let sources = dataset.and_then(|dataset| route::refreshed_sources(&work.sources, dataset, inputs.storages));
    let storage = inputs.operation.target().and_then(|name| inputs.storages.get(name));
    MigrateWork {
        relay: work.relay.as_ref().map(relay),
        sources: sources.unwrap_or_else(|| work.sources.clone()),
        target: route::refreshed_target(&work.target, storage),
        ..work.clone()
    }
}

/// The target already has the version: a copy has nothing to do, and a move only retires the other homes.
fn plan_without_copy(inputs: &Inputs<'_>, mut status: DataMigrateStatus, homes: &[Home], home: &Home) -> Plan {
    status.root = Some(home.root.clone());
    let version = inputs.dataset.and_then(|d| d.status.as_ref()).map(|known| Version {
        root: home.root.clone(),
        totals: crate::report::Totals { files: known.files, directories: known.directories, bytes: known.total_bytes },
        digested: known.digested,
    });
    let mut next =
        finish(inputs, status, OperationPhase::Complete, "AlreadyThere", "the target already has this version");
    if inputs.operation.spec.mode == MigrateMode::Move {
        next.cut_over =
            version.map(|version| CutOver { homes: retire_others(inputs, homes, home), version: Some(version) });
    }
    next
}

/// The target URI. In a Storage it is unique to the operation, so that a partial copy is never mistaken for a home. An
/// external location is used as given.
fn home_uri(operation: &DataMigrate, target: &Storage) -> Option<Uri> {
    if operation.target().is_none() {
        return Uri::parse(&target.spec.uri).ok();
    }
    let (namespace, dataset) = operation.dataset()?;
    let own: String = operation.metadata.uid.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
    let base = Uri::parse(&target.spec.uri).ok()?;
    base.join(namespace).and_then(|u| u.join(dataset)).and_then(|u| u.join(&own)).ok()
}

fn plan(route: &Route, target: &Storage, to: &Uri, bytes: u64, files: u64) -> MigratePlan {
    let from: Vec<_> = route.source.endpoints.iter().map(|e| e.uri.to_string()).collect();
    MigratePlan {
        route: route.name.to_owned(),
        executor: route.executor.clone(),
        through: route.relay.as_ref().map(|relay| relay.cluster.clone()).unwrap_or_default(),
        from_uri: from.join(", "),
        from_cluster: route.source.cluster.clone().unwrap_or_default(),
        to_uri: to.to_string(),
        to_cluster: target.spec.cluster.clone(),
        bytes,
        files,
        seconds: None,
        cost: None,
        reasons: route.reasons.clone(),
    }
}

/// Handles a migration that is assigned.
fn running(inputs: &Inputs<'_>, mut status: DataMigrateStatus, cluster: &str, work: &MigrateWork, stop: bool) -> Plan {
    let work = &refreshed(inputs, work);
    let keep = |status: DataMigrateStatus, cancel: bool| {
        let work = MigrateWork { cancel, ..work.clone() };
        let serving = serving(inputs, &work, cluster);
        Plan { status, assignment: Some((cluster.to_owned(), work)), serving, cut_over: None, remove_finalizer: false }
    };
    status.operation.phase = OperationPhase::Executing;
    // The cluster was removed, so no more reports will arrive.
    if !inputs.clusters.contains_key(cluster) {
        let message = format!("cluster {cluster}, whose agent was running the operation, was removed");
        let phase = if stop { OperationPhase::Cancelled } else { OperationPhase::Failed };
        return finish(inputs, status, phase, "ClusterRemoved", &message);
    }
    if let Some(gone) = work.relay.as_ref().filter(|relay| !stop && !inputs.clusters.contains_key(&relay.cluster)) {
        // Unassigning unfinished work makes its agent remove what it wrote.
        let message = format!("cluster {}, through whose agent the sources were read, was removed", gone.cluster);
        return finish(inputs, status, OperationPhase::Failed, "ClusterRemoved", &message);
    }
    let Some(report) = inputs.report.filter(|report| !report.is_elsewhere(&work.target)) else {
        status.operation.message = format!("waiting for the agent of {cluster}");
        return keep(status, stop);
    };
    if report.progress != Progress::default() {
        status.operation.progress = report.progress.clone();
    }
    let problem = report.problem.as_ref();
    if let Some((phase, message)) = not_cleaned_up(work, problem, stop) {
        return finish(inputs, status, phase, Problem::NOT_CLEANED_UP, &message);
    }
    match report.phase {
        MigratePhase::Done if !stop && !work.cancel => match cut_over(inputs, status.clone(), work, report) {
            Ok(next) => next,
            Err((reason, message)) => {
                // The copy is complete but must not enter the catalog. The agent removes it before the operation fails.
                reason.clone_into(&mut status.operation.reason);
                status.operation.message = message;
                keep(status, true)
            }
        },
        MigratePhase::Discarded if stop => finish(
            inputs,
            status,
            OperationPhase::Cancelled,
            "Cancelled",
            "stopped, and its partial output was removed",
        ),
        MigratePhase::Discarded => {
            let (reason, message) = (status.operation.reason.clone(), status.operation.message.clone());
            finish(inputs, status, OperationPhase::Failed, &reason, &message)
        }
        MigratePhase::Failed if !stop && !work.cancel => {
            // Unassigning unfinished work makes its agent remove what it wrote.
            let (reason, message) =
                problem.map_or(("Internal", "the agent gave no reason"), |p| (p.reason.as_str(), p.message.as_str()));
            finish(inputs, status, OperationPhase::Failed, reason, message)
        }
        // Keep the failure reason until the copy is removed.
        _ if work.cancel && !stop => keep(status, true),
        phase => {
            phase_reason(phase, stop).clone_into(&mut status.operation.reason);
            let problem = inputs.not_served.filter(|_| !stop).or(problem);
            status.operation.message = problem.map_or_else(String::new, |p| format!("{}: {}", p.reason, p.message));
            keep(status, stop)
        }
    }
}

/// The phase and message that a copy ends with if its agent has given up removing it.
pub(crate) fn not_cleaned_up(
    work: &MigrateWork,
    problem: Option<&Problem>,
    stop: bool,
) -> Option<(OperationPhase, String)> {
    let why = &problem.filter(|problem| problem.reason == Problem::NOT_CLEANED_UP)?.message;
    let phase = if stop { OperationPhase::Cancelled } else { OperationPhase::Failed };
    Some((phase, format!("stopped, but its output may remain at {}: {why}", work.target.uri)))
}

/// Maps the agent's phase to a status reason.
pub(crate) const fn phase_reason(phase: MigratePhase, stop: bool) -> &'static str {
    match phase {
        _ if stop => "Cancelling",
        MigratePhase::Planning => "Planning",
        MigratePhase::Copying => "Copying",
        MigratePhase::Verifying => "Verifying",
        MigratePhase::Done | MigratePhase::Failed | MigratePhase::Discarded => "CuttingOver",
    }
}

/// Completes the migration and adds the new home, or returns the reason and message why it cannot.
fn cut_over(
    inputs: &Inputs<'_>,
    mut status: DataMigrateStatus,
    work: &MigrateWork,
    report: &MigrateReport,
) -> Result<Plan, (&'static str, String)> {
    let version = report.version.clone().ok_or_else(|| ("Internal", "the agent reported no version".to_owned()))?;
    let dataset = inputs
        .dataset
        .filter(|d| d.metadata.uid == work.dataset.uid)
        .ok_or_else(|| ("DatasetNotFound", "the dataset was deleted meanwhile".to_owned()))?;
    // A source that is a home was read at a known root: the copy must have the same one.
    if let Some(root) = work.root.as_ref().filter(|root| **root != version.root) {
        return Err(("Corrupt", format!("the copy has root {}, but its source has {root}", version.root)));
    }
    let totals = version.totals;
    let known = dataset.status.clone().unwrap_or_default();
    let is_superseded = match &work.root {
        Some(_) => known.root != work.root,
        None => route::refreshed_sources(&work.sources, dataset, inputs.storages).is_none(),
    };
    if totals.files == 0 && !is_superseded && rescan::expects_files(dataset) {
        return Err((Problem::SOURCE_EMPTY, UNEXPECTEDLY_EMPTY.to_owned()));
    }
    status.root = Some(version.root.clone());
    status.operation.progress = Progress {
        files_done: totals.files,
        files_total: totals.files,
        bytes_done: totals.bytes,
        bytes_total: totals.bytes,
        ..status.operation.progress
    };
    let mut message = "the copy is complete and verified".to_owned();
    if report.unchanged_bytes > 0 {
        let (unchanged, sent) = (report.unchanged_bytes, totals.bytes.saturating_sub(report.unchanged_bytes));
        message += &format!("; {} transferred, {} unchanged", human_bytes(sent), human_bytes(unchanged));
    }
    let complete = |status, message: &str| finish(inputs, status, OperationPhase::Complete, "Verified", message);
    let Some(target) = inputs.operation.target() else { return Ok(complete(status, &message)) };
    let storage = inputs
        .storages
        .get(target)
        .ok_or_else(|| ("StorageNotFound", format!("Storage {target} was deleted meanwhile")))?;
    let home = Home {
        storage: target.to_owned(),
        storage_uid: storage.metadata.uid.clone(),
        cluster: storage.spec.cluster.clone(),
        uri: work.target.uri.to_string(),
        root: version.root.clone(),
        bytes: version.totals.bytes,
        files: version.totals.files,
        state: HomeState::Ready,
        verified_time: inputs.now,
        operation: inputs.operation.metadata.uid.clone(),
    };
    let planned = status.plan.as_ref().map(|plan| &plan.to_cluster);
    if !home.is_in(storage) || planned.is_some_and(|cluster| *cluster != home.cluster) {
        return Err(("StorageNotFound", format!("Storage {target} was replaced meanwhile by one at another location")));
    }
    if is_superseded {
        message += "; the dataset has a newer version by now, which needs another migration";
    }
    let is_replaced = |old: &Home| {
        // A Storage holds one version, so an older home there is retired in either mode.
        let is_chosen = inputs.operation.spec.mode == MigrateMode::Move || old.storage == home.storage;
        let is_needed = is_superseded && (known.is_current(old) || totals.files == 0);
        is_chosen && !is_needed && !holds_source(old, dataset)
    };
    let mut homes: Vec<Home> =
        known.homes.iter().cloned().map(|old| if is_replaced(&old) { retire(old) } else { old }).collect();
    homes.retain(|h| h.uri != home.uri);
    for old in &homes {
        if old.state == HomeState::Removing {
            message += &format!("; the previous copy at {} is being removed", old.uri);
        } else if old.root != home.root && !is_superseded {
            message += &format!("; an older version stays in Storage {} at {}", old.storage, old.uri);
        }
    }
    homes.push(home);
    let mut next = complete(status, &message);
    next.cut_over = Some(CutOver { homes, version: (!is_superseded).then_some(version) });
    Ok(next)
}

fn retire(home: Home) -> Home {
    Home { state: HomeState::Removing, ..home }
}

fn retire_others(inputs: &Inputs<'_>, homes: &[Home], keep: &Home) -> Vec<Home> {
    let stays = |home: &Home| home.uri == keep.uri || inputs.dataset.is_some_and(|dataset| holds_source(home, dataset));
    homes.iter().map(|h| if stays(h) { h.clone() } else { retire(h.clone()) }).collect()
}

#[cfg(test)]
mod tests;
