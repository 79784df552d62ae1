//! Restores the manifest blocks that all hubs have lost from the agents, and records the datasets that still lack some.
//!
//! An agent has the blocks of the versions that it has scanned, copied or cached. Each hub asks only the agents that are
//! connected to it, and the other hubs then get the blocks from that hub.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use fluvial_hub_core::objects::Objects;
use fluvial_model::kinds::Dataset;
use fluvial_model::manifest::BlockHash;
use fluvial_model::resource::Resource as _;
use fluvial_model::store::KeyValue;
use fluvial_proto::v1;
use fluvial_raft::{Consistency, ListRequest};
use futures::StreamExt as _;
use prost::Message as _;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::maintenance::{MaintenanceError, PAUSE_FACTOR, POLL_INTERVAL, named_roots};
use super::{Ask, Blocks};
use crate::sessions::Registry;

/// How many agents are asked at once, and how long all of them together may take.
const CONCURRENT_AGENTS: usize = 32;
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest pause before a repair. At the start, it gives agents time to connect.
const MIN_PAUSE: Duration = Duration::from_secs(5);
const MOST_NAMED: usize = 100;
/// How many datasets are read at a time.
const PAGE: usize = 500;

#[derive(Default)]
pub(super) struct Repairs {
    requested: Notify,
    lost: Mutex<Vec<String>>,
    /// The cluster that had the last blocks. It is asked first, since it probably has the next ones too.
    last_cluster: Mutex<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Repairs {
    pub fn request(&self) {
        self.requested.notify_one();
    }

    pub fn lost(&self) -> MutexGuard<'_, Vec<String>> {
        lock(&self.lost)
    }

    /// Returns the answer of the first agent that has the first of these blocks. The caller must verify the others.
    pub async fn ask_agents(&self, agents: &Registry, hashes: &[BlockHash]) -> Vec<Bytes> {
        let names = hashes.iter().map(|hash| Bytes::copy_from_slice(hash.as_bytes())).collect();
        let ask = v1::Ask { id: 0, question: Some(v1::ask::Question::FindBlocks(v1::BlockNames { hashes: names })) };
        let (mut clusters, last) = (agents.clusters(), lock(&self.last_cluster).clone());
        clusters.sort_by_key(|cluster| *cluster != last);
        let ask = &ask;
        let call = |cluster: String| async move { (agents.ask(&cluster, ask.clone()).await, cluster) };
        let mut replies = futures::stream::iter(clusters).map(call).buffer_unordered(CONCURRENT_AGENTS);
        let first = async {
            while let Some((reply, cluster)) = replies.next().await {
                let blocks = reply.ok().and_then(|reply| v1::Block::decode(reply.data).ok()).unwrap_or_default().more;
                if blocks.first().map(|block| BlockHash::of(block)).as_ref() == hashes.first() {
                    *lock(&self.last_cluster) = cluster;
                    return blocks;
                }
            }
            Vec::new()
        };
        timeout(ASK_TIMEOUT, first).await.unwrap_or_default()
    }
}

/// Repairs at long intervals, when a reader has missed a block, and again and again while blocks are lost.
pub(super) async fn keep_repairing(blocks: &Blocks, objects: &Objects) {
    sleep(MIN_PAUSE).await;
    // Reading all blocks would slow down every start, so the first look only notices a database that is empty or old.
    let mut is_due = !matches!(has_first_roots(blocks, objects).await, Ok(true));
    loop {
        if !is_due {
            let _ = timeout(POLL_INTERVAL, blocks.repairs.requested.notified()).await;
        }
        let started = Instant::now();
        match repair(blocks, objects).await {
            Ok(lost) => {
                if !lost.is_empty() && lost != *blocks.repairs.lost() {
                    tracing::warn!(
                        datasets = lost.join(", "),
                        "manifest blocks are lost, and no connected agent has them"
                    );
                }
                is_due = !lost.is_empty();
                *blocks.repairs.lost() = lost;
            }
            Err(error) => {
                tracing::debug!(error = &error as &dyn std::error::Error, "failed to look for lost manifest blocks");
                is_due = true;
            }
        }
        sleep((started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, POLL_INTERVAL)).await;
    }
}

/// The datasets that follow the key `after`.
async fn page(objects: &Objects, after: Option<String>) -> Result<Vec<KeyValue>, MaintenanceError> {
    let (prefix, consistency) = (Dataset::INFO.prefix(), Consistency::Stale);
    let request = ListRequest { prefix, after, limit: Some(PAGE), consistency, ..ListRequest::default() };
    Ok(objects.store.list(request).await?.items)
}

fn needed_roots(dataset: &KeyValue) -> BTreeSet<BlockHash> {
    named_roots(&dataset.value).filter(|named| named.is_needed).map(|named| named.root.block()).collect()
}

/// Whether this hub has the top blocks of the versions of the first datasets.
async fn has_first_roots(blocks: &Blocks, objects: &Objects) -> Result<bool, MaintenanceError> {
    let roots: Vec<BlockHash> = page(objects, None).await?.iter().flat_map(needed_roots).collect();
    let look = move |store: &Blocks| Ok(roots.iter().all(|root| matches!(store.local.get(root), Ok(Some(_)))));
    Ok(blocks.blocking(look).await?)
}

/// Fetches the missing blocks of all datasets' versions, and returns the datasets that still lack some.
async fn repair(blocks: &Blocks, objects: &Objects) -> Result<Vec<String>, MaintenanceError> {
    let (mut lost, mut after) = (Vec::new(), None);
    loop {
        let datasets = page(objects, after).await?;
        let Some(last) = datasets.last() else { return Ok(lost) };
        after = Some(last.key.clone());
        for dataset in datasets {
            let name = dataset.key.trim_start_matches(&Dataset::INFO.prefix()).to_owned();
            let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
            let incomplete = keep_incomplete(blocks, needed_roots(&dataset).into_iter().collect()).await?;
            if incomplete.is_empty() {
                continue;
            }
            blocks.fetch_missing(incomplete.clone(), namespace, Ask::HubsAndAgents).await?;
            if lost.len() < MOST_NAMED && !keep_incomplete(blocks, incomplete).await?.is_empty() {
                lost.push(name);
            }
        }
    }
}

async fn keep_incomplete(blocks: &Blocks, mut roots: Vec<BlockHash>) -> Result<Vec<BlockHash>, MaintenanceError> {
    let check = move |store: &Blocks| {
        roots.retain(|root| !store.local.is_complete(*root, &|| false).unwrap_or(false));
        Ok(roots)
    };
    Ok(blocks.blocking(check).await?)
}
