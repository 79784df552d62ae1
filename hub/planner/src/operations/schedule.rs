//! ③⑧ Reconciles scheduled and event-triggered operations: starts runs, reports the latest run's status, and prunes old
//! runs.
//!
//! A run is created in the transaction that records its start, so a leader change cannot start it twice.

use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::admission::Origin;
use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_hub_core::shares;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::sourcehook::SourceHook;
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::kinds::parts::operation::Recurring;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::trigger::{EventKind, EventRule, Repetition};
use fluvial_kinds::meta::OwnerReference;
use fluvial_kinds::resource::Kind;
use fluvial_model::locations::{CONTINUES, UMASK, UPLOAD};
use fluvial_model::operations::schedule::{self, Inputs, RUN_OF, Run};
use fluvial_model::protocol::report::Report;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;

use super::child;
use super::handler::Handler;
use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{InformerCache, NamespacedName, Revisioned};

/// The prefix of the hub's own finalizers.
const OWN: &str = "fluvial.io/";

/// Reconciles an operation that recurs on a schedule or on events: starts a run when one is due, cancels and prunes
/// runs, and updates its status.
pub(super) async fn reconcile<O: Handler>(
    context: &PlannerContext,
    informer: &InformerCache,
    current: &Revisioned<O>,
    repetition: &Repetition,
) -> Result<(), ObjectError> {
    let mut operation = current.value.clone();
    let mut change = Change::default();
    let meta = operation.meta().clone();
    if meta.deletion_timestamp.is_some() {
        // Release the hub's finalizers without waiting for the runs, which are garbage-collected and clean up after
        // themselves.
        operation.meta_mut().finalizers.retain(|finalizer| !finalizer.starts_with(OWN));
        if operation.meta().finalizers.is_empty() {
            change.delete(operation.key(), current.revision);
        } else if operation.meta().finalizers != meta.finalizers {
            change.put(context, &operation, Some(current.revision))?;
        }
        change.commit(context).await?;
        return Ok(());
    }

    // Gather the existing runs and the state of the event triggers, and let the model decide.
    let stored_runs: Vec<_> =
        informer.operations.runs_of(O::INFO.kind, &meta).filter_map(|run| run.typed::<O>()).collect();
    let runs = stored_runs.iter().map(|run| Run { name: &run.value.meta().name, status: run.value.operation_status() });
    let runs: Vec<Run<'_>> = runs.collect();
    let empty_status = Default::default();
    let events = events(context, informer, &operation, repetition).await?;
    let previous_status = operation.operation_status();
    let mut next = schedule::step(&Inputs {
        name: &meta.name,
        created: meta.creation_timestamp.unwrap_or_else(|| context.clock.now()),
        generation: meta.generation,
        repetition,
        cancel: operation.is_cancelled(),
        status: previous_status.unwrap_or(&empty_status),
        runs: &runs,
        events: &events,
        now: context.clock.now(),
    });
    // The step only names the runs to delete, cancel and begin. All of that is committed together with the status.
    let find_run = |name: &String| stored_runs.iter().find(|run| run.value.meta().name == *name);
    for run in next.forget.iter().filter_map(find_run) {
        change.delete(run.value.key(), run.revision);
    }
    for run in next.cancel.iter().filter_map(find_run) {
        change.cancel(context, run.value, run.revision)?;
    }
    if let Some(name) = &next.begin
        && let Err(why) = add_run(context, &mut change, &operation, name).await?
    {
        // Keep the old status so that the run stays due.
        next.status = previous_status.cloned().unwrap_or_default();
        let message = format!("the next run cannot start: {why}");
        next.status.set_problem(Some((Reason::RunRefused, &message)), context.clock.now());
        next.status.message = message;
    }
    if previous_status != Some(&next.status) {
        *operation.operation_status_mut() = next.status;
        change.put(context, &operation, Some(current.revision))?;
    }
    change.commit(context).await?;
    Ok(())
}

/// Cancels the runs of a deleted operation. The garbage collector deletes them later.
pub(super) async fn cancel_runs<O: Handler>(
    context: &PlannerContext,
    informer: &InformerCache,
    gone: &NamespacedName,
) -> Result<(), ObjectError> {
    let mut change = Change::default();
    let (namespace, name) = gone;
    let candidates = informer.operations.named_like_runs(O::INFO.kind, namespace, name);
    for run in candidates.filter_map(|cached| cached.typed::<O>()).collect::<Vec<_>>() {
        let is_owned = run.value.meta().owner_references.iter().any(|owner| owner.name == *name);
        if is_owned && !run.value.phase().is_final() {
            change.cancel(context, run.value, run.revision)?;
        }
    }
    change.commit(context).await?;
    Ok(())
}

/// Adds the creation of a run to `change`, or returns why it cannot start now.
async fn add_run<O: Recurring>(
    context: &PlannerContext,
    change: &mut Change,
    recurring: &O,
    name: &str,
) -> Result<Result<(), String>, ObjectError> {
    let mut run = recurring.new_run();
    let owner_meta = recurring.meta();
    if context.objects.get::<O>(&owner_meta.namespace, name, Consistency::Stale).await?.is_some() {
        return Ok(Err(format!("{} {name} already exists", O::INFO.kind)));
    }
    let run_meta = run.meta_mut();
    name.clone_into(&mut run_meta.name);
    begin(run_meta, context.clock.now());
    run_meta.inherit_creator(owner_meta);
    run_meta.labels = owner_meta.inheritable_labels();
    run_meta.labels.insert(RUN_OF.to_owned(), owner_meta.name.clone());
    run_meta.annotations.extend(owner_meta.annotations.get(UMASK).map(|value| (UMASK.to_owned(), value.clone())));
    run_meta
        .annotations
        .extend(owner_meta.annotations.get(CONTINUES).map(|value| (CONTINUES.to_owned(), value.clone())));
    run_meta.annotations.extend(owner_meta.annotations.get(UPLOAD).map(|value| (UPLOAD.to_owned(), value.clone())));
    run_meta.owner_references = vec![OwnerReference { controller: Some(true), ..recurring.as_owner() }];
    let parent_dataset_uids =
        &recurring.operation_status().map(|status| status.dataset_uids.clone()).unwrap_or_default();
    let outcome = child::create(
        context,
        change,
        &Kind::of::<O>(),
        child::to_value(&run)?,
        Origin::Run { parent: parent_dataset_uids },
    )
    .await?;
    Ok(outcome.map_err(|refused| refused.why))
}

/// Returns one string for each of the operation's event triggers, which describes its current state. The model compares
/// it with the string that it saw last to detect a new event.
async fn events<O: Recurring>(
    context: &PlannerContext,
    informer: &InformerCache,
    operation: &O,
    repetition: &Repetition,
) -> Result<Vec<String>, ObjectError> {
    let mut trigger_states = Vec::new();
    let last_states =
        operation.operation_status().and_then(|status| status.runs.as_ref()).map(|runs| runs.seen.as_slice());
    for (index, rule) in repetition.trigger.events.iter().enumerate() {
        let last_state = last_states.and_then(|states| states.get(index)).map(String::as_str).unwrap_or_default();
        trigger_states.push(match rule.event {
            // Keep the last state, so that the trigger does not fire for a dataset that is no longer shared.
            EventKind::CacheBelow | EventKind::SourceChanged if is_unshared(&context.objects, operation).await? => {
                last_state.to_owned()
            }
            EventKind::ClusterReady => last_transition(informer, rule, ClusterState::Ready, last_state),
            EventKind::ClusterLost => last_transition(informer, rule, ClusterState::Unreachable, last_state),
            EventKind::CacheBelow => below(informer, rule, operation.dataset_of()),
            EventKind::CloudEvent => event_count(&context.objects, &operation.meta().namespace, rule).await?,
            EventKind::SourceChanged => version(&context.objects, operation).await?,
            EventKind::OperationEnded => {
                ended(informer, &operation.meta().namespace, rule, last_state, context.clock.now()).unwrap_or_default()
            }
        });
    }
    Ok(trigger_states)
}

/// Whether an operation works on a dataset of another namespace that it may no longer read, and so must not observe.
async fn is_unshared<O: Recurring>(objects: &Objects, operation: &O) -> Result<bool, ObjectError> {
    let (namespace, name) = operation.dataset_of();
    if namespace == operation.meta().namespace {
        return Ok(false);
    }
    Ok(Box::pin(shares::shared_dataset(objects, operation.meta(), namespace, name)).await?.is_none())
}

/// Returns the root hash of the current version of the operation's dataset. Empty if the dataset is missing or has no
/// version yet.
async fn version<O: Recurring>(objects: &Objects, operation: &O) -> Result<String, ObjectError> {
    let (namespace, name) = operation.dataset_of();
    let dataset = objects.get::<Dataset>(namespace, name, Consistency::Stale).await?;
    Ok(dataset.and_then(|stored| stored.object.status?.root).unwrap_or_default())
}

/// Returns the state of a `CloudEvent` trigger: its SourceHook's uid and the number of matching events that the hook
/// has received. Empty if there is no such hook or event.
async fn event_count(objects: &Objects, namespace: &str, rule: &EventRule) -> Result<String, ObjectError> {
    let name = rule.hook.as_deref().unwrap_or_default();
    let Some(hook) = objects.get::<SourceHook>(namespace, name, Consistency::Stale).await? else {
        return Ok(String::new());
    };
    let events = hook.object.status.map(|status| status.events).unwrap_or_default();
    let matches_rule = |kind: &str| rule.kind.as_deref().is_none_or(|wanted| wanted == kind);
    let count: u64 = events.iter().filter(|(kind, _)| matches_rule(kind)).map(|(_, count)| count).sum();
    Ok(if count == 0 { String::new() } else { format!("{} {count}", hook.object.metadata.uid) })
}

/// Returns the state of a trigger on clusters: the time and name of the matching cluster that last entered `state`. The
/// previous value `seen` is returned if it is later.
fn last_transition(informer: &InformerCache, rule: &EventRule, state: ClusterState, seen: &str) -> String {
    let matches_rule = |name: &str| rule.cluster.as_deref().is_none_or(|wanted| wanted == name);
    let in_state = informer.clusters.iter().filter(|(name, cluster)| matches_rule(name) && cluster.state() == state);
    let times = in_state.filter_map(|(name, cluster)| {
        let since = cluster.contact_since()?;
        // Zero-padded so that the strings sort by time.
        Some(format!("{:020} {name}", since.as_millisecond()))
    });
    times.max().filter(|last| last.as_str() > seen).unwrap_or_else(|| seen.to_owned())
}

/// Returns the state of a `CacheBelow` trigger: `below` if a matching cache holds less than the rule's percentage of
/// the dataset, and otherwise an empty string.
fn below(informer: &InformerCache, rule: &EventRule, (namespace, name): (&str, &str)) -> String {
    let matches_rule = |cluster: &str| rule.cluster.as_deref().is_none_or(|wanted| wanted == cluster);
    let percent = u128::from(rule.percent.unwrap_or_default());
    let dataset = format!("{namespace}/{name}");
    let pieces = informer.dataset_work.of(&dataset);
    let mut reports = pieces.filter(|(cluster, _, piece)| matches_rule(cluster) && piece.assigned.is_some());
    let is_below = reports.any(|(_, _, piece)| match piece.report.as_ref().map(|stored| &stored.report) {
        Some(Report::Cache(cache)) => u128::from(cache.cached_bytes) * 100 < u128::from(cache.total_bytes) * percent,
        _ => false,
    });
    if is_below { "below".to_owned() } else { String::new() }
}

/// The state of an `OperationEnded` trigger: the uid of the rule's operation, and when that operation or one of its
/// runs last ended in the expected phase. The time in `last_state` is kept if it is later.
fn ended(
    informer: &InformerCache,
    namespace: &str,
    rule: &EventRule,
    last_state: &str,
    now: Timestamp,
) -> Option<String> {
    let watched = rule.operation.as_ref()?;
    let operation = &*informer.operations.find(watched.kind.as_str(), namespace, &watched.name)?.object;
    // Include the runs, because a recurring operation's own status shows only its newest run.
    let operation_and_runs =
        informer.operations.runs_of(watched.kind.as_str(), operation.meta()).map(|run| &*run.object).chain([operation]);
    let ended_as_expected =
        operation_and_runs.filter(|operation| operation.phase() == rule.phase.unwrap_or(OperationPhase::Complete));
    // Ignore times in the future. They come from a wrong clock, and would hide every run that ends before them.
    let is_plausible = |time: &Timestamp| time.duration_since(now) <= schedule::MAX_CLOCK_SKEW;
    let last_end =
        ended_as_expected.filter_map(|operation| operation.status()?.finished_time).filter(is_plausible).max()?;
    let uid = &operation.meta().uid;
    let last_seen_end =
        last_state.strip_prefix(uid).and_then(|time| time.trim_start().parse().ok()).filter(is_plausible);
    Some(format!("{uid} {}", last_seen_end.map_or(last_end, |time| last_end.max(time))))
}
