//! ⑤ Gives each version that a Placement or job has brought to the cluster a claim `NAME.REF`, by creating a
//! [reference](crate::controllers::shared) of that name.
//!
//! Invariant: such a reference is deleted only when no pod names its claim. Even a finished pod would keep the claim
//! terminating, and the next job on that version could not start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fluvial_kinds::decoding::names::NameRule;
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch};
use serde_json::json;
use tokio::time::Instant;

use crate::agent::NamespacedName;
use crate::context::{Context, RETRY, apply_params, delete};
use crate::dataset::{MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::informer::reference;
use crate::pods::named_claims::{self, Pods};

/// The label of the reference Datasets that this module creates.
pub(crate) const VERSION_CLAIM: &str = "fluvial.io/version-claim";
/// How often unused references are deleted. Finding them requires listing pods.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The name of a version's claim. It cannot collide with a dataset of the hub, because those have no dots in their
/// names.
pub(crate) fn claim_name(dataset: &str, reference: &str) -> String {
    format!("{dataset}.{reference}")
}

/// Keeps creating the reference Datasets of the placed versions, and periodically deletes those that are no longer
/// needed.
pub(crate) async fn keep(context: Arc<Context>) {
    if !context.datasets.wait_for_sync().await {
        return;
    }
    let mut states = context.dataset_states.subscribe();
    let mut swept = Instant::now();
    loop {
        let is_known = states.borrow_and_update().is_some();
        for (name, mount_point) in wanted(&context) {
            log_failure(create(&context, &name, &mount_point).await);
        }
        // Delete nothing before the first contact with a hub, because every reference would look unwanted then.
        if is_known && swept.elapsed() >= SWEEP_INTERVAL {
            log_failure(sweep(&context).await);
            swept = Instant::now();
        }
        let _ = tokio::time::timeout(RETRY, states.changed()).await;
    }
}

fn log_failure(outcome: Result<(), Error>) {
    if let Err(error) = outcome {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "failed to update the claims of versions; trying again soon"
        );
    }
}

/// Lists the reference Datasets that should exist for the versions placed in this cluster. Maps each one's namespace
/// and name to its mount point, `dataset://NAMESPACE/NAME@NUMBER`.
fn wanted(context: &Context) -> BTreeMap<NamespacedName, String> {
    let mut mount_points = BTreeMap::new();
    let mut local_names = None;
    for (hub_key, state) in &*context.dataset_states() {
        for version in state.cache.iter().flat_map(|cache| &cache.versions).filter(|version| !version.released) {
            let (namespace, name) = local_names.get_or_insert_with(|| context.called()).get(hub_key).unwrap_or(hub_key);
            // Skip the version if its Dataset's name belongs to a different dataset in this cluster, whose version of
            // the same number has other files. If the name is not resolved yet, skip it only if the hub placed the
            // dataset.
            let is_same_dataset = context.hub_name_of(namespace, name).map(|hub_name| hub_name == hub_key.1);
            if !is_same_dataset.unwrap_or(!state.is_placed_by_hub()) {
                continue;
            }
            let claims = version.references.iter().map(|reference| claim_name(name, reference));
            for claim in claims.filter(|claim| NameRule::Dns1123Subdomain.problem(claim).is_none()) {
                mount_points
                    .entry((namespace.clone(), claim))
                    .or_insert_with(|| format!("dataset://{namespace}/{name}@{}", version.number));
            }
        }
    }
    mount_points
}

/// Creates or updates the reference Dataset of a version. A user's Dataset of the same name is left alone.
async fn create(context: &Context, (namespace, name): &NamespacedName, mount_point: &str) -> Result<(), Error> {
    let existing = context.datasets.get(&reference(&context.kind, namespace, name));
    if existing.is_some_and(|claim| {
        !claim.labels().contains_key(VERSION_CLAIM) || claim.data["spec"]["mounts"][0]["mountPoint"] == mount_point
    }) {
        return Ok(());
    }
    let desired = json!({
        "apiVersion": context.kind.api_version, "kind": context.kind.kind,
        "metadata": { "namespace": namespace, "name": name, "labels": { MANAGED_BY: MANAGER, VERSION_CLAIM: "true" } },
        "spec": { "mounts": [{ "mountPoint": mount_point }] },
    });
    let datasets = Api::<DynamicObject>::namespaced_with(context.client.clone(), namespace, &context.kind);
    let applied = datasets.patch(name, &apply_params(), &Patch::Apply(desired)).await;
    applied.map(drop).map_err(Error::api("create the Dataset of a version"))
}

/// Deletes the reference Datasets of versions that are no longer wanted, unless a pod still names their claim.
async fn sweep(context: &Context) -> Result<(), Error> {
    let wanted_datasets = wanted(context);
    let mut unwanted_by_namespace = BTreeMap::<String, BTreeSet<String>>::new();
    for object in context.datasets.state().iter().filter(|object| object.labels().contains_key(VERSION_CLAIM)) {
        let key = (object.namespace().unwrap_or_default(), object.name_any());
        if !wanted_datasets.contains_key(&key) {
            let (namespace, name) = key;
            unwanted_by_namespace.entry(namespace).or_default().insert(name);
        }
    }
    for (namespace, names) in unwanted_by_namespace {
        let claims_in_use = named_claims::list(&context.client, &namespace, Pods::All).await?;
        let datasets = Api::<DynamicObject>::namespaced_with(context.client.clone(), &namespace, &context.kind);
        for name in names.into_iter().filter(|name| !claims_in_use.contains(name)) {
            let why = "no Placement or job asks for this version any more, and no pod names its claim";
            context.record_deletion(&namespace, &name, why).await;
            delete(&datasets, &name, "delete the Dataset of a version").await?;
        }
    }
    Ok(())
}
