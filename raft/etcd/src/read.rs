//! ② Linearizable reads: get etcd's revision, then wait for the catalog to reach it.
//!
//! Reads that arrive while a request to etcd is in flight share the next request. If other clients use the same etcd,
//! the revision may have no event for this fleet, so the watch is then asked for a progress notification.
//!
//! Invariants: the request starts after all the reads that share it; etcd confirms it with a quorum.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::GetOptions;
use fluvial_base::store::Revision;
use fluvial_raft::store::StoreError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::context::{Inner, Reads, Waiting};
use crate::follow::{PROGRESS_INTERVAL, revision_decreased};
use crate::wire::{header, revision};

/// Capacity of the read queue: four times the 1,024 readers of a large fleet. Callers wait when it is full.
const QUEUE: usize = 4096;
/// How long to wait for events before requesting progress: longer than their latency on a local network.
const EVENT_TIMEOUT: Duration = Duration::from_millis(3);

/// Creates the queue in which linearizable reads wait for etcd's revision.
pub(crate) fn queue() -> (Reads, mpsc::Receiver<Waiting>) {
    mpsc::channel(QUEUE)
}

/// Waits until the catalog has everything that was acknowledged before the call.
pub(crate) async fn barrier(inner: &Inner) -> Result<(), StoreError> {
    let deadline = inner.deadline();
    let (answer, wait) = oneshot::channel();
    let closed = || StoreError::unavailable("the store is closed");

    // Queue a request for etcd's current revision, wait for the answer, and then wait for the catalog to reach it.
    match timeout_at(deadline, inner.reads.send(Waiting { answer })).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) => return Err(closed()),
        Err(_) => return Err(StoreError::unavailable("too many reads are waiting for etcd")),
    }
    let newest = match timeout_at(deadline, wait).await {
        // The three layers are the timeout, the channel and etcd's answer.
        Ok(Ok(Ok(newest))) => newest,
        Ok(Ok(Err(reason))) => return Err(StoreError::unavailable(reason)),
        Ok(Err(_)) => return Err(closed()),
        Err(_) => return Err(StoreError::unavailable("etcd did not report its revision in time")),
    };
    applied(inner, newest, deadline).await
}

/// Waits until the catalog has reached the revision `newest`. If no event brings it there soon, the watch is asked for
/// a progress notification.
async fn applied(inner: &Inner, newest: Revision, deadline: Instant) -> Result<(), StoreError> {
    let mut revisions = inner.replica.revisions();
    let mut patience = EVENT_TIMEOUT;
    loop {
        match timeout(patience, revisions.wait_for(|revision| *revision >= newest)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(_)) => return Err(StoreError::unavailable("the store is closed")),
            Err(_) if Instant::now() >= deadline => {
                return Err(StoreError::unavailable("this hub's catalog is too far behind etcd"));
            }
            Err(_) => {
                patience = PROGRESS_INTERVAL;
                inner.asked.send_replace(());
            }
        }
    }
}

/// Answers each batch of waiting reads with etcd's current revision, until the store closes.
pub(crate) async fn run(inner: Arc<Inner>, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, QUEUE).await > 0 {
        let newest = newest(&inner).await.map_err(|error| error.to_string());
        for read in waiting.drain(..) {
            // The reader may have stopped waiting.
            let _ = read.answer.send(newest.clone());
        }
    }
}

/// etcd's current revision, confirmed by a quorum. Fails if etcd was rolled back or replaced by another cluster.
pub(crate) async fn newest(inner: &Inner) -> Result<Revision, StoreError> {
    // Read the catalog's revision before the request, because the watch can advance the catalog past the response's
    // revision while the request is in flight.
    let local_revision = inner.replica.revision();
    let key = inner.keys.meta("fleet");
    let answer = inner.range(&key, &GetOptions::new().with_keys_only()).await?;
    let header = header(answer.header())?;
    let newest = revision(header.revision());
    if newest < local_revision {
        return Err(revision_decreased(local_revision, newest));
    }
    let source = inner.replica.source();
    if !source.is_empty() && source != inner.source(header.cluster_id()) {
        return Err(StoreError::unavailable("the etcd cluster was replaced, and this hub has not resynced yet"));
    }
    Ok(newest)
}
