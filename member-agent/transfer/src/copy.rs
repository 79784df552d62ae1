//! A complete, verified, resumable copy of a dataset's tree.
//!
//! Each round lists the source, copies what is missing, and lists the source again; changes are copied in the next
//! round. The target is then listed, checked against the source's manifest, and committed.
//!
//! Memory: in-flight data is at most `streams × part_size` bytes (default 8 × 8 MiB = 64 MiB), plus one buffer per
//! local read-back. Every source read and read-back holds 64 KiB permits. Listings and the journal are on disk, paged
//! 1,000 entries at a time.
//!
//! Invariants: a target is never partially visible; each file is read at a single version; nothing counts as done until
//! verified by a target-side checksum or a read-back. [`mod@file`] copies one file, and [`record`] makes progress
//! durable.

mod directories;
mod file;
mod progress;
mod record;
mod round;
mod verify;

use std::sync::Arc;

use fluvial_model::manifest::{Root, Totals};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::progress::{Clock, Phase, Progress};
pub use self::verify::source_has_manifest;
use crate::backend::local::blocking;
use crate::backend::{StorageBackend, TargetState};
use crate::journal::Stage;
use crate::location::{Location, SourceMount};
use crate::{BlockStore, Journal, TransferError};

/// The default of [`CopyJob::streams`].
pub const DEFAULT_STREAMS: usize = fluvial_model::migration::DEFAULT_STREAMS as usize;
/// The default of [`CopyJob::part_size`].
pub const DEFAULT_PART_SIZE: u64 = 8 << 20;
/// Maximum streams per job, which bounds one agent's connections to a server.
const MAX_STREAMS: usize = 256;
/// Largest part: a multiple of it must fit in memory.
const MAX_PART_SIZE: u64 = 1 << 30;

/// How the bytes at the target are compared with those that were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Verify {
    /// By checksum where the target confirms that it verified one; otherwise by reading back.
    #[default]
    Checksum,
    /// By reading every byte back.
    ReadBack,
}

/// What to copy.
#[derive(Debug, Clone)]
pub struct CopyJob {
    /// The job's journal key. Reusing an id resumes the job.
    pub id: String,
    /// Where the data are.
    pub sources: Vec<SourceMount>,
    /// The manifest that the sources must have, when they are a home. Its blocks are in the block store.
    pub source_root: Option<Root>,
    /// The directory or prefix of the new copy, owned by this job.
    pub target: Location,
    /// Maximum in-flight parts, subject to the memory limit.
    pub streams: usize,
    /// The memory limit, raised to at least one part. Defaults to one part per stream.
    pub memory: Option<u64>,
    /// Bytes of a part: a power of two. Files with too many parts for the target get larger ones.
    pub part_size: u64,
    /// How the copy is verified.
    pub verify: Verify,
    /// Names successive copies of one dataset in one store. Files that have not changed since the last complete copy of the
    /// series are copied from it inside the store, not read from the sources.
    pub series: Option<String>,
}

impl CopyJob {
    /// A job with the default streams and part size.
    #[must_use]
    pub fn new(id: impl Into<String>, sources: Vec<SourceMount>, target: Location) -> Self {
        Self {
            id: id.into(),
            sources,
            source_root: None,
            target,
            streams: DEFAULT_STREAMS,
            memory: None,
            part_size: DEFAULT_PART_SIZE,
            verify: Verify::default(),
            series: None,
        }
    }

    fn check(&self) -> Result<(), TransferError> {
        let bad = |what: String| Err(TransferError::BadJob { what });
        if self.id.is_empty() {
            return bad("a job needs an id".to_owned());
        }
        if self.sources.is_empty() {
            return bad("a job needs a source".to_owned());
        }
        if !(1..=MAX_STREAMS).contains(&self.streams) {
            return bad(format!("streams is {}; it must be 1 to {MAX_STREAMS}", self.streams));
        }
        if !self.part_size.is_power_of_two() || !(64 << 10..=MAX_PART_SIZE).contains(&self.part_size) {
            return bad(format!("part size is {}; it must be a power of two from 64 KiB to 1 GiB", self.part_size));
        }
        Ok(())
    }
}

/// A copy's dependencies.
#[derive(Clone)]
pub struct CopyContext {
    /// Persists progress across runs.
    pub journal: Journal,
    /// Gets the blocks of the copy's manifest.
    pub blocks: BlockStore,
    /// Receives progress updates.
    pub progress: watch::Sender<Progress>,
    /// Stops the copy, resumably.
    pub cancel: CancellationToken,
    /// The time, for rates.
    pub clock: Clock,
}

impl CopyContext {
    /// A context with the system's clock.
    #[must_use]
    pub fn new(
        journal: Journal,
        blocks: BlockStore,
        progress: watch::Sender<Progress>,
        cancel: CancellationToken,
    ) -> Self {
        Self { journal, blocks, progress, cancel, clock: Arc::new(jiff::Timestamp::now) }
    }
}

/// The result of a finished copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The manifest of source and copy, with digests.
    pub root: Root,
    /// The manifest's totals.
    pub totals: Totals,
    /// Bytes that the last run brought to the target.
    pub bytes_copied: u64,
    /// The portion of `bytes_copied` that was copied server-side.
    #[serde(default)]
    pub bytes_server_side: u64,
    /// Bytes that the last run took from the previous copy of its series.
    #[serde(default)]
    pub bytes_unchanged: u64,
    /// Bytes that earlier runs had copied.
    pub bytes_reused: u64,
    /// Parts of unfinished files reused from earlier runs.
    pub parts_reused: u64,
}

/// Starts or resumes a copy. A finished job returns its report again.
///
/// # Errors
/// See [`TransferError`]. After any error, the same call resumes and [`discard`] cleans up.
pub fn copy(job: CopyJob, ctx: CopyContext) -> BoxFuture<'static, Result<CopyReport, TransferError>> {
    async move {
        job.check()?;
        let sources = job.sources.iter().map(SourceMount::open).collect::<Result<_, _>>()?;
        let target = job.target.open_target()?;
        copy_between(job, ctx, sources, target).await
    }
    .boxed()
}

/// [`copy()`] with already opened backends.
///
/// # Errors
/// As [`copy()`].
pub fn copy_between(
    job: CopyJob,
    ctx: CopyContext,
    sources: Vec<crate::listing::OpenMount>,
    target: Arc<dyn StorageBackend>,
) -> BoxFuture<'static, Result<CopyReport, TransferError>> {
    async move {
        job.check()?;
        let cancel = ctx.cancel.clone();
        // Everything that the copy spawns is in sets that abort on drop: leaving this select stops it.
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(TransferError::Cancelled { op: "copy" }),
            report = Box::pin(run(job, ctx, sources, target)) => report,
        }
    }
    .boxed()
}

async fn run(
    job: CopyJob,
    ctx: CopyContext,
    sources: Vec<crate::listing::OpenMount>,
    target: Arc<dyn StorageBackend>,
) -> Result<CopyReport, TransferError> {
    // Also waits for calls that an abandoned run of this process left behind.
    let state = target.target_state().await?;
    let shown = job.target.shown();
    let known = ctx.journal.job(&job.id)?;
    match &known {
        Some((at, _, _)) if *at != shown => {
            return Err(TransferError::JobDiffers { job: job.id, what: "target" });
        }
        Some((_, root, _)) if *root != job.source_root => {
            return Err(TransferError::JobDiffers { job: job.id, what: "source root" });
        }
        Some((_, _, Stage::Done(report))) => {
            if let Ok(report) = serde_json::from_str(report) {
                return Ok(report);
            }
        }
        // Killed after the rename but before it was journaled.
        Some((_, _, Stage::Committing(json))) if state == TargetState::Visible => {
            if let Ok(report) = serde_json::from_str(json) {
                ctx.journal.set_stage(&job.id, &Stage::Done(json.clone()))?;
                round::remove_listings(&ctx.journal, &job.id);
                ctx.journal.finish(&job.id, job.series.as_deref())?;
                return Ok(report);
            }
        }
        _ => {}
    }
    let nothing_there = state == TargetState::Absent;
    match (&known, state) {
        (_, TargetState::Visible) | (None, TargetState::Partial) => {
            return Err(TransferError::TargetExists { backend: shown });
        }
        (None, TargetState::Absent) => ctx.journal.start(&job.id, &shown, job.source_root)?,
        (Some(_), TargetState::Absent) => ctx.journal.forget(&job.id, true)?,
        (Some(_), TargetState::Partial) => {}
    }
    round::run(job, ctx, sources, target, nothing_there).await
}

/// Ends a job for good: aborts what is under way at the target and removes what the job wrote.
///
/// # Errors
/// What the target or the journal report; the call can be repeated.
pub fn discard<'a>(
    job: &'a str,
    target: &'a Location,
    journal: &'a Journal,
) -> BoxFuture<'a, Result<(), TransferError>> {
    async move {
        let Some((at, _, stage)) = journal.job(job)? else { return Ok(()) };
        if at != target.shown() {
            return Err(TransferError::JobDiffers { job: job.to_owned(), what: "target" });
        }
        let backend = target.open_target()?;
        let state = backend.target_state().await?;
        for upload in journal.uploads(job)? {
            backend.abort(&upload.path, &upload.upload).await?;
        }
        backend.remove_all().await?;
        // After the rename the copy is under its own name.
        if state == TargetState::Visible && stage != Stage::Copying {
            target.open()?.remove_all().await?;
        }
        let (job, journal) = (job.to_owned(), journal.clone());
        blocking(move || {
            round::remove_listings(&journal, &job);
            journal.forget(&job, false)
        })
        .await
    }
    .boxed()
}
