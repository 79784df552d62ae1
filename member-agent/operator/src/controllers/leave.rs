//! ⑤ Removes everything the operator created when the cluster leaves its hub.
//!
//! User-created Datasets stay, with their status cleared. PVCs in use disappear when their pods exit.

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_model::engines::RUNTIMES;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use crate::context::delete;
use crate::controllers::owners::set_owner;
use crate::controllers::version_claims::VERSION_CLAIM;
use crate::dataset::{FROM_HUB, MANAGED_BY, MANAGER};
use crate::error::Error;
use crate::informer::resource;
use crate::service::Service;
use crate::{claims, webhook};

/// What is left after a cleanup pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemainingObjects {
    /// PVs and PVCs still in use by pods.
    pub in_use: usize,
}

/// Runs one pass of removing what the operator created, when the cluster leaves its hub. Call it after the operator has
/// stopped, and repeat it until no claims or volumes remain.
pub fn leave(client: &Client, service: Service) -> BoxFuture<'_, Result<RemainingObjects, Error>> {
    async move {
        let (keep_status, clear_status) = (false, true);
        // Pass an empty list of running syncs, so that the exporters of all syncs are deleted.
        claims::receiver::sweep(client, Vec::new).await?;
        if service == Service::Fluids {
            // Remove only the loads that the hub created. Fluid owns the status of the other objects.
            forget_kind(client, &DataLoad::INFO, keep_status).await?;
            return Ok(RemainingObjects::default());
        }
        webhook::forget(client).await?;
        let managed_by_fluvial = ListParams::default().labels(&format!("{MANAGED_BY}={MANAGER}"));
        delete_jobs(client, &managed_by_fluvial).await?;
        // Remove the owner references with which the operator tied operations and runtimes to their Datasets.
        for info in
            [&DataLoad::INFO, &DataMigrate::INFO, &DataBackup::INFO, &DataProcess::INFO].into_iter().chain(RUNTIMES)
        {
            let kind = resource(info);
            for object in list(client, &kind).await? {
                set_owner(client, &kind, &object, None).await?;
            }
        }
        // Keep the status of processes, or finished ones would run again.
        forget_kind(client, &DataProcess::INFO, keep_status).await?;
        for info in [&Dataset::INFO].into_iter().chain(RUNTIMES) {
            forget_kind(client, info, clear_status).await?;
        }
        // Delete the claims and volumes. Those that pods use stay until the pods exit, and are counted.
        let all_claims = Api::<PersistentVolumeClaim>::all(client.clone());
        let claims = all_claims.list(&managed_by_fluvial).await.map_err(Error::api("list claims"))?.items;
        for claim in claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()) {
            let namespace_claims =
                Api::<PersistentVolumeClaim>::namespaced(client.clone(), &claim.namespace().unwrap_or_default());
            delete(&namespace_claims, &claim.name_any(), "delete a claim").await?;
        }
        let all_volumes = Api::<PersistentVolume>::all(client.clone());
        let volumes = all_volumes.list(&managed_by_fluvial).await.map_err(Error::api("list volumes"))?.items;
        for volume in volumes.iter().filter(|volume| volume.metadata.deletion_timestamp.is_none()) {
            delete(&all_volumes, &volume.name_any(), "delete a volume").await?;
        }
        Ok(RemainingObjects { in_use: claims.len() + volumes.len() })
    }
    .boxed()
}

/// Deletes the Jobs that `selector` matches, in all namespaces. A Job of a user's own DataProcess would otherwise stay,
/// because that DataProcess is not deleted.
async fn delete_jobs(client: &Client, selector: &ListParams) -> Result<(), Error> {
    let all_jobs = Api::<Job>::all(client.clone());
    for job in all_jobs.list(selector).await.map_err(Error::api("list Jobs"))?.items {
        let namespace_jobs = Api::<Job>::namespaced(client.clone(), &job.namespace().unwrap_or_default());
        match namespace_jobs.delete(&job.name_any(), &DeleteParams::background()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            deletion => drop(deletion.map_err(Error::api("delete the Job of a DataProcess"))?),
        }
    }
    Ok(())
}

/// Deletes the objects of a kind that Fluvial created and, if `clear_status` is set, clears the status of the others.
/// Also deletes the exporter Deployment of each Dataset with `pvc://` sources.
async fn forget_kind(client: &Client, info: &KindInfo, clear_status: bool) -> Result<(), Error> {
    let kind = resource(info);
    for object in list(client, &kind).await? {
        let namespace = object.namespace().unwrap_or_default();
        let name = object.name_any();
        let objects = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &kind);
        if claims::has_pvc_sources(&object) {
            let exporters = Api::<Deployment>::namespaced(client.clone(), &namespace);
            delete(&exporters, &claims::exporter_name(&name), "delete the Deployment for the claims of a Dataset")
                .await?;
        }
        if object.labels().contains_key(FROM_HUB) || object.labels().contains_key(VERSION_CLAIM) {
            delete(&objects, &name, "delete an object created by the hub").await?;
        } else if clear_status && object.data.get("status").is_some() {
            let cleared =
                objects.patch_status(&name, &PatchParams::default(), &Patch::Merge(json!({ "status": null }))).await;
            match cleared {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                cleared => cleared.map(drop).map_err(Error::api("clear the status"))?,
            }
        }
    }
    Ok(())
}

/// Lists the objects of a kind in all namespaces. A kind that the cluster lacks has none.
async fn list(client: &Client, kind: &ApiResource) -> Result<Vec<DynamicObject>, Error> {
    match Api::<DynamicObject>::all_with(client.clone(), kind).list(&ListParams::default()).await {
        // The cluster does not have the kind.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        listed => Ok(listed.map_err(Error::api("list the managed objects"))?.items),
    }
}
