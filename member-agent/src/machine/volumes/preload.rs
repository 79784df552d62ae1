//! ⑥ Prefetch before pod start ([`LOAD_FIRST`](fluvial_kinds::kinds::data::dataset::annotations::LOAD_FIRST)): a pod
//! gets its volume only once the paths that it mounts are cached.
//!
//! The load continues between the kubelet's retries, whose errors show its progress in the pod's events. Data that
//! cannot be loaded does not block the pod and is read on demand.

use std::sync::MutexGuard;

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::links;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_engine::engine::{EngineError, PrefetchProgress, PrefetchRequest};
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::engines::cachetiers::LoadTier;
use fluvial_model::protocol::desired::CacheWork;
use tokio::sync::watch;
use tokio::time::Instant;

use super::loads::{LoadProgress, Loads};
use super::{DatasetName, Error, RETRY_DELAY, Volumes, WAIT_TIMEOUT};
use crate::state::{self, locate};

impl Volumes {
    fn loads(&self) -> MutexGuard<'_, Loads> {
        self.shared.loads.locked()
    }

    /// Whether a dataset must be loaded before its pods start.
    pub(crate) fn loads_first(&self, dataset: DatasetName<'_>) -> bool {
        self.shared.find(dataset).is_some_and(|(work, _)| work.load_first.is_some())
    }

    /// Waits until the dataset has the `paths` that a new pod mounts, unless the pod `writes`, and then for their load
    /// if it must come first. An empty path is the whole dataset.
    ///
    /// # Errors
    /// If that takes too long. The kubelet then tries again.
    pub(crate) async fn prepare_paths(
        &self,
        dataset: DatasetName<'_>,
        paths: &[String],
        writes: bool,
    ) -> Result<(), Error> {
        let until = Instant::now() + WAIT_TIMEOUT;
        if !writes {
            self.until_scanned(dataset, paths, until).await?;
        }
        let Some((work, pin)) = self.shared.find(dataset) else { return Ok(()) };
        let mut to_load: Vec<RelativePath> = paths.iter().filter_map(|path| locate::path(path).ok()).collect();
        to_load.sort();
        to_load.dedup();
        if to_load.iter().any(RelativePath::is_root) {
            to_load.clear();
        } else if to_load.is_empty() {
            return Ok(());
        }
        self.until_loaded(&work.dataset, pin.map(|pin| pin.root), to_load, until).await
    }

    /// Waits until the current version has `paths`. The operator requests a scan for a pod that waits so. No scan helps
    /// a fixed version, and an external engine has its own tree of files, so neither is checked.
    async fn until_scanned(&self, dataset: DatasetName<'_>, paths: &[String], until: Instant) -> Result<(), Error> {
        loop {
            let current = self.shared.find(dataset).filter(|(work, pin)| pin.is_none() && work.external.is_none());
            let Some(root) = current.and_then(|(work, _)| work.root.parse::<Root>().ok()) else { return Ok(()) };
            let is_late = Instant::now() >= until;
            match state::paths::missing(&self.shared.blocks, root, paths.to_vec()).await.as_deref() {
                Some([]) => return Ok(()),
                // A manifest that does not arrive shows nothing about the paths.
                None if is_late => return Ok(()),
                Some([path, ..]) if is_late => {
                    let (namespace, name) = dataset;
                    return Err(Error::PathMissing { dataset: format!("{namespace}/{name}"), path: path.clone() });
                }
                _ => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Waits for `paths` to load, or the whole dataset if there are none, if it must be loaded before pods start.
    ///
    /// # Errors
    /// If it is not loaded by `until`. Loading continues.
    pub(super) async fn until_loaded(
        &self,
        dataset: &DatasetKey,
        pinned: Option<Root>,
        paths: Vec<RelativePath>,
        until: Instant,
    ) -> Result<(), Error> {
        let Some((root, tier)) = self.preload_target(dataset) else { return Ok(()) };
        let root = pinned.unwrap_or(root);
        let key = (dataset.uid.clone(), root, paths.clone());
        let page_cache = tier == LoadTier::PageCache;
        let request = PrefetchRequest { uid: dataset.uid.clone(), root, paths, page_cache, most_bytes: None };
        let begin = || self.begin(dataset.clone(), request);
        let mut state = self.loads().entry(key).or_insert_with(begin).clone();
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

    /// Starts a load in the background, and returns a watch on the progress.
    fn begin(&self, dataset: DatasetKey, request: PrefetchRequest) -> watch::Receiver<LoadProgress> {
        let (updates, state) = watch::channel(LoadProgress::default());
        let volumes = self.clone();
        let cancel = self.shared.cancel.clone();
        self.shared
            .tasks
            .spawn(async move { cancel.run_until_cancelled(volumes.load(dataset, request, updates)).await });
        state
    }

    /// Prefetches files into the cache, retrying after transient errors and publishing its progress. It ends as
    /// done even if data is missing, which is only logged.
    async fn load(&self, dataset: DatasetKey, mut request: PrefetchRequest, updates: watch::Sender<LoadProgress>) {
        let key = (request.uid.clone(), request.root, request.paths.clone());
        // Also load what symbolic links lead to, such as the blobs of a Hugging Face snapshot.
        let (_, root, paths) = key.clone();
        let get_block = self.shared.blocks.getter();
        let link_targets = fluvial_runtime::spawn_blocking(move || links::reachable(root, &paths, &get_block)).await;
        if let Ok(Ok(link_targets)) = link_targets {
            request.paths.extend(link_targets);
        }
        let progress = watch::Sender::new(PrefetchProgress::default());
        let mut progress_changes = progress.subscribe();

        // Retry after transient errors, and while the cache has not prepared the version yet.
        let root = root.to_string();
        let is_assigned =
            || self.shared.cache_work(&dataset).is_some_and(|(work, _)| work.roots().any(|own| *own == root));
        let prefetch = async {
            loop {
                match self.shared.engine.prefetch(&request, &progress).await {
                    Err(error) if error.is_transient() || matches!(error, EngineError::NotPrepared { .. }) => {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    Err(EngineError::Superseded { .. }) if is_assigned() => tokio::time::sleep(RETRY_DELAY).await,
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
        self.loads().remove(&key);
        updates.send_modify(|state| state.over = true);
    }
}
