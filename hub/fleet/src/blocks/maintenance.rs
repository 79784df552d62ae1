//! Replicates all referenced manifest blocks to this hub and garbage-collects the rest.
//!
//! A version is referenced while its root appears anywhere in the store: in a dataset, home, cache, assignment or
//! report. When a dataset changes, this hub fetches its missing blocks, so losing one hub loses no version. A periodic
//! sweep deletes unreachable blocks untouched for [`GRACE_PERIOD`].
//!
//! Invariants: a block reachable from a stored root is never deleted; a block confirmed to an agent as present stays
//! for days ([`Blocks::incomplete`] touches it), which covers the report of its root in flight.

use std::collections::HashSet;
use std::time::Duration;

use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_model::kinds::Dataset;
use fluvial_model::manifest::Root;
use fluvial_model::resource::Resource as _;
use fluvial_raft::{Consistency, StoreError};
use futures::future::BoxFuture;
use thiserror::Error;

use super::{BlockError, Blocks};

/// Grace period for unreachable blocks: far longer than any source scan takes to be reported.
pub const GRACE_PERIOD: Duration = Duration::from_secs(7 * 86_400);
/// Interval between sweeps, each of which reads every block, and the delay before the first.
const POLL_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(600);
/// Delay before retrying after an error.
const RETRY: Duration = Duration::from_secs(5);
/// The bytes that precede a root in a stored value: the end of the field name.
const BEFORE: &[u8] = b"oot\":\"";
/// Length of a root in hex digits.
const DIGITS: usize = 64;

/// Why a sweep failed.
#[derive(Debug, Error)]
enum SweepError {
    #[error("reading the store")]
    Store(#[from] StoreError),
    #[error("reading or removing blocks")]
    Blocks(#[from] BlockError),
}

/// The roots that a stored value names.
pub(crate) fn roots_in(value: &[u8]) -> Vec<Root> {
    named_roots(value).map(|(root, _)| root).collect()
}

/// [`roots_in`], each with whether the hubs should have its blocks. After a sync, a dataset's `scannedRoot` only names a
/// listing, which no agent uploads.
pub(crate) fn named_roots(value: &[u8]) -> impl Iterator<Item = (Root, bool)> + '_ {
    let starts = value.windows(BEFORE.len()).enumerate().filter(|(_, window)| window.eq_ignore_ascii_case(BEFORE));
    starts.filter_map(|(at, _)| {
        let text = std::str::from_utf8(value.get(at + BEFORE.len()..at + BEFORE.len() + DIGITS)?).ok()?;
        Some((text.parse().ok()?, !value[..at].ends_with(b"\"scannedR")))
    })
}

/// Runs replication and garbage collection forever.
pub fn run_maintenance(blocks: Blocks, objects: Objects) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut next_sweep = tokio::time::Instant::now() + FIRST_SWEEP_DELAY;
        loop {
            let followed = tokio::time::timeout_at(next_sweep, follow(&blocks, &objects)).await;
            if let Ok(Err(error)) = followed {
                tracing::debug!(error = &error as &dyn std::error::Error, "the dataset version watch failed");
                tokio::time::sleep(RETRY).await;
                continue;
            }
            match collect_blocks(&blocks, &objects, GRACE_PERIOD).await {
                Ok(0) => {}
                Ok(removed) => tracing::info!(removed, "removed blocks that no version references any more"),
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "failed to look for unused blocks");
                }
            }
            next_sweep = tokio::time::Instant::now() + POLL_INTERVAL;
        }
    })
}

/// Watches datasets and fetches the missing blocks of new versions.
async fn follow(blocks: &Blocks, objects: &Objects) -> Result<(), SweepError> {
    let mut watch = objects.store.watch(&Dataset::INFO.prefix(), objects.store.revision()).await?;
    loop {
        for event in watch.next().await? {
            let roots = event.value.as_ref().map(|kv| roots_in(&kv.value)).unwrap_or_default();
            let before = event.previous.as_ref().map(|kv| roots_in(&kv.value)).unwrap_or_default();
            for root in roots.into_iter().filter(|root| !before.contains(root)) {
                if !blocks.complete(root.block()).await? {
                    tracing::debug!(%root, "no hub has all blocks of this version");
                }
            }
        }
    }
}

/// Fetches the missing blocks of all versions and deletes unreachable blocks untouched for `keep`. Returns the number
/// deleted.
async fn collect_blocks(blocks: &Blocks, objects: &Objects, keep: Duration) -> Result<usize, SweepError> {
    let mut roots = HashSet::new();
    // All pages are read at one revision, so a root that moves to an earlier page is not missed.
    visit_all(&*objects.store, "", Consistency::Linearizable, |page| {
        roots.extend(page.iter().flat_map(|kv| roots_in(&kv.value)).map(|root| root.block()));
    })
    .await?;
    Ok(blocks.remove_all_but(roots.into_iter().collect(), keep).await?)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::fs;
    use std::path::Path;
    use std::time::SystemTime;

    use fluvial_model::manifest::{BlockHash, Entry, File, RelativePath, TreeBuilder};

    use super::*;

    #[test]
    fn every_root_in_a_value_is_found_and_nothing_else() {
        let root = |digit: &str| digit.repeat(DIGITS);
        let value = format!(
            r#"{{"root":"{}","scannedRoot":"{}","digest":"{}","homes":[{{"root":"{}"}}],"root":"short"}}"#,
            root("a"),
            root("b"),
            root("c"),
            root("d")
        );
        let found: Vec<String> = roots_in(value.as_bytes()).iter().map(ToString::to_string).collect();
        assert_eq!(found, [root("a"), root("b"), root("d")]);
        assert_eq!(
            named_roots(value.as_bytes()).map(|(_, is_needed)| is_needed).collect::<Vec<_>>(),
            [true, false, true]
        );
        assert!(roots_in(b"\"root\":\"").is_empty());
    }

    /// A version with `directories` of files each of this size.
    async fn version(blocks: &Blocks, directories: u64, size: u64) -> (BlockHash, Vec<BlockHash>) {
        let mut made = Vec::new();
        let mut builder = TreeBuilder::new(|hash: BlockHash, data: Vec<u8>| {
            made.push((hash, data));
            Ok::<(), Infallible>(())
        });
        for directory in 0..directories {
            let path = RelativePath::parse(&format!("d{directory:03}/f")).unwrap();
            let file = File { size: size + directory, mtime_ns: 0, mode: 0o644, digest: None };
            builder.push(&path, Entry::File(file)).unwrap();
        }
        let root = builder.finish().unwrap().root.block();
        for (hash, data) in &made {
            blocks.put(*hash, data.clone().into()).await.unwrap();
        }
        (root, made.into_iter().map(|(hash, _)| hash).collect())
    }

    fn age(directory: &Path) {
        let long_ago = SystemTime::now() - 2 * GRACE_PERIOD;
        for entry in fs::read_dir(directory).unwrap().flatten() {
            for file in fs::read_dir(entry.path()).unwrap().flatten() {
                fs::File::open(file.path()).unwrap().set_modified(long_ago).unwrap();
            }
        }
    }

    #[tokio::test]
    async fn unreachable_blocks_are_deleted_after_the_grace_period() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let (wanted, needed) = version(&blocks, 20, 100).await;
        let (asked_for, asked) = version(&blocks, 20, 5000).await;
        let (_, needless) = version(&blocks, 20, 9000).await;
        assert_eq!(blocks.remove_all_but(vec![wanted], GRACE_PERIOD).await.unwrap(), 0, "all are young");
        age(directory.path());
        assert_eq!(blocks.incomplete(vec![asked_for]).await.unwrap(), []);
        let removed = blocks.remove_all_but(vec![wanted], GRACE_PERIOD).await.unwrap();
        let only: Vec<_> = needless.iter().filter(|hash| !needed.contains(hash) && !asked.contains(hash)).collect();
        assert!(!only.is_empty());
        assert_eq!(removed, only.len());
        for hash in needed.iter().chain(&asked) {
            assert!(blocks.get_local(*hash).await.unwrap().is_some());
        }
        for hash in only {
            assert!(blocks.get_local(*hash).await.unwrap().is_none());
        }
    }

    #[tokio::test]
    async fn version_with_a_missing_block_is_incomplete() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let (root, all) = version(&blocks, 20, 100).await;
        assert!(blocks.complete(root).await.unwrap());
        let lost = all.iter().find(|hash| **hash != root).unwrap();
        let name = lost.to_string();
        fs::remove_file(directory.path().join(&name[..2]).join(&name[2..])).unwrap();
        let anew = Blocks::open(directory.path()).unwrap();
        assert_eq!(anew.incomplete(vec![root]).await.unwrap(), [root]);
        assert!(!anew.complete(root).await.unwrap());
    }
}
