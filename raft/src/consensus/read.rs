//! ② Linearizable reads, using ReadIndex.
//!
//! The leader confirms its leadership with a quorum, never with a clock-based lease, and returns its commit index. The
//! reader waits until it has applied that index and reads locally. Reads that arrive during one confirmation share the
//! next.
//!
//! Invariant: a confirmation starts after all the reads that share it have arrived.

use std::sync::Arc;
use std::time::Duration;

use fluvial_proto::v1;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::blocking::injected_bug;
use crate::catalog::machine::Raft;
use crate::consensus::propose::leader;
use crate::context::{Inner, Reads, Waiting};
use crate::store::StoreError;
use crate::types::TypeConfig;

/// Capacity of the read queue: four times the 1,024 readers of a large fleet. Callers wait when it is full.
const QUEUE: usize = 4096;
/// The retry delay when the leader could not confirm its leadership.
const RETRY: Duration = Duration::from_millis(10);

/// Creates the queue in which linearizable reads wait for a read index.
pub fn queue() -> (Reads, mpsc::Receiver<Waiting>) {
    mpsc::channel(QUEUE)
}

/// Confirms this node's leadership with a quorum, and returns the log index that a linearizable read must wait for.
/// `None` if this node is not the leader.
pub async fn confirm_here(raft: &Raft) -> Result<Option<u64>, String> {
    #[cfg(debug_assertions)]
    if injected_bug!(ReadWithoutQuorum) {
        return Ok(unconfirmed_read_index(raft));
    }
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => Ok(Some(linearizer.read_log_id().index())),
        Err(RaftError::APIError(LinearizableReadError::<TypeConfig>::ForwardToLeader(_))) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Waits until this replica has applied everything that was acknowledged before the call.
pub async fn barrier(inner: &Inner) -> Result<(), StoreError> {
    let deadline = Instant::now() + inner.timings.request;
    let index = read_index(inner, deadline).await?;
    if injected_bug!(ReadWithoutWaiting) {
        return Ok(());
    }
    applied(inner, index, deadline).await
}

/// Whether a majority confirms a leader within four election timeouts, which is twice the time that replacing a dead
/// leader takes.
pub async fn has_quorum(inner: &Inner) -> bool {
    let deadline = Instant::now() + inner.timings.election_max * 4;
    matches!(tokio::time::timeout_at(deadline, read_index(inner, deadline)).await, Ok(Ok(_)))
}

/// The leader's commit index, confirmed by a majority after the call began.
async fn read_index(inner: &Inner, deadline: Instant) -> Result<u64, StoreError> {
    let (answer, wait) = oneshot::channel();
    let closed = || StoreError::unavailable("the store is closed");
    match tokio::time::timeout_at(deadline, inner.reads.send(Waiting { deadline, answer })).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) => return Err(closed()),
        Err(_) => return Err(StoreError::unavailable("too many reads are waiting for the leader")),
    }
    wait.await.unwrap_or_else(|_| Err(closed()))
}

/// Waits until the log entry at `index` is applied here.
pub async fn applied(inner: &Inner, index: u64, deadline: Instant) -> Result<(), StoreError> {
    let mut entries = inner.shared.applied();
    match tokio::time::timeout_at(deadline, entries.wait_for(|entries| *entries > index)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(StoreError::unavailable("the store is closed")),
        Err(_) => Err(StoreError::unavailable("this replica is too far behind")),
    }
}

/// Serves waiting reads until the store closes.
pub async fn run(inner: Arc<Inner>, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting_reads = Vec::new();
    while queue.recv_many(&mut waiting_reads, QUEUE).await > 0 {
        while !waiting_reads.is_empty() {
            match attempt(&inner, &waiting_reads).await {
                Ok(index) => {
                    for read in waiting_reads.drain(..) {
                        // The reader may have stopped waiting.
                        let _ = read.answer.send(Ok(index));
                    }
                }
                Err(reason) => {
                    // Fail the reads whose deadline comes before the next attempt, and retry for the others.
                    let now = Instant::now();
                    for read in waiting_reads.extract_if(.., |read| read.deadline <= now + RETRY) {
                        let _ = read.answer.send(Err(StoreError::unavailable(reason.clone())));
                    }
                    tokio::time::sleep(RETRY).await;
                    // Reads that arrived meanwhile can share the next attempt.
                    while let Ok(read) = queue.try_recv() {
                        waiting_reads.push(read);
                    }
                }
            }
        }
    }
}

/// Makes one attempt to get a confirmed read index from the leader, which may be this node, on behalf of all
/// `waiting_reads`.
async fn attempt(inner: &Inner, waiting_reads: &[Waiting]) -> Result<u64, String> {
    let Some(earliest_deadline) = waiting_reads.iter().map(|read| read.deadline).min() else {
        return Err(String::new());
    };
    // A hung leader is replaced within two election timeouts; then retry with the new one.
    let deadline = earliest_deadline.min(Instant::now() + inner.timings.election_max * 2);
    let timeout_message = || "the leader did not confirm its leadership in time".to_owned();
    let leader = leader(inner, deadline).await.map_err(|error| error.to_string())?;
    let index = if leader == inner.peers.self_id {
        tokio::time::timeout_at(deadline, confirm_here(&inner.raft)).await.map_err(|_| timeout_message())??
    } else {
        let address = inner.address_of(leader).ok_or("the leader's address is unknown")?;
        let ask_leader = async {
            let mut client = inner.peers.client(leader, &address).await.map_err(|error| error.to_string())?;
            let request = inner.peers.request(leader, v1::PeerReadIndexRequest {});
            let response = client.read_index(request).await.map_err(|status| {
                inner.peers.forget(leader);
                status.message().to_owned()
            })?;
            Ok::<_, String>(response.into_inner().index)
        };
        tokio::time::timeout_at(deadline, ask_leader).await.map_err(|_| timeout_message())??
    };
    index.ok_or_else(|| "the leader changed".to_owned())
}

/// The read index that a presumed leader would return without confirming its leadership.
#[cfg(debug_assertions)]
fn unconfirmed_read_index(raft: &Raft) -> Option<u64> {
    use openraft::async_runtime::watch::WatchReceiver as _;
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == openraft::ServerState::Leader).then(|| metrics.last_applied.map_or(0, |id| id.index))
}
