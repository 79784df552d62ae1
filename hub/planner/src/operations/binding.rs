//! ③ Binds an operation to a dataset that was created after it, and ends an operation whose dataset was deleted.

use fluvial_hub_core::admission;
use fluvial_hub_core::objects::ObjectError;
use fluvial_model::binding::Binding;
use fluvial_model::kinds::OperationPhase;
use fluvial_model::operations::schedule;
use fluvial_model::reason::Reason;
use fluvial_raft::Consistency;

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
    let known = operation.operation_status().map(|status| status.dataset_uids.clone()).unwrap_or_default();
    let ends = recurs || operation.ends_with_dataset(informer.work_of(&meta.uid).next().is_some());
    if !ends && !known.is_empty() && !operation.dataset_of().1.is_empty() {
        return Ok(Outcome::Unchanged);
    }
    let object = child::to_value(operation)?;
    let Binding { uids, lost } =
        admission::bind(&context.objects, &O::INFO, &object, &known, Consistency::Stale).await?;
    let lost = if ends { lost } else { None };
    if lost.is_none() && uids == known {
        return Ok(Outcome::Unchanged);
    }
    let mut next = operation.clone();
    let now = context.clock.now();
    let status = next.operation_status_mut();
    status.dataset_uids = uids;
    let Some(why) = lost else { return Ok(Outcome::Bound(Box::new(next))) };
    status.observed_generation = meta.generation;
    if recurs {
        *status = schedule::without_dataset(status, &why, now);
    } else {
        status.finish(OperationPhase::Failed, Reason::DatasetDeleted, &why, now);
    }
    Ok(Outcome::Ended(Box::new(Plan::new(next))))
}
