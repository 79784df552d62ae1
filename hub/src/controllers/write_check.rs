//! ⑧ Maintains the condition `Ready` of Storages: the leader asks each Storage's agent to write and delete a file.
//!
//! Requests cost money, so a Storage that passed is checked again only when its spec changes, an outage ends or a user
//! asks. A Storage that failed is retried with a back-off, unless each attempt would leave a file behind.

use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::status::readiness::READY;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::storage_loop::StorageController;
use crate::routes::RoutesState;
use crate::routes::storages::storage::{CANNOT_DELETE, check_own};

/// The pauses between the checks of a Storage that its agent cannot write to.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));
/// The pause after a check that no agent could run. Such a check sends no request to the Storage, so it needs no
/// back-off.
const PAUSE_WITHOUT_AGENT: Duration = Duration::from_secs(3);

/// The schedule of the write checks for one generation of one Storage.
pub(super) struct WriteCheck {
    backoff: Backoff,
    next: Instant,
}

impl StorageController for WriteCheck {
    /// The Storage's uid and generation, so that a changed spec is checked immediately.
    type Key = (String, i64);

    const CONCURRENCY: usize = 16;

    /// Selects the Storages that have no outage and no final result for their current spec.
    ///
    /// A result is final if the check passed, or if it could not delete its test file, since each retry would leave
    /// another.
    fn selects(storage: &Storage) -> bool {
        let mut conditions = storage.status.iter().flat_map(|status| &status.conditions);
        let generation = storage.metadata.generation;
        storage.outage().is_none()
            && !conditions.any(|condition| {
                let is_final = condition.status == ConditionStatus::True || condition.reason == CANNOT_DELETE;
                condition.kind == READY && condition.observed_generation == generation && is_final
            })
    }

    fn key(storage: &Storage) -> Self::Key {
        (storage.metadata.uid.clone(), storage.metadata.generation)
    }

    fn new(_: &Storage, now: Instant) -> Self {
        Self { backoff: BACKOFF, next: now }
    }

    fn due_time(&mut self, _: &Storage, _: Instant) -> Instant {
        self.next
    }

    fn check<'a>(&'a mut self, state: &'a RoutesState, storage: &'a Storage) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let was_tried = check_own(state, storage).await;
            let pause = if was_tried { self.backoff.next_delay() } else { PAUSE_WITHOUT_AGENT };
            self.next = Instant::now() + pause;
        })
    }
}
