//! ⑤ Runtimes and operations belong to their Dataset, so that Kubernetes deletes them with it.
//!
//! Invariants: a runtime that belongs to an earlier Dataset of the same name never serves the current Dataset; a
//! runtime that serves no Dataset says why in its status.

use std::sync::Arc;

use fluvial_kinds::kinds::data::dataset::{DatasetPhase, DatasetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Client, Resource as _, ResourceExt as _};
use serde_json::json;

use crate::context::{Context, RETRY, now};
use crate::dataset::{FROM_HUB, Readiness, is_dataset};
use crate::error::Error;
use crate::informer::reference;

/// Sets `dataset` as an object's owner in place of any other Dataset; `None` only removes that owner. Does nothing if
/// the object has changed since it was read.
pub(crate) async fn set_owner(
    client: &Client,
    kind: &ApiResource,
    object: &DynamicObject,
    dataset: Option<OwnerReference>,
) -> Result<(), Error> {
    let others = object.owner_references().iter().filter(|owner| !is_dataset(owner));
    let owners: Vec<OwnerReference> = others.cloned().chain(dataset).collect();
    if owners == object.owner_references() {
        return Ok(());
    }
    let patch = json!({ "metadata": { "resourceVersion": object.resource_version(), "ownerReferences": owners } });
    let objects = Api::<DynamicObject>::namespaced_with(client.clone(), &object.namespace().unwrap_or_default(), kind);
    let patched = objects.patch(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await;
    Error::unless_stale(patched, "set the Dataset as the owner")
}

impl Context {
    /// Makes the Dataset of this name the owner of a user's object in the same namespace. A failure is recorded as an
    /// event, and does not stop the reconciliation.
    pub(crate) async fn set_owner(&self, kind: &ApiResource, object: &DynamicObject, dataset: &str) {
        // An object that has an owner or comes from the hub has its lifecycle managed elsewhere.
        if !object.owner_references().is_empty() || object.labels().contains_key(FROM_HUB) {
            return;
        }
        let dataset = self.datasets.get(&reference(&self.kind, &object.namespace().unwrap_or_default(), dataset));
        // A Dataset that the hub placed must not become an owner. It is deleted with its Placement, and Kubernetes
        // would then delete the user's object too.
        let dataset = dataset.filter(|dataset| {
            dataset.metadata.deletion_timestamp.is_none() && !dataset.labels().contains_key(FROM_HUB)
        });
        let Some(dataset) = dataset else { return };
        let adoption = async {
            // The informer cache may still show a deleted Dataset, and Kubernetes would delete whatever that Dataset
            // owns. So ask the API server, unless the Dataset was created at about the same time as the object, or
            // later. That exception saves a request.
            let creation_second =
                |object: &DynamicObject| object.creation_timestamp().map_or(0, |time| time.0.as_second());
            if creation_second(object) > creation_second(&dataset) + 1 && !self.still_exists(&dataset).await? {
                return Ok(());
            }
            set_owner(&self.client, kind, object, dataset.owner_ref(&self.kind)).await
        };
        if let Err(error) = adoption.await {
            self.record_error(kind, object, &error).await;
        }
    }

    /// Whether the API server still has this Dataset. It uses a list request, because the agent is permitted to list
    /// Datasets but not to get them.
    async fn still_exists(&self, dataset: &DynamicObject) -> Result<bool, Error> {
        let namespace = dataset.namespace().unwrap_or_default();
        let datasets = Api::<DynamicObject>::namespaced_with(self.client.clone(), &namespace, &self.kind);
        let named = ListParams::default().fields(&format!("metadata.name={}", dataset.name_any()));
        let found = datasets.list(&named).await.map_err(Error::api("look up the Dataset"))?;
        Ok(found.iter().any(|found| found.uid() == dataset.uid()))
    }

    /// Why a runtime serves no Dataset, or `None` if it serves one.
    fn why_unused(&self, runtime: &DynamicObject) -> Option<Readiness> {
        let namespace = runtime.namespace()?;
        let name = runtime.name_any();
        if self.datasets.get(&reference(&self.kind, &namespace, &name)).is_none() {
            let message = format!("there is no Dataset \"{name}\" in this namespace");
            return Some(Readiness::new(DatasetPhase::NotBound, "NoDataset", message));
        }
        let (kind, serving) = self.runtime(&namespace, &name)?;
        let message = || format!("the {} of this name serves the Dataset: delete one of the two", kind.kind);
        (serving.uid() != runtime.uid()).then(|| Readiness::new(DatasetPhase::NotBound, "DuplicateRuntime", message()))
    }
}

/// Writes the status of runtimes that serve no Dataset, which the Dataset controller never visits. Runs for as long as
/// it is polled.
pub(crate) async fn report_unused_runtimes(context: Arc<Context>) {
    while context.datasets.wait_for_sync().await {
        tokio::time::sleep(RETRY).await;
        for (kind, runtimes) in &context.runtimes {
            for runtime in runtimes.state() {
                let Some(why) = context.why_unused(&runtime) else { continue };
                let conditions = vec![why.into_condition(0, now())];
                let status = DatasetStatus { phase: DatasetPhase::NotBound, conditions, ..DatasetStatus::default() };
                if let Err(error) = context.update_runtime(kind, &runtime, &status, None).await {
                    tracing::warn!(
                        name = runtime.name_any(),
                        error = &error as &dyn std::error::Error,
                        "cannot update an unused runtime"
                    );
                }
            }
        }
    }
}
