//! ③⑧ The dataset controller: computes the scans, caches and removals that one dataset needs, and its status.
//!
//! A pure function of the dataset, related objects and agent reports, so a lost write is repaired by reconciling again.
//!
//! Invariants: one cluster at a time scans a source, and the next is tried only after the previous one found nothing; a
//! version is replaced only by one that a scan found; a home leaves the status only after its data is removed.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::backends::Backend;
use fluvial_base::problem::UNEXPECTEDLY_EMPTY;

pub use self::caches::cache_status;
use self::caches::fraction;
pub use self::context::{Inputs, JobInput, Plan, WorkById};
use self::context::{condition, key, report};
pub use self::mounts::paused_mount;
pub use self::removals::leaving;
pub(crate) use self::removals::removal_problem;
use crate::desired::{Endpoint, ScanWork, Work};
use crate::display::human_bytes;
use crate::guard::FolderCheck;
use crate::kinds::dataset::scanned;
use crate::kinds::{
    CacheLocation, CacheLocationStatus, Cluster, ClusterState, Dataset, DatasetPhase, DatasetSpec, DatasetStatus,
};
use crate::lending::{self, Access};
use crate::meta::ConditionStatus;
use crate::report::{CachePhase, Problem, Report, ScanReport};
use crate::versions::{self, Found};
use crate::{availability, copies, folders, registration, route};

mod areas;
mod caches;
mod candidates;
pub(crate) mod changes;
mod context;
pub mod descriptions;
mod eligible;
pub(crate) mod first_sync;
mod granted;
pub mod hold;
mod identities;
mod mountable;
mod mounts;
mod old_agents;
mod ownership;
mod pins;
mod removals;
pub mod rescan;
mod runtimes;
mod watches;
pub mod writes;

/// The key in `status.operationRef` for the unfinished migrations, whose names are joined by commas.
const MIGRATIONS: &str = "DataMigrate";
/// The key for the DataMigrates that work in place. They may go on for ever, so they leave the phase alone.
const SYNCS: &str = "Sync";

/// Decides what the dataset needs.
#[must_use]
pub fn plan(inputs: &Inputs<'_>) -> Plan {
    let mut next = Plan {
        status: inputs.dataset.status.clone().unwrap_or_default(),
        assignments: BTreeSet::new(),
        cache_locations: Vec::new(),
        mounts: BTreeMap::new(),
    };
    if inputs.dataset.metadata.deletion_timestamp.is_some() {
        return next;
    }
    if inputs.dataset.cutover().is_none() {
        crate::cutover::end(&mut next.status);
    }
    next.status.write_hold.take_if(|hold| !inputs.active.contains(&hold.operation.as_str()));
    next.status.first_sync.take_if(|sync| !inputs.active.contains(&sync.as_str()));
    versions::start_history(&mut next.status, inputs.now);
    writes::record_change(inputs, &mut next.status);
    runtimes::plan(inputs, &mut next);
    folders::reconcile(inputs.dataset, &mut next.status);
    watches::read_queues(inputs, &mut next, |sources| scanners(inputs, sources).ok()?.into_iter().next());
    scan(inputs, &mut next);
    copies::reconcile(&mut next.status, inputs.storages, inputs.now);
    availability::reconcile(inputs.dataset, &mut next.status, inputs.storages, inputs.clusters, inputs.now);
    ownership::plan(inputs, &mut next);
    removals::decide(inputs, &mut next);
    areas::plan(inputs, &mut next);
    removals::carry_out(inputs, &mut next);
    descriptions::plan(inputs, &mut next);
    let pins = pins::resolve(inputs, &mut next);
    caches::plan(inputs, &pins, &mut next);
    mounts::plan(inputs, &pins, &mut next);
    watches::plan(inputs, &mut next);
    identities::explain(inputs, &mut next);
    granted::enforce(inputs, &mut next);
    hold::confirm(inputs, &mut next);
    old_agents::explain(inputs, &mut next);
    versions::retention::apply(&inputs.dataset.metadata, &mut next.status, inputs.now);
    summary(inputs, &mut next.status, &next.cache_locations);
    next
}

/// Lists the sources if that has not been done for this generation of the spec, or if a rescan is requested or due.
fn scan(inputs: &Inputs<'_>, next: &mut Plan) {
    let dataset = inputs.dataset;
    let generation = dataset.metadata.generation;
    // A dataset of objects has an empty version, so that it can be mounted and placed like any other.
    let holds_objects = runtimes::holds_objects(&next.status);
    let engine = next.status.engines.iter().find(|engine| engine.source || holds_objects).cloned();
    if let Some(unsupported) = dataset.spec.unsupported_mount().filter(|_| engine.is_none()) {
        let message = format!("{unsupported}; or create a runtime whose engine mounts it");
        condition(inputs, &mut next.status, scanned::CONDITION, ConditionStatus::False, scanned::UNSUPPORTED, &message);
        return;
    }
    let endpoints =
        if engine.is_some() && !holds_objects { vec![Endpoint::engine()] } else { route::mount_endpoints(dataset) };
    if endpoints.is_empty() && !holds_objects {
        next.status.observed_generation = generation;
        condition(
            inputs,
            &mut next.status,
            scanned::CONDITION,
            ConditionStatus::False,
            scanned::NO_MOUNTS,
            "the dataset has no mounts",
        );
        return;
    }
    let Some(request) = rescan::request(dataset, inputs.now) else { return };
    rescan::begin(&mut next.status);
    let changes = rescan::partial(dataset, &next.status, inputs.now).filter(|_| engine.is_none());
    // The report of a partial scan must not answer a full one that becomes due meanwhile.
    let request = if changes.is_some() { request + "/partial" } else { request };
    let full_scan_time = changes.as_ref().and(next.status.full_scan_time.or(next.status.scanned_time));
    let known = next.status.observed_generation == generation && next.status.root.is_some();
    if let Some(engine) = engine.as_ref().filter(|engine| !engine.ready) {
        if !known {
            let message = format!("waiting for {}: {}", engine.name, engine.message);
            condition(inputs, &mut next.status, scanned::CONDITION, ConditionStatus::False, "Waiting", &message);
        }
        return;
    }
    let allow_empty = writes::access(&dataset.spec.access_modes) != writes::WriteAccess::None;
    let scan = ScanWork {
        dataset: key(dataset),
        generation,
        request: request.clone(),
        sources: endpoints,
        allow_empty,
        current_root: next.status.root.clone().filter(|_| known && next.status.digested),
        changes,
        leaves_objects: first_sync::leaves_objects(inputs, &next.status),
        folders: FolderCheck::default(),
    };
    let (mut reported, mut waiting) = (Vec::new(), false);
    let scanners = engine.map_or_else(|| scanners(inputs, &scan.sources), |engine| Ok(vec![engine.cluster]));
    for cluster in scanners.map_err(|why| reported.push(why)).unwrap_or_default() {
        let accepts_move = rescan::is_requested_by_user(dataset);
        let check = FolderCheck { accepts_move, ..folders::check(dataset, &cluster, inputs.clusters) };
        let work = Work::Scan(ScanWork { folders: check, ..scan.clone() });
        next.assignments.insert((cluster.clone(), WorkById(work.clone())));
        let current = match report(inputs, &cluster, &work) {
            Some(Report::Scan(scan)) if scan.generation == generation && scan.request == request => Some(scan),
            _ => None,
        };
        match current {
            Some(ScanReport { found: Some(version), .. })
                if version.totals.files == 0
                    && rescan::expects_files(dataset)
                    && !rescan::is_requested_by_user(dataset) =>
            {
                let status = &mut next.status;
                rescan::end(status);
                status.rescan_handled = rescan::requested(dataset);
                (status.scanned_time, status.full_scan_time) = (Some(inputs.now), full_scan_time);
                let (reason, message) = (scanned::SOURCE_UNREADABLE, UNEXPECTEDLY_EMPTY);
                condition(inputs, status, scanned::CONDITION, ConditionStatus::False, reason, message);
                condition(inputs, status, rescan::AWAITING_FILES, ConditionStatus::True, "Empty", message);
                next.assignments.retain(|(_, w)| !matches!(w.0, Work::Scan(_)));
                return;
            }
            Some(ScanReport {
                found: Some(version),
                listed_as,
                has_rewrites,
                skipped,
                files,
                top_mode,
                folders,
                ..
            }) => {
                let status = &mut next.status;
                // If the sources are unchanged, keep the version and everything learned about it since.
                let same = known && [&status.scanned_root, &status.root].contains(&&Some(version.root.clone()));
                if !same {
                    if *has_rewrites {
                        versions::record_rewrite(status);
                    }
                    let (listed_as, cause) = (listed_as.as_deref(), rescan::cause(dataset));
                    versions::make_current(status, &Found { manifest: version, listed_as, cause, time: inputs.now });
                }
                status.observed_generation = generation;
                status.scanned_root = Some(version.root.clone());
                status.top_mode = *top_mode;
                status.report.clone_from(files);
                status.rescan_handled = rescan::requested(dataset);
                rescan::end(status);
                status.source_cluster = Some(cluster.clone());
                folders::record(dataset, status, &cluster, folders);
                // A sync that has begun meanwhile has the newer listing.
                let listed_time = rescan::reading_metadata_since(dataset).unwrap_or(inputs.now);
                (status.scanned_time, status.full_scan_time) = (Some(listed_time), full_scan_time);
                let has_appeared = !known && is_unreadable(status);
                let separator = if skipped.is_empty() { "" } else { "; " };
                let message = format!("listed by {cluster}{separator}{skipped}");
                condition(inputs, status, scanned::CONDITION, ConditionStatus::True, "Listed", &message);
                await_files(inputs, status, has_appeared, !same);
                // The scan succeeded, so unassign it everywhere.
                next.assignments.retain(|(_, w)| !matches!(w.0, Work::Scan(_)));
                return;
            }
            Some(ScanReport { problem: Some(problem), .. }) => {
                reported.push(format!("{cluster}: {}: {}", problem.reason, problem.message));
                // A server may be reachable from some clusters only.
                let may_be_elsewhere = problem.reason == Problem::UNREACHABLE
                    && next.status.source_cluster.as_ref().is_none_or(|last| {
                        *last != cluster && (eligible::is_avoided(inputs, last) || !inputs.scope().may_choose(last))
                    })
                    && !work.sources().iter().any(|source| source.uri.is_local());
                if problem.retrying && !may_be_elsewhere {
                    break;
                }
            }
            Some(report @ ScanReport { listed: Some(totals), .. }) if next.status.root.is_none() => {
                return first_sync::record_listing(inputs, &mut next.status, cluster, (*totals, report));
            }
            _ => {
                reported.push(format!("waits for {cluster}"));
                waiting = true;
                break;
            }
        }
    }
    let all_failed = !reported.is_empty() && !waiting;
    let absent = folders::clusters(dataset, inputs.clusters, &BTreeSet::new()).filter(|_| reported.is_empty());
    let absent = absent.and_then(|clusters| clusters.into_iter().next());
    // Whoever asks for a scan waits for its result, and must see what for, and not the failure of an earlier one.
    let is_failure_outdated =
        (is_unreadable(&next.status) || absent.is_some()) && rescan::is_requested_by_user(dataset);
    reported.extend(absent.map(|cluster| format!("waiting for cluster {cluster}, which has the dataset's folder")));
    if known && !all_failed && !is_failure_outdated {
        // The known version remains valid.
        return;
    }
    if all_failed {
        next.status.scans_answered = next.status.scans_requested;
        let is_denied = reported.iter().any(|line| line.contains(": AccessDenied: "));
        reported.extend(missing_credentials(dataset).filter(|_| is_denied));
        reported.extend(misspelt_options(&dataset.spec));
    }
    let reason = if all_failed { scanned::SOURCE_UNREADABLE } else { "Waiting" };
    let message = if reported.is_empty() {
        let is_any_avoided = inputs.clusters.keys().any(|name| eligible::is_avoided(inputs, name));
        let remark = if is_any_avoided { " and is neither tainted nor drained" } else { "" };
        format!("waiting for a Ready cluster that can read the mounts{remark}")
    } else {
        reported.join("; ")
    };
    condition(inputs, &mut next.status, scanned::CONDITION, ConditionStatus::False, reason, &message);
}

/// Advice if a bucket is read anonymously.
fn missing_credentials(dataset: &Dataset) -> Option<String> {
    let (_, uri) = dataset.readable_sources().into_iter().find(|(source, uri)| {
        uri.backend().is_some_and(Backend::takes_agent_credentials)
            && source.encrypt_options.is_empty()
            && !source.options.contains_key(fluvial_kinds::lending::OPTION)
    })?;
    Some(format!(
        "no credentials were given for {uri}: use those of the agent's machine with --option credentials=agent, or give \
         keys with --secret-option KEY=VALUE"
    ))
}

/// Likely causes of a failed scan. Users of a member cluster never see the warnings of the hub's API.
fn misspelt_options(spec: &DatasetSpec) -> BTreeSet<String> {
    let plain = spec.mounts.iter().flat_map(|mount| mount.options.keys()).chain(spec.shared_options.keys());
    let secret = spec.mounts.iter().flat_map(|mount| &mount.encrypt_options).chain(&spec.shared_encrypt_options);
    plain.chain(secret.map(|option| &option.name)).map(String::as_str).filter_map(crate::dialect::misspelling).collect()
}

/// Sources that were empty or missing are polled until they have files and two scans agree: the first scan that finds any is
/// likely to see only a part of an upload.
fn await_files(inputs: &Inputs<'_>, status: &mut DatasetStatus, has_appeared: bool, has_changed: bool) {
    let (reason, message) = if status.files == 0 && !runtimes::holds_objects(status) {
        ("Empty", "the sources have no files yet and are scanned periodically")
    } else if has_appeared || (has_changed && rescan::awaiting_files_since(status).is_some()) {
        ("Filling", "files have appeared; the sources are scanned until they stop changing")
    } else {
        status.conditions.retain(|condition| condition.kind != rescan::AWAITING_FILES);
        return;
    };
    condition(inputs, status, rescan::AWAITING_FILES, ConditionStatus::True, reason, message);
}

fn is_unreadable(status: &DatasetStatus) -> bool {
    status.conditions.iter().any(|c| c.kind == scanned::CONDITION && c.reason == scanned::SOURCE_UNREADABLE)
}

/// The clusters that may be able to scan the mounts, most likely first. Only a Storage's own cluster scans files in it,
/// since the same path on another machine is different data, and a folder that has been listed stays where it is. A
/// registered dataset is scanned by the cluster that registered it.
///
/// # Errors
/// If none is granted, the sources need an identity that none of them lends, or their cluster was removed.
fn scanners(inputs: &Inputs<'_>, sources: &[Endpoint]) -> Result<Vec<String>, String> {
    let registered_by = registration::cluster_of(inputs.dataset).filter(|_| inputs.dataset.cutover().is_none());
    let registered_by = registered_by.map(|cluster| BTreeSet::from([cluster.to_owned()]));
    let known = inputs.dataset.status.as_ref().and_then(|s| s.source_cluster.clone());
    let is_cut_over_to_folder = inputs.dataset.cutover().is_some() && sources.iter().any(|it| it.uri.is_folder());
    let owners = route::owners(sources, inputs.storages);
    let bound = folders::clusters(inputs.dataset, inputs.clusters, &owners).filter(|_| registered_by.is_none());
    let bound = bound.or_else(|| known.clone().filter(|_| is_cut_over_to_folder).map(|cluster| vec![cluster]));
    if let Some(gone) = bound.as_ref().filter(|names| !names.iter().any(|name| inputs.clusters.contains_key(name))) {
        return Err(format!(
            "the folder is in cluster {}, which does not exist; if another has the same files, name it with `fluvial dataset \
             set-source --cluster`",
            gone.join(", ")
        ));
    }
    let mut order = bound.unwrap_or_else(|| {
        let owners = registered_by.unwrap_or(owners);
        let known = known.into_iter().filter(|name| owners.is_empty() || owners.contains(name));
        let others = if owners.is_empty() { inputs.clusters.keys().cloned().collect() } else { owners.clone() };
        known.chain(others).collect()
    });
    eligible::keep_granted(inputs, sources, &mut order)?;
    let refusal = |name: &String| lending::refusal(inputs.clusters, name, sources, Access::Read);
    let first_refusal = order.first().and_then(refusal);
    order.retain(|name| refusal(name).is_none());
    if let Some(why) = first_refusal.filter(|_| order.is_empty()) {
        return Err(format!("{}: {why}", lending::NOT_LENT));
    }
    eligible::avoid_tainted(inputs, sources, &mut order);
    let mut seen = BTreeSet::new();
    order.retain(|name| {
        let state = inputs.clusters.get(name).map(Cluster::state);
        matches!(state, Some(ClusterState::Ready | ClusterState::Suspect)) && seen.insert(name.clone())
    });
    old_agents::try_last(inputs, &mut order);
    Ok(order)
}

fn summary(inputs: &Inputs<'_>, status: &mut DatasetStatus, locations: &[CacheLocation]) {
    if runtimes::holds_objects(status) {
        status.files = status.engines.iter().filter_map(|engine| engine.objects).sum();
        status.total_bytes = locations.iter().flat_map(|location| &location.status).map(|held| held.cached_bytes).sum();
    }
    status.source_sites = crate::sites::of_sources(inputs.dataset, inputs.storages, inputs.clusters);
    status.operation_ref.clear();
    for (key, names) in [(MIGRATIONS, inputs.migrations), (SYNCS, inputs.syncs)] {
        if !names.is_empty() {
            status.operation_ref.insert(key.to_owned(), names.join(","));
        }
    }
    derive_phase_and_sizes(status, inputs.dataset.metadata.generation);
    status.cache_states = cache_states(locations.iter().filter_map(|location| location.status.as_ref()));
    if runtimes::holds_objects(status) {
        status.cache_states.remove("cachedPercentage");
    }
}

/// Removes a finished migration from the status, so that its result and the dataset's phase change together.
pub fn record_migration_end(status: &mut DatasetStatus, migration: &str, generation: i64) {
    status.operation_ref.retain(|_, names| {
        *names = names.split(',').filter(|name| *name != migration).collect::<Vec<_>>().join(",");
        !names.is_empty()
    });
    derive_phase_and_sizes(status, generation);
}

/// Sets the fields that follow from the rest of the status. Whoever records a version calls it, so that no reader sees
/// the version without them.
pub(crate) fn derive_phase_and_sizes(status: &mut DatasetStatus, generation: i64) {
    let is_down = status.engines.first().is_some_and(|engine| engine.ready_workers == 0);
    status.phase = match status.root {
        _ if status.operation_ref.contains_key(MIGRATIONS) => DatasetPhase::DataMigrating,
        Some(_) if !is_down && status.observed_generation == generation => DatasetPhase::Bound,
        _ if is_unreadable(status) => DatasetPhase::Failed,
        _ => DatasetPhase::NotBound,
    };
    derive_size_texts(status);
}

/// Sets Fluid's `ufsTotal` and `fileNum` from the numeric totals.
pub fn derive_size_texts(status: &mut DatasetStatus) {
    let known = status.root.is_some();
    status.ufs_total = if known { human_bytes(status.total_bytes) } else { "[Calculating]".to_owned() };
    status.file_num = if known { status.files.to_string() } else { "[Calculating]".to_owned() };
}

/// The totals of all caches in Fluid's `cacheStates` format; empty if there are no caches.
pub fn cache_states<'a>(held: impl Iterator<Item = &'a CacheLocationStatus>) -> BTreeMap<String, String> {
    let held: Vec<_> = held.collect();
    if held.is_empty() {
        return BTreeMap::new();
    }
    let cached: u64 = held.iter().map(|s| s.cached_bytes).sum();
    let total: u64 = held.iter().map(|s| s.total_bytes).sum();
    let capacity: u64 = held.iter().flat_map(|s| &s.nodes).flat_map(|n| &n.media).map(|m| m.capacity_bytes).sum();
    let complete = held.iter().all(|s| CachePhase::parse(&s.phase) == Some(CachePhase::Ready));
    let percentage = format!("{:.1}%", fraction(cached, total, complete) * 100.0);
    let states =
        [("cached", human_bytes(cached)), ("cacheCapacity", human_bytes(capacity)), ("cachedPercentage", percentage)];
    states.into_iter().map(|(name, text)| (name.to_owned(), text)).collect()
}

#[cfg(test)]
mod tests;
