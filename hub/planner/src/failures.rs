//! ③ Keeps an object that cannot be reconciled from stopping the planner.
//!
//! An unavailable store fails every object alike, and the planner then restarts. A plan that is too large for the store
//! would fail again after each restart, so its object is reported and retried later, while the other objects are
//! planned.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::meta::{ObjectMeta, OwnerReference};
use fluvial_raft::store::{Consistency, StoreError};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::apply::Change;
use super::context::PlannerContext;
use super::event::{self, Notice};
use super::informer::{QueueItem, WorkQueue};

/// Delay before a failed object is queued again. An object's failure is reported at most this often.
const RETRY: Duration = Duration::from_secs(60);

/// The objects whose reconcile failed, and when each is queued again.
#[derive(Debug, Default)]
pub(super) struct Failures {
    retry_at: BTreeMap<QueueItem, Instant>,
}

impl Failures {
    /// Handles the outcome of reconciling `item`. An error that concerns only that object is reported, and the object
    /// is scheduled for a retry.
    ///
    /// # Errors
    /// Any error that is not specific to the object, such as an unavailable store.
    pub(super) async fn isolate(
        &mut self,
        context: &PlannerContext,
        item: QueueItem,
        outcome: Result<(), ObjectError>,
    ) -> Result<(), ObjectError> {
        let Err(error) = outcome else { return Ok(()) };
        if !error.is_permanent() {
            return Err(error);
        }
        if let Entry::Vacant(entry) = self.retry_at.entry(item) {
            let (kind, namespace, name) = entry.key().object();
            warn!(kind, namespace, name, error = %chain(&error), "cannot reconcile an object; retrying in {RETRY:?}");
            if let Err(error) = record_event(context, entry.key(), &error).await {
                debug!(error = %chain(&error), "cannot record the failure as an Event");
            }
            entry.insert(Instant::now() + RETRY);
        }
        Ok(())
    }

    /// Queues the objects whose delay has passed.
    pub(super) fn enqueue_due(&mut self, queue: &mut WorkQueue) {
        let now = Instant::now();
        self.retry_at.extract_if(.., |_, at| *at <= now).for_each(|(item, _)| queue.add(item));
    }
}

/// Records the failure as an Event for the object's users, if the object still exists.
async fn record_event(context: &PlannerContext, item: &QueueItem, error: &ObjectError) -> Result<(), ObjectError> {
    #[derive(serde::Deserialize)]
    struct Object {
        metadata: ObjectMeta,
    }
    let (kind, namespace, name) = item.object();
    let Some(info) = KINDS.iter().map(|known| &known.info).find(|info| info.kind == kind) else { return Ok(()) };
    let key = info.key(namespace, name);
    let stored = context.objects.store.get(&key, Consistency::Stale).await;
    let stored = stored.map_err(|source| ObjectError::Store { key, source })?;
    let Some(Object { metadata }) = stored.and_then(|kv| serde_json::from_slice(&kv.value).ok()) else { return Ok(()) };
    let message = match error {
        ObjectError::Store { source: source @ StoreError::TooLarge { .. }, .. } => format!(
            "the hub cannot store its plan: {source}; shorten the longest lists in it or in the objects that refer to \
             it, such as the paths of Placements"
        ),
        // Do not show the cause, which may quote an object that these users cannot read.
        _ => "the hub cannot plan it; the log of the leading hub has the cause".to_owned(),
    };
    let object = OwnerReference {
        api_version: info.api_version(),
        kind: kind.to_owned(),
        name: metadata.name,
        uid: metadata.uid,
        ..OwnerReference::default()
    };
    let mut change = Change::default();
    let notice = Notice { reason: "ReconcileFailed", message: &message, is_warning: true };
    event::record(context, &mut change, namespace, object, notice)?;
    change.commit(context).await.map(drop)
}
