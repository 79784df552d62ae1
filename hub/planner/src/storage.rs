//! ⑧ Reconciles a Storage's status: how many copies and bytes it holds, and whether a drain has ended.

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::storage::{DRAINED, StorageStatus};
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use fluvial_kinds::status::readiness::STALLED;

use super::apply::Change;
use super::context::PlannerContext;
use super::informer::{InformerCache, StorageUsage};

/// How many obsolete records of deleted datasets' copies one reconcile deletes. Their deletion enqueues the Storage
/// again, so the rest follow.
const DELETED_AT_ONCE: usize = 100;

/// Updates a Storage's status: its usage and, during a drain, the progress. Also deletes the obsolete records of copies
/// that deleted datasets have left in it.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    name: &str,
) -> Result<(), ObjectError> {
    // Delete the obsolete records of orphaned copies first, because this is needed even if the Storage no longer
    // exists.
    let mut deletions = Change::default();
    for (key, revision) in informer.orphaned_copies.obsolete(name, informer.storages.get(name), DELETED_AT_ONCE) {
        deletions.delete(key, revision);
    }
    deletions.commit(context).await?;
    let (Some(storage), Some(revision)) = (informer.storages.get(name), informer.storage_revisions.get(name)) else {
        return Ok(());
    };

    // Count the copies and bytes. During a drain, the `Drained` condition says whether any copies are left.
    let previous_status = storage.status.clone().unwrap_or_default();
    let StorageUsage { homes: copies, bytes } = informer.datasets.usage(name);
    let orphaned_bytes = informer.orphaned_copies.bytes_in(storage);
    let mut status = StorageStatus {
        observed_generation: storage.metadata.generation,
        used_bytes: bytes.saturating_add(orphaned_bytes),
        orphaned_bytes,
        homes: copies,
        site: fluvial_model::routing::sites::of_storage(storage),
        ..previous_status.clone()
    };
    if storage.spec.draining {
        let (is_drained, reason, message) = match copies {
            0 => (ConditionStatus::True, "Empty", "it has no copies, and can be deleted".to_owned()),
            _ if informer.drains.stalled_in(storage) >= copies => (
                ConditionStatus::False,
                STALLED,
                format!("{copies} copies are left, and cannot move until a user acts"),
            ),
            _ => (ConditionStatus::False, "Draining", format!("{copies} copies are left")),
        };
        let condition = Condition {
            kind: DRAINED.to_owned(),
            status: is_drained,
            observed_generation: storage.metadata.generation,
            reason: reason.to_owned(),
            message,
            last_transition_time: context.clock.now(),
        };
        set_condition(&mut status.conditions, condition);
    } else {
        status.conditions.retain(|condition| condition.kind != DRAINED);
    }
    if status != previous_status {
        let mut updated_storage = storage.clone();
        updated_storage.status = Some(status);
        let mut change = Change::default();
        change.put(context, &updated_storage, Some(*revision))?;
        change.commit(context).await?;
    }
    Ok(())
}
