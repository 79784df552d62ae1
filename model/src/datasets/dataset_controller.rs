//! ③⑧ The dataset controller: computes the scans, caches and removals that one dataset needs, and its status.
//!
//! A pure function of the dataset, related objects and agent reports, so a lost write is repaired by reconciling again.
//!
//! Invariants: one cluster at a time scans a source, and the next is tried only after the previous one found nothing; a
//! version is replaced only by one that a scan found; a copy leaves the status only after its data is removed.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::CachePhase;
use fluvial_kinds::display::fluid_bytes;
use fluvial_kinds::kinds::data::dataset::{DatasetPhase, DatasetStatus};
use fluvial_kinds::kinds::fleet::cachelocation::{CacheLocation, CacheLocationStatus};

pub use self::caching::caches::cache_status;
use self::caching::caches::fraction;
pub use self::caching::mounts::paused_mount;
pub use self::context::{Inputs, JobInput, Plan, WorkById};
pub use self::copies::removals::leaving;
pub(crate) use self::copies::removals::removal_problem;
use crate::copies::records;
use crate::copies::versions::{self};
use crate::routing::availability;
use crate::tenancy::folders;

pub mod caching;
pub(crate) mod changes;
mod context;
pub mod copies;
mod granted;
pub mod hold;
mod identities;
pub mod rescan;
pub(crate) mod scanning;

/// The key in `status.operationRef` for the unfinished migrations, whose names are joined by commas.
const MIGRATIONS: &str = "DataMigrate";
/// The key in `status.operationRef` for syncs and other DataMigrates that work in place. They may run for ever, so they
/// do not affect the dataset's phase.
const SYNCS: &str = "Sync";

/// Computes the dataset's next status and its assignments.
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
    // Each step reads what the earlier ones have written to `next`. First, drop state that has ended, and record what
    // mounts and readers have reported.
    if inputs.dataset.cutover().is_none() {
        crate::copies::cutover::end(&mut next.status);
    }
    next.status.write_hold.take_if(|hold| !inputs.active.contains(&hold.operation.as_str()));
    next.status.first_sync.take_if(|sync| !scanning::first_sync::is_under_way(inputs, sync));
    // A stored status may have this condition, which no step maintains.
    next.status.conditions.retain(|condition| condition.kind != "AgentsCompatible");
    rescan::forget_future_times(&mut next.status, inputs.now);
    versions::start_history(&mut next.status, inputs.now);
    caching::writes::record_change(inputs, &mut next.status);
    scanning::reader_requests::record(inputs, &mut next.status);
    // Engines come before the scan, because a change of engine makes the sources be listed again.
    caching::runtimes::plan(inputs, &mut next);
    folders::reconcile(inputs.dataset, &mut next.status);
    scanning::watches::read_queues(inputs, &mut next);
    scanning::scan::plan(inputs, &mut next);
    versions::reported_writes::record_scanned(&mut next.status);
    versions::reported_writes::correct_own_inputs(&mut next.status, &inputs.dataset.metadata);
    // Plan the copies: their state, their owners, their removal and their descriptions.
    records::reconcile(&mut next.status, inputs.storages, inputs.now);
    availability::reconcile(inputs.dataset, &mut next.status, inputs.storages, inputs.clusters, inputs.now);
    copies::ownership::plan(inputs, &mut next);
    copies::removals::decide(inputs, &mut next);
    copies::areas::plan(inputs, &mut next);
    copies::removals::carry_out(inputs, &mut next);
    copies::descriptions::plan(inputs, &mut next);
    scanning::contents::plan(inputs, &mut next);
    // Plan the caches and mounts. They depend on the pins (the specific versions that users ask for), and the pins
    // depend on the routes (where each cluster reads from).
    let routes = caching::routes::Routes::new(inputs, &next);
    caching::complete_caches::find_last_copies(inputs, &routes, &mut next);
    caching::complete_caches::confirm_sources(inputs, &routes, &mut next);
    let pins = caching::pins::resolve(inputs, &routes, &mut next);
    caching::caches::plan(inputs, &routes, &pins, &mut next);
    caching::mounts::plan(inputs, &routes, &pins, &mut next);
    scanning::watches::plan(inputs, &mut next);
    caching::placed_claims::explain(inputs, &mut next);
    identities::explain(inputs, &mut next);
    // No step after this one may add an assignment, because it would escape the check of the grants.
    granted::enforce(inputs, &mut next);
    caching::complete_caches::record(inputs, &routes, &mut next);
    hold::confirm(inputs, &mut next);
    // Old versions are dropped only now, after the pins have marked those that are in use.
    versions::retention::apply(&inputs.dataset.metadata, &mut next.status, inputs.deletion_time);
    fill_derived_fields(inputs, &mut next.status, &next.cache_locations);
    next
}

/// Fills in the derived fields of the status: the sites of the sources, the unfinished operations, the phase, the sizes
/// and the cache totals.
fn fill_derived_fields(inputs: &Inputs<'_>, status: &mut DatasetStatus, locations: &[CacheLocation]) {
    // An engine that holds objects itself has no sources to scan, so the totals come from its reports.
    if caching::runtimes::holds_objects(status) {
        status.files = status.engines.iter().filter_map(|engine| engine.objects).sum();
        status.total_bytes =
            locations.iter().flat_map(|location| &location.status).map(|cache| cache.cached_bytes).sum();
    }
    status.source_sites = crate::routing::sites::of_sources(inputs.dataset, inputs.storages, inputs.clusters);
    let source_cluster = status.source_cluster.as_deref().unwrap_or_default();
    status.source_storage =
        crate::routing::sites::storage_of_sources(inputs.dataset, source_cluster, inputs.storages, inputs.clusters)
            .unwrap_or_default();
    status.operation_ref.clear();
    for (key, names) in [(MIGRATIONS, inputs.migrations), (SYNCS, inputs.syncs)] {
        if !names.is_empty() {
            status.operation_ref.insert(key.to_owned(), names.join(","));
        }
    }
    derive_phase_and_sizes(status, inputs.dataset.metadata.generation);
    status.cache_states = cache_states(locations.iter().filter_map(|location| location.status.as_ref()));
    if caching::runtimes::holds_objects(status) {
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

/// Derives the phase and the size texts from the rest of the status. Code that records a version must call this
/// function, so that no reader sees the version with an outdated phase or size.
pub(crate) fn derive_phase_and_sizes(status: &mut DatasetStatus, generation: i64) {
    let is_engine_down = status.engines.first().is_some_and(|engine| engine.ready_workers == 0);
    let has_current_version = status.root.is_some() && status.observed_generation == generation;
    status.phase = if status.operation_ref.contains_key(MIGRATIONS) {
        DatasetPhase::DataMigrating
    } else if has_current_version && !is_engine_down {
        DatasetPhase::Bound
    } else if rescan::failure(status).is_some() {
        DatasetPhase::Failed
    } else {
        DatasetPhase::NotBound
    };
    derive_size_texts(status);
}

/// Sets Fluid's `ufsTotal` and `fileNum` from the numeric totals.
pub fn derive_size_texts(status: &mut DatasetStatus) {
    let has_version = status.root.is_some();
    status.ufs_total = if has_version { fluid_bytes(status.total_bytes) } else { "[Calculating]".to_owned() };
    status.file_num = if has_version { status.files.to_string() } else { "[Calculating]".to_owned() };
}

/// The totals of all caches in Fluid's `cacheStates` format; empty if there are no caches.
pub fn cache_states<'a>(caches: impl Iterator<Item = &'a CacheLocationStatus>) -> BTreeMap<String, String> {
    let caches: Vec<_> = caches.collect();
    if caches.is_empty() {
        return BTreeMap::new();
    }
    let cached: u64 = caches.iter().map(|cache| cache.cached_bytes).sum();
    let total: u64 = caches.iter().map(|cache| cache.total_bytes).sum();
    let capacity: u64 = caches
        .iter()
        .flat_map(|cache| &cache.nodes)
        .flat_map(|node| &node.media)
        .map(|medium| medium.capacity_bytes)
        .sum();
    let complete = caches.iter().all(|cache| CachePhase::parse(&cache.phase) == Some(CachePhase::Ready));
    let percentage = format!("{:.1}%", fraction(cached, total, complete) * 100.0);
    let states =
        [("cached", fluid_bytes(cached)), ("cacheCapacity", fluid_bytes(capacity)), ("cachedPercentage", percentage)];
    let mut opens = fluvial_base::cache::CacheOpens::default();
    for cache in &caches {
        opens += cache.opens;
    }
    let hit_ratio = opens.hit_percent().map(|percent| ("cacheHitRatio", format!("{percent}%")));
    states.into_iter().chain(hit_ratio).map(|(name, text)| (name.to_owned(), text)).collect()
}

#[cfg(test)]
mod tests;
