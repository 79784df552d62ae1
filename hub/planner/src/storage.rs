//! ⑧ Reconciles a Storage: how many homes and bytes it holds.

use fluvial_hub_core::objects::ObjectError;
use fluvial_model::kinds::StorageStatus;

use super::apply::Change;
use super::context::PlannerContext;
use super::informer::InformerCache;

pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    name: &str,
) -> Result<(), ObjectError> {
    let (Some(storage), Some(revision)) = (informer.storages.get(name), informer.storage_revisions.get(name)) else {
        return Ok(());
    };
    let previous = storage.status.clone().unwrap_or_default();
    let (homes, used_bytes) = informer.datasets.usage(name);
    let status = StorageStatus {
        observed_generation: storage.metadata.generation,
        used_bytes,
        homes,
        site: fluvial_model::sites::of_storage(storage),
        ..previous.clone()
    };
    if status != previous {
        let mut object = storage.clone();
        object.status = Some(status);
        let mut change = Change::default();
        change.put(context, &object, Some(*revision))?;
        change.commit(context).await?;
    }
    Ok(())
}
