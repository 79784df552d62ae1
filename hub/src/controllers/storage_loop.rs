//! ⑧ The loop that runs a controller of Storages. Once a second, the leader starts the checks that are due, up to the
//! controller's limit of concurrent checks.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use fluvial_kinds::kinds::data::storage::Storage;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior};

use super::storage_cache::StorageCache;
use crate::routes::RoutesState;

/// How often the leader looks for Storages whose check is due.
const TICK: Duration = Duration::from_secs(1);

/// A controller that checks Storages. The loop keeps one value of this type for each selected Storage, as the state
/// between its checks, and drops the value when the Storage is no longer selected.
pub(super) trait StorageController: Send + 'static {
    /// Identifies the state of a Storage. When a Storage's key changes, its state starts afresh.
    type Key: Clone + Eq + Hash + Send + 'static;

    /// The maximum number of checks that run at the same time.
    const CONCURRENCY: usize;

    /// Whether this controller checks the Storage.
    fn selects(storage: &Storage) -> bool;

    fn key(storage: &Storage) -> Self::Key;

    /// The state of a newly selected Storage.
    fn new(storage: &Storage, now: Instant) -> Self;

    /// The time of the next check. Called at every tick while no check runs, so that the schedule can follow a change
    /// to the Storage.
    fn due_time(&mut self, storage: &Storage, now: Instant) -> Instant;

    /// Checks the Storage, stores the result and schedules the next check.
    fn check<'a>(&'a mut self, state: &'a RoutesState, storage: &'a Storage) -> BoxFuture<'a, ()>;
}

/// Runs the controller `C` whenever this hub leads. Never returns.
pub(super) fn run<C: StorageController>(state: RoutesState) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // A slot is `None` while its check runs, because the check owns the controller.
        let mut slots: HashMap<C::Key, Option<C>> = HashMap::new();
        let mut running_checks = FuturesUnordered::<BoxFuture<'_, (C::Key, C)>>::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut cache = StorageCache::new(C::selects);
        loop {
            // Until the next tick, put the controllers of finished checks back into their slots.
            tokio::select! {
                Some((key, controller)) = running_checks.next() => {
                    if let Some(slot) = slots.get_mut(&key) {
                        *slot = Some(controller);
                    }
                    continue;
                }
                _ = tick.tick() => {}
            }
            let Some(storages) = cache.if_leader(&state).await else { continue };
            // Rebuild the slots, which drops those of Storages that are no longer selected, and start the checks that
            // are due.
            let mut previous_slots = std::mem::take(&mut slots);
            let now = Instant::now();
            for storage in storages {
                let key = C::key(storage);
                let mut slot = previous_slots.remove(&key).unwrap_or_else(|| Some(C::new(storage, now)));
                let is_due = slot.as_mut().is_some_and(|controller| controller.due_time(storage, now) <= now);
                if is_due
                    && running_checks.len() < C::CONCURRENCY
                    && let Some(mut controller) = slot.take()
                {
                    let state = &state;
                    let storage = storage.clone();
                    let key = key.clone();
                    running_checks.push(Box::pin(async move {
                        controller.check(state, &storage).await;
                        (key, controller)
                    }));
                }
                slots.insert(key, slot);
            }
        }
    })
}
