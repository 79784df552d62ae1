//! ③⑧ The controller shared by all kinds of operations: bind, schedule, pause, plan, queue, commit.
//!
//! Invariant: the status, the assignments, the event and the writes to other objects of one step are one transaction,
//! with the operation's revision as a precondition.

use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_hub_core::quota;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_model::operations::dependency;
use fluvial_model::tenancy::budget;
use fluvial_raft::store::{Consistency, StoreError};

use super::binding::{self, Outcome};
use super::handler::{Handler, Plan};
use super::{allowance, granted, pause, queue, schedule, trace};
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::event::{self, Notice};
use crate::informer::{InformerCache, NamespacedName, Revisioned};

/// Takes one step of an operation of any kind, and commits the result.
pub(super) async fn reconcile<O: Handler>(
    context: &PlannerContext,
    informer: &mut InformerCache,
    name: &NamespacedName,
) -> Result<(), ObjectError> {
    let Some(current) = informer.operations.get::<O>(name) else {
        return schedule::cancel_runs::<O>(context, informer, name).await;
    };
    let current = Revisioned { value: current.value.clone(), revision: current.revision };
    informer.operations.starting.remove(&current.value.meta().uid);
    match binding::check(context, informer, &current.value).await? {
        Outcome::Unchanged => {}
        // The operation's dataset has appeared. Store only its uid now; the write's watch event queues the operation
        // again.
        Outcome::Bound(bound_operation) => {
            let mut change = Change::default();
            change.put(context, &*bound_operation, Some(current.revision))?;
            return change.commit(context).await.map(drop);
        }
        Outcome::Ended(plan) => return commit(context, informer, &current, *plan).await,
    }
    // A recurring operation only starts runs, and a paused one is not planned.
    if let Some(repetition) = current.value.repetition() {
        return schedule::reconcile(context, informer, &current, &repetition).await;
    }
    if pause::reconcile(context, informer, &current).await? {
        return Ok(());
    }
    // The kind's handler proposes a plan. Missing objects, grants, the queue and the budget may each hold
    // it back. The budget comes last, so that only work that really starts is charged.
    let mut plan = current.value.plan(context, informer).await?;
    if let Some(waiting_operation) = dependency::await_references(&current.value, &plan.operation, context.clock.now())
    {
        plan = Plan::new(waiting_operation);
    }
    plan = granted::hold(informer, &current.value, plan, context.clock.now());
    if plan.operation.phase() == OperationPhase::Executing {
        plan.operation.operation_status_mut().drop_stale_rate();
    }
    if !plan.operation.phase().is_final()
        && let Some(why) = plan.work.iter().find_map(|(cluster, _)| informer.clusters.get(cluster)?.upgrade_advice())
    {
        plan.operation.operation_status_mut().message = why;
    }
    if (current.value.phase(), plan.operation.phase()) == (OperationPhase::Pending, OperationPhase::Executing) {
        plan = take_slots(context, informer, plan);
    }
    plan = charge(context, plan).await?;
    allowance::note(informer, &current.value.meta().uid, &plan.work);
    let is_first_work = !plan.work.is_empty() && informer.work_of(&current.value.meta().uid).next().is_none();
    let outcome = commit(context, informer, &current, plan).await;
    if outcome.is_err() {
        // The operation has not started, so give back the slots that `take_slots` reserved.
        informer.operations.starting.remove(&current.value.meta().uid);
    }
    match outcome {
        // The operation's first work is too large to store. No agent has started on it, so the operation can fail
        // immediately.
        Err(ObjectError::Store { source: source @ StoreError::TooLarge { .. }, .. })
            if is_first_work && !current.value.phase().is_final() =>
        {
            let mut failed_operation = current.value.clone();
            let message = format!("it cannot start because {source}; split it into smaller operations");
            let status = failed_operation.operation_status_mut();
            status.observed_generation = current.value.meta().generation;
            status.finish(OperationPhase::Failed, Reason::TooLarge, &message, context.clock.now());
            commit(context, informer, &current, Plan::new(failed_operation)).await
        }
        outcome => outcome,
    }
}

/// Lets an operation start if there are free slots for it. Otherwise only its status changes, to say what it waits for.
fn take_slots<O: Handler>(context: &PlannerContext, informer: &mut InformerCache, mut plan: Plan<O>) -> Plan<O> {
    let slots = plan.operation.slots();
    let now = context.clock.now();
    if let Some(reason) = queue::wait_reason(informer, &plan.operation, &slots, now) {
        plan.operation.operation_status_mut().set_queued(reason);
        return Plan::new(plan.operation);
    }
    informer.operations.starting.insert(plan.operation.meta().uid.clone(), slots);
    plan
}

/// Adds the plan's cost to the spending in the namespace's Quotas. If their budget is insufficient, returns a plan
/// without work that fails the operation.
async fn charge<O: Handler>(context: &PlannerContext, mut plan: Plan<O>) -> Result<Plan<O>, ObjectError> {
    let (Some(cost), now) = (&plan.cost, context.clock.now()) else { return Ok(plan) };
    let quotas = quota::in_namespace(&context.objects, &plan.operation.meta().namespace, Consistency::Stale).await?;
    for Stored { object: mut quota, revision } in quotas {
        match budget::charge(&quota, cost, now) {
            Ok(Some(status)) => quota.status = Some(status),
            Ok(None) => continue,
            Err(reason) => {
                budget::refuse(plan.operation.operation_status_mut(), &reason, now);
                return Ok(Plan::new(plan.operation));
            }
        }
        plan.change.put(context, &quota, Some(revision))?;
    }
    Ok(plan)
}

/// Writes a plan in one transaction: the operation or its deletion, its work, its Events and its writes to other
/// objects. Nothing is written if the operation has changed since `current`.
async fn commit<O: Handler>(
    context: &PlannerContext,
    informer: &InformerCache,
    current: &Revisioned<O>,
    plan: Plan<O>,
) -> Result<(), ObjectError> {
    let Plan { mut operation, work, mut change, remove_finalizer, .. } = plan;
    let is_deleting = operation.meta().deletion_timestamp.is_some();
    if is_deleting && remove_finalizer {
        operation.meta_mut().finalizers.retain(|finalizer| Some(finalizer.as_str()) != O::FINALIZER);
    }
    change.require_revision(operation.key(), Some(current.revision));
    if is_deleting && operation.meta().finalizers.is_empty() {
        change.delete(operation.key(), current.revision);
    } else if operation != current.value {
        change.put(context, &operation, Some(current.revision))?;
    }
    change.set_work(informer, &operation.meta().uid, operation.meta(), &work)?;
    // Record an Event when the operation enters a phase other than Pending. One that copies in several passes returns
    // to Executing for each, but gets an Event only for the first.
    let has_started = current.value.operation_status().is_some_and(|status| status.started_time.is_some());
    let is_next_pass = has_started
        && (current.value.phase(), operation.phase()) == (OperationPhase::Pending, OperationPhase::Executing);
    if !is_next_pass
        && let Some(status) = operation.operation_status()
        && ![current.value.phase(), OperationPhase::Pending].contains(&status.phase)
    {
        let is_warning = status.phase == OperationPhase::Failed;
        let notice = Notice { reason: status.phase.as_str(), message: &status.message, is_warning };
        event::record(context, &mut change, &operation.meta().namespace, operation.as_owner(), notice)?;
    }
    record_problem(context, &mut change, &current.value, &operation)?;
    if change.commit(context).await? && operation.phase().is_final() && !current.value.phase().is_final() {
        trace::ended(&operation, context.clock.now());
    }
    Ok(())
}

/// Adds an Event when a problem begins to hold the operation up, and another when the problem ends.
fn record_problem<O: Handler>(
    context: &PlannerContext,
    change: &mut Change,
    before: &O,
    after: &O,
) -> Result<(), ObjectError> {
    let [old_problem, new_problem] =
        [before, after].map(|operation| operation.operation_status().and_then(|status| status.problem.as_ref()));
    let has_stopped =
        matches!(after.phase(), OperationPhase::Failed | OperationPhase::Cancelled | OperationPhase::Paused);
    if has_stopped {
        return Ok(());
    }
    let (reason, message) = match (old_problem, new_problem) {
        (None, Some(new_problem)) => ("Stalled", format!("{}: {}", new_problem.reason, new_problem.message)),
        (Some(old_problem), None) => {
            ("Recovered", format!("it was stalled since {:.0} ({})", old_problem.since, old_problem.reason))
        }
        _ => return Ok(()),
    };
    let notice = Notice { reason, message: &message, is_warning: new_problem.is_some() };
    event::record(context, change, &after.meta().namespace, after.as_owner(), notice)
}
