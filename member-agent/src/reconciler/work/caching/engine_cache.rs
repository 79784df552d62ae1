//! Caches and loads of datasets whose external engine has its own cache. Their reports have the same form as those of
//! the native cache.

use std::time::Duration;

use fluvial_base::cache::{CachePhase, CacheReport, MediumUsage};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_engine::engine::PrefetchProgress;
use fluvial_kinds::display::human_bytes;
use fluvial_model::engines;
use fluvial_model::engines::definition::Access;
use fluvial_model::protocol::desired::{CacheWork, ExternalCache};
use fluvial_model::protocol::report::Report;
use tokio::sync::watch;

use super::engine::not_ready;
use crate::machine::engines::State;
use crate::machine::engines::prefetch::{Pass, Prefetch};
use crate::reconciler::work::WorkError;
use crate::reconciler::work::tasks::CacheTasks;

/// How long an engine may take to write data to its cache after the data was read.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of times that a load reads its files.
const MAX_READ_PASSES: usize = 8;

impl CacheTasks {
    /// Reports this node's part of an engine's cache until cancelled. Unless the cache fills on demand, a worker first
    /// loads its part of the dataset.
    pub(crate) async fn follow_engine_cache(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        external: &ExternalCache,
        paths: &[RelativePath],
    ) -> Result<Report, WorkError> {
        let uid = &work.dataset.uid;
        let totals = self.engine.status(uid).await?.unwrap_or_default();
        let node_usage = self.engine.usage().await?.into_iter().next().unwrap_or_default();
        let has_objects = engines::holds_objects(&external.engine);
        let is_worker = external.workers.contains(&self.core.env.node);
        // An on-demand cache and an engine that holds objects load nothing. A node that is not among the chosen workers
        // has no part to load, and so is ready immediately.
        let mut phase = if work.on_demand || has_objects {
            CachePhase::OnDemand
        } else if is_worker || external.workers.is_empty() {
            CachePhase::Filling
        } else {
            CachePhase::Ready
        };
        let mut problem = None;
        let progress = watch::Sender::default();
        // The load does not start before it is polled, which the `select!` below does only on a worker that is filling.
        let mut load = Box::pin(self.load_engine(uid, external, paths, &progress));
        let mut engine_state = self.core.env.engines.watch(uid);
        let mut last_report = None;
        loop {
            // Publish a report whenever the usage or the phase has changed.
            let usage = engine_state.borrow_and_update().usage.clone();
            let medium = if has_objects { "MEM" } else { "SSD" }.to_owned();
            let nodes = usage.iter().map(|usage| {
                let cached_bytes = usage.cached_bytes;
                let capacity_bytes = usage.capacity_bytes;
                let media = vec![MediumUsage { medium: medium.clone(), cached_bytes, capacity_bytes }];
                fluvial_base::cache::NodeUsage { media, ..node_usage.clone() }
            });
            let cached_bytes = usage.as_ref().map_or(0, |usage| usage.cached_bytes);
            // Engines report cached bytes, not files. So the number of cached files is known only when everything is
            // cached.
            let cached_files = if cached_bytes >= totals.total_bytes { totals.total_files } else { 0 };
            let report = CacheReport {
                engine: external.engine.clone(),
                phase,
                nodes: nodes.collect(),
                cached_bytes,
                cached_files: usage.and_then(|usage| usage.objects).unwrap_or(cached_files),
                problem: problem.clone(),
                ..totals.clone()
            };
            if last_report.as_ref() != Some(&report) {
                self.core.publish(id, generation, Report::Cache(report.clone())).await?;
                last_report = Some(report);
            }
            tokio::select! {
                loaded = &mut load, if is_worker && phase == CachePhase::Filling => {
                    let no_space = |message| Problem { reason: Reason::NoSpace, message, retrying: false };
                    problem = loaded?.without_space.map(no_space);
                    phase = if problem.is_some() { CachePhase::Partial } else { CachePhase::Ready };
                }
                changed = engine_state.changed() => changed.map_err(|_| WorkError::Cancelled)?,
            }
        }
    }

    /// Loads this worker's part of `paths` (or of the whole dataset, if there are none) into an external engine's
    /// cache. If the data does not fit, `without_space` in the result says why.
    pub(in crate::reconciler) async fn load_engine(
        &self,
        uid: &str,
        external: &ExternalCache,
        paths: &[RelativePath],
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<PrefetchProgress, WorkError> {
        let Some(definition) = engines::definition(&external.engine).filter(|engine| engine.access != Access::Socket)
        else {
            let message =
                format!("{} stores objects written by applications, so there is nothing to load", external.engine);
            return Err(WorkError::permanent(Reason::Unsupported, message));
        };
        let mut attachment = self.core.env.engines.attach(uid);
        let serving = attachment.ready().await.map_err(|why| WorkError::Problem(not_ready(why)))?;
        // In a distributed engine, the workers divide the files by their rank. Otherwise this worker loads them all.
        let (share, shares) = match external.workers.iter().position(|worker| *worker == self.core.env.node) {
            Some(rank) if definition.distributed => (rank as u64, external.workers.len() as u64),
            _ => (0, 1),
        };
        let prefetch = Prefetch { serving: &serving, paths, share, shares };
        prefetch.run(Pass::Count, progress).await?;
        let needed_bytes = progress.borrow().bytes_total;
        let capacity_bytes = attachment.state.borrow().usage.as_ref().map_or(0, |usage| usage.capacity_bytes);
        // Stop if the cache is too small. A capacity of zero is unknown, and does not count as too small.
        if capacity_bytes > 0 && capacity_bytes < needed_bytes {
            let [needed, capacity] = [needed_bytes, capacity_bytes].map(human_bytes);
            let message = format!("a worker would cache {needed}, but the runtime's tieredstore gives it {capacity}");
            return Ok(PrefetchProgress { without_space: Some(message), ..progress.borrow().clone() });
        }
        // Only the first pass counts towards the progress.
        let ignored_progress = watch::Sender::default();
        let read_pass = |pass| prefetch.run(Pass::Read, if pass == 0 { progress } else { &ignored_progress });
        // With several workers, another worker may cache some of what this one reads, so no minimum can be expected
        // here.
        let expected_bytes = if shares > 1 { 0 } else { needed_bytes };
        let Some(cached_bytes) = read_until_cached(&mut attachment.state, expected_bytes, read_pass).await? else {
            return Ok(progress.borrow().clone());
        };
        let [cached, needed] = [cached_bytes, needed_bytes].map(human_bytes);
        let message = format!(
            "{} keeps only {cached} of the {needed} that were read: its disk is nearly full, or files are sparse",
            external.engine
        );
        Ok(PrefetchProgress { without_space: Some(message), ..progress.borrow().clone() })
    }
}

/// Calls `read` with the number of each pass until the engine reports `needed` cached bytes. An engine may skip caching
/// when its disk is slower than the source, so this repeats while the cache grows.
///
/// Returns `None` on success, or the number of cached bytes if it stays below `needed`.
async fn read_until_cached<E, F: Future<Output = Result<(), E>>>(
    state: &mut watch::Receiver<State>,
    needed: u64,
    read: impl Fn(usize) -> F,
) -> Result<Option<u64>, E> {
    let cached_bytes_of = |state: &State| state.usage.as_ref().map_or(needed, |usage| usage.cached_bytes);
    let mut latest_bytes = None;
    for pass in 0..MAX_READ_PASSES {
        read(pass).await?;
        if tokio::time::timeout(SETTLE_TIMEOUT, state.wait_for(|state| cached_bytes_of(state) >= needed)).await.is_ok()
        {
            return Ok(None);
        }
        let cached_bytes = cached_bytes_of(&state.borrow());
        let previous_bytes = latest_bytes.replace(cached_bytes);
        if previous_bytes.is_some_and(|previous_bytes| cached_bytes <= previous_bytes) {
            break;
        }
    }
    Ok(latest_bytes)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use fluvial_model::engines::definition::Usage;

    use super::*;

    /// Loads 100 bytes into an engine that has these amounts after each pass. Returns the passes and the result.
    async fn load(cached_after: &[u64]) -> (usize, Option<u64>) {
        let (engine, mut state) = watch::channel(State::default());
        let passes = Cell::new(0);
        let read = |pass: usize| {
            passes.set(passes.get() + 1);
            let usage = Usage { cached_bytes: cached_after[pass], ..Usage::default() };
            std::future::ready(engine.send(State { usage: Some(usage), ..State::default() }))
        };
        let result = read_until_cached(&mut state, 100, read).await.unwrap();
        (passes.get(), result)
    }

    #[tokio::test(start_paused = true)]
    async fn load_reads_again_while_the_cache_grows() {
        assert_eq!(load(&[100]).await, (1, None));
        assert_eq!(load(&[0, 60, 100]).await, (3, None));
    }

    #[tokio::test(start_paused = true)]
    async fn load_gives_up_when_the_cache_stops_growing_or_after_the_last_pass() {
        assert_eq!(load(&[40, 70, 70]).await, (3, Some(70)));
        assert_eq!(load(&[40, 30]).await, (2, Some(30)));
        assert_eq!(load(&[1, 2, 3, 4, 5, 6, 7, 8, 9]).await, (MAX_READ_PASSES, Some(8)));
    }
}
