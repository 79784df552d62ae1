//! ② Leadership transfer, so that stopping a leader does not cost clients an election timeout.
//!
//! The most up-to-date voter is asked to start an election immediately. This node then stops its heartbeats and accepts
//! no writes; they wait for the new leader. If the chosen voter does not take over, a normal election follows.
//!
//! A leader whose own connections work, but which nobody can connect to, would keep its leadership and serve nobody.
//! It hands over too.
//!
//! Invariant: the request is only a hint, and can safely be lost or repeated.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;

use crate::consensus::read::has_quorum;
use crate::context::Inner;

/// How often a follower calls its leader. A leader hands over after `SILENT_INTERVALS` such intervals without a call.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
const SILENT_INTERVALS: u32 = 8;

/// Makes a leader step down if no other node can connect to it. Never returns.
///
/// While this node follows, it calls the leader regularly. While it leads, it hands leadership over when no such calls
/// arrive.
pub async fn step_down_if_unreachable(inner: Arc<Inner>) {
    // Count intervals instead of measuring time, so that a pause of this process is not mistaken for silence.
    let mut silent = 0;
    loop {
        tokio::time::sleep(CALL_INTERVAL).await;
        let was_called = inner.was_called.swap(false, Ordering::Relaxed);
        let is_leader = inner.leadership.borrow().is_self;
        silent = if is_leader && !was_called { silent + 1 } else { 0 };
        // With fewer voters, the others cannot elect a leader without this node.
        if inner.membership().membership().voter_ids().count() < 3 {
            continue;
        }
        if !is_leader {
            // The result does not matter. The check calls the leader, which thereby learns that it is reachable.
            has_quorum(&inner).await;
        } else if silent >= SILENT_INTERVALS && has_quorum(&inner).await {
            tracing::warn!("no other hub can connect to this leader, so it steps down; check its address and firewall");
            hand_over(&inner, inner.timings.request).await;
            silent = 0;
        }
    }
}

/// Transfers leadership if this node has it. Returns true if another node leads within `time_limit`, or if no transfer
/// is needed because this node does not lead or is the only voter.
pub async fn hand_over(inner: &Inner, time_limit: Duration) -> bool {
    let self_id = inner.peers.self_id;
    if !inner.leadership.borrow().is_self {
        return true;
    }
    // Choose the voter that has replicated the most of the log.
    let successor = {
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref();
        let matched_index = |id: &u64| {
            replication
                .and_then(|progress_by_node| progress_by_node.get(id))
                .and_then(|matched| matched.map(|log| log.index))
        };
        metrics.membership_config.membership().voter_ids().filter(|id| *id != self_id).max_by_key(matched_index)
    };
    let Some(successor) = successor else { return true };
    if inner.raft.trigger().transfer_leader(successor).await.is_err() {
        return false;
    }
    let mut leadership = inner.leadership.subscribe();
    let other_leader = leadership.wait_for(|leadership| leadership.leader.is_some_and(|leader| leader != self_id));
    matches!(tokio::time::timeout(time_limit, other_leader).await, Ok(Ok(_)))
}
