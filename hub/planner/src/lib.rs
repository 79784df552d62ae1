//! ③⑧ The planner: turns desired state and agent reports into assignments and status.
//!
//! Every hub keeps an informer cache ([`informer`]); a follower does so only to be ready to take over ([`standby`]).
//! The leader reconciles what changed: it gathers inputs from the cache and the catalog, decides with `fluvial-model`,
//! and commits one transaction conditional on the revisions read. After a conflict, the conflicting write's watch event
//! triggers a new plan. Every hub also calls [`check_runtimes`] while admitting a write, and runs a [`Preview`] for a
//! dry run that must store nothing.
//!
//! Invariants: all decisions are made by the model; leadership can be lost at any point because all state is in the
//! store; a stale leader can write only what its preconditions allow; one object cannot stop the others ([`failures`]).

// There can be a million datasets, so the planner's informer cache holds only a summary of each, and the full object
// comes from the catalog. Followers keep that cache too, so that a new leader need not list the store. The planner
// never talks to agents. The controllers that must, to check Storages, are in `hub/src/controllers`, with those that
// complete lineage after a scan.

mod apply;
mod cluster;
mod context;
mod dataset;
mod event;
mod expiry;
mod failures;
mod gather;
mod informer;
mod openlineage;
mod operations;
mod overlay;
mod parts;
mod placement;
mod placement_health;
mod preview;
mod protection;
mod quotas;
mod registry;
mod repository;
mod runtime_check;
mod standby;
mod storage;

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fluvial_base::reporting::causes::chain;
use fluvial_hub_core::objects::ObjectError;
use fluvial_hub_core::{garbage, quota};
use fluvial_raft::store::Watch;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

pub use self::context::PlannerContext;
use self::failures::Failures;
use self::informer::{InformerCache, QueueItem};
pub use self::preview::Preview;
pub use self::runtime_check::check_runtimes;
use self::standby::watching;

/// Interval for liveness checks, deadlines and retries.
const TICK: Duration = Duration::from_secs(1);
/// The shortest interval between ticks, with which a new leader begins. Agents connect right after a hub starts, and a
/// command may be waiting for their clusters to become Ready.
const FIRST_TICK: Duration = Duration::from_millis(25);
/// Maximum event batches (a few thousand events each) applied before planning, so that ticks are not starved.
const BATCHES: usize = 32;
/// How long the planner waits for the next batch of watch events while its cache is behind the store.
const CATCH_UP: Duration = Duration::from_millis(200);
/// The longest time for which the planner collects further events before it begins the next round.
const MAX_DEBOUNCE: Duration = Duration::from_millis(500);
/// Minimum interval between garbage collection passes.
const GC_INTERVAL: Duration = Duration::from_secs(10);
/// Datasets read per batch.
const DATASETS: usize = 256;
/// Time slice for reconciling datasets before checking for new events.
const TIME_SLICE: Duration = Duration::from_millis(100);
/// Delay before restarting after a store error.
const PAUSE: Duration = Duration::from_millis(500);

/// Plans whenever this hub leads, until cancelled.
pub fn run(context: PlannerContext, cancel: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        while let Some(outcome) = cancel.run_until_cancelled(Box::pin(one_term(&context))).await {
            let Err(error) = outcome else { continue };
            if context.objects.store.leadership().borrow().is_self {
                warn!(error = %chain(&error), "planning was interrupted");
            } else {
                debug!(error = %chain(&error), "the informer cache must be filled again");
            }
            cancel.run_until_cancelled(tokio::time::sleep(PAUSE)).await;
        }
    })
}

/// Only keeps the states of clusters current, for a hub that must start no work. It never returns.
pub fn run_liveness(context: PlannerContext) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            if let Err(error) = Box::pin(track_liveness(&context)).await {
                warn!(error = %chain(&error), "the states of clusters were not updated");
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// Waits until this hub is elected, and then updates the states of clusters until it is no longer the leader.
async fn track_liveness(context: &PlannerContext) -> Result<(), ObjectError> {
    let (_, mut informer, mut watch) = standby::until_elected(context).await?;
    let leading = Instant::now();
    let mut failures = Failures::default();
    while context.objects.store.leadership().borrow().is_self {
        catch_up(context, &mut informer, &mut watch, tokio::time::Instant::now() + CATCH_UP).await?;
        cluster::update_liveness(context, &informer, &mut failures, leading.elapsed()).await?;
    }
    Ok(())
}

/// Waits as a follower until this hub is elected, and then plans until it is no longer the leader.
async fn one_term(context: &PlannerContext) -> Result<(), ObjectError> {
    let (term, informer, watch) = standby::until_elected(context).await?;
    info!(term, "planning begins");
    tokio::select! {
        biased;
        () = leadership_lost(context.objects.store.leadership(), term) => {
            info!(term, "planner stopping: this hub lost leadership");
            Ok(())
        }
        never = housekeeping(context) => match never {},
        never = openlineage::deliver(context) => match never {},
        outcome = lead(context, informer, watch) => outcome,
    }
}

/// Returns when this hub no longer leads in `term`.
async fn leadership_lost(mut leadership: tokio::sync::watch::Receiver<fluvial_raft::store::Leadership>, term: u64) {
    // A closed channel means that the store is gone, and leadership with it.
    let _ = leadership.wait_for(|l| !l.is_self || l.term != term).await;
}

/// Runs the leader's main loop until the store fails. Each round reconciles the queued objects, and then waits for
/// watch events or the periodic tick, which queue more.
async fn lead(context: &PlannerContext, mut informer: InformerCache, mut watch: Watch) -> Result<(), ObjectError> {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    informer.enqueue_all();
    let leading_since = Instant::now();
    let mut failures = Failures::default();
    let mut initial_backlog_len = informer.work_queue.backlog_len();
    let mut last_tick = context.clock.now();
    loop {
        let started = Instant::now();
        let backlog_time = reconcile(context, &mut informer, &mut failures).await?;
        if initial_backlog_len > 0 && informer.work_queue.backlog_len() == 0 {
            let datasets = std::mem::take(&mut initial_backlog_len);
            info!(
                datasets,
                took = ?leading_since.elapsed(),
                "all datasets were reconciled"
            );
        }
        // Before the next round, collect events for as long as this round took. At most half the time then goes into
        // plans that new events make obsolete. Time spent on the backlog is left out, because waiting would save none
        // of that work.
        let debounce_end =
            tokio::time::Instant::now() + started.elapsed().saturating_sub(backlog_time).min(MAX_DEBOUNCE);
        tokio::select! {
            biased;
            // Ticks come first, so that a constant event stream cannot starve liveness checks.
            _ = tick.tick() => {
                // When rounds take over a second, a tick is always due. Apply events here too, or every plan would be
                // stale and conflict forever.
                catch_up(context, &mut informer, &mut watch, debounce_end).await?;
                cluster::update_liveness(context, &informer, &mut failures, leading_since.elapsed()).await?;
                // If the clock was set back, replan everything. Work that was scheduled by the wrong time would
                // otherwise wait until the clock reaches that time again.
                let now = context.clock.now();
                let was_set_back = last_tick.duration_since(now).as_mins() > 0;
                last_tick = now;
                if context.needs_resync.swap(false, Ordering::Relaxed) || was_set_back {
                    informer.enqueue_all();
                }
                informer.enqueue_unfinished();
                failures.enqueue_due(&mut informer.work_queue);
                informer.enqueue_due(now);
                informer.enqueue_cache_checks();
                informer.enqueue_for_changed_clusters();
                quotas::tick(context, &mut informer).await?;
                operations::expire(context, &informer).await?;
                // Count the interval from the end of this tick, so that slow ticks cannot starve events. A new leader
                // ticks faster: the interval is a quarter of its time in office, up to `TICK`.
                tick.reset_after((leading_since.elapsed() / 4).clamp(FIRST_TICK, TICK));
            }
            events = watch.next() => {
                for event in &events.map_err(watching)? {
                    informer.apply(&context.objects, event);
                }
                catch_up(context, &mut informer, &mut watch, debounce_end).await?;
            }
            // Do not wait for an event while work is left in the queue.
            () = std::future::ready(()), if informer.work_queue.waits() => {}
        }
    }
}

/// Applies pending events and, once caught up, those that arrive until `debounce_end`.
///
/// Batching matters: a dataset in many clusters gets reports from all at once, and a plan from a lagging cache would
/// conflict with the previous plan's writes.
async fn catch_up(
    context: &PlannerContext,
    informer: &mut InformerCache,
    watch: &mut Watch,
    debounce_end: tokio::time::Instant,
) -> Result<(), ObjectError> {
    for _ in 0..BATCHES {
        let caught_up = watch.revision() >= context.objects.store.revision();
        let until = if caught_up { debounce_end } else { tokio::time::Instant::now() + CATCH_UP };
        let Ok(events) = tokio::time::timeout_at(until, watch.next()).await else { break };
        for event in &events.map_err(watching)? {
            informer.apply(&context.objects, event);
        }
    }
    Ok(())
}

/// Processes the work queue in dependency order. Returns the time spent on low-priority datasets.
async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    failures: &mut Failures,
) -> Result<Duration, ObjectError> {
    informer.enqueue_for_grants();
    // Placements come before datasets, because a changed decision queues the datasets that it affects.
    for key in std::mem::take(&mut informer.work_queue.placements) {
        let outcome = placement::reconcile(context, informer, &key).await;
        failures.isolate(context, QueueItem::Placement(key), outcome).await?;
    }
    operations::reconcile(context, informer, failures, operations::KINDS).await?;
    for name in std::mem::take(&mut informer.work_queue.repositories) {
        let outcome = repository::reconcile(context, informer, &name).await;
        failures.isolate(context, QueueItem::Repository(name), outcome).await?;
    }
    informer.enqueue_for_rules(context.clock.now());
    let backlog_time = reconcile_datasets(context, informer, failures).await?;

    // Finish with the objects whose status sums up datasets and their work.
    for key in std::mem::take(&mut informer.work_queue.rules) {
        let outcome = protection::reconcile(context, informer, &key).await;
        failures.isolate(context, QueueItem::Rule(key), outcome).await?;
    }
    for name in std::mem::take(&mut informer.work_queue.storages) {
        let outcome = storage::reconcile(context, informer, &name).await;
        failures.isolate(context, QueueItem::Storage(name), outcome).await?;
    }
    for name in std::mem::take(&mut informer.work_queue.clusters) {
        let outcome = cluster::reconcile(context, informer, &name).await;
        failures.isolate(context, QueueItem::Cluster(name), outcome).await?;
    }
    Ok(backlog_time)
}

/// Reconciles queued datasets for about `TIME_SLICE`. Returns the time spent on low-priority datasets.
async fn reconcile_datasets(
    context: &PlannerContext,
    informer: &mut InformerCache,
    failures: &mut Failures,
) -> Result<Duration, ObjectError> {
    // Datasets get only a slice of time, so that a long queue does not keep new events from being applied.
    let started = Instant::now();
    let mut unfinished_datasets = Vec::new();
    let mut backlog_time = Duration::ZERO;
    while started.elapsed() < TIME_SLICE {
        let batch_started = Instant::now();
        let old_backlog_len = informer.work_queue.backlog_len();
        let names = informer.work_queue.take_datasets(DATASETS);
        if names.is_empty() {
            break;
        }
        let is_backlog = informer.work_queue.backlog_len() < old_backlog_len;
        for (name, outcome) in dataset::reconcile(context, informer, failures, names).await? {
            if outcome.is_unfinished {
                unfinished_datasets.push(name);
            } else if outcome.was_written && is_backlog {
                informer.work_queue.expect_own_write(name);
            }
        }
        if is_backlog {
            backlog_time += batch_started.elapsed();
        }
    }
    // Queue the unfinished datasets only after the loop, because they cannot continue before the informer cache has
    // seen their writes.
    for name in unfinished_datasets {
        informer.work_queue.dataset(name);
    }
    Ok(backlog_time)
}

/// Periodically collects garbage and refreshes quota usage. Runs concurrently with planning because it may scan
/// millions of objects.
async fn housekeeping(context: &PlannerContext) -> Infallible {
    let mut pause = GC_INTERVAL;
    let mut previous_duration = Duration::ZERO;
    loop {
        tokio::time::sleep(pause).await;
        let started = Instant::now();
        if let Err(error) = garbage::collect_garbage(&context.objects, context.clock.as_ref()).await {
            warn!(error = %chain(&error), "failed to garbage-collect dependents");
        }
        if let Err(error) = quota::refresh(&context.objects).await {
            warn!(error = %chain(&error), "failed to refresh quota usage");
        }
        // Pause for 100 times as long as a pass takes, so that scanning uses about 1% of the time. Go by the faster of
        // the last two passes, because one slow pass may only have waited for the store.
        let pass_duration = started.elapsed();
        pause = GC_INTERVAL.max(pass_duration.min(previous_duration) * 100);
        previous_duration = pass_duration;
    }
}
