//! Waits for the other nodes' shares of a placed version, which may need the bytes that only this node has.

use std::time::Duration;

use fluvial_base::manifest::hash::Root;
use fluvial_base::pool::Pool;
use tokio::time::Instant;

use super::fetching::peer_cache::ShareState;
use super::state::Shared;

/// The least pause between two questions of a node that waits for the others' loads.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long such a node waits while none of them makes progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks all other members about their shares of a version, and adds up the answers.
pub(super) async fn ask_others(shared: &Shared, uid: &str, root: Root, pool: &Pool) -> ShareState {
    let mut sum = ShareState { is_complete: true, cached_bytes: 0 };
    for node in pool.others() {
        let share = match &shared.fetch.peers {
            Some(peers) => peers.describe_share(&node, uid, root, pool.id()).await,
            None => None,
        };
        sum.is_complete &= share.is_some_and(|share| share.is_complete);
        sum.cached_bytes = sum.cached_bytes.saturating_add(share.map_or(0, |share| share.cached_bytes));
    }
    sum
}

/// Waits until all other members have their shares of a version, for as long as they make progress. Returns
/// whether they have them.
pub(super) async fn until_loaded(shared: &Shared, uid: &str, root: Root) -> bool {
    let (mut most_bytes, mut progressed) = (0_u64, Instant::now());
    while let Some(pool) = shared.fetch.pool(uid) {
        let asked = Instant::now();
        let ShareState { is_complete, cached_bytes } = ask_others(shared, uid, root, &pool).await;
        if cached_bytes > most_bytes {
            (most_bytes, progressed) = (cached_bytes, Instant::now());
        }
        if is_complete || progressed.elapsed() > STALL_TIMEOUT {
            return is_complete;
        }
        // Each answer costs a count of the node's files.
        tokio::time::sleep(POLL_INTERVAL.max(asked.elapsed() * 2).min(STALL_TIMEOUT)).await;
    }
    false
}
