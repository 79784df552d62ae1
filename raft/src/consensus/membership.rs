//! ② Membership changes: adding and removing hubs, one at a time.
//!
//! A new hub catches up as a learner and is then promoted to voter. Followers forward changes to the leader.
//!
//! Invariants: one change at a time; a change ends in a uniform configuration or returns an error; an id's address
//! never changes. The caller must never reuse an id, even after its node was removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fluvial_proto::v1;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, RaftMetrics};
use tokio::time::Instant;

use crate::consensus::propose::leader;
use crate::context::Inner;
use crate::types::{LogId, StoredMembership, TypeConfig};

/// How long one call waits for a new hub to catch up, which blocks other membership changes. After the timeout, the hub
/// continues to catch up as a learner.
const CATCH_UP: Duration = Duration::from_secs(30);
/// A learner has caught up if it gets the leader's last entry within this time.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);
/// How many times a leader retries a membership change while its lease has lapsed. The retries, `LEASE_RETRY_DELAY`
/// apart, span several heartbeats.
const LEASE_RETRIES: u32 = 40;
const LEASE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The role of a node in the Raft cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Counts for majorities and can lead.
    Voter,
    /// Receives the log but does not vote.
    Learner,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    pub address: String,
    pub role: Role,
    pub leader: bool,
}

/// A membership change failed, or its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(
        "node {id} is already a member at {address:?}: use a new id, or remove the node first and never use its id again"
    )]
    IdInUse { id: u64, address: String },
    #[error("node {id} is not a member")]
    NotAMember { id: u64 },
    #[error("node {id} is the only voter: removing it would make the store unusable")]
    LastVoter { id: u64 },
    #[error("node {id} is a learner that has not caught up yet: add it again to make it a voter")]
    TooSlow { id: u64 },
    #[error("there is no leader to change the membership")]
    NoLeader,
    #[error("the membership change did not complete: {reason}")]
    Failed { reason: String },
}

impl MembershipError {
    /// The gRPC status with which the leader reports this error to a node that forwarded the change.
    pub(crate) fn to_status(&self) -> tonic::Status {
        match self {
            Self::NoLeader | Self::Failed { .. } => tonic::Status::unavailable(self.to_string()),
            Self::TooSlow { .. } => tonic::Status::deadline_exceeded(self.to_string()),
            Self::IdInUse { .. } | Self::NotAMember { .. } | Self::LastVoter { .. } => {
                tonic::Status::failed_precondition(self.to_string())
            }
        }
    }
}

/// A change of the cluster's membership.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Add { id: u64, address: String },
    Remove { id: u64 },
}

/// The members of `membership`, in the order of their ids.
pub(crate) fn list(membership: &StoredMembership, leader: Option<u64>) -> Vec<Member> {
    let voters: BTreeSet<u64> = membership.membership().voter_ids().collect();
    let mut members: Vec<Member> = membership
        .membership()
        .nodes()
        .map(|(id, node)| Member {
            id: *id,
            address: node.addr.clone(),
            role: if voters.contains(id) { Role::Voter } else { Role::Learner },
            leader: leader == Some(*id),
        })
        .collect();
    members.sort_by_key(|member| member.id);
    members
}

/// Whether the cluster is in joint consensus, which needs majorities of both voter sets.
pub(crate) fn is_joint(membership: &StoredMembership) -> bool {
    membership.membership().get_joint_config().len() > 1
}

/// Completes a change that a former leader left unfinished, and returns whether there was one. Leader only.
pub(crate) async fn settle(inner: &Inner) -> Result<bool, MembershipError> {
    if !is_joint(&inner.membership()) {
        return Ok(false);
    }
    // If the lock is held, this leader is making the unfinished change itself, so there is nothing to complete.
    let Ok(_one_at_a_time) = inner.changing.try_lock() else { return Ok(false) };
    finish(inner).await?;
    Ok(true)
}

/// Makes a membership change, forwarding it to the leader if this node is a follower.
pub(crate) async fn change(inner: &Inner, change: Change) -> Result<(), MembershipError> {
    let deadline = Instant::now() + inner.timings.request;
    let leader_id = leader(inner, deadline).await.map_err(|_| MembershipError::NoLeader)?;
    if leader_id == inner.peers.self_id {
        return change_here(inner, change).await;
    }
    let failed = |reason: String| MembershipError::Failed { reason };
    let address = inner.address_of(leader_id).ok_or(MembershipError::NoLeader)?;
    let mut client = inner.peers.client(leader_id, &address).await.map_err(|error| failed(error.to_string()))?;
    let message = v1::PeerChangeMembersRequest {
        change: Some(match change {
            Change::Add { id, address } => v1::peer_change_members_request::Change::Add(v1::RaftNode { id, address }),
            Change::Remove { id } => v1::peer_change_members_request::Change::Remove(id),
        }),
    };
    let call = client.change_members(inner.peers.request(leader_id, message));
    match tokio::time::timeout(CATCH_UP + inner.timings.request, call).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(status)) => Err(failed(status.message().to_owned())),
        Err(_) => Err(failed("the leader did not answer in time".into())),
    }
}

/// Makes a membership change on this node, which must be the leader.
pub(crate) async fn change_here(inner: &Inner, change: Change) -> Result<(), MembershipError> {
    let _one_at_a_time = inner.changing.lock().await;
    match change {
        Change::Add { id, address } => add(inner, id, address).await,
        Change::Remove { id } => remove(inner, id).await,
    }?;
    if is_joint(&inner.membership()) {
        return Err(MembershipError::Failed { reason: "the change is incomplete: run it again".into() });
    }
    Ok(())
}

/// Adds a node as a learner, waits until it has caught up, and promotes it to voter. Repeating the call continues an
/// interrupted addition.
async fn add(inner: &Inner, id: u64, address: String) -> Result<(), MembershipError> {
    let existing_member = list(&inner.membership(), None).into_iter().find(|member| member.id == id);
    match &existing_member {
        Some(existing_member) if existing_member.address != address => {
            return Err(MembershipError::IdInUse { id, address: existing_member.address.clone() });
        }
        Some(existing_member) if existing_member.role == Role::Voter => return finish(inner).await,
        _ => {}
    }

    // Add the node as a learner, let it catch up within the time limit, and then make it a voter.
    let join_as_learner = async {
        if existing_member.is_none() {
            let added = with_lease(inner, || inner.raft.add_learner(id, BasicNode::new(&address), false)).await;
            added.map_err(|error| MembershipError::Failed { reason: error.to_string() })?;
        }
        until_caught_up(inner, id).await
    };
    tokio::time::timeout(CATCH_UP, join_as_learner).await.map_err(|_| MembershipError::TooSlow { id })??;
    run(inner, ChangeMembers::AddVoterIds(BTreeSet::from([id])), true).await
}

/// Waits until a learner follows the log closely, because writes may have to wait for it once it votes. openraft's own
/// wait ends at `replication_lag_threshold`, which can be gigabytes behind.
async fn until_caught_up(inner: &Inner, id: u64) -> Result<(), MembershipError> {
    loop {
        // Wait until the learner has the entry that is now the last. Repeat until such a round is short.
        let started = Instant::now();
        let last = inner.raft.metrics().borrow_watched().last_log_index;
        let has_last = |metrics: &RaftMetrics<TypeConfig>| {
            let matched = |all: &BTreeMap<u64, Option<LogId>>| Some(all.get(&id)?.as_ref()?.index);
            metrics.replication.as_ref().is_none_or(|all| matched(all) >= last)
        };
        let reached = inner.raft.wait(None).metrics(has_last, "a learner to catch up").await;
        // Only a leader has replication metrics, so their absence means that this node is no longer the leader.
        reached.ok().and_then(|metrics| metrics.replication).ok_or(MembershipError::NoLeader)?;
        if started.elapsed() <= CAUGHT_UP_WITHIN {
            return Ok(());
        }
    }
}

/// Removes a learner or a voter, unless it is the last voter.
async fn remove(inner: &Inner, id: u64) -> Result<(), MembershipError> {
    let members = list(&inner.membership(), None);
    let member = members.iter().find(|member| member.id == id).ok_or(MembershipError::NotAMember { id })?;
    if member.role == Role::Learner {
        return run(inner, ChangeMembers::RemoveNodes(BTreeSet::from([id])), false).await;
    }
    if members.iter().filter(|member| member.role == Role::Voter).count() == 1 {
        return Err(MembershipError::LastVoter { id });
    }
    run(inner, ChangeMembers::RemoveVoters(BTreeSet::from([id])), false).await
}

/// Completes a change that a former leader left in joint consensus. An empty change makes Raft leave that state.
async fn finish(inner: &Inner) -> Result<(), MembershipError> {
    if is_joint(&inner.membership()) {
        return run(inner, ChangeMembers::AddVoterIds(BTreeSet::new()), true).await;
    }
    Ok(())
}

/// Has Raft make one membership change, and waits until it is committed. With `retain`, removed voters stay on as
/// learners.
async fn run(inner: &Inner, change: ChangeMembers<u64, BasicNode>, retain: bool) -> Result<(), MembershipError> {
    let failed = |reason: String| MembershipError::Failed { reason };
    let change = with_lease(inner, || inner.raft.change_membership(change.clone(), retain));
    match tokio::time::timeout(inner.timings.request, change).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed("not confirmed by a majority in time; it may still take effect".into())),
    }
}

/// Runs a membership `change`, and repeats it while this leader refuses it because its lease has lapsed. That happens
/// after a voter's slow sync, and the next heartbeat renews the lease.
async fn with_lease<T, F>(inner: &Inner, change: impl Fn() -> F) -> F::Output
where
    F: Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
{
    for _ in 0..LEASE_RETRIES {
        match change().await {
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) if inner.leadership.borrow().is_self => {}
            outcome => return outcome,
        }
        tokio::time::sleep(LEASE_RETRY_DELAY).await;
    }
    change().await
}
