//! Unpins placed bytes only once the nodes that are to keep them have them, since their source may be gone.
//!
//! A range is released as soon as its owner confirms it, so that two full nodes do not wait for each other. What the
//! plan has given to another node than its owner, and whole copies of large files, wait until all shares are complete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::Root;
use fluvial_base::pool::Pool;
use tokio::time::Instant;

use super::hand_over::ask_others;
use super::state::{Shared, with_index};
use crate::engine::EngineError;

/// Bounds of the pause before the other nodes are asked again.
const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(60);
/// The least pause after a round, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 4;
/// The most ranges in one question. Their paths then fit a message.
const BATCH: u32 = 512;

/// Waits until some of what other nodes are to keep of a dataset's versions is unpinned, or nothing is left to unpin.
/// `has_released` tells which, also to a caller that stops waiting.
pub(super) async fn release(shared: &Arc<Shared>, uid: &str, has_released: &AtomicBool) -> Result<(), EngineError> {
    let mut backoff = Backoff::new(FIRST_DELAY, MAX_DELAY);
    while let Some(pool) = shared.fetch.pool(uid) {
        let began = Instant::now();
        let (dataset, members) = (uid.to_owned(), pool.clone());
        let versions = with_index(shared, "release", move |inner| inner.index.unreleased(&dataset, &members)).await?;
        if versions.is_empty() {
            break;
        }
        for (key, root) in versions {
            let version = Version { shared, uid, root, pool: &pool, has_released };
            version.release_all(&key).await?;
            version.release_confirmed(format!("{key}@ranges")).await?;
            version.release_confirmed(key).await?;
        }
        let is_done = has_released.load(Ordering::Relaxed);
        if is_done {
            let uid = uid.to_owned();
            with_index(shared, "release", move |inner| inner.resize_passes(&uid)).await?;
        }
        // A round holds up the opens of all nodes, so the caller must not begin the next one at once either.
        tokio::time::sleep(backoff.next_delay().max(began.elapsed() * PAUSE_FACTOR).min(MAX_DELAY)).await;
        if is_done {
            break;
        }
    }
    Ok(())
}

/// A placed version that is spread over a pool.
struct Version<'a> {
    shared: &'a Arc<Shared>,
    uid: &'a str,
    root: Root,
    pool: &'a Pool,
    has_released: &'a AtomicBool,
}

impl Version<'_> {
    /// Unpins all that others are to keep, if every share is complete.
    async fn release_all(&self, key: &str) -> Result<(), EngineError> {
        let (of, pool) = (key.to_owned(), self.pool.clone());
        // The whole copy of a large file may be the last that has this node's own ranges.
        let own = with_index(self.shared, "release", move |inner| inner.index.share(&of, &pool)).await?;
        if !own.is_complete || !ask_others(self.shared, self.uid, self.root, self.pool).await.is_complete {
            return Ok(());
        }
        self.has_released.store(true, Ordering::Relaxed);
        let (key, pool) = (key.to_owned(), self.pool.clone());
        with_index(self.shared, "release", move |inner| inner.index.release(&key, &pool)).await
    }

    /// Unpins the uses with this key that their owners have.
    async fn release_confirmed(&self, key: String) -> Result<(), EngineError> {
        let Some(peers) = &self.shared.fetch.peers else { return Ok(()) };
        let mut after = String::new();
        loop {
            let (of, pool) = (key.clone(), self.pool.clone());
            let page = with_index(self.shared, "release", move |inner| {
                inner.index.pinned_for_others(&of, &pool, &after, BATCH)
            });
            let page = page.await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = last.clone();
            let mut by_owner = BTreeMap::<&str, Vec<String>>::new();
            for (path, range) in page {
                if let Some(owner) = range.and_then(|range| self.pool.owner(range, |_| true)) {
                    by_owner.entry(owner).or_default().push(path);
                }
            }
            let mut confirmed = Vec::new();
            for (owner, paths) in by_owner {
                let are_kept = peers.are_kept(owner, self.uid, self.root, self.pool.id(), &paths).await;
                confirmed.extend(paths.into_iter().zip(are_kept).filter_map(|(path, is_kept)| is_kept.then_some(path)));
            }
            if !confirmed.is_empty() {
                self.has_released.store(true, Ordering::Relaxed);
                let (of, pool) = (key.clone(), self.pool.clone());
                with_index(self.shared, "release", move |inner| inner.index.release_paths(&of, &pool, &confirmed))
                    .await?;
            }
        }
    }
}
