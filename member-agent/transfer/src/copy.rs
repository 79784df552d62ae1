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
mod discard;
mod file;
mod job;
mod progress;
mod record;
mod round;
mod verify;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub use self::discard::{discard, discard_from_shared};
pub use self::job::{CopyContext, CopyJob, CopyReport, DEFAULT_PART_SIZE, DEFAULT_STREAMS, Verify};
pub use self::progress::{Clock, Phase, Progress};
pub use self::verify::source_has_manifest;
use crate::TransferError;
use crate::backend::{StorageBackend, TargetState};
use crate::journal::Stage;
use crate::location::SourceMount;

/// Starts or resumes a copy. A finished job returns its report again.
///
/// # Errors
/// See [`TransferError`]. After any error, the same call resumes and [`discard()`] cleans up.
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
    let shown = job.target.redacted();
    let known = ctx.journal.job(&job.id)?;
    match &known {
        Some((at, _, _)) if *at != shown => {
            return Err(TransferError::JobDiffers { job: job.id, what: "target" });
        }
        Some((_, root, _)) if *root != job.source_root => {
            return Err(TransferError::JobDiffers { job: job.id, what: "source root" });
        }
        Some((_, _, Stage::Done(report))) => {
            if let Ok(report) = serde_json::from_str::<CopyReport>(report)
                && state != TargetState::Absent
                && report.server.as_ref().is_none_or(|server| *server == job.server())
            {
                return Ok(report);
            }
            // The target is now on another server. One that is absent is reset below.
            if state == TargetState::Partial {
                ctx.journal.set_stage(&job.id, &Stage::Copying)?;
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
        (Some(_), TargetState::Absent) => {
            ctx.journal.set_stage(&job.id, &Stage::Copying)?;
            ctx.journal.forget(&job.id, true)?;
        }
        (Some(_), TargetState::Partial) => {}
    }
    round::run(job, ctx, sources, target, nothing_there).await
}
