//! ② Proposing writes, on the leader or through it.
//!
//! The leader passes proposals straight to Raft, which batches appends. A follower batches proposals and forwards them.
//!
//! Invariants: a proposal that was certainly not appended is retried until its deadline, then reported as unavailable.
//! One that may have been appended is never retried, and its outcome is reported as unknown.

use std::sync::Arc;
use std::time::Duration;

use fluvial_proto::v1;
use futures::StreamExt as _;
use openraft::errors::ClientWriteError;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::blocking::injected_bug;
use crate::catalog::machine::Raft;
use crate::context::{Inner, Proposal, Proposals};
use crate::store::StoreError;
use crate::transport::never_sent;
use crate::types::{Applied, Command, TypeConfig, applied_in};

/// Capacity of the forwarding queue: twice the 1,024 writers of a large fleet. When it is full, callers wait.
const QUEUE: usize = 2048;
/// The maximum number of proposals and of bytes forwarded in one call. A full batch plus one 2 MiB proposal is half of
/// the message size limit.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 2 << 20;
/// The maximum number of concurrent calls to the leader: one being applied, one being synced, one in transit and one
/// spare.
const CALLS: usize = 4;
/// The retry delay when the leader is not ready yet or has just changed.
const RETRY: Duration = Duration::from_millis(20);

/// The outcome of one proposal.
#[derive(Clone)]
pub enum ProposalOutcome {
    Applied(Applied),
    /// The proposal was certainly not appended to the log.
    NotLeader,
    /// The proposal may have been appended to the log.
    Unknown(String),
}

/// Creates the queue of proposals that a follower forwards to the leader.
pub fn queue() -> (Proposals, mpsc::Receiver<Proposal>) {
    mpsc::channel(QUEUE)
}

/// Proposes the commands to this node's Raft, which accepts them only if this node is the leader. Returns one outcome
/// for each command, and waits at most `limit` in total.
pub async fn write_here(raft: &Raft, commands: Vec<Command>, limit: Duration) -> Vec<ProposalOutcome> {
    let count = commands.len();
    let deadline = Instant::now() + limit;
    let unknown = |reason: &str| ProposalOutcome::Unknown(reason.to_owned());
    let mut answers = match tokio::time::timeout_at(deadline, raft.client_write_many(commands)).await {
        Ok(Ok(answers)) => answers,
        Ok(Err(error)) => return vec![unknown(&format!("the node has stopped: {error}")); count],
        Err(_) => return vec![unknown("the node did not accept the write in time"); count],
    };
    let mut outcomes = Vec::with_capacity(count);
    while outcomes.len() < count {
        // The layers are the timeout, the end of the stream, Raft's failure, and its refusal of this write.
        outcomes.push(match tokio::time::timeout_at(deadline, answers.next()).await {
            Ok(Some(Ok(Ok(written)))) => ProposalOutcome::Applied(written.response),
            Ok(Some(Ok(Err(error)))) => outcome_of(error),
            Ok(Some(Err(error))) => ProposalOutcome::Unknown(format!("the node has stopped: {error}")),
            Ok(None) => unknown("the node has stopped"),
            Err(_) => unknown("no majority confirmed the write in time"),
        });
    }
    outcomes
}

/// Classifies Raft's refusal of a write by whether the write may have been appended.
fn outcome_of(error: ClientWriteError<TypeConfig>) -> ProposalOutcome {
    match error {
        ClientWriteError::ForwardToLeader(_) => ProposalOutcome::NotLeader,
        ClientWriteError::LogEntryDiscarded(_) => {
            ProposalOutcome::Unknown("the leader changed while the write was being replicated".into())
        }
        other => ProposalOutcome::Unknown(other.to_string()),
    }
}

/// Proposes `command` and waits for its result. A follower forwards the command to the leader.
pub async fn propose(inner: &Inner, command: Command) -> Result<Applied, StoreError> {
    let deadline = Instant::now() + inner.timings.request;
    loop {
        let leader = leader(inner, deadline).await?;
        if leader != inner.peers.self_id {
            return forward(inner, command, deadline).await;
        }
        // This node leads, so write here. Retry only if it has lost the leadership before appending the command.
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, inner.raft.client_write(command.clone())).await {
            Ok(Ok(written)) => return Ok(written.data),
            Ok(Err(error)) => match error.into_api_error().map(outcome_of) {
                Some(ProposalOutcome::NotLeader) => pause(deadline).await?,
                Some(ProposalOutcome::Unknown(reason)) => return Err(StoreError::UnknownOutcome { reason }),
                Some(ProposalOutcome::Applied(applied)) => return Ok(applied),
                None => return Err(StoreError::UnknownOutcome { reason: "the node has stopped".into() }),
            },
            Err(_) => {
                return Err(StoreError::UnknownOutcome { reason: "no majority confirmed the write in time".into() });
            }
        }
    }
}

/// Queues a command to be forwarded to the leader in a batch, and waits for its result.
async fn forward(inner: &Inner, command: Command, deadline: Instant) -> Result<Applied, StoreError> {
    let (answer, wait) = oneshot::channel();
    match tokio::time::timeout_at(deadline, inner.proposals.send(Proposal { command, deadline, answer })).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) => return Err(closed()),
        Err(_) => return Err(StoreError::unavailable("too many writes are waiting for the leader")),
    }
    wait.await.unwrap_or_else(|_| Err(StoreError::UnknownOutcome { reason: "the store was closed".into() }))
}

/// Sleeps before a retry, or fails if the retry would come after `deadline`.
async fn pause(deadline: Instant) -> Result<(), StoreError> {
    if Instant::now() + RETRY > deadline {
        return Err(StoreError::unavailable("no leader accepted the write in time"));
    }
    tokio::time::sleep(RETRY).await;
    Ok(())
}

fn closed() -> StoreError {
    StoreError::unavailable("the store is closed")
}

/// The current leader's id. Waits until there is one, and fails if this node stops or the deadline passes first.
pub async fn leader(inner: &Inner, deadline: Instant) -> Result<u64, StoreError> {
    let mut leadership = inner.leadership.subscribe();
    let mut failures = inner.shared.health.failures();
    let election = leadership.wait_for(|leadership| leadership.leader.is_some());
    let election_or_failure = async {
        tokio::select! {
            biased;
            Ok(failure) = failures.wait_for(Option::is_some) => Err(failure.clone()),
            elected = election => Ok(elected),
        }
    };
    let elected = match tokio::time::timeout_at(deadline, election_or_failure).await {
        Ok(Err(failure)) => return Err(failure.as_ref().map_or_else(closed, StoreError::stopped)),
        Ok(Ok(elected)) => elected,
        Err(_) => return Err(StoreError::unavailable("there is no leader")),
    };
    match elected {
        Ok(leadership) => Ok(leadership.leader.unwrap_or(inner.peers.self_id)),
        Err(_) => Err(closed()),
    }
}

/// Gathers proposals and forwards them until the store closes.
pub async fn run(inner: Arc<Inner>, mut queue: mpsc::Receiver<Proposal>) {
    let call_permits = Arc::new(Semaphore::new(CALLS));
    let mut delivery_tasks = JoinSet::new();
    while let Some(first_proposal) = queue.recv().await {
        // Proposals accumulate into a batch while we wait for a permit.
        let Ok(permit) = Arc::clone(&call_permits).acquire_owned().await else { return };
        let mut bytes = first_proposal.command.0.len();
        let mut batch = vec![first_proposal];
        while batch.len() < BATCH && bytes < BATCH_BYTES {
            let Ok(proposal) = queue.try_recv() else { break };
            bytes += proposal.command.0.len();
            batch.push(proposal);
        }
        // Reap the tasks that have finished.
        while delivery_tasks.try_join_next().is_some() {}
        let inner = Arc::clone(&inner);
        delivery_tasks.spawn(async move {
            deliver(&inner, batch).await;
            drop(permit);
        });
    }
}

/// Sends `batch` to the leader, retrying only while it is certain that nothing was appended.
async fn deliver(inner: &Inner, mut batch: Vec<Proposal>) {
    let Some(deadline) = batch.iter().map(|proposal| proposal.deadline).max() else { return };
    loop {
        let leader = match leader(inner, deadline).await {
            Ok(leader) => leader,
            Err(_) => return fail(batch, "there is no leader"),
        };
        let commands: Vec<Command> = batch.iter().map(|proposal| proposal.command.clone()).collect();
        let outcomes = if leader == inner.peers.self_id {
            write_here(&inner.raft, commands, inner.timings.request).await
        } else {
            send(inner, leader, commands, deadline).await
        };

        // Answer each proposal that has an outcome, and keep for a retry those that no leader accepted.
        let mut to_retry = Vec::new();
        for (proposal, outcome) in batch.into_iter().zip(outcomes) {
            let answer = match outcome {
                ProposalOutcome::Applied(applied) => Ok(applied),
                ProposalOutcome::Unknown(_) if injected_bug!(RetryUnknown) => {
                    to_retry.push(proposal);
                    continue;
                }
                ProposalOutcome::Unknown(reason) => Err(StoreError::UnknownOutcome { reason }),
                ProposalOutcome::NotLeader => {
                    to_retry.push(proposal);
                    continue;
                }
            };
            // The write takes effect even if the caller has stopped waiting.
            let _ = proposal.answer.send(answer);
        }
        if to_retry.is_empty() {
            return;
        }
        if pause(deadline).await.is_err() {
            return fail(to_retry, "no leader accepted the write in time");
        }
        batch = to_retry;
    }
}

/// Answers each proposal with the error that the store is unavailable.
fn fail(batch: Vec<Proposal>, reason: &str) {
    for proposal in batch {
        let _ = proposal.answer.send(Err(StoreError::unavailable(reason)));
    }
}

/// Forwards commands to the leader in one call, and returns an outcome for each. If the call was certainly not sent,
/// all are `NotLeader`, so that they are retried.
async fn send(inner: &Inner, leader: u64, commands: Vec<Command>, deadline: Instant) -> Vec<ProposalOutcome> {
    use v1::peer_propose_result::Result as Reply;
    let count = commands.len();

    // Without a connection, nothing was sent.
    let Some(address) = inner.address_of(leader) else { return vec![ProposalOutcome::NotLeader; count] };
    let Ok(Ok(mut client)) = tokio::time::timeout_at(deadline, inner.peers.client(leader, &address)).await else {
        return vec![ProposalOutcome::NotLeader; count];
    };

    // Once the call is made, a missing or unreadable result means that the command may have been appended.
    let message = v1::PeerProposeRequest { commands: commands.into_iter().map(|command| command.0).collect() };
    let call = client.propose(inner.peers.request(leader, message));
    match tokio::time::timeout_at(deadline, call).await {
        Ok(Ok(response)) => {
            let results = response.into_inner().results;
            let mut outcomes: Vec<ProposalOutcome> = results
                .into_iter()
                .map(|result| match result.result {
                    Some(Reply::Applied(applied)) => match applied_in(applied) {
                        Ok(applied) => ProposalOutcome::Applied(applied),
                        Err(error) => ProposalOutcome::Unknown(error.to_string()),
                    },
                    Some(Reply::NotLeader(_)) => ProposalOutcome::NotLeader,
                    Some(Reply::Unknown(reason)) => ProposalOutcome::Unknown(reason),
                    None => ProposalOutcome::Unknown("the leader's response is empty".into()),
                })
                .collect();
            outcomes.resize_with(count, || ProposalOutcome::Unknown("the leader's response is too short".into()));
            outcomes
        }
        Ok(Err(status)) => {
            inner.peers.forget(leader);
            if never_sent(&status) {
                return vec![ProposalOutcome::NotLeader; count];
            }
            vec![ProposalOutcome::Unknown(format!("the leader was lost: {}", status.message())); count]
        }
        Err(_) => vec![ProposalOutcome::Unknown("the leader did not answer in time".into()); count],
    }
}
