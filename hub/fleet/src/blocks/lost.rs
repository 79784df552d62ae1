//! Tracks lost manifest blocks for readers and the repair task, and asks the connected agents for them.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_proto::v1;
use futures::StreamExt as _;
use prost::Message as _;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::session_registry::Registry;

/// How many agents are asked for blocks concurrently.
const CONCURRENT_AGENTS: usize = 32;
/// How long asking all agents for blocks may take in total.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Repairs {
    requested: Notify,
    lost: Mutex<Vec<String>>,
    /// The cluster that supplied the last blocks. It is asked first, since it probably has the next ones too.
    last_cluster: Mutex<String>,
}

impl Repairs {
    pub fn request(&self) {
        self.requested.notify_one();
    }

    pub async fn requested(&self) {
        self.requested.notified().await;
    }

    pub fn lost(&self) -> MutexGuard<'_, Vec<String>> {
        self.lost.locked()
    }

    /// Asks the connected agents for blocks, and returns the blocks from the first agent that has `hashes[0]`. Returns
    /// none after a timeout. The caller must verify all blocks but the first.
    pub async fn ask_agents(&self, agents: &Registry, hashes: &[BlockHash]) -> Vec<Bytes> {
        let names = hashes.iter().map(|hash| Bytes::copy_from_slice(hash.as_bytes())).collect();
        let ask = v1::Ask { id: 0, question: Some(v1::ask::Question::FindBlocks(v1::BlockNames { hashes: names })) };
        let mut clusters = agents.clusters();
        let last_helpful_cluster = self.last_cluster.locked().clone();
        clusters.sort_by_key(|cluster| *cluster != last_helpful_cluster);
        let ask = &ask;
        let ask_cluster = |cluster: String| async move { (agents.ask(&cluster, ask.clone()).await, cluster) };
        let mut replies = futures::stream::iter(clusters).map(ask_cluster).buffer_unordered(CONCURRENT_AGENTS);
        let first_useful_reply = async {
            while let Some((reply, cluster)) = replies.next().await {
                let blocks = reply.ok().and_then(|reply| v1::Block::decode(reply.data).ok()).unwrap_or_default().more;
                if blocks.first().map(|block| BlockHash::of(block)).as_ref() == hashes.first() {
                    *self.last_cluster.locked() = cluster;
                    return blocks;
                }
            }
            Vec::new()
        };
        timeout(ASK_TIMEOUT, first_useful_reply).await.unwrap_or_default()
    }
}
