//! Hands a node's placed files over to the cluster's other nodes before its agent stops.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fluvial_engine::nodecache::NodeCache;
use futures::FutureExt as _;
use futures::future::join_all;

use crate::state::workers::Workers;

/// How long the hand-over may take in a pod, which by default is killed after 30 s, and on a host.
const TIMEOUT_IN_POD: Duration = Duration::from_secs(20);
const TIMEOUT_ON_HOST: Duration = Duration::from_mins(5);
/// How long an agent on a host may need to stop: for the hand-over, and for the rest of its shutdown.
pub const STOP_TIMEOUT_ON_HOST: Duration = TIMEOUT_ON_HOST.saturating_add(Duration::from_mins(2));

pub(super) struct Drain {
    pub cache: Arc<NodeCache>,
    pub workers: Arc<Workers>,
    pub in_pod: bool,
}

impl fmt::Debug for Drain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drain").finish_non_exhaustive()
    }
}

impl Drain {
    /// Leaves all pools, and serves the other nodes until they have what Placements have pinned here.
    pub(super) async fn run(&self) {
        if !self.workers.has_others() {
            return;
        }
        let mut versions = self.cache.placed_versions().await.unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot list the placed versions");
            Vec::new()
        });
        if versions.is_empty() {
            return;
        }
        let timeout = if self.in_pod { TIMEOUT_IN_POD } else { TIMEOUT_ON_HOST };
        tracing::info!("handing the placed files over to the other nodes, for at most {timeout:?}");
        self.workers.drain();
        let hand_over = async {
            // The others load a few versions at a time, so a stalled one gets another turn after one is done.
            while !versions.is_empty() {
                let waits: Vec<_> =
                    versions.iter().map(|(uid, _, root)| self.cache.until_others_have(uid, *root).boxed()).collect();
                let are_done = join_all(waits).await;
                if !are_done.contains(&true) {
                    break;
                }
                let mut are_done = are_done.into_iter();
                versions.retain(|_| are_done.next() != Some(true));
            }
        };
        let _ = tokio::time::timeout(timeout, hand_over.boxed()).await;
        for (_, dataset, root) in versions {
            tracing::warn!(
                %root,
                "this node stops although the others lack files of dataset {dataset}: if its source has changed, they \
                 are only here, so keep this node's disk until its Placement is Ready again"
            );
        }
    }
}
