//! ⑥ Prefetch before pod start ([`LOAD_FIRST`](fluvial_kinds::kinds::data::dataset::annotations::LOAD_FIRST)): staging
//! succeeds only once the data is cached.
//!
//! The load continues between the kubelet's retries, whose errors show its progress in the pod's events. Data that
//! cannot be loaded does not block the pod and is read on demand.

use std::sync::MutexGuard;

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::reporting::causes::chain;
use fluvial_engine::engine::{EngineError, PrefetchProgress, PrefetchRequest};
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::engines::cachetiers::LoadTier;
use fluvial_model::protocol::desired::CacheWork;
use tokio::sync::watch;
use tokio::time::Instant;

use super::loads::{LoadProgress, Loads};
use super::{Error, RETRY_DELAY, Volumes};

impl Volumes {
    fn loads(&self) -> MutexGuard<'_, Loads> {
        self.shared.loads.locked()
    }

    /// Waits for the dataset to load, if it must be loaded before pods start.
    ///
    /// # Errors
    /// If it is not loaded by `until`. Loading continues.
    pub(super) async fn until_loaded(
        &self,
        dataset: &DatasetKey,
        pinned: Option<Root>,
        until: Instant,
    ) -> Result<(), Error> {
        let Some((root, tier)) = self.preload_target(dataset) else { return Ok(()) };
        let root = pinned.unwrap_or(root);
        let begin = || self.begin(dataset.clone(), root, tier);
        let mut state = self.loads().entry((dataset.uid.clone(), root)).or_insert_with(begin).clone();
        if let Ok(over) = tokio::time::timeout_at(until, state.wait_for(|state| state.over)).await {
            return over.map(drop).map_err(|_| Error::Ending);
        }
        let LoadProgress { bytes_done, bytes_total, .. } = *state.borrow();
        Err(Error::Loading {
            dataset: format!("{}/{}", dataset.namespace, dataset.name),
            done: human_bytes(bytes_done),
            total: human_bytes(bytes_total),
        })
    }

    /// The version and tier to load before pods start, if any.
    fn preload_target(&self, dataset: &DatasetKey) -> Option<(Root, LoadTier)> {
        let (CacheWork { load_first: Some(tier), root, .. }, _) = self.shared.cache_work(dataset)? else {
            return None;
        };
        // Skip the load if the root hash is invalid. The code that mounts the version reports that error.
        root.parse().ok().map(|root| (root, tier))
    }

    /// Starts loading a version in the background, and returns a watch on the progress.
    fn begin(&self, dataset: DatasetKey, root: Root, tier: LoadTier) -> watch::Receiver<LoadProgress> {
        let (updates, state) = watch::channel(LoadProgress::default());
        let volumes = self.clone();
        let cancel = self.shared.cancel.clone();
        self.shared
            .tasks
            .spawn(async move { cancel.run_until_cancelled(volumes.load(dataset, root, tier, updates)).await });
        state
    }

    /// Prefetches a version into the cache, retrying after transient errors and publishing its progress. It ends as
    /// done even if data is missing, which is only logged.
    async fn load(&self, dataset: DatasetKey, root: Root, tier: LoadTier, updates: watch::Sender<LoadProgress>) {
        let page_cache = tier == LoadTier::PageCache;
        let request =
            PrefetchRequest { uid: dataset.uid.clone(), root, paths: Vec::new(), page_cache, most_bytes: None };
        let progress = watch::Sender::new(PrefetchProgress::default());
        let mut progress_changes = progress.subscribe();

        // Retry after transient errors, and while the cache has not prepared the version yet.
        let prefetch = async {
            loop {
                match self.shared.engine.prefetch(&request, &progress).await {
                    Err(error) if error.is_transient() || matches!(error, EngineError::NotPrepared { .. }) => {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    outcome => return outcome,
                }
            }
        };
        tokio::pin!(prefetch);
        let outcome = loop {
            tokio::select! {
                outcome = &mut prefetch => break outcome,
                Ok(()) = progress_changes.changed() => {
                    let PrefetchProgress { bytes_done, bytes_total, .. } = *progress_changes.borrow_and_update();
                    updates.send_replace(LoadProgress { over: false, bytes_done, bytes_total });
                }
            }
        };

        // Warn if anything was left out, and let the waiting pods start in any case.
        let why_incomplete = match outcome {
            Ok(PrefetchProgress { without_space, page_cache_left_out: 0, .. }) => without_space,
            Ok(PrefetchProgress { page_cache_left_out, .. }) => {
                Some(format!("{page_cache_left_out} bytes are on disk only"))
            }
            Err(error) => Some(chain(&error)),
        };
        if let Some(why) = why_incomplete {
            tracing::warn!(dataset = dataset.name, "pods are starting before the dataset is fully loaded: {why}");
        }
        self.loads().remove(&(dataset.uid, root));
        updates.send_modify(|state| state.over = true);
    }
}
