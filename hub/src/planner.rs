//! ③⑧ The planner: turns what users want and what agents report into assignments and status.
//!
//! One task on every hub; only the leader's acts. It mirrors the store by a watch ([`mirror`]) and reconciles what
//! changed: gather from the mirror and the catalog, decide with `fluvial-model`, apply in one transaction that compares with
//! the revisions that were read. A transaction that lost a race is simply planned again when its cause comes by the watch.
//!
//! Invariants: decisions are the model's, none are made here; losing the lead at any point loses nothing, for all
//! state is in the store; a planner that lost the lead without knowing it can only write what its comparisons allow.

mod apply;
mod cluster;
mod context;
mod dataset;
mod gather;
mod mirror;
mod operations;
mod parts;
mod placement;
mod repository;
mod storage;

use std::convert::Infallible;
use std::time::{Duration, Instant};

use fluvial_model::causes::chain;
use fluvial_raft::{StoreError, Watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::objects::ObjectError;
pub use context::PlannerContext;
use mirror::Mirror;

/// How often silence is judged, deadlines are looked at and what failed is tried again.
const TICK: Duration = Duration::from_secs(1);
/// Batches of some thousand events that are taken in before something is planned: then the ticks have their turn.
const BATCHES: usize = 32;
/// How long more of them are waited for.
const CATCH_UP: Duration = Duration::from_millis(200);
/// The longest pause after a plan that took long.
const LONGEST_REST: Duration = Duration::from_millis(500);
/// How often dependents without owners are looked for, at most.
const TIDY_EVERY: Duration = Duration::from_secs(10);
/// Datasets that are read together.
const DATASETS: usize = 256;
/// How long datasets are looked at until it is seen what has happened meanwhile.
const TURN: Duration = Duration::from_millis(100);
/// The pause after the store failed the planner.
const PAUSE: Duration = Duration::from_millis(500);

/// Plans whenever this hub leads, until cancelled.
pub async fn run(context: PlannerContext, cancel: CancellationToken) {
    let mut leadership = context.objects.store.leadership();
    loop {
        if leadership.borrow_and_update().is_self {
            let term = leadership.borrow().term;
            info!(term, "planning begins");
            let outcome = tokio::select! {
                () = cancel.cancelled() => return,
                outcome = lead(&context) => outcome,
                never = tidy(&context) => match never {},
                () = lost(leadership.clone(), term) => { info!(term, "planning ends: another hub leads"); continue },
            };
            if let Err(error) = outcome {
                warn!(error = %chain(&error), "planning is interrupted");
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(PAUSE) => {}
            }
        } else {
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }
}

/// Returns when this hub no longer leads in `term`.
async fn lost(mut leadership: tokio::sync::watch::Receiver<fluvial_raft::Leadership>, term: u64) {
    // A closed channel means that the store is gone, and the lead with it.
    let _ = leadership.wait_for(|l| !l.is_self || l.term != term).await;
}

/// Mirrors the store and reconciles, until the store fails.
async fn lead(context: &PlannerContext) -> Result<(), ObjectError> {
    let (mut mirror, mut watch) = Mirror::follow(&context.objects, operations::decoders(operations::KINDS)).await?;
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    mirror.mark_all();
    let leading = Instant::now();
    let mut all_new = mirror.dirty.in_turns();
    info!(datasets = all_new, "the store is mirrored");
    loop {
        let began = Instant::now();
        reconcile(context, &mut mirror).await?;
        if all_new > 0 && mirror.dirty.in_turns() == 0 {
            info!(datasets = std::mem::take(&mut all_new), took = ?leading.elapsed(), "all datasets were looked at");
        }
        // As long again for what comes meanwhile, so that half of the time at most goes into plans that the next events
        // overtake, however large they are.
        let rested = tokio::time::Instant::now() + began.elapsed().min(LONGEST_REST);
        tokio::select! {
            biased;
            // First: silence is judged also while events never end.
            _ = tick.tick() => {
                // A round may take longer than a second, and then a tick is always due: what happened meanwhile has its turn
                // here too, or all that is decided would be overtaken for ever.
                catch_up(context, &mut mirror, &mut watch, rested).await?;
                cluster::judge(context, &mirror, leading.elapsed()).await?;
                mirror.mark_unfinished();
                mirror.mark_due(context.clock.now());
                operations::expire(context, &mirror).await?;
                // The next one comes a second after this one has ended: a tick that takes long must not keep the events out.
                tick.reset();
            }
            events = watch.next() => {
                for event in &events.map_err(watching)? {
                    mirror.apply(&context.objects, event);
                }
                catch_up(context, &mut mirror, &mut watch, rested).await?;
            }
            // What was left for later.
            () = std::future::ready(()), if mirror.dirty.waits() => {}
        }
    }
}

fn watching(source: StoreError) -> ObjectError {
    ObjectError::Store { key: "/".to_owned(), source }
}

/// Takes in what has happened, and, where that is all, what happens until `rested`.
///
/// It is planned together: a dataset in many clusters hears from all of them at once, and a plan from less than there is would
/// be overtaken by its own last one.
async fn catch_up(
    context: &PlannerContext,
    mirror: &mut Mirror,
    watch: &mut Watch,
    rested: tokio::time::Instant,
) -> Result<(), ObjectError> {
    for _ in 0..BATCHES {
        let all = watch.revision() >= context.objects.store.revision();
        let until = if all { rested } else { tokio::time::Instant::now() + CATCH_UP };
        let Ok(events) = tokio::time::timeout_at(until, watch.next()).await else { break };
        for event in &events.map_err(watching)? {
            mirror.apply(&context.objects, event);
        }
    }
    Ok(())
}

/// Works off everything that changed, in the order in which one depends on the other.
async fn reconcile(context: &PlannerContext, mirror: &mut Mirror) -> Result<(), ObjectError> {
    for key in mirror.dirty.take_placements() {
        placement::reconcile(context, mirror, &key).await?;
    }
    operations::reconcile(context, mirror, operations::KINDS).await?;
    for name in mirror.dirty.take_repositories() {
        repository::reconcile(context, mirror, &name).await?;
    }
    let (began, mut untold) = (Instant::now(), Vec::new());
    while began.elapsed() < TURN {
        let names = mirror.dirty.take_datasets(DATASETS);
        if names.is_empty() {
            break;
        }
        untold.extend(dataset::reconcile(context, mirror, names).await?);
    }
    for name in untold {
        mirror.dirty.dataset(name);
    }
    for name in mirror.dirty.take_storages() {
        storage::reconcile(context, mirror, &name).await?;
    }
    for name in mirror.dirty.take_clusters() {
        cluster::reconcile(context, mirror, &name).await?;
    }
    Ok(())
}

/// Removes dependents without owners and counts what quotas count, again and again, beside the planning: there may be millions of
/// objects to look through.
async fn tidy(context: &PlannerContext) -> Infallible {
    let mut pause = TIDY_EVERY;
    loop {
        tokio::time::sleep(pause).await;
        let started = Instant::now();
        if let Err(error) = crate::api::collect_garbage(&context.objects, context.clock.as_ref()).await {
            warn!(error = %chain(&error), "collecting dependents without owners");
        }
        if let Err(error) = crate::quota::refresh(&context.objects).await {
            warn!(error = %chain(&error), "counting what quotas count");
        }
        // A hundredth of the time, however much there is to look through.
        pause = TIDY_EVERY.max(started.elapsed() * 100);
    }
}
