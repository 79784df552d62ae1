//! ⑤ Prefetch (DataLoad) work. The engine fetches the files once the dataset's cache work has prepared the version.

use std::time::Duration;

use fluvial_base::cache::{CachePhase, DatasetKey};
use fluvial_base::manifest::links;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_engine::engine::{EngineError, PrefetchProgress, PrefetchRequest};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_model::protocol::desired::{CacheWork, LoadWork, Work};
use fluvial_model::protocol::report::{LoadPhase, LoadReport, Report, Totals};
use tokio::sync::watch;
use tokio::time::Instant;

use super::report::{WorkError, blocking};
use super::work::{CacheTasks, ticker};
use crate::state::{blocks, locate};

/// Poll interval while waiting for the cache to get the version. The hub either assigns both or unassigns the load.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a finished load waits for the hub to store the cache's new status.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl CacheTasks {
    /// Runs this node's part of a load, waiting until the node is one of the dataset's workers.
    pub(super) async fn load(&self, id: &str, generation: u64, work: &LoadWork) -> Result<Report, WorkError> {
        let cache = self.cache_of(&work.dataset)?;
        let quota = cache.and_then(|cache| cache.quota_bytes);
        let uid = &work.dataset.uid;
        let workers = &self.workers;
        loop {
            if self.core.env.caches && workers.is_local_worker(uid) {
                tokio::select! {
                    loaded = Box::pin(self.load_as_worker(id, generation, work, quota)) => return loaded,
                    () = workers.until_worker_status(uid, false) => {}
                }
            }
            // This node does not cache the dataset now. Report that it is idle, and wait until it becomes a worker.
            let idle = LoadReport { idle: true, root: work.root.clone(), ..LoadReport::default() };
            self.core.publish(id, generation, Report::Load(idle)).await?;
            if !self.core.env.caches {
                // A non-caching agent never becomes a worker.
                std::future::pending::<()>().await;
            }
            workers.until_worker_status(uid, true).await;
        }
    }

    /// Loads the work's paths. A share is loaded again whenever the workers change, until the hub ends the load.
    async fn load_as_worker(
        &self,
        id: &str,
        generation: u64,
        work: &LoadWork,
        quota: Option<u64>,
    ) -> Result<Report, WorkError> {
        loop {
            tokio::select! {
                biased;
                () = self.until_shares_change(&work.dataset.uid) => {}
                ended = Box::pin(self.load_and_stay(id, generation, work, quota)) => return ended,
            }
        }
    }

    /// Loads the work's paths. Does not return after loading only a share of them.
    async fn load_and_stay(
        &self,
        id: &str,
        generation: u64,
        work: &LoadWork,
        quota: Option<u64>,
    ) -> Result<Report, WorkError> {
        let report = Box::pin(self.run_prefetch(id, generation, work, quota)).await?;
        if !report.is_share() {
            return Ok(Report::Load(report));
        }
        self.core.publish(id, generation, Report::Load(report)).await?;
        std::future::pending().await
    }

    /// Loads the work's paths into this node's cache, and publishes the progress meanwhile.
    async fn run_prefetch(
        &self,
        id: &str,
        generation: u64,
        work: &LoadWork,
        quota: Option<u64>,
    ) -> Result<LoadReport, WorkError> {
        let mut request = PrefetchRequest {
            uid: work.dataset.uid.clone(),
            root: work.root.parse()?,
            paths: work.paths.iter().map(|path| locate::path(path)).collect::<Result<_, _>>()?,
            page_cache: work.page_cache,
            most_bytes: quota,
        };
        // Paths are checked against the manifest only for the native cache. An external engine has its own tree of
        // files, which the manifest may not describe.
        let is_native = self.cache_of(&work.dataset)?.is_none_or(|cache| cache.external.is_none());
        let missing_target = if is_native && !work.paths.is_empty() {
            self.follow_links(&work.dataset.name, &mut request).await?
        } else {
            None
        };
        // Fetch the files, through the external engine if the cache has one.
        let progress = watch::Sender::new(PrefetchProgress::default());
        let progress_receiver = progress.subscribe();
        let started = Instant::now();
        let prefetch = async {
            if let Some(external) = self.cache_of(&work.dataset)?.and_then(|cache| cache.external) {
                return self.load_engine(&request.uid, &external, &request.paths, &progress).await;
            }
            loop {
                match self.engine.prefetch(&request, &progress).await {
                    // The cache is a separate assignment, whose task may not have prepared this version yet.
                    Err(EngineError::NotPrepared { .. } | EngineError::Superseded { .. }) => {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                    prefetch_result => return Ok(prefetch_result?),
                }
            }
        };
        tokio::pin!(prefetch);
        // Publish the progress at every tick until the fetch ends.
        let mut tick = ticker();
        let prefetch_result = loop {
            tokio::select! {
                prefetch_result = &mut prefetch => break prefetch_result?,
                _ = tick.tick() => {
                    let progress_report = report(work, &progress_receiver.borrow(), started.elapsed(), is_native);
                    self.core.publish(id, generation, Report::Load(progress_report)).await?;
                }
            }
        };
        // Build the final report.
        let mut final_report = report(work, &prefetch_result, started.elapsed(), is_native);
        final_report.progress.eta_seconds = None;
        final_report.phase = LoadPhase::Done;
        if prefetch_result.page_cache_left_out > 0 {
            final_report.message = format!(
                "{} bytes are on disk only: the page cache had room for {} bytes, half of what is available",
                prefetch_result.page_cache_left_out, prefetch_result.page_cache_budget
            );
        }
        // A path that the dataset lacks fails the load only now, so that the other paths have been loaded.
        final_report.problem = failure(missing_target, prefetch_result.without_space, quota);
        if final_report.problem.is_some() {
            final_report.phase = LoadPhase::Failed;
        }
        if is_native {
            self.report_cache(&work.dataset).await?;
        }
        Ok(final_report)
    }

    /// Adds the targets of symbolic links to the request's paths. Returns a problem if a requested path is not in the
    /// version.
    async fn follow_links(&self, dataset: &str, request: &mut PrefetchRequest) -> Result<Option<Problem>, WorkError> {
        let blocks = self.core.blocks.clone();
        let root = request.root;
        let paths = request.paths.clone();
        blocks::pull(&self.core.link, &blocks, root).await?;
        let resolve_paths = move || {
            let get_block = blocks.getter();
            let is_missing = |path: &&RelativePath| {
                lookup(root, path, &get_block) == Ok(None) && links::resolve(root, path, &get_block) == Ok(None)
            };
            (links::reachable(root, &paths, &get_block), paths.iter().find(is_missing).cloned())
        };
        let (link_targets, missing_path) = blocking(resolve_paths).await?;
        request.paths.extend(link_targets.map_err(|error| WorkError::new(Reason::Internal, &error, true))?);
        Ok(missing_path.map(|path| {
            let message = format!("dataset \"{dataset}\" has no \"/{path}\": correct the path, or set loadMetadata if it is new at the source");
            Problem { reason: Reason::TargetNotFound, message, retrying: false }
        }))
    }

    /// Reports the current status of a healthy cache, so that a user who sees that the load has ended also sees the
    /// cached data.
    async fn report_cache(&self, dataset: &DatasetKey) -> Result<(), WorkError> {
        let id = dataset.cache_id();
        let Some(last) = self.core.ledger.last_report(&id) else { return Ok(()) };
        if matches!(last.report, Report::Cache(cache) if cache.problem.is_none() && cache.phase >= CachePhase::OnDemand)
            && let Some(held) = self.cache_status(&dataset.uid).await?
        {
            self.core.publish(&id, last.generation, Report::Cache(held)).await?;
        }
        // Wait briefly for the hub to store the cache's report.
        let deadline = Instant::now() + REPORT_TIMEOUT;
        while self.core.ledger.is_unsent(&id) && Instant::now() < deadline {
            tokio::time::sleep(REPORT_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the dataset's cache work from the ledger, if any. Fails if the cache has no replicas. Also records which
    /// workers the cache wants, because its own task may not have started yet.
    fn cache_of(&self, dataset: &DatasetKey) -> Result<Option<CacheWork>, WorkError> {
        let cache = self.core.ledger.assignment(&dataset.cache_id());
        let Some(Work::Cache(cache)) = cache.map(|assignment| assignment.work) else { return Ok(None) };
        self.workers.set_desired(&cache);
        if cache.replicas == Some(0) {
            let message = "the dataset's runtime has no replicas, so no node keeps the dataset: scale out the runtime";
            return Err(WorkError::permanent(Reason::NoWorkers, message));
        }
        Ok(Some(cache))
    }

    /// Builds a load's failure report, keeping its last progress.
    pub(super) fn load_failed(&self, id: &str, work: &LoadWork, problem: Problem) -> Report {
        let last = self.core.env.nodes.own_load(id).unwrap_or_default();
        let phase = if problem.retrying { LoadPhase::Loading } else { LoadPhase::Failed };
        Report::Load(LoadReport { phase, root: work.root.clone(), problem: Some(problem), ..last })
    }
}

/// Returns why a finished load has failed: a requested path is missing, space is short, or both. `None` if it
/// succeeded.
fn failure(missing_target: Option<Problem>, without_space: Option<String>, quota: Option<u64>) -> Option<Problem> {
    let Some(mut message) = without_space else { return missing_target };
    if let Some(quota) = quota {
        message += &format!("; a Quota or the runtime's tieredstore limits the dataset to {quota} bytes on each node");
    }
    Some(match missing_target {
        Some(missing) => Problem { message: format!("{}; also, {message}", missing.message), ..missing },
        None => Problem { reason: Reason::NoSpace, message, retrying: false },
    })
}

/// The report of a load that has been running for the time `elapsed`.
#[allow(clippy::cast_precision_loss, reason = "the rate is for display only")]
fn report(work: &LoadWork, prefetched: &PrefetchProgress, elapsed: Duration, is_native: bool) -> LoadReport {
    let bytes_per_second = if elapsed.is_zero() { 0.0 } else { prefetched.bytes_done as f64 / elapsed.as_secs_f64() };
    let bytes_left = prefetched.bytes_total.saturating_sub(prefetched.bytes_done) as f64;
    LoadReport {
        phase: LoadPhase::Loading,
        idle: false,
        root: work.root.clone(),
        progress: Progress {
            files_done: prefetched.files_done,
            files_total: prefetched.files_total,
            bytes_done: prefetched.bytes_done,
            bytes_total: prefetched.bytes_total,
            bytes_per_second,
            eta_seconds: (bytes_per_second > 0.0).then(|| bytes_left / bytes_per_second),
            bottleneck: None,
            nodes: None,
        },
        whole: is_native.then(|| Totals {
            files: prefetched.files_total.max(prefetched.whole_files),
            directories: 0,
            bytes: prefetched.bytes_total.max(prefetched.whole_bytes),
        }),
        page_cache_bytes: work.page_cache.then_some(prefetched.page_cache_bytes),
        message: String::new(),
        problem: None,
    }
}
