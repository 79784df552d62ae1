//! What a pass has before it lists anything: the job, its opened ends, and what limits and counts its work.

use std::path::PathBuf;
use std::sync::Arc;

use fluvial_stores::backend::StorageBackend;
use fluvial_stores::open::OpenMount;

use super::buffered::Buffered;
use super::listings::listing_file;
use super::top_modes::TopModes;
use crate::copy::job::{CopyContext, CopyJob};
use crate::copy::progress::Meter;
use crate::flow::{End, Flow};

/// One attempt at a job: its opened backends, its flow control and its counters.
pub(crate) struct Run {
    pub(crate) job: CopyJob,
    pub(crate) ctx: CopyContext,
    pub(crate) sources: Vec<OpenMount>,
    pub(crate) target: Arc<dyn StorageBackend>,
    pub(crate) buffered: Buffered,
    pub(crate) flow: Arc<Flow>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) top_modes: TopModes,
}

impl Run {
    pub(crate) fn new(
        job: CopyJob,
        ctx: CopyContext,
        sources: Vec<OpenMount>,
        target: Arc<dyn StorageBackend>,
        buffered: Buffered,
    ) -> Self {
        let flow = Flow::new(job.limits(), end_of(&sources), End::of(&*target));
        let meter = Arc::new(Meter::new(ctx.progress.clone(), ctx.clock.clone()));
        Self { job, ctx, sources, target, buffered, flow, meter, top_modes: TopModes::default() }
    }

    pub(crate) fn has_only_local_sources(&self) -> bool {
        end_of(&self.sources) == End::Local
    }

    /// Returns the path of this job's listing named `which`.
    pub(crate) fn file(&self, which: &str) -> PathBuf {
        listing_file(&self.ctx.journal, &self.job.id, which)
    }
}

/// Returns the kind of backend that flow control assumes for all sources together. If they differ, it is the greatest
/// in the order of `End`.
fn end_of(sources: &[OpenMount]) -> End {
    sources.iter().map(|mount| End::of(&*mount.backend)).max().unwrap_or(End::Local)
}
