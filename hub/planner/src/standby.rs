//! ③ Keeps a follower's informer cache current, so that it can plan as soon as it is elected.

use std::time::{Duration, Instant};

use fluvial_hub_core::objects::ObjectError;
use fluvial_raft::store::{ListRequest, StoreError, Watch};
use tracing::info;

use super::context::PlannerContext;
use super::informer::{InformerCache, WorkQueue};
use super::operations;

/// Events are applied in batches, because a wake-up for each would slow down the follower's writes.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// How often a follower clears its work queue. It keeps recently changed objects queued because the leader may fail
/// before planning them; a new leader then takes them first.
const QUEUE_LIFETIME: Duration = Duration::from_secs(60);

/// Follows the store until this hub becomes the leader. Returns the term, an informer cache that has every write of
/// earlier leaders, and its watch.
pub(super) async fn until_elected(context: &PlannerContext) -> Result<(u64, InformerCache, Watch), ObjectError> {
    let objects = &context.objects;
    let (mut informer, mut watch) = InformerCache::follow(objects, operations::decoders(operations::KINDS)).await?;
    info!("informer cache synced with the store");
    let mut leadership = objects.store.leadership();
    let mut queue_created_at = Instant::now();
    let term = loop {
        let events = tokio::select! {
            biased;
            Ok(term) = async { leadership.wait_for(|leadership| leadership.is_self).await.map(|leadership| leadership.term) } => break term,
            events = watch.next() => events.map_err(watching)?,
        };
        if queue_created_at.elapsed() > QUEUE_LIFETIME {
            informer.work_queue = WorkQueue::default();
            queue_created_at = Instant::now();
        }
        events.iter().for_each(|event| informer.apply(objects, event));
        if watch.revision() >= objects.store.revision() {
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    };
    // Catch up to the newest revision, so that no write of an earlier leader is missing. A list is linearizable by
    // default, so it tells that revision.
    let revision_probe = ListRequest { prefix: "/".to_owned(), limit: Some(1), ..ListRequest::default() };
    let latest_revision = objects.store.list(revision_probe).await.map_err(watching)?.revision;
    while watch.revision() < latest_revision {
        // Wait with a timeout, because a revision may advance the watch without producing an event.
        if let Ok(events) = tokio::time::timeout(Duration::from_secs(1), watch.next()).await {
            events.map_err(watching)?.iter().for_each(|event| informer.apply(objects, event));
        }
    }
    informer.leading_since = Some(Instant::now());
    informer.changed_clusters.clear();
    Ok((term, informer, watch))
}

/// Wraps an error of the watch on the whole store.
pub(super) fn watching(source: StoreError) -> ObjectError {
    ObjectError::Store { key: "/".to_owned(), source }
}
