//! ③ Pauses and resumes operations.
//!
//! Paused work stays assigned, wrapped in `Work::Paused`, and a paused operation is not planned. A handler only says
//! whether its operation must pause automatically.

use fluvial_hub_core::objects::ObjectError;
use fluvial_model::desired::{PausedWork, Work};
use fluvial_model::kinds::OperationPhase;
use fluvial_model::kinds::dataprocess::PODS_END;

use super::handler::Handler;
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{InformerCache, Revisioned};

/// Returns whether the operation is paused or was just resumed; then it is not planned in this round.
pub(super) async fn reconcile<O: Handler>(
    context: &PlannerContext,
    informer: &InformerCache,
    current: &Revisioned<O>,
) -> Result<bool, ObjectError> {
    let (operation, meta) = (&current.value, current.value.meta());
    let reason = if operation.phase().is_final() || operation.is_cancelled() || meta.deletion_timestamp.is_some() {
        None
    } else if operation.is_pause_requested() {
        Some("progress is kept; it resumes when `spec.pause` is cleared".to_owned())
    } else {
        operation.pause_reason(informer, context.clock.now())
    };
    let is_paused = operation.phase() == OperationPhase::Paused;
    if is_paused == reason.is_some() {
        if is_paused {
            let (mut updated, mut change) = (operation.clone(), Change::default());
            updated.update_while_paused(context.clock.now());
            if updated != *operation {
                change.put(context, &updated, Some(current.revision))?;
                change.commit(context).await?;
            }
        }
        return Ok(is_paused);
    }
    let (mut desired, mut ends_pods) = (Vec::new(), false);
    for assignment in informer.work_of(&meta.uid) {
        let mut work = assignment.work.underlying().clone();
        ends_pods |= matches!(&work, Work::Process(process) if process.directory.is_empty());
        // A relay is idle anyway while its reader is paused.
        if reason.is_some() && !matches!(work, Work::Serve(_)) {
            work = Work::Paused(PausedWork { paused: Box::new(work) });
        }
        desired.push((assignment.cluster.to_owned(), work));
    }
    let mut updated = operation.clone();
    let status = updated.operation_status_mut();
    status.observed_generation = meta.generation;
    match reason {
        Some(_) if ends_pods => status.pause(PODS_END),
        Some(reason) => status.pause(&reason),
        None => status.resume(),
    }
    let mut change = Change::default();
    change.set_work(informer, &meta.uid, &desired)?;
    change.put(context, &updated, Some(current.revision))?;
    change.commit(context).await?;
    Ok(true)
}
