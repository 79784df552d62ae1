//! Lets go of placed bytes only once the nodes that are to keep them have them, since their source may be gone.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::Root;
use fluvial_base::pool::Pool;
use tokio::time::Instant;

use super::fetching::peer_cache::ShareState;
use super::state::{Shared, with_index};
use crate::engine::EngineError;

/// Bounds of the pause before the other nodes are asked again.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);
/// The least pause between two questions of a node that waits for the others' loads.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long such a node waits while none of them makes progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks all other members about their shares of a version, and adds up the answers.
async fn ask_others(shared: &Shared, uid: &str, root: Root, pool: &Pool) -> ShareState {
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

/// Unpins what other nodes are to keep of a dataset's versions, as soon as they have it. Returns when nothing is left.
pub(super) async fn release(shared: &Arc<Shared>, uid: &str) -> Result<(), EngineError> {
    let mut backoff = Backoff::new(FIRST_DELAY, MAX_DELAY);
    loop {
        let Some(pool) = shared.fetch.pool(uid) else { return Ok(()) };
        let (dataset, members) = (uid.to_owned(), pool.clone());
        let versions = with_index(shared, "release", move |inner| inner.index.unreleased(&dataset, &members)).await?;
        if versions.is_empty() {
            return Ok(());
        }
        for (key, root) in versions {
            if ask_others(shared, uid, root, &pool).await.is_complete {
                let (uid, pool) = (uid.to_owned(), pool.clone());
                with_index(shared, "release", move |inner| {
                    // The whole copy of a large file may be the last that has this node's own ranges.
                    if inner.index.share(&key, &pool)?.is_complete {
                        inner.index.release(&key, &pool)?;
                    }
                    inner.resize_passes(&uid)
                })
                .await?;
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
