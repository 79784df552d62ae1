//! ⑤ What Fluid leaves in a cluster when it is uninstalled.
//!
//! The agent removes Fluid's finalizers, so that objects can be deleted. Everything else needs an administrator's
//! permissions: [`plan`] decides what to do, and `fluvial member adopt` carries it out.

pub mod plan;
mod verdict;

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use serde_json::json;

use crate::context::{Context, RETRY};
use crate::error::Error;

/// The CSI driver of Fluid's volumes.
const DRIVER: &str = "fuse.csi.fluid.io";

/// Whether Fluid made this claim or volume.
pub(crate) fn is_made_by_fluid(object: &ObjectMeta) -> bool {
    object.annotations.as_ref().and_then(|all| all.get("CreatedBy")).is_some_and(|by| by == "fluid")
}

/// Whether a finalizer belongs to one of Fluid's controllers.
fn is_finalizer(name: &str) -> bool {
    const RUNTIMES: [&str; 8] = ["alluxio", "cache", "efc", "goosefs", "jindo", "juicefs", "thin", "vineyard"];
    const OTHERS: [&str; 5] = ["dataset", "dataload", "datamigrate", "databackup", "dataprocess"];
    let Some(controller) = name.strip_suffix("-controller-finalizer") else { return false };
    controller.strip_suffix("-runtime").is_some_and(|engine| RUNTIMES.contains(&engine))
        || controller.strip_prefix("fluid-").is_some_and(|kind| OTHERS.contains(&kind))
}

/// Removes Fluid's finalizers from an object of one of Fluid's kinds, unless it has changed since it was read.
///
/// # Errors
/// If the API server refuses, also because the object has changed or is gone.
pub async fn release(objects: &Api<DynamicObject>, object: &DynamicObject) -> kube::Result<()> {
    let kept: Vec<&String> = object.finalizers().iter().filter(|name| !is_finalizer(name)).collect();
    let patch = json!({ "metadata": { "resourceVersion": object.resource_version(), "finalizers": kept } });
    objects.patch(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

/// Periodically removes Fluid's finalizers from all Datasets, runtimes and operations, so that they can be deleted
/// without Fluid's controllers. A failure is recorded as an event on the object.
pub(crate) async fn release_finalizers(context: Arc<Context>) {
    while context.datasets.wait_for_sync().await {
        let runtimes = context.runtimes.iter().map(|(_, runtimes)| runtimes);
        let all_objects =
            runtimes.chain([&context.datasets]).chain(context.operations.all()).flat_map(|informer| informer.state());
        let objects_with_finalizer: Vec<_> =
            all_objects.filter(|object| object.finalizers().iter().any(|name| is_finalizer(name))).collect();
        for object in objects_with_finalizer {
            let Some(Ok(kind)) = object.types.as_ref().map(GroupVersionKind::try_from) else { continue };
            let kind = ApiResource::from_gvk(&kind);
            let namespace = object.namespace().unwrap_or_default();
            let objects = Api::namespaced_with(context.client.clone(), &namespace, &kind);
            if let Err(error) = Error::unless_stale(release(&objects, &object).await, "release Fluid's finalizer") {
                context.record_error(&kind, &object, &error).await;
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}
