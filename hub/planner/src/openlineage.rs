//! ⑧ An outbox of OpenLineage events. Each event is stored in the same transaction as its job's status change, and
//! deleted once it is delivered. An event therefore arrives at least once, whichever hub leads, and a server that is
//! down holds up no job.

use std::convert::Infallible;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::causes::chain;
use fluvial_base::store::Txn;
use fluvial_hub_core::openlineage::{LineageServer, SendError};
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_model::copies::versions::openlineage::event;
use fluvial_raft::store::{Consistency, ListRequest};
use tracing::warn;

use crate::apply::Change;
use crate::context::PlannerContext;

const PREFIX: &str = "/system/openlineage/";
/// Undelivered events older than this are dropped, which bounds the outbox while the server is down.
const MAX_AGE_MILLISECONDS: i64 = 24 * 3600 * 1000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The store key of an event. The keys sort by time.
fn key(millisecond: i64, id: &str) -> String {
    format!("{PREFIX}{millisecond:016}-{id}")
}

/// Adds to `change` the OpenLineage event for a job's change from `before` to `after`, for later delivery. Does nothing
/// if no lineage server is configured or the change needs no event.
pub(crate) fn enqueue(context: &PlannerContext, change: &mut Change, before: &DataProcess, after: &DataProcess) {
    let now = context.clock.now();
    if context.lineage_server.is_some()
        && let Some(event) = event(before, after, now)
    {
        change.put_bytes(key(now.as_millisecond(), &after.metadata.uid), None, event.to_string().into_bytes());
    }
}

/// Delivers the events in the outbox for as long as this hub leads.
pub(crate) async fn deliver(context: &PlannerContext) -> Infallible {
    let Some(server) = &context.lineage_server else { std::future::pending().await };
    let mut backoff = Backoff::new(POLL_INTERVAL, MAX_BACKOFF);
    loop {
        tokio::time::sleep(backoff.next_delay()).await;
        match deliver_page(context, server).await {
            Ok(()) => backoff.reset(),
            Err(error) => warn!(%error, "OpenLineage events were not delivered; they are retried for a day"),
        }
    }
}

/// Sends the oldest events to the server, in order, and deletes each once it is delivered, rejected or too old. Stops
/// at the first that fails for another reason.
async fn deliver_page(context: &PlannerContext, server: &LineageServer) -> Result<(), String> {
    let store = &context.objects.store;
    // Keys sort by time, so any event with a smaller key than this has expired.
    let expiry_key = key(context.clock.for_deletions().as_millisecond() - MAX_AGE_MILLISECONDS, "");
    let request = ListRequest {
        prefix: PREFIX.to_owned(),
        limit: Some(1000),
        consistency: Consistency::Stale,
        ..ListRequest::default()
    };
    for event in store.list(request).await.map_err(|error| chain(&error))?.items {
        if event.key < expiry_key {
            warn!(key = %event.key, "dropped an OpenLineage event that could not be delivered for a day");
        } else {
            match server.send(event.value.to_vec()).await {
                Ok(()) => {}
                Err(SendError::Rejected(status)) => {
                    warn!(key = %event.key, %status, "the OpenLineage server rejected an event")
                }
                Err(SendError::Failed(why)) => return Err(why),
            }
        }
        store.txn(Txn::delete(event.key, event.mod_revision)).await.map_err(|error| chain(&error))?;
    }
    Ok(())
}
