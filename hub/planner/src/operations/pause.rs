//! ③ Pauses and resumes operations.
//!
//! Paused work stays assigned, wrapped in `Work::Paused`, and a paused operation is not planned. A handler only says
//! whether its operation must pause automatically.

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::operations::dataprocess::PODS_END;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_model::protocol::desired::{PausedWork, Work};
use fluvial_model::tenancy::residency;

use super::granted;
use super::handler::Handler;
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{InformerCache, Revisioned};

/// Pauses or resumes an operation as needed. Returns true if the operation is paused or was just resumed, in which case
/// it is not planned in this round.
pub(super) async fn reconcile<O: Handler>(
    context: &PlannerContext,
    informer: &InformerCache,
    current: &Revisioned<O>,
) -> Result<bool, ObjectError> {
    let operation = &current.value;
    let meta = current.value.meta();
    let is_ending = operation.phase().is_final() || operation.is_cancelled() || meta.deletion_timestamp.is_some();
    // Decide whether to pause. A missing grant (`refusal`) comes first, then a user's request, then the kind's own
    // reason. An operation that is ending never stays paused, because its agents must be able to stop and clean up.
    let refusal = if is_ending { None } else { granted::pause_reason(informer, operation) };
    let pause_reason = if is_ending || refusal.is_some() {
        refusal.clone()
    } else if operation.is_pause_requested() {
        Some("progress is kept; it goes on when it is resumed".to_owned())
    } else {
        operation.pause_reason(informer, context.clock.now())
    };
    let is_paused = operation.phase() == OperationPhase::Paused;
    let was_refused = is_paused_for_grant(informer, operation);
    let keeps_state = is_paused == pause_reason.is_some();
    if keeps_state && refusal.is_none() && !was_refused {
        // The operation neither pauses nor resumes, so its assignments stay as they are.
        if is_paused {
            let mut updated = operation.clone();
            let mut change = Change::default();
            updated.update_while_paused(context.clock.now());
            if updated != *operation {
                change.put(context, &updated, Some(current.revision))?;
                change.commit(context).await?;
            }
        }
        return Ok(is_paused);
    }
    // Wrap each assignment to pause it, or unwrap it to resume it.
    let mut desired_work = Vec::new();
    let mut ends_pods = false;
    for assignment in informer.work_of(&meta.uid) {
        let mut work = assignment.work.underlying().clone();
        // A job with an empty `directory` runs in pods, which a pause ends.
        ends_pods |= matches!(&work, Work::Process(process) if process.directory.is_empty());
        // A relay's work need not be paused, because a relay is idle while its reader is paused.
        if pause_reason.is_some() && !matches!(work, Work::Serve(_)) {
            work = Work::Paused(PausedWork { paused: Box::new(work), without_secrets: false });
        } else if is_ending && was_refused {
            // Work that the grants refuse must not run again, so it goes straight to its cancelled form.
            let Some(cancelled) = residency::cancelled(work) else { continue };
            work = cancelled;
        }
        desired_work.push((assignment.cluster.to_owned(), work));
    }

    // Update the status, and commit it together with the assignments.
    let mut updated = operation.clone();
    let status = updated.operation_status_mut();
    status.observed_generation = meta.generation;
    let earlier_problem = status.problem.take();
    match pause_reason {
        Some(_) if ends_pods && refusal.is_none() => status.pause(PODS_END),
        Some(pause_reason) => status.pause(&pause_reason),
        None => status.resume(),
    }
    if let Some(why) = refusal {
        // The grant is still missing, so keep the problem that was recorded earlier.
        status.problem = earlier_problem;
        residency::record_refusal(status, &why, context.clock.now());
        updated.update_while_paused(context.clock.now());
    }
    let mut change = Change::default();
    change.set_work(informer, &meta.uid, meta, &desired_work)?;
    if updated != *operation || !change.is_empty() {
        change.put(context, &updated, Some(current.revision))?;
    }
    change.commit(context).await?;
    Ok(true)
}

/// Whether a missing grant caused the operation's current pause. Only such a pause leaves a problem in the status, or
/// assignments without their Secrets.
fn is_paused_for_grant<O: Handler>(informer: &InformerCache, operation: &O) -> bool {
    let is_paused = operation.phase() == OperationPhase::Paused;
    if is_paused && operation.operation_status().is_some_and(|status| status.problem.is_some()) {
        return true;
    }
    let lacks_secrets = |work: &Work| matches!(work, Work::Paused(paused) if paused.without_secrets);
    !operation.phase().is_final()
        && informer.work_of(&operation.meta().uid).any(|assignment| lacks_secrets(assignment.work))
}
