//! Connects a cache's assignment to the other cluster's cache that the hub has named as cheaper than the sources.

use std::sync::Arc;

use fluvial_base::manifest::hash::Root;
use fluvial_model::protocol::desired::{CacheWork, PinnedVersion};
use fluvial_runtime::failover::Health;
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::open::OpenMount;
use tokio::time::Instant;

use super::cache_first::{CONNECT_PAUSE, CONNECT_TIME, CacheFirst};
use crate::reconciler::report::WorkError;
use crate::reconciler::work::failover;
use crate::reconciler::work::tasks::CacheTasks;

impl CacheTasks {
    /// Puts a version's cheaper cache, if it has one, in front of each of its `sources`.
    pub(super) fn behind_cheaper_cache(
        &self,
        work: &CacheWork,
        version: &PinnedVersion,
        sources: Vec<OpenMount>,
    ) -> Result<Vec<OpenMount>, WorkError> {
        let Some(relayed) = &version.cheaper_cache else { return Ok(sources) };
        let Some(cache) = self.routes.open(relayed)?.pop() else { return Ok(sources) };
        let root: Root = version.root.parse()?;
        let health = Arc::<[Health; 2]>::default();
        let behind_cache = |OpenMount { path, backend }: OpenMount| {
            let source = CacheFirst {
                cache: cache.backend.clone(),
                store: backend,
                health: health.clone(),
                connect_deadline: Instant::now() + CONNECT_TIME,
                uid: work.dataset.uid.clone(),
                root,
                blocks: self.core.blocks.clone(),
                directory: path.clone(),
                checker: (!version.reads_copy).then(|| self.core.env.checker.clone()),
            };
            OpenMount { path, backend: Arc::new(ReadOnly(source)) }
        };
        Ok(sources.into_iter().map(behind_cache).collect())
    }

    /// Waits, for up to `CONNECT_TIME`, until the cheaper caches of an assignment answer. A prefetch has that time, and
    /// would otherwise begin at the store.
    pub(super) async fn until_cheaper_caches_answer(&self, work: &CacheWork) {
        let caches: Vec<OpenMount> =
            work.cheaper_caches().filter_map(|relayed| self.routes.open(relayed).ok()).flatten().collect();
        let answered = async {
            while failover::probe(&caches).await.is_err() {
                tokio::time::sleep(CONNECT_PAUSE).await;
            }
        };
        let _ = tokio::time::timeout(CONNECT_TIME, answered).await;
    }
}
