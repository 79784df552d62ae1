//! Cache work: fills a dataset's cache, or monitors one that fills on demand.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::{CacheOpens, CachePhase, CacheReport};
use fluvial_base::usage::REPORT_INTERVAL;
use fluvial_engine::engine::CacheRequest;
use fluvial_model::protocol::desired::{CacheWork, Work};
use fluvial_model::protocol::report::Report;
use tokio::time::Instant;

use super::cache_versions::{lack_of_space, may_pass};
use super::engine::until_engine_unused;
use crate::reconciler::report::WorkError;
use crate::reconciler::work::context::ticker;
use crate::reconciler::work::tasks::CacheTasks;
use crate::state::ledger::Secrets;
use crate::state::workers::folder_rules;

/// Minimum interval between reports for an on-demand cache.
pub(crate) const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);
/// What each monitored cache adds to the interval between status polls. All caches together are thus polled at most 250
/// times per second.
const FOLLOW_ONE: Duration = Duration::from_millis(4);
/// The pause after computing a cache's status, as a multiple of the time that the computation took.
const STATUS_PAUSE_FACTOR: u32 = 9;
const MAX_STATUS_PAUSE: Duration = Duration::from_secs(30);
/// Grace period before a non-worker node evicts a dataset. A restarted cluster agent needs time to learn who the
/// workers are.
const GIVE_UP_AFTER: Duration = Duration::from_secs(20);

impl CacheTasks {
    /// Runs cache work. It starts over whenever this node gains or loses the host directories that the dataset reads.
    pub(crate) async fn cache(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let rules = folder_rules(&work.dataset, &work.sources);
        loop {
            let lacked = self.workers.fails_any(&rules);
            tokio::select! {
                ended = Box::pin(self.fill_and_follow(id, generation, work, secrets)) => return ended,
                () = self.until_folders_change(&rules, lacked), if !rules.is_empty() => {}
            }
        }
    }

    /// Waits until this node has gained or lost the host directories that `rules` describe. `lacked` says whether it
    /// lacked them before.
    async fn until_folders_change(&self, rules: &[String], lacked: bool) {
        let mut nodes = self.workers.changed();
        while self.workers.fails_any(rules) == lacked {
            if nodes.changed().await.is_err() {
                return std::future::pending().await;
            }
            if lacked && !self.workers.fails_any(rules) {
                // Wait before believing that the node has the directories: a restarted cluster agent lists the nodes
                // before it knows their labels.
                tokio::time::sleep(GIVE_UP_AFTER).await;
            }
        }
    }

    /// Prepares a cache, and then fills and monitors it. If Fluid or an external engine serves the dataset, their
    /// status is reported instead. An agent that does not cache only returns a report.
    async fn fill_and_follow(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let (request, other_versions) = Box::pin(self.prepare_cache(generation, work, secrets)).await?;
        if let Some(kubernetes) = &self.core.env.kubernetes
            && work.served_by_fluid
        {
            return Box::pin(self.follow_fluid_cache(id, generation, work, kubernetes)).await;
        }
        if let Some(external) = &work.external {
            return Box::pin(self.follow_engine_cache(id, generation, work, external, &request.paths)).await;
        }
        let uid = &work.dataset.uid;
        if !work.verification.is_empty() {
            self.engine.verify(uid, &work.verification).await?;
        }
        if !self.core.env.caches {
            // This agent leaves caching to the nodes. So it reports every version that is to be prefetched as still
            // filling.
            let mut status = self.cache_status(uid).await?.unwrap_or_default();
            for version in &mut status.versions {
                if work
                    .versions
                    .iter()
                    .any(|pinned_version| pinned_version.root == version.root && !pinned_version.on_demand)
                {
                    version.phase = CachePhase::Filling;
                }
            }
            let phase = if work.on_demand { status.phase } else { CachePhase::Filling };
            return Ok(Report::Cache(CacheReport { phase, nodes: Vec::new(), ..status }));
        }
        // A damaged file is removed from the cache, which then has to be filled again. So has a share that has changed.
        let is_placed = !request.on_demand || !other_versions.is_empty();
        let mut damage_counts = self.engine.damage();
        loop {
            let damage_count = damage_counts.borrow_and_update().get(uid).copied();
            let new_damage =
                async { damage_counts.wait_for(|counts| counts.get(uid).copied() != damage_count).await.is_ok() };
            tokio::select! {
                biased;
                () = self.until_shares_change(uid), if is_placed => {}
                result = Box::pin(self.fill_and_stay(id, generation, work, &request, other_versions.clone())) => {
                    return result;
                }
                true = new_damage => {}
            }
        }
    }

    /// Waits until this node's share of a dataset that does not fit it must be planned again.
    pub(in crate::reconciler) async fn until_shares_change(&self, uid: &str) {
        self.workers.until_pool_changes(uid, || self.core.env.cache.is_oversized(uid)).await;
    }

    /// Like [`Self::fill`], but publishes a final report and does not return if other workers could change it.
    async fn fill_and_stay(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        request: &CacheRequest,
        other_versions: Vec<CacheRequest>,
    ) -> Result<Report, WorkError> {
        let uid = &work.dataset.uid;
        loop {
            let ended = Box::pin(self.fill(id, generation, work, request, other_versions.clone())).await;
            if !self.core.env.cache.is_oversized(uid) {
                return ended;
            }
            let has_others = self.workers.pool(uid).has_others();
            let report = match ended {
                // The bytes that the source has lost may be on a node that comes back.
                Err(WorkError::Problem(problem)) if has_others && !problem.retrying && !may_pass(&problem) => {
                    tracing::warn!(id, generation, reason = problem.reason.as_str(), "{}", problem.message);
                    let status = self.cache_status(uid).await?.unwrap_or_default();
                    Report::Cache(CacheReport { phase: CachePhase::Failed, problem: Some(problem), ..status })
                }
                ended => ended?,
            };
            self.core.publish(id, generation, report).await?;
            // What the others take over later makes room here.
            if !Box::pin(self.core.env.cache.release(uid)).await? {
                return std::future::pending().await;
            }
        }
    }

    /// Fills a cache and publishes its progress, and then monitors it until cancelled. Returns only if filling fails or
    /// the files do not fit. `other_versions` are the additional pinned versions.
    async fn fill(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        request: &CacheRequest,
        mut other_versions: Vec<CacheRequest>,
    ) -> Result<Report, WorkError> {
        let uid = &work.dataset.uid;
        let load = async {
            if !request.on_demand || !other_versions.is_empty() {
                Box::pin(self.until_cheaper_caches_answer(work)).await;
            }
            self.fill_versions(&mut other_versions).await?;
            let _permit = self.load_permits.acquire().await.map_err(|_| WorkError::Cancelled)?;
            self.engine.load(request).await.map(|load_result| (load_result, other_versions)).map_err(WorkError::from)
        };
        tokio::pin!(load);
        // After a failure, report progress only once more bytes are cached than before, so that the hub keeps showing
        // the failure until then.
        let bytes_at_failure = if self.cache_has_failed(id, generation) {
            Some(self.cache_status(uid).await?.unwrap_or_default().cached_bytes)
        } else {
            None
        };
        let mut tick = ticker();
        let (load_result, unfilled_versions) = loop {
            tokio::select! {
                load_result = &mut load => break load_result?,
                _ = tick.tick() => {
                    let (status, pause) = self.status_and_pause(uid).await?;
                    if bytes_at_failure != Some(status.cached_bytes) {
                        self.core.publish(id, generation, Report::Cache(status)).await?;
                    }
                    tick.reset_after(pause.max(tick.period()));
                }
            }
        };
        let status = self.cache_status(uid).await?.unwrap_or_default();
        if let Some(problem) = lack_of_space(load_result) {
            // Nothing updates this report, so it must not show a hit ratio.
            return Ok(Report::Cache(CacheReport { problem: Some(problem), opens: CacheOpens::default(), ..status }));
        }
        self.core.publish(id, generation, Report::Cache(status.clone())).await?;
        // The whole dataset is cached and there are no other versions, so only its hit ratio can change.
        if !work.on_demand && work.paths.is_empty() && status.versions.is_empty() && status.share.is_none() {
            return Box::pin(self.follow_opens(id, generation, uid, status)).await;
        }
        // The cache does not hold the whole dataset, so reads and loads can still add to it.
        let follow = Box::pin(self.follow(id, generation, work, status));
        let retry = Box::pin(self.retry_versions(unfilled_versions));
        tokio::try_join!(follow, retry, Box::pin(self.release(uid))).map(|(report, (), ())| report)
    }

    /// Unpins what other nodes have taken over of a dataset that does not fit this one.
    async fn release(&self, uid: &str) -> Result<(), WorkError> {
        let cache = &self.core.env.cache;
        while cache.is_oversized(uid) && cache.release(uid).await? {}
        Ok(())
    }

    /// Keeps the opens in the `status` of a complete cache up to date, until cancelled.
    async fn follow_opens(
        &self,
        id: &str,
        generation: u64,
        uid: &str,
        mut status: CacheReport,
    ) -> Result<Report, WorkError> {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let opens = self.engine.opens(uid);
            if opens != status.opens {
                status.opens = opens;
                self.core.publish(id, generation, Report::Cache(status.clone())).await?;
            }
        }
    }

    /// Whether the last report of this generation says that the cache has failed.
    pub(crate) fn cache_has_failed(&self, id: &str, generation: u64) -> bool {
        let last = self.core.ledger.last_report(id).filter(|last| last.generation == generation);
        last.is_some_and(|last| matches!(last.report, Report::Cache(cache) if cache.phase == CachePhase::Failed))
    }

    /// Returns a cache's status, and the minimum pause before it is computed again. Counting a million files takes
    /// seconds and holds up downloads and opens, so it may take only a small share of the time.
    async fn status_and_pause(&self, uid: &str) -> Result<(CacheReport, Duration), WorkError> {
        let started = Instant::now();
        let status = self.cache_status(uid).await?.unwrap_or_default();
        Ok((status, (started.elapsed() * STATUS_PAUSE_FACTOR).min(MAX_STATUS_PAUSE)))
    }

    /// Waits until no pod reads an unassigned cache, and returns true. Returns false if the cache is assigned again
    /// before that, which happens when its runtime is replaced.
    pub(in crate::reconciler) async fn until_evictable(&self, id: &str) -> bool {
        let work = self.core.ledger.assignment(id).map(|assignment| assignment.work);
        let Some(work @ (Work::Cache(_) | Work::Engine(_))) = work else { return true };
        let unused = async {
            self.volumes.until_unused(&work.dataset().uid).await;
            self.core.env.nodes.until_no_readers(&work.dataset().uid).await;
            until_engine_unused(&self.core.env.nodes, id).await;
        };
        let assigned_again = async {
            let mut changes = self.core.ledger.changes();
            while self.core.ledger.entry(id).is_some_and(|entry| entry.assignment.unassigned)
                && changes.changed().await.is_ok()
            {}
        };
        tokio::select! {
            biased;
            () = unused => true,
            () = assigned_again => false,
        }
    }

    /// Deletes an unassigned cache, and forgets what is known about it.
    pub(crate) async fn evict(&self, work: &CacheWork) -> Result<(), WorkError> {
        self.engine.evict(&work.dataset.uid).await?;
        self.version_problems().remove(&work.dataset.uid);
        self.routes.stop(&work.dataset.uid);
        self.workers.forget(&work.dataset.uid);
        Ok(())
    }

    /// Monitors an on-demand cache and enforces its quota until cancelled. A non-worker node evicts the dataset once it
    /// has no local readers.
    async fn follow(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        mut last_reported: CacheReport,
    ) -> Result<Report, WorkError> {
        let uid = &work.dataset.uid;
        let followed = self.followed.clone();
        let mut unneeded_since = None;
        let mut pause = Duration::ZERO;
        loop {
            // Every monitored cache holds a clone of `followed`, so its reference count says how many there are.
            let monitored_caches = u32::try_from(Arc::strong_count(&followed)).unwrap_or(u32::MAX);
            tokio::time::sleep(FOLLOW_INTERVAL.max(FOLLOW_ONE * monitored_caches).max(pause)).await;
            let mut status;
            (status, pause) = self.status_and_pause(uid).await?;
            let media = status.nodes.iter().flat_map(|node| &node.media);
            let cached_bytes = media.map(|medium| medium.cached_bytes).fold(0, u64::saturating_add);
            // Keep the data if this node is a worker for the dataset or mounts it. The worker check scans all nodes, so
            // it is skipped when nothing is cached.
            let keeps_data = cached_bytes == 0 || self.workers.is_local_worker(uid) || self.mounts.show(uid);
            unneeded_since = if keeps_data { None } else { unneeded_since.or_else(|| Some(Instant::now())) };
            let should_evict = unneeded_since.is_some_and(|since| since.elapsed() > GIVE_UP_AFTER);
            let max_bytes = if should_evict { Some(0) } else { work.quota_bytes };
            if let Some(max_bytes) = max_bytes.filter(|max_bytes| cached_bytes > *max_bytes) {
                self.engine.trim(uid, max_bytes).await?;
                (status, pause) = self.status_and_pause(uid).await?;
            }
            if status != last_reported {
                self.core.publish(id, generation, Report::Cache(status.clone())).await?;
                last_reported = status;
            }
        }
    }
}
