//! ⑧ Keeps the condition `Ready` of Storages: the leader has the agent of each write and delete a file there.
//!
//! A Storage that passed is checked again only when its spec changes, an outage ends or a user asks, because requests cost money. One
//! that did not is retried with a back-off, unless each attempt would leave a file behind.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_model::backoff::Backoff;
use fluvial_model::kinds::Storage;
use fluvial_model::meta::ConditionStatus;
use fluvial_model::readiness::READY;
use fluvial_model::resource::Resource as _;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::state::ViewsState;
use super::storage;
use super::storage_cache::StorageCache;

/// How often the leader looks for Storages that are due. `fluvial storage create` has usually checked by then.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pauses between the checks of a Storage that its agent cannot write.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));
/// The pause if no agent could try it, which costs no request.
const PAUSE_WITHOUT_AGENT: Duration = Duration::from_secs(3);
/// Checks at a time.
const CONCURRENCY: usize = 16;

/// The checks of one generation of one Storage.
struct Attempts {
    backoff: Backoff,
    /// `None` while one runs.
    next: Option<Instant>,
}

/// Checks Storages whenever this hub leads.
pub fn keep_storages_checked(state: ViewsState) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut attempts: HashMap<(String, i64), Attempts> = HashMap::new();
        let mut running = FuturesUnordered::<BoxFuture<'_, ((String, i64), bool)>>::new();
        let mut tick = tokio::time::interval(INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut cache = StorageCache::new(lacks_check);
        loop {
            tokio::select! {
                Some((id, was_tried)) = running.next() => {
                    if let Some(known) = attempts.get_mut(&id) {
                        let pause = if was_tried { known.backoff.next_delay() } else { PAUSE_WITHOUT_AGENT };
                        known.next = Some(Instant::now() + pause);
                    }
                    continue;
                }
                _ = tick.tick() => {}
            }
            let Some(storages) = cache.if_leader(&state).await else { continue };
            let mut before = std::mem::take(&mut attempts);
            for storage in storages {
                let (id, now) = ((storage.metadata.uid.clone(), storage.metadata.generation), Instant::now());
                let mut known = before.remove(&id).unwrap_or(Attempts { backoff: BACKOFF, next: Some(now) });
                if running.len() < CONCURRENCY && known.next.take_if(|next| *next <= now).is_some() {
                    let (state, storage, id) = (&state, storage.clone(), id.clone());
                    running.push(Box::pin(async move { (id, storage::check_own(state, &storage).await) }));
                }
                attempts.insert(id, known);
            }
        }
    })
}

fn lacks_check(storage: &Storage) -> bool {
    let mut conditions = storage.status.iter().flat_map(|status| &status.conditions);
    let generation = storage.meta().generation;
    storage.outage().is_none()
        && !conditions.any(|it| {
            let is_final = it.status == ConditionStatus::True || it.reason == storage::CANNOT_DELETE;
            it.kind == READY && it.observed_generation == generation && is_final
        })
}
