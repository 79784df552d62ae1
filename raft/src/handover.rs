//! ② Leadership transfer, so that stopping a leader does not cost clients an election timeout.
//!
//! The most up-to-date voter is asked to start an election immediately. This node then stops its heartbeats and accepts
//! no writes; they wait for the new leader. If the chosen voter does not take over, a normal election follows.
//!
//! Invariant: the request is only a hint, and can safely be lost or repeated.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;

use crate::context::Inner;

/// Transfers leadership if this node has it. Returns true if another node leads in time, or there is no other voter.
pub async fn hand_over(inner: &Inner, within: Duration) -> bool {
    let own = inner.peers.self_id;
    if !inner.leadership.borrow().is_self {
        return true;
    }
    let target = {
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replicated = metrics.replication.as_ref();
        let known = |id: &u64| replicated.and_then(|all| all.get(id)).and_then(|matched| matched.map(|log| log.index));
        metrics.membership_config.membership().voter_ids().filter(|id| *id != own).max_by_key(known)
    };
    let Some(target) = target else { return true };
    if inner.raft.trigger().transfer_leader(target).await.is_err() {
        return false;
    }
    let mut leadership = inner.leadership.subscribe();
    let other = leadership.wait_for(|leadership| leadership.leader.is_some_and(|leader| leader != own));
    matches!(tokio::time::timeout(within, other).await, Ok(Ok(_)))
}
