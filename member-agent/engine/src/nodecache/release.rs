//! Unpins placed bytes only once the nodes that are to keep them have them, since their source may be gone.
//!
//! A range is released as soon as its owner confirms it, so that two full nodes do not wait for each other. What the
//! plan has given to another node than its owner, and whole copies of large files, wait until all shares are complete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::Root;
use fluvial_base::pool::Pool;

use super::hand_over::ask_others;
use super::state::{Shared, with_index};
use crate::engine::EngineError;

/// Bounds of the pause before the other nodes are asked again.
const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(60);
/// The most ranges in one question. Their paths then fit a message.
const BATCH: u32 = 512;

/// Waits until some of what other nodes are to keep of a dataset's versions is unpinned. Returns false if nothing is
/// left to unpin.
pub(super) async fn release(shared: &Arc<Shared>, uid: &str) -> Result<bool, EngineError> {
    let mut backoff = Backoff::new(FIRST_DELAY, MAX_DELAY);
    while let Some(pool) = shared.fetch.pool(uid) {
        let (dataset, members) = (uid.to_owned(), pool.clone());
        let versions = with_index(shared, "release", move |inner| inner.index.unreleased(&dataset, &members)).await?;
        if versions.is_empty() {
            break;
        }
        let mut has_released = false;
        for (key, root) in versions {
            let version = Version { shared, uid, root, pool: &pool };
            has_released |= version.release_all(&key).await?
                || (version.release_confirmed(format!("{key}@ranges")).await? | version.release_confirmed(key).await?);
        }
        if has_released {
            let uid = uid.to_owned();
            return with_index(shared, "release", move |inner| inner.resize_passes(&uid).map(|()| true)).await;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    Ok(false)
}

/// A placed version that is spread over a pool.
struct Version<'a> {
    shared: &'a Arc<Shared>,
    uid: &'a str,
    root: Root,
    pool: &'a Pool,
}

impl Version<'_> {
    /// Unpins all that others are to keep, and returns true, if every share is complete.
    async fn release_all(&self, key: &str) -> Result<bool, EngineError> {
        if !ask_others(self.shared, self.uid, self.root, self.pool).await.is_complete {
            return Ok(false);
        }
        let (key, pool) = (key.to_owned(), self.pool.clone());
        with_index(self.shared, "release", move |inner| {
            // The whole copy of a large file may be the last that has this node's own ranges.
            let is_complete = inner.index.share(&key, &pool)?.is_complete;
            if is_complete { inner.index.release(&key, &pool).map(|()| true) } else { Ok(false) }
        })
        .await
    }

    /// Unpins the uses with this key that their owners have. Returns whether there were any.
    async fn release_confirmed(&self, key: String) -> Result<bool, EngineError> {
        let Some(peers) = &self.shared.fetch.peers else { return Ok(false) };
        let (mut after, mut has_released) = (String::new(), false);
        loop {
            let (of, pool) = (key.clone(), self.pool.clone());
            let page = with_index(self.shared, "release", move |inner| {
                inner.index.pinned_for_others(&of, &pool, &after, BATCH)
            });
            let page = page.await?;
            let Some((last, _)) = page.last() else { return Ok(has_released) };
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
                has_released = true;
                let (of, pool) = (key.clone(), self.pool.clone());
                with_index(self.shared, "release", move |inner| inner.index.release_paths(&of, &pool, &confirmed))
                    .await?;
            }
        }
    }
}
