//! ③ Binds an operation to a dataset that was created after it, and ends an operation whose dataset was deleted.

use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::admission;
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::tenancy::binding::Binding;
use fluvial_model::operations::schedule;
use fluvial_raft::store::Consistency;

use super::child;
use super::handler::{Handler, Plan};
use crate::context::PlannerContext;
use crate::informer::InformerCache;

/// The result of checking an operation against the datasets that it names.
pub(super) enum Outcome<O> {
    /// The operation continues unchanged.
    Unchanged,
    /// The operation continues, with updated dataset uids in its status.
    Bound(Box<O>),
    /// The operation ends with this plan, which has no work.
    Ended(Box<Plan<O>>),
}

/// Compares the dataset uids in the status of an operation with the datasets that exist now. Binds the operation to
/// datasets that have appeared, or ends it if one that it needs was deleted.
pub(super) async fn check<O: Handler>(
    context: &PlannerContext,
    informer: &InformerCache,
    operation: &O,
) -> Result<Outcome<O>, ObjectError> {
    let meta = operation.meta();
    let recurs = operation.repetition().is_some();
    // The phase of a recurring operation is that of its latest run.
    if (operation.phase().is_final() && !recurs) || operation.is_cancelled() || meta.deletion_timestamp.is_some() {
        return Ok(Outcome::Unchanged);
    }
    let bound_uids = operation.operation_status().map(|status| status.dataset_uids.clone()).unwrap_or_default();
    let ends_if_deleted = recurs || operation.ends_with_dataset(informer.work_of(&meta.uid).next().is_some());
    let (_, dataset_name) = operation.dataset_of();
    // Skip the lookup if the operation is already bound to its one dataset and would continue even if that dataset were
    // deleted.
    if !ends_if_deleted && !bound_uids.is_empty() && !dataset_name.is_empty() {
        return Ok(Outcome::Unchanged);
    }
    let object = child::to_value(operation)?;
    let Binding { uids, lost: loss_message } =
        admission::bind(&context.objects, &O::INFO, &object, &bound_uids, Consistency::Stale).await?;
    let loss_message = if ends_if_deleted { loss_message } else { None };
    if loss_message.is_none() && uids == bound_uids {
        return Ok(Outcome::Unchanged);
    }

    // Store the new uids. If a needed dataset was deleted, `loss_message` says why, and the operation ends.
    let mut updated_operation = operation.clone();
    let now = context.clock.now();
    let status = updated_operation.operation_status_mut();
    status.dataset_uids = uids;
    let Some(why) = loss_message else { return Ok(Outcome::Bound(Box::new(updated_operation))) };
    status.observed_generation = meta.generation;
    if recurs {
        *status = schedule::without_dataset(status, &why, now);
    } else {
        status.finish(OperationPhase::Failed, Reason::DatasetDeleted, &why, now);
    }
    Ok(Outcome::Ended(Box::new(Plan::new(updated_operation))))
}
