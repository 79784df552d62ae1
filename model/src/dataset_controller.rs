//! ③⑧ The dataset controller: computes the scans, caches and removals that one dataset needs, and its status.
//!
//! A pure function of the dataset, related objects and agent reports, so a lost write is repaired by reconciling again.
//!
//! Invariants: one cluster at a time scans a source, and the next is tried only after the previous one found nothing; a
//! version is replaced only by one that a scan found; a home leaves the status only after its data is removed.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::problem::UNEXPECTEDLY_EMPTY;
use jiff::Timestamp;

pub use self::context::{Inputs, Plan, WorkById};
use self::context::{Limits, condition, key, report};
pub use self::mounts::paused_mount;
use crate::desired::{CacheWork, Endpoint, ExternalCache, RemoveWork, ScanWork, Work};
use crate::display::human_bytes;
use crate::engines::{Access, NATIVE};
use crate::kinds::cachelocation::CacheLocationSpec;
use crate::kinds::dataset::{annotations, scanned};
use crate::kinds::{
    CacheLocation, CacheLocationStatus, Cluster, ClusterState, Dataset, DatasetPhase, DatasetSpec, DatasetStatus, Home,
    HomeState,
};
use crate::meta::ConditionStatus;
use crate::report::{CachePhase, CacheReport, Problem, Report, ScanReport};
use crate::uri::Uri;
use crate::versions::{self, Found};
use crate::{registration, route};

mod context;
pub mod hold;
mod mountable;
mod mounts;
mod old_agents;
pub mod rescan;
mod runtimes;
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
    if let Some(ended) = next.status.cutover.take_if(|_| inputs.dataset.cutover().is_none()) {
        next.status.source_cluster = ended.previous_cluster;
    }
    next.status.write_hold.take_if(|hold| !inputs.active.contains(&hold.operation.as_str()));
    versions::start_history(&mut next.status, inputs.now);
    writes::record_change(inputs, &mut next.status);
    runtimes::plan(inputs, &mut next);
    scan(inputs, &mut next);
    homes(inputs, &mut next);
    caches(inputs, &mut next);
    mounts::plan(inputs, &mut next);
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
    let known = next.status.observed_generation == generation && next.status.root.is_some();
    if let Some(engine) = engine.as_ref().filter(|engine| !engine.ready) {
        if !known {
            let message = format!("waiting for {}: {}", engine.name, engine.message);
            condition(inputs, &mut next.status, scanned::CONDITION, ConditionStatus::False, "Waiting", &message);
        }
        return;
    }
    let allow_empty = writes::access(&dataset.spec.access_modes) != writes::WriteAccess::None;
    let work = Work::Scan(ScanWork {
        dataset: key(dataset),
        generation,
        request: request.clone(),
        sources: endpoints,
        allow_empty,
        current_root: next.status.root.clone().filter(|_| known && next.status.digested),
    });
    let (mut reported, mut waiting) = (Vec::new(), false);
    for cluster in engine.map_or_else(|| scanners(inputs), |engine| vec![engine.cluster]) {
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
                status.scanned_time = Some(inputs.now);
                let (reason, message) = (scanned::SOURCE_UNREADABLE, UNEXPECTEDLY_EMPTY);
                condition(inputs, status, scanned::CONDITION, ConditionStatus::False, reason, message);
                condition(inputs, status, rescan::AWAITING_FILES, ConditionStatus::True, "Empty", message);
                next.assignments.retain(|(_, w)| !matches!(w.0, Work::Scan(_)));
                return;
            }
            Some(ScanReport { found: Some(version), listed_as, skipped, files, top_mode, .. }) => {
                let status = &mut next.status;
                // If the sources are unchanged, keep the version and everything learned about it since.
                let same = known && [&status.scanned_root, &status.root].contains(&&Some(version.root.clone()));
                if !same {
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
                status.scanned_time = Some(inputs.now);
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
                    && next.status.source_cluster.is_none()
                    && !work.sources().iter().any(|source| source.uri.is_local());
                if problem.retrying && !may_be_elsewhere {
                    break;
                }
            }
            _ => {
                reported.push(format!("waits for {cluster}"));
                waiting = true;
                break;
            }
        }
    }
    let all_failed = !reported.is_empty() && !waiting;
    // Whoever asks for a scan waits for its result, and must not be shown the failure of an earlier one.
    let is_failure_outdated = is_unreadable(&next.status) && rescan::is_requested_by_user(dataset);
    if known && !all_failed && !is_failure_outdated {
        // The known version remains valid.
        return;
    }
    if all_failed {
        next.status.scans_answered = next.status.scans_requested;
        reported.extend(misspelt_options(&dataset.spec));
    }
    let reason = if all_failed { scanned::SOURCE_UNREADABLE } else { "Waiting" };
    let message = if reported.is_empty() {
        "waiting for a Ready cluster that can read the mounts".to_owned()
    } else {
        reported.join("; ")
    };
    condition(inputs, &mut next.status, scanned::CONDITION, ConditionStatus::False, reason, &message);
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
/// since the same path on another machine is different data. A registered dataset is scanned by the cluster that
/// registered it.
fn scanners(inputs: &Inputs<'_>) -> Vec<String> {
    let registered_by = registration::cluster_of(inputs.dataset).filter(|_| inputs.dataset.cutover().is_none());
    let registered_by = registered_by.map(|cluster| BTreeSet::from([cluster.to_owned()]));
    let owners =
        registered_by.unwrap_or_else(|| route::owners(&route::mount_endpoints(inputs.dataset), inputs.storages));
    let known = inputs.dataset.status.as_ref().and_then(|s| s.source_cluster.clone());
    let mut order: Vec<String> = known.into_iter().filter(|name| owners.is_empty() || owners.contains(name)).collect();
    if owners.is_empty() {
        order.extend(inputs.clusters.keys().cloned());
    } else {
        order.extend(owners);
    }
    let mut seen = BTreeSet::new();
    order.retain(|name| {
        let state = inputs.clusters.get(name).map(Cluster::state);
        matches!(state, Some(ClusterState::Ready | ClusterState::Suspect)) && seen.insert(name.clone())
    });
    old_agents::try_last(inputs, &mut order);
    order
}

/// Assigns the removal of retired homes to an agent that reaches them, then drops them from the status.
fn homes(inputs: &Inputs<'_>, next: &mut Plan) {
    crate::copies::reconcile(&mut next.status, inputs.storages, inputs.now);
    let is_scanning = next.assignments.iter().any(|(_, work)| matches!(work.0, Work::Scan(_)));
    crate::copies::decide_removal(inputs.dataset, &mut next.status, inputs.clusters, is_scanning, inputs.now);
    let mut kept: Vec<Home> = Vec::new();
    let mut stuck = Vec::new();
    for home in std::mem::take(&mut next.status.homes) {
        if home.state != HomeState::Removing {
            kept.push(home);
            continue;
        }
        let place = inputs.storages.get(&home.storage).zip(Uri::parse(&home.uri).ok());
        let Some((storage, uri)) = place else { continue };
        let work = Work::Remove(RemoveWork {
            dataset: key(inputs.dataset),
            target: route::storage_endpoint(storage, uri),
            mirror_root: home.mirror.then(|| home.root.clone()),
        });
        match report(inputs, &home.cluster, &work) {
            Some(Report::Remove(reported)) if reported.removed => {}
            reported => {
                if let Some(Report::Remove(reported)) = reported
                    && let Some(problem) = &reported.problem
                {
                    stuck.push(format!("{}: {}: {}", home.uri, problem.reason, problem.message));
                }
                next.assignments.insert((home.cluster.clone(), WorkById(work)));
                kept.push(home);
            }
        }
    }
    next.status.homes = kept;
    if stuck.is_empty() {
        next.status.conditions.retain(|c| c.kind != "HomesRemoved");
    } else {
        condition(inputs, &mut next.status, "HomesRemoved", ConditionStatus::False, "Retrying", &stuck.join("; "));
    }
}

/// What a cluster's cache should hold.
#[derive(Default)]
struct DesiredCache {
    /// An empty path is everything.
    paths: BTreeSet<String>,
    pinned: bool,
    /// A Placement requests it. Otherwise files are cached on demand, as a mount reads them.
    placed: bool,
    limits: Limits,
}

/// Plans a cache in every cluster that a Placement selected, that mounts the dataset, or whose own runtime serves it.
fn caches(inputs: &Inputs<'_>, next: &mut Plan) {
    let engines = next.status.engines.clone();
    let mut desired: BTreeMap<&str, DesiredCache> =
        engines.iter().map(|engine| (engine.cluster.as_str(), DesiredCache::default())).collect();
    // Writable mounts read directly from the source and need no cache.
    for mount in mountable::live(inputs).filter(|mount| !writes::wants_to_write(inputs, mount)) {
        desired.entry(&mount.spec.cluster).or_default();
    }
    if let Some(cluster) = registration::cluster_of(inputs.dataset)
        && !inputs.dataset.spec.runtimes.is_empty()
        && inputs.clusters.get(cluster).is_some_and(|known| known.state() != ClusterState::Leaving)
    {
        desired.entry(cluster).or_default().limits = Limits::of(&inputs.dataset.spec);
    }
    for (placement, decision) in inputs.placements {
        for cluster in &decision.clusters {
            let DesiredCache { paths, pinned, placed, .. } = desired.entry(cluster).or_default();
            *placed = true;
            // An empty list of paths means "all", which overrides every other list.
            if placement.spec.paths.is_empty() {
                paths.insert(String::new());
            }
            paths.extend(placement.spec.paths.iter().map(|p| p.trim_matches('/').to_owned()));
            *pinned |= placement.spec.pinned;
        }
    }
    let dataset = Dataset { status: Some(next.status.clone()), ..inputs.dataset.clone() };
    let sources = route::sources(&dataset, inputs.storages);
    for (cluster, DesiredCache { paths, pinned, placed, limits }) in desired {
        let mut location = CacheLocation::new(
            &dataset.metadata.namespace,
            &format!("{}.{cluster}", dataset.metadata.name),
            CacheLocationSpec { dataset: dataset.metadata.name.clone(), cluster: cluster.to_owned() },
        );
        let mut status =
            CacheLocationStatus { engine: NATIVE.to_owned(), phase: "Pending".to_owned(), ..Default::default() };
        let engine = runtimes::assigned(next, cluster);
        let source = match engine {
            Some((_, Access::Socket)) => Some((None, Vec::new(), false)),
            _ => route::nearest(&sources, cluster)
                .map(|source| (source.root.clone(), source.endpoints.clone(), source.is_mirror)),
        };
        match (next.status.root.clone(), source) {
            (None, _) => "waiting until the dataset's sources are listed".clone_into(&mut status.message),
            (Some(_), None) => {
                CachePhase::Failed.as_str().clone_into(&mut status.phase);
                "the cluster can reach neither the dataset's sources nor a copy in a Storage"
                    .clone_into(&mut status.message);
            }
            (Some(root), Some((source_root, sources, is_mirror))) => {
                let all = paths.contains("");
                let external = engine.filter(|(_, access)| *access != Access::Cached).map(|(work, _)| ExternalCache {
                    engine: work.engine.clone(),
                    workers: work.topology.clone().unwrap_or_default().workers,
                });
                // A placed dataset is cached in full on every node, and an external engine has its own limits.
                let Limits { replicas, worker_nodes, quota_bytes } =
                    if placed || external.is_some() { Limits::default() } else { limits };
                let writes::WriteTargets { endpoints: write_targets, read_only_paths } =
                    writes::volume_write_targets(inputs.dataset, &next.status, engine.map(|(work, _)| work));
                let hold = next.status.write_hold.as_ref().filter(|_| engine.is_none() && !write_targets.is_empty());
                let work = CacheWork {
                    dataset: key(&dataset),
                    sources_may_change: is_mirror || (next.status.digested && source_root.is_none()),
                    root: source_root.unwrap_or(root),
                    sources,
                    paths: if all { Vec::new() } else { paths.into_iter().collect() },
                    pinned,
                    on_demand: !placed,
                    own: registration::cluster_of(inputs.dataset) == Some(cluster),
                    adopted: !placed && registration::is_adopted(inputs.dataset, cluster),
                    replicas,
                    worker_nodes,
                    quota_bytes,
                    load_first: annotations::load_first(&dataset.metadata).filter(|_| external.is_none()),
                    external,
                    write_targets,
                    read_only_paths,
                    hold: hold.map(|hold| hold.id.clone()),
                };
                let (root, paths, digest) = (work.root.clone(), work.paths.clone(), work.paths_digest());
                let work = Work::Cache(work);
                if let Some(Report::Cache(reported)) = report(inputs, cluster, &work) {
                    status = cache_status(reported, inputs.now);
                    // The agent has not seen the new paths or the new version yet.
                    let is_other_version =
                        reported.phase == CachePhase::Ready && !reported.root.is_empty() && reported.root != root;
                    if is_other_version || reported.describes_other_paths(&digest) {
                        let phase = if placed { CachePhase::Filling } else { CachePhase::OnDemand };
                        phase.as_str().clone_into(&mut status.phase);
                    }
                }
                // A long list would be written again with each progress report.
                if status.phase != CachePhase::Filling.as_str() {
                    status.paths = paths;
                }
                next.assignments.insert((cluster.to_owned(), WorkById(work)));
            }
        }
        location.status = Some(status);
        next.cache_locations.push(location);
    }
}

/// Converts a cache report received at `now` to a CacheLocation status.
#[must_use]
pub fn cache_status(reported: &CacheReport, now: Timestamp) -> CacheLocationStatus {
    CacheLocationStatus {
        engine: if reported.engine.is_empty() { NATIVE.to_owned() } else { reported.engine.clone() },
        phase: reported.phase.as_str().to_owned(),
        paths: Vec::new(),
        cached_bytes: reported.cached_bytes,
        total_bytes: reported.total_bytes,
        cached_files: reported.cached_files,
        total_files: reported.total_files,
        cached_fraction: fraction(reported.cached_bytes, reported.total_bytes, reported.phase == CachePhase::Ready),
        nodes: reported.nodes.clone(),
        root: Some(reported.root.clone()).filter(|root| !root.is_empty()),
        message: reported.problem.as_ref().map_or_else(String::new, |p| format!("{}: {}", p.reason, p.message)),
        reported_time: Some(now),
    }
}

#[allow(clippy::cast_precision_loss, reason = "the fraction is for display only")]
fn fraction(part: u64, whole: u64, complete: bool) -> f64 {
    match whole {
        // A dataset of empty files is fully cached once its cache reports that.
        0 => f64::from(u8::from(complete)),
        _ => (part as f64 / whole as f64).min(1.0),
    }
}

fn summary(inputs: &Inputs<'_>, status: &mut DatasetStatus, locations: &[CacheLocation]) {
    if runtimes::holds_objects(status) {
        status.files = status.engines.iter().filter_map(|engine| engine.objects).sum();
        status.total_bytes = locations.iter().flat_map(|location| &location.status).map(|held| held.cached_bytes).sum();
    }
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
