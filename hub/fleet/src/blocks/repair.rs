//! Restores the manifest blocks that all hubs have lost from the agents, and records the datasets that still lack some.
//!
//! An agent has the blocks of the versions that it has scanned, copied or cached. Each hub asks only the agents that
//! are connected to it, and the other hubs then get the blocks from that hub.

use std::collections::BTreeSet;
use std::time::Duration;

use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::store::KeyValue;
use fluvial_hub_core::objects::Objects;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::{Consistency, ListRequest};
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::maintenance::{MaintenanceError, PAUSE_FACTOR, POLL_INTERVAL, named_roots};
use super::{Ask, Blocks};

/// The shortest pause before a repair. At the start, it gives agents time to connect.
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of datasets that are listed as having lost blocks.
const MOST_NAMED: usize = 100;
/// How many datasets are read at a time.
const PAGE: usize = 500;

/// Runs a repair periodically, and whenever a reader finds a block missing. While blocks remain lost, the repair is
/// repeated.
pub fn run_repairs(blocks: Blocks, objects: Objects) -> BoxFuture<'static, ()> {
    Box::pin(async move { keep_repairing(&blocks, &objects).await })
}

/// Repairs lost blocks whenever a reader requests it or the interval has passed, and repeats the repair while it fails
/// or blocks remain lost.
async fn keep_repairing(blocks: &Blocks, objects: &Objects) {
    sleep(MIN_PAUSE).await;
    // A full repair reads all blocks, which would slow down every start. So repair at startup only if a sample of the
    // roots shows that the block database is empty or outdated.
    let mut is_due = !matches!(has_first_roots(blocks, objects).await, Ok(true));
    loop {
        if !is_due {
            let _ = timeout(POLL_INTERVAL, blocks.repairs.requested()).await;
        }
        let started = Instant::now();
        match repair(blocks, objects).await {
            Ok(affected_datasets) => {
                if !affected_datasets.is_empty() && affected_datasets != *blocks.repairs.lost() {
                    tracing::warn!(
                        datasets = affected_datasets.join(", "),
                        "manifest blocks are lost, and no connected agent has them"
                    );
                }
                is_due = !affected_datasets.is_empty();
                *blocks.repairs.lost() = affected_datasets;
            }
            Err(error) => {
                tracing::debug!(error = &error as &dyn std::error::Error, "failed to look for lost manifest blocks");
                is_due = true;
            }
        }
        sleep((started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, POLL_INTERVAL)).await;
    }
}

/// Reads the next page of stored datasets after the key `after`, or the first page for `None`.
async fn page(objects: &Objects, after: Option<String>) -> Result<Vec<KeyValue>, MaintenanceError> {
    let prefix = Dataset::INFO.prefix();
    let consistency = Consistency::Stale;
    let request = ListRequest { prefix, after, limit: Some(PAGE), consistency, ..ListRequest::default() };
    Ok(objects.store.list(request).await?.items)
}

/// The root blocks that a stored dataset refers to and that the hubs must have.
fn needed_roots(dataset: &KeyValue) -> BTreeSet<BlockHash> {
    named_roots(&dataset.value).filter(|named| named.is_needed).map(|named| named.root.block()).collect()
}

/// Whether this hub has the root block of every version in the first page of datasets. This sample shows cheaply
/// whether the block database is up to date.
async fn has_first_roots(blocks: &Blocks, objects: &Objects) -> Result<bool, MaintenanceError> {
    let roots: Vec<BlockHash> = page(objects, None).await?.iter().flat_map(needed_roots).collect();
    let look = move |store: &Blocks| Ok(roots.iter().all(|root| matches!(store.local.get(root), Ok(Some(_)))));
    Ok(blocks.blocking(look).await?)
}

/// Fetches the missing blocks of all datasets' versions, and returns the datasets that still lack some.
async fn repair(blocks: &Blocks, objects: &Objects) -> Result<Vec<String>, MaintenanceError> {
    let mut affected_datasets = Vec::new();
    let mut last_key = None;
    loop {
        let datasets = page(objects, last_key).await?;
        let Some(last_dataset) = datasets.last() else { return Ok(affected_datasets) };
        last_key = Some(last_dataset.key.clone());
        for dataset in datasets {
            let name = dataset.key.trim_start_matches(&Dataset::INFO.prefix()).to_owned();
            let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
            let incomplete_roots = keep_incomplete(blocks, needed_roots(&dataset).into_iter().collect()).await?;
            if incomplete_roots.is_empty() {
                continue;
            }
            blocks.fetch_missing(incomplete_roots.clone(), namespace, Ask::HubsAndAgents).await?;
            if affected_datasets.len() < MOST_NAMED && !keep_incomplete(blocks, incomplete_roots).await?.is_empty() {
                affected_datasets.push(name);
            }
        }
    }
}

/// Returns those of `roots` whose trees are not complete on this hub's disk, or cannot be read.
async fn keep_incomplete(blocks: &Blocks, mut roots: Vec<BlockHash>) -> Result<Vec<BlockHash>, MaintenanceError> {
    let check = move |store: &Blocks| {
        roots.retain(|root| !store.local.is_complete(*root, &|| false).unwrap_or(false));
        Ok(roots)
    };
    Ok(blocks.blocking(check).await?)
}
