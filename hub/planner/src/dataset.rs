//! ③⑧ Reconciles datasets: their scans, caches and removals, their status, and their CacheLocations.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_base::store::KeyValue;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountStatus};
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::Condition;
use fluvial_kinds::resource::Resource;
use fluvial_model::caching::placement::Decision;
use fluvial_model::copies::overlaps::Registry;
use fluvial_model::datasets::dataset_controller::{self, Inputs, JobInput, Plan};
use fluvial_model::engines;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::StoredReport;
use fluvial_model::tenancy::lending;
use fluvial_raft::store::PAGE_BYTES;
use futures::stream::StreamExt as _;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::apply::Change;
use super::context::PlannerContext;
use super::event::{self, Notice};
use super::failures::Failures;
use super::informer::{DatasetName, InformerCache, NamespacedName, QueueItem, Revisioned};
use super::{gather, protection, quotas, registry};

/// Maximum CacheLocations written before yielding to other changes.
const LOCATION_BATCH: usize = 1000;
/// The number of datasets that are planned and written concurrently, sharing the store's group commits. Each dataset
/// may have ten thousand assignments.
const CONCURRENCY: usize = 32;

/// The result of reconciling a dataset.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Outcome {
    /// The dataset's status was written, so the dataset's next watch event comes from the planner's own write.
    pub(super) was_written: bool,
    /// The dataset has more CacheLocations to write once the informer cache has caught up.
    pub(super) is_unfinished: bool,
}

/// Reconciles the named datasets concurrently, reading them from the store in batches of limited size. Returns the
/// outcome of each that succeeded.
///
/// A dataset that fails permanently is reported to `failures`. Any other error ends the call.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &InformerCache,
    failures: &mut Failures,
    mut names: Vec<DatasetName>,
) -> Result<Vec<(DatasetName, Outcome)>, ObjectError> {
    names.sort_unstable();
    let keys: Vec<String> = names.iter().map(DatasetName::key).collect();
    let prefix = Dataset::INFO.prefix();
    let mut successes = Vec::new();
    let mut permanent_errors = Vec::new();
    let mut start = 0;
    while start < keys.len() {
        let (mut stored_datasets, batch_size) =
            gather::read_up_to(&context.objects, &prefix, &keys[start..], PAGE_BYTES).await?;
        let batch = names.iter().zip(&keys).skip(start).take(batch_size);
        let plans: Vec<_> =
            batch.map(|(name, key)| reconcile_one(context, informer, name, stored_datasets.remove(key))).collect();
        let mut outcomes = futures::stream::iter(plans).buffer_unordered(CONCURRENCY);
        while let Some((name, outcome)) = outcomes.next().await {
            match outcome {
                Ok(outcome) => successes.push((name.clone(), outcome)),
                Err(error) if error.is_permanent() => permanent_errors.push((name.clone(), error)),
                Err(error) => return Err(error),
            }
        }
        start += batch_size;
    }
    for (name, error) in permanent_errors {
        failures.isolate(context, QueueItem::Dataset(name), Err(error)).await?;
    }
    Ok(successes)
}

/// Plans a dataset from its `stored` value, or cleans up after it if that is `None`. Returns the name with the outcome,
/// because concurrent calls finish in any order.
async fn reconcile_one<'a>(
    context: &PlannerContext,
    informer: &InformerCache,
    name: &'a DatasetName,
    stored: Option<KeyValue>,
) -> (&'a DatasetName, Result<Outcome, ObjectError>) {
    // Skip a dataset that is newer than the informer cache, which provides the other inputs. The pending watch event
    // queues the dataset again.
    if stored.as_ref().is_some_and(|kv| kv.mod_revision > informer.revision) {
        return (name, Ok(Outcome::default()));
    }
    let outcome = match stored.map(|kv| context.objects.decode::<Dataset>(&kv)) {
        Some(Ok(dataset)) => Box::pin(plan(context, informer, name, dataset)).await,
        // Skip an undecodable dataset. The informer cache has already logged the error.
        Some(Err(_)) => Ok(Outcome::default()),
        None => forget(context, informer, name).await.map(|()| Outcome::default()),
    };
    (name, outcome)
}

/// Cleans up after a deleted dataset: releases its reservations, removes its assignments and CacheLocations, and
/// updates the status of the mounts and runtimes that name it.
async fn forget(context: &PlannerContext, informer: &InformerCache, name: &DatasetName) -> Result<(), ObjectError> {
    let mut change = Change::default();
    protection::forget(informer, name);
    quotas::forget(informer, name);
    retire_work(&mut change, informer, name, HashSet::new())?;
    retire_locations(&mut change, informer, name, &BTreeSet::new());
    for mount in informer.mounts_of(name) {
        let message = format!("there is no dataset \"{}\" in namespace \"{}\"", name.name(), name.namespace());
        let observed_generation = mount.value.metadata.generation;
        let status =
            DatasetMountStatus { observed_generation, reason: Reason::DatasetNotFound, message, ..Default::default() };
        put_mount(context, &mut change, mount, status)?;
    }
    put_runtimes(context, &mut change, informer, name, None);
    change.commit_for(context, name.key(), None).await?;
    Ok(())
}

/// Plans a dataset, and writes the result: its status and assignments, the status of its mounts and runtimes, and its
/// CacheLocations.
async fn plan(
    context: &PlannerContext,
    informer: &InformerCache,
    name: &DatasetName,
    Stored { object: mut dataset, revision }: Stored<Dataset>,
) -> Result<Outcome, ObjectError> {
    let mut dataset_plan = decide(context, informer, &informer.registry, name, &dataset);
    let leaving_copies = dataset.status.iter().chain([&dataset_plan.status]).flat_map(dataset_controller::leaving);
    let places: Vec<_> = leaving_copies.filter_map(DatasetCopy::place).collect();
    if !places.is_empty() {
        // Copies are about to be removed. Load the sources and copies near their locations and decide again, so that
        // the model can check for overlaps.
        dataset_plan = decide(context, informer, &registry::around(context, informer, places).await?, name, &dataset);
    }

    // Complete the plan with what CopyRules and Quotas require, and write the status if it has changed.
    Box::pin(registry::note_mirrored_source(context, informer, &dataset, &mut dataset_plan.status)).await?;
    let mut change = Change::default();
    protection::apply(context, informer, (name, &dataset), &mut dataset_plan.status, &mut change).await?;
    quotas::limit_caches(informer, name, &dataset, &mut dataset_plan);
    record_engine_exit(context, &mut change, &dataset, &dataset_plan.status)?;
    let has_status_changed = dataset.status.as_ref().unwrap_or(&DatasetStatus::default()) != &dataset_plan.status;
    if has_status_changed {
        dataset.status = Some(dataset_plan.status.clone());
        change.put(context, &dataset, Some(revision))?;
    } else {
        change.require_revision(dataset.key(), Some(revision));
    }

    // Write the new and changed assignments, and remove those that the plan no longer has.
    let mut desired_work: HashSet<(&str, String)> = HashSet::new();
    for (cluster, work) in &dataset_plan.assignments {
        let id = work.0.id();
        let work = lending::for_cluster(&informer.loans, cluster, &work.0);
        let assigned = informer.dataset_work.get(cluster, &id).and_then(|piece| piece.assigned.as_ref());
        if assigned.is_none_or(|assigned| !informer.dataset_work.is(assigned, &work)) {
            change.put_work(cluster, &work, assigned.map(|assigned| assigned.revision))?;
        }
        desired_work.insert((cluster, id));
    }
    // Keep the assignments that are still writing a copy's description, although later plans do not list them.
    desired_work.extend(dataset_controller::copies::descriptions::being_written(&dataset_plan.status));
    retire_work(&mut change, informer, name, desired_work)?;

    // Update the status of the dataset's mounts and runtimes.
    for mount in informer.mounts_of(name) {
        if let Some(status) = dataset_plan.mounts.get(&mount.value.metadata.name) {
            put_mount(context, &mut change, mount, status.clone())?;
        }
    }
    put_runtimes(context, &mut change, informer, name, Some(&dataset));

    // Commit, and then write the CacheLocations separately.
    match change.commit_for(context, name.key(), Some(revision)).await {
        Ok(is_committed) => {
            let wrote_all = write_cache_locations(context, informer, name, dataset_plan.cache_locations).await?;
            Ok(Outcome { was_written: has_status_changed && is_committed, is_unfinished: !wrote_all })
        }
        // An assignment that cannot be stored does not keep the other clusters from getting theirs, so still write the
        // locations.
        Err(error) if error.is_permanent() => {
            write_cache_locations(context, informer, name, dataset_plan.cache_locations).await.and(Err(error))
        }
        Err(error) => Err(error),
    }
}

/// Adds an Event if a component of an engine has exited since the last status.
fn record_engine_exit(
    context: &PlannerContext,
    change: &mut Change,
    dataset: &Dataset,
    next: &DatasetStatus,
) -> Result<(), ObjectError> {
    let known = dataset.status.as_ref().map_or(&[][..], |status| &status.engines);
    let Some(message) = engines::new_exit(known, &next.engines) else { return Ok(()) };
    let notice = Notice { reason: engines::RESTARTED, message, is_warning: true };
    event::record(context, change, &dataset.metadata.namespace, dataset.as_owner(), notice)
}

/// Writes up to `LOCATION_BATCH` of the dataset's changed CacheLocations, and deletes those that are not in
/// `locations`. Returns false if more remain to be written.
///
/// The locations are written after the assignments and in batches: a dataset in thousands of clusters has as many
/// locations, and newer requests must not wait behind them.
async fn write_cache_locations(
    context: &PlannerContext,
    informer: &InformerCache,
    name: &DatasetName,
    locations: Vec<CacheLocation>,
) -> Result<bool, ObjectError> {
    let wanted_names: BTreeSet<String> = locations.iter().map(|location| location.metadata.name.clone()).collect();
    let is_changed = |location: &CacheLocation| {
        let cached = informer.locations.get(name, &location.spec.cluster);
        cached.is_none_or(|cached| !informer.locations.has_status(cached, location.status.as_ref()))
    };
    let mut changed_locations: Vec<CacheLocation> = locations.into_iter().filter(is_changed).collect();
    let wrote_all = changed_locations.len() <= LOCATION_BATCH;
    changed_locations.truncate(LOCATION_BATCH);
    changed_locations.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));

    // Read the stored objects, whose metadata is kept. Skip any that turns out to be up to date.
    let is_cached = |location: &&CacheLocation| informer.locations.get(name, &location.spec.cluster).is_some();
    let keys: Vec<String> = changed_locations.iter().filter(is_cached).map(Resource::key).collect();
    let stored_locations = gather::read(&context.objects, &CacheLocation::INFO.prefix(), &keys).await?;
    let mut change = Change::default();
    for mut location in changed_locations {
        let old_location =
            stored_locations.get(&location.key()).map(|kv| context.objects.decode::<CacheLocation>(kv)).transpose()?;
        if old_location
            .as_ref()
            .is_some_and(|old_location| informer.locations.have_same_status(&old_location.object, &location))
        {
            continue;
        }
        if let Some(status) = &mut location.status {
            status.date_phase(old_location.as_ref().and_then(|old| old.object.status.as_ref()), context.clock.now());
        }
        match &old_location {
            Some(old_location) => location.metadata = old_location.object.metadata.clone(),
            None => {
                location.metadata.uid = fresh_uid();
                location.metadata.generation = 1;
                location.metadata.creation_timestamp = Some(context.clock.now());
            }
        }
        change.put(context, &location, old_location.map(|old_location| old_location.revision))?;
    }
    retire_locations(&mut change, informer, name, &wanted_names);
    change.commit_without_owner(context).await?;
    Ok(wrote_all)
}

/// Gathers what the informer cache knows about a dataset, and has the model plan its work and status. Writes nothing.
pub(super) fn decide(
    context: &PlannerContext,
    informer: &InformerCache,
    registry: &Registry,
    name: &DatasetName,
    dataset: &Dataset,
) -> Plan {
    // Collect the Placements that select the dataset, and the reports on its work.
    let placements: Vec<(&Placement, &Decision)> = informer
        .placements
        .range((name.namespace().to_owned(), String::new())..)
        .take_while(|((namespace, _), _)| namespace == name.namespace())
        .filter(|(_, placement)| placement.value.spec.datasets.includes(&dataset.metadata))
        .filter_map(|(key, placement)| Some((&placement.value, informer.decisions.get(key)?)))
        .collect();
    let reports = informer.dataset_work.of(name.as_str());
    let reports: BTreeMap<NamespacedName, &StoredReport> = reports
        .filter_map(|(cluster, id, piece)| Some(((cluster.to_owned(), id.to_owned()), piece.report.as_deref()?)))
        .collect();

    // Sort the dataset's unfinished migrations into the lists that the model takes.
    let unfinished_migrations = informer.migrations_of(name);
    // `migrations` make a new copy, and `syncs` work on an existing one. Dry runs count as neither.
    let [migrations, syncs] = [true, false].map(|makes_new_copy| {
        let matching_operations = unfinished_migrations.iter().filter(|operation| {
            !operation.spec.common.dry_run && operation.spec.mode.makes_new_copy() == makes_new_copy
        });
        matching_operations.map(|operation| operation.metadata.name.clone()).collect::<Vec<_>>()
    });
    let active_operations =
        unfinished_migrations.iter().filter(|operation| dataset_controller::hold::is_active(operation));
    let active_uids: Vec<&str> = active_operations.map(|operation| operation.metadata.uid.as_str()).collect();
    let paused_operations =
        unfinished_migrations.iter().filter(|operation| operation.phase() == OperationPhase::Paused);
    let mounts: Vec<&DatasetMount> = informer.mounts_of(name).map(|mount| &mount.value).collect();
    dataset_controller::plan(&Inputs {
        dataset,
        storages: &informer.storages,
        clusters: &informer.clusters,
        links: &informer.links,
        placements: &placements,
        reports: &reports,
        migrations: &migrations,
        syncs: &syncs,
        followers: &unfinished_migrations.iter().copied().filter(|operation| operation.follows()).collect::<Vec<_>>(),
        active: &active_uids,
        paused: &paused_operations.map(|operation| operation.metadata.uid.as_str()).collect::<Vec<_>>(),
        mounts: &mounts,
        jobs: &job_inputs(informer, name, dataset),
        runtimes: &informer.runtimes.of(name).map(|cached| &cached.runtime).collect::<Vec<_>>(),
        registry,
        now: context.clock.now(),
        deletion_time: context.clock.for_deletions(),
    })
}

/// Lists the versions of `dataset` that unfinished jobs have pinned as their inputs. If a job's pods mount the pinned
/// version, its entry also names their cluster.
fn job_inputs<'a>(informer: &'a InformerCache, name: &DatasetName, dataset: &Dataset) -> Vec<JobInput<'a>> {
    let mut pinned_inputs = Vec::new();
    for job in informer.operations.unfinished_on::<DataProcess>(name) {
        let has_pinned_pods = |work: &Work| match work.underlying() {
            Work::Process(process) => process.directory.is_empty() && !process.versions.is_empty(),
            _ => false,
        };
        let pod_cluster = informer
            .work_of(&job.metadata.uid)
            .find(|assigned| has_pinned_pods(assigned.work))
            .map(|assigned| assigned.cluster);
        let inputs =
            job.status.iter().flat_map(|status| &status.inputs).filter(|input| input.uid == dataset.metadata.uid);
        pinned_inputs.extend(inputs.map(|input| JobInput { version: input.version, pods_in: pod_cluster }));
    }
    pinned_inputs
}

/// Adds a write for each runtime object of the dataset (such as an AlluxioRuntime) whose status has changed. `dataset`
/// is `None` if it was deleted.
fn put_runtimes(
    context: &PlannerContext,
    change: &mut Change,
    informer: &InformerCache,
    name: &DatasetName,
    dataset: Option<&Dataset>,
) {
    for cached in informer.runtimes.of(name) {
        let dataset_status = dataset.and_then(|dataset| dataset.status.as_ref());
        let mut status = cached.runtime.status(dataset_status.unwrap_or(&DatasetStatus::default()));
        let conditions_of = |status: &Value| Vec::<Condition>::deserialize(&status["conditions"]).unwrap_or_default();
        let mut conditions = conditions_of(&status);
        // Keep the stored conditions, except the engine's own, so that unchanged conditions keep their transition
        // times.
        conditions.extend(
            conditions_of(&cached.object["status"])
                .into_iter()
                .filter(|condition| condition.kind != engines::CONDITION),
        );
        let generation = cached.object["metadata"]["generation"].as_i64().unwrap_or_default();
        cached.runtime.readiness(dataset, &informer.clusters).record(&mut conditions, generation, context.clock.now());
        status["conditions"] = json!(conditions);
        if cached.object["status"] != status {
            let mut object = cached.object.clone();
            object["status"] = status;
            change.put_bytes(cached.key.clone(), Some(cached.revision), object.to_string().into_bytes());
        }
    }
}

/// Writes a mount's status if it changed.
fn put_mount(
    context: &PlannerContext,
    change: &mut Change,
    mount: &Revisioned<DatasetMount>,
    status: DatasetMountStatus,
) -> Result<(), ObjectError> {
    if mount.value.status.as_ref() == Some(&status) {
        return Ok(());
    }
    let object = DatasetMount { status: Some(status), ..mount.value.clone() };
    change.put(context, &object, Some(mount.revision))
}

/// Unassigns the dataset's work whose cluster and id are not in `keep`. The work of a mount that still exists may be
/// paused instead.
fn retire_work<'a>(
    change: &mut Change,
    informer: &'a InformerCache,
    name: &'a DatasetName,
    mut keep: HashSet<(&'a str, String)>,
) -> Result<(), ObjectError> {
    for mount in informer.mounts_of(name) {
        let cluster = mount.value.spec.cluster.as_str();
        let Some(cluster_object) = informer.clusters.get(cluster) else { continue };
        let boundary = informer.boundary(&mount.value.metadata);
        let Some(work) = dataset_controller::paused_mount(&mount.value, cluster_object, &boundary) else { continue };
        let Some(assigned) = informer.dataset_work.get(cluster, &work.id()).and_then(|piece| piece.assigned.as_ref())
        else {
            continue;
        };
        // If the plan has dropped this mount's work, keep the assignment in its paused form.
        let was_dropped = keep.insert((cluster, work.id()));
        if was_dropped && !informer.dataset_work.is(assigned, &work) {
            change.put_work(cluster, &work, Some(assigned.revision))?;
        }
    }
    for (cluster, id, _) in informer.dataset_work.of(name.as_str()) {
        if !keep.contains(&(cluster, id.to_owned())) {
            change.unassign(informer, cluster, id);
        }
    }
    Ok(())
}

/// Deletes the dataset's locations that are not in `keep`.
fn retire_locations(change: &mut Change, informer: &InformerCache, dataset: &DatasetName, keep: &BTreeSet<String>) {
    for (name, located) in informer.locations.of(dataset).filter(|(name, _)| !keep.contains(*name)) {
        change.delete(CacheLocation::INFO.key(dataset.namespace(), name), located.revision);
    }
}
