//! ⑤ Syncs the set of Datasets between hub and cluster: creates and deletes those placed by the hub, and deregisters
//! those that users deleted, removing their volumes.
//!
//! Invariants: nothing is treated as deleted before the caches have synced; before the first contact with a hub, its
//! desired state is unknown rather than empty.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::CacheWork;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::agent::{DatasetState, NamespacedName};
use crate::context::{Context, apply_params, claimed_by, delete};
use crate::dataset::{FROM_HUB, MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::informer::{debounce, reference};
use crate::service::Service;

/// The cluster's Datasets, and the names that its operations have on the hub.
type Inventory = (Vec<NamespacedName>, Vec<NamespacedName>);

/// The minimum pause between passes, which lets a burst of changes be handled together.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How often hub and cluster are compared even if nothing has changed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Retry delay after a failed hub call.
const RETRY: Duration = Duration::from_secs(2);
/// Retry delay for a Dataset that could not be created. Namespaces and quotas are not watched.
const CREATE_RETRY: Duration = Duration::from_secs(5);

/// Copies the agent's dataset states into the context whenever they change, and enqueues the affected Datasets for
/// reconciliation. A change of the enabled engines enqueues all Datasets.
pub(crate) async fn follow(context: Arc<Context>) {
    let mut changes = context.agent.changes();
    let mut engines = context.agent.engines();
    loop {
        let started = Instant::now();
        let previous_states = context.dataset_states();
        let latest_states = context.agent.dataset_states().map(Arc::new);
        // The first contact with a hub is a change even if nothing is assigned.
        let is_first_contact = latest_states.is_some() != context.dataset_states.borrow().is_some();
        let current_states = latest_states.clone().unwrap_or_default();
        let changed_names = current_states
            .keys()
            .chain(previous_states.keys())
            .filter(|name| current_states.get(*name) != previous_states.get(*name));
        let changed_names: BTreeSet<&NamespacedName> = changed_names.collect();
        if is_first_contact || !changed_names.is_empty() {
            context.dataset_states.send_replace(latest_states);
            context.claims_changed.notify_one();
        }
        let pause = debounce(started, DEBOUNCE);
        if !changed_names.is_empty() {
            let local_names = context.called();
            for name in changed_names {
                context.wake(local_names.get(name).unwrap_or(name)).await;
            }
        }
        let previous_engines = std::mem::replace(&mut engines, context.agent.engines());
        if engines != previous_engines {
            for dataset in context.datasets.state() {
                context.wake(&named(&dataset)).await;
            }
        }
        if changes.next().await.is_none() {
            return;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Keeps the Datasets of the hub and of the cluster in step. Compares them whenever the agent's state changes or an
/// object is deleted, and also periodically.
pub(crate) async fn keep(context: Arc<Context>) {
    if !context.datasets.wait_for_sync().await || !context.volumes.wait_for_sync().await {
        return;
    }
    for operations in context.operations.offered() {
        if !operations.wait_for_sync().await {
            return;
        }
    }
    // The inventory that the hub is known to have. `None` makes the next pass send the full list again.
    let mut reported_inventory = None;
    let mut dataset_states = context.dataset_states.subscribe();
    loop {
        let started = Instant::now();
        dataset_states.borrow_and_update();
        if let Err(error) = sync_once(&context, &mut reported_inventory).await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "failed to compare hub and cluster; trying again soon"
            );
        }
        let pause = debounce(started, DEBOUNCE);
        // Check again sooner if the hub was not reached, or if a Dataset could not be created.
        let recheck_delay = if reported_inventory.is_some() { RESYNC_INTERVAL } else { RETRY };
        let has_uncreated = !context.uncreated.locked().is_empty();
        let recheck_delay = if has_uncreated { recheck_delay.min(CREATE_RETRY.max(pause)) } else { recheck_delay };
        tokio::select! {
            // The context owns the sender, so the channel cannot close.
            Ok(()) = dataset_states.changed() => tokio::time::sleep(pause).await,
            () = tokio::time::sleep(recheck_delay) => reported_inventory = None,
            () = wait_for_deletion(&context) => {}
        }
    }
}

/// Waits until a current Dataset or operation is deleted or replaced.
async fn wait_for_deletion(context: &Context) {
    let current_uids = || {
        let objects = context.datasets.state().into_iter().chain(operations_of(context));
        objects.filter_map(|object| object.uid()).collect::<BTreeSet<_>>()
    };
    let initial_uids = current_uids();
    loop {
        let started = Instant::now();
        if !initial_uids.is_subset(&current_uids()) {
            return;
        }
        tokio::time::sleep(debounce(started, DEBOUNCE)).await;
    }
}

fn operations_of(context: &Context) -> Vec<Arc<DynamicObject>> {
    context.operations.offered().flat_map(|operations| operations.state()).collect()
}

fn named(object: &DynamicObject) -> NamespacedName {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Runs one pass: reports deletions to the hub, deletes orphaned volumes, and creates or deletes the Datasets that the
/// hub places. `reported` is the inventory that the hub is known to have.
async fn sync_once(context: &Context, reported: &mut Option<Inventory>) -> Result<(), Error> {
    send_inventory(context, reported).await;
    if context.service == Service::Fluids {
        return Ok(());
    }
    clear_volumes(context).await?;
    let Some(dataset_states) = context.dataset_states.borrow().clone() else { return Ok(()) };
    let local_datasets: HashMap<NamespacedName, Arc<DynamicObject>> = {
        let objects = context.datasets.state();
        objects.into_iter().map(|object| (named(&object), object)).collect()
    };
    // Create a Dataset for each dataset that the hub has placed here and that has none yet.
    let mut creation_problems = HashMap::new();
    for (name, dataset_state) in &*dataset_states {
        if let Some(cache) = dataset_state.cache.as_ref().filter(|cache| !cache.own && !cache.is_all_released())
            && !local_datasets.contains_key(name)
        {
            let problem = try_to_create(context, name, cache).await?;
            creation_problems.extend(problem.map(|problem| (name.clone(), problem)));
        }
    }
    record_uncreated(context, creation_problems);
    // Delete the Datasets that the hub no longer places here.
    for (name, object) in local_datasets {
        let is_placed = dataset_states.get(&name).is_some_and(DatasetState::is_placed_by_hub);
        if object.labels().contains_key(FROM_HUB) && !is_placed {
            let (namespace, name) = &name;
            let datasets = Api::<DynamicObject>::namespaced_with(context.client.clone(), namespace, &context.kind);
            let why = "the hub no longer places the dataset in this cluster: its Placement or the dataset was deleted, or a \
                       grant has ended";
            context.record_deletion(namespace, name, why).await;
            let deletion = delete(&datasets, name, "delete a Dataset that the hub has unassigned").await;
            skip_refusal(deletion, namespace, name)?;
        }
    }
    Ok(())
}

/// Creates the Dataset object for a dataset that the hub placed here.
///
/// Returns `Ok(None)` on success, and `Ok(Some(problem))` if a user must act first, because the namespace is missing or
/// the API server refuses.
async fn try_to_create(context: &Context, name: &NamespacedName, cache: &CacheWork) -> Result<Option<Problem>, Error> {
    let namespace = &name.0;
    let existing = Api::<Namespace>::all(context.client.clone()).get_opt(namespace).await;
    if existing.map_err(Error::api("look for the namespace"))?.is_none() {
        let message =
            format!("the cluster has no namespace {namespace}: run `kubectl create namespace {namespace}` there");
        return Ok(Some(Problem { reason: Reason::NamespaceMissing, message, retrying: false }));
    }
    let Err(error) = create_local_dataset(context, name, cache).await else { return Ok(None) };
    let message = error.refusal().ok_or(error)?;
    Ok(Some(Problem { reason: Reason::ClaimRefused, message, retrying: false }))
}

/// Records why Datasets could not be created, and logs the problems that are new.
fn record_uncreated(context: &Context, uncreated: HashMap<NamespacedName, Problem>) {
    let mut recorded = context.uncreated.locked();
    for ((namespace, name), problem) in uncreated.iter().filter(|(name, problem)| recorded.get(*name) != Some(*problem))
    {
        tracing::warn!(namespace, name, "{}", problem.message);
    }
    *recorded = uncreated;
    context.claims_changed.notify_one();
}

/// Logs a refusal by a quota, a policy or a terminating namespace and turns it into `Ok`, so that it does not hold up
/// the other datasets. Other errors are passed on.
fn skip_refusal(outcome: Result<(), Error>, namespace: &str, name: &str) -> Result<(), Error> {
    let Some(refusal) = outcome.as_ref().err().and_then(Error::refusal) else { return outcome };
    tracing::warn!(namespace, name, "{refusal}");
    Ok(())
}

/// Sends the hub the full list of Datasets and operations, unless none was deleted since `reported`; additions are
/// registered individually.
///
/// Updates `reported`, and sets it to `None` after a failure so that the next pass retries.
async fn send_inventory(context: &Context, reported: &mut Option<Inventory>) {
    if let Some((datasets_before, operations_before)) = reported {
        let (datasets, operations) = inventory_of(context);
        let still_has_all = |before: &[NamespacedName], now: &[NamespacedName]| {
            before.iter().all(|named| now.binary_search(named).is_ok())
        };
        if still_has_all(datasets_before, &datasets) && still_has_all(operations_before, &operations) {
            *reported = Some((datasets, operations));
            return;
        }
    }
    let _guard = context.registration_lock.write().await;
    let (datasets, operations) = inventory_of(context);
    match context.agent.keep_offers(&datasets, &operations).await {
        Ok(()) => {
            context.retain_registrations(&datasets);
            *reported = Some((datasets, operations));
        }
        Err(refusal) => {
            *reported = None;
            tracing::warn!(%refusal, "cannot report deleted Datasets to the hub yet");
        }
    }
}

/// The sorted Datasets and operations that the cluster registers with the hub.
fn inventory_of(context: &Context) -> Inventory {
    let is_local = |object: &Arc<DynamicObject>| !object.labels().contains_key(FROM_HUB);
    let mut names: Vec<NamespacedName> =
        context.datasets.state().iter().filter(|dataset| is_local(dataset)).map(|dataset| named(dataset)).collect();
    names.sort_unstable();
    let mut operations: Vec<NamespacedName> =
        operations_of(context).iter().map(|object| context.on_hub(object)).collect();
    operations.sort_unstable();
    (names, operations)
}

/// Deletes orphaned PVs, which are cluster-scoped and so cannot be owned by their Datasets.
async fn clear_volumes(context: &Context) -> Result<(), Error> {
    for volume in context.volumes.state() {
        let Some((namespace, name)) = claimed_by(&volume) else { continue };
        if context.datasets.get(&reference(&context.kind, namespace, name)).is_none() {
            skip_refusal(context.delete_volume(&volume).await, namespace, name)?;
        }
    }
    Ok(())
}

/// Creates the local Dataset for one placed by the hub.
async fn create_local_dataset(
    context: &Context,
    (namespace, name): &NamespacedName,
    cache: &CacheWork,
) -> Result<(), Error> {
    let mount = |source: &fluvial_model::protocol::desired::Endpoint| {
        let path = format!("/{}", source.path);
        json!({ "mountPoint": source.uri.to_string(), "name": name, "path": path })
    };
    let mounts: Vec<Value> = cache.sources.iter().map(mount).collect();
    let access = if cache.write_targets.is_empty() { "ReadOnlyMany" } else { "ReadWriteMany" };
    // Omit `mounts` if there are no sources. The hub sends none for a dataset that is read through a relay, because
    // their addresses would name the wrong claims and stores in this cluster.
    let mut spec = json!({ "accessModes": [access] });
    if !mounts.is_empty() {
        spec["mounts"] = mounts.into();
    }
    let manifest = json!({
        "apiVersion": context.kind.api_version, "kind": context.kind.kind,
        "metadata": {
            "namespace": namespace, "name": name, "labels": { MANAGED_BY: MANAGER, FROM_HUB: "true" },
        },
        "spec": spec,
    });
    let datasets = Api::<DynamicObject>::namespaced_with(context.client.clone(), namespace, &context.kind);
    let result = datasets.patch(name, &apply_params(), &Patch::Apply(manifest)).await;
    result.map(drop).map_err(Error::api("create a Dataset on behalf of the hub"))
}
