//! A complete, verified, resumable copy of a dataset's tree.
//!
//! A copy runs in passes. The [`pipeline`] of a pass has six stages, each in its own module:
//!
//! 1. [`list`] lists the source and the target. What reaches the source afterwards belongs to the next pass.
//! 2. [`plan`] compares both listings with the journal, and checks the limits.
//! 3. [`mod@write`] brings files to the target. A first pass begins with that while it is still listing.
//! 4. [`remove`] removes what has left the source.
//! 5. [`prove`] compares the target with the journal, and accounts for every entry of both ends.
//! 6. [`record`] makes the report, and commits.
//!
//! New copies, mirrors and checks differ only in their [`Mode`]. What the stages share is in [`state`].
//!
//! Memory: in-flight data is at most [`CopyJob::memory`], plus one buffer per local read-back. Every source read
//! and read-back is admitted by [`crate::flow`]. Listings and the journal are on disk, paged
//! 1,000 entries at a time.
//!
//! Invariants: a new copy is never partially visible; each file is read at a single version; nothing counts as done
//! until verified by a target-side checksum or a read-back.

mod attributes;
mod discard;
mod fit;
mod job;
mod list;
mod nodes;
mod ownership;
mod pipeline;
mod plan;
mod progress;
mod prove;
mod record;
mod remove;
mod restored;
mod resume;
mod room;
mod selection;
pub(crate) mod state;
mod succession;
mod undo;
mod worker;
mod write;

use std::sync::Arc;

use fluvial_stores::access::location::SourceMount;
use fluvial_stores::backend::local::LocalBackend;
use fluvial_stores::backend::{StorageBackend, TargetState};
use fluvial_stores::error::TransferError;
use futures::FutureExt as _;
use futures::future::BoxFuture;

pub use self::discard::{abort_uploads, discard, discard_from_shared, forget};
pub use self::job::{CopyContext, CopyJob, CopyReport, DEFAULT_PART_SIZE, DEFAULT_STREAMS, Mode, Undo, Verify};
pub use self::nodes::{Cluster, MESSAGE_QUEUE, Order, Replies, Reply, Settings};
pub use self::progress::{Clock, Phase, Progress};
pub use self::restored::Restored;
use self::resume::Resume;
pub use self::selection::Selection;
use self::state::buffered::Buffered;
pub use self::state::buffered::STOP_LIMIT;
use self::state::listings;
pub use self::state::listings::abandon_listings;
use self::state::run::Run;
pub use self::worker::{NodeJob, work};
pub use self::write::spool::clear_spool;
use crate::records::journal::Stage;

/// Starts or resumes a copy. A finished job returns its report again.
///
/// # Errors
/// See [`TransferError`]. After any error, the same call resumes and [`discard()`] cleans up.
pub fn copy(job: CopyJob, ctx: CopyContext) -> BoxFuture<'static, Result<CopyReport, TransferError>> {
    async move {
        job.check()?;
        let sources = job.sources.iter().map(SourceMount::open).collect::<Result<_, _>>()?;
        let target = job.open_target()?;
        copy_between(job, ctx, sources, target).await
    }
    .boxed()
}

/// Starts or resumes a copy like [`copy()`], between backends that are already open.
pub fn copy_between(
    job: CopyJob,
    ctx: CopyContext,
    sources: Vec<fluvial_stores::open::OpenMount>,
    target: Arc<dyn StorageBackend>,
) -> BoxFuture<'static, Result<CopyReport, TransferError>> {
    async move {
        job.check()?;
        attributes::groups::follow(&sources, &*target);
        let cancel = ctx.cancel.clone();
        let buffered = Buffered::default();
        let stopped = cancel.cancelled().then(|()| buffered.drain(STOP_LIMIT));
        // All tasks of the copy are in sets that abort them on drop, so leaving this `select!` stops the copy.
        tokio::select! {
            biased;
            () = stopped => Err(TransferError::Cancelled { op: "copy" }),
            report = Box::pin(run(job, ctx, sources, target, buffered.clone())) => report,
            Some(error) = buffered.failure() => Err(error),
        }
    }
    .boxed()
}

/// Starts the journal entry of a check afresh, unless it is about the same copy and version.
fn start_or_continue_check(job: &CopyJob, ctx: &CopyContext, target_uri: &str) -> Result<(), TransferError> {
    // One operation may check several copies. The journal entry therefore names the server too, so that a repair
    // skips only files that were read from this same copy.
    let checked_copy = format!("{target_uri} {}", job.server());
    let is_same_check = ctx
        .journal
        .job(&job.id)?
        .is_some_and(|(recorded_target, root, _)| recorded_target == checked_copy && root == job.source_root);
    if !is_same_check {
        let keep_job = false;
        ctx.journal.forget(&job.id, keep_job)?;
        ctx.journal.start(&job.id, &checked_copy, job.source_root)?;
    }
    Ok(())
}

/// Brings the job's journal in line with the state of its target, and then runs a pass unless the copy is complete.
async fn run(
    mut job: CopyJob,
    ctx: CopyContext,
    sources: Vec<fluvial_stores::open::OpenMount>,
    target: Arc<dyn StorageBackend>,
    buffered: Buffered,
) -> Result<CopyReport, TransferError> {
    let _running = ctx.journal.lock(&job.id).lock_owned().await;
    let target_uri = job.target.redacted();
    // A failed job may have left its files at this target, for a later job to continue from.
    let failed_job = if job.mode.is_in_place() { None } else { ctx.journal.kept_at(&target_uri)? };
    // A dry run only plans, so it skips the steps below that start or resume the job.
    if job.dry_run {
        let is_target_absent = job.mode == Mode::Create && failed_job.is_none();
        // Plan with the failed job's records, so that the files which it has written count as done.
        job.id = failed_job.unwrap_or(job.id);
        let _listings = listings::RemovedOnDrop { journal: ctx.journal.clone(), job: job.id.clone() };
        return pipeline::run(Run::new(job, ctx, sources, target, buffered), is_target_absent).await;
    }
    if job.mode == Mode::Check {
        start_or_continue_check(&job, &ctx, &target_uri)?;
    }
    // A mirror or a check works on a target that is in use. It has no final commit, and so no stage to resume from.
    if job.mode.is_in_place() {
        target.wait_for_pending_calls().await?;
        let is_target_absent = false;
        return pipeline::run(Run::new(job, ctx, sources, target, buffered), is_target_absent).await;
    }
    // This call also waits for writes that an abandoned run in this process has left unfinished.
    let state = target.target_state().await?;
    // Take over the unfinished copy in the journal first, or `resume::decide` would refuse a target that exists.
    if (failed_job.is_some() || job.mode == Mode::Continue) && state == TargetState::Partial {
        if !ctx.journal.has_started(&job.id)? {
            ctx.journal.start(&job.id, &target_uri, job.source_root)?;
        }
        if let Some(failed_job) = failed_job.filter(|failed_job| *failed_job != job.id) {
            ctx.journal.hand_over(&failed_job, &job.id)?;
        }
    }
    // Refuse to start a new copy into a local folder that is a mount point.
    let journal_entry = ctx.journal.job(&job.id)?;
    let folder = target.as_any().and_then(|target| target.downcast_ref::<LocalBackend>());
    if let Some(folder) = folder.filter(|_| journal_entry.is_none()) {
        folder.refuse_mount_point().await?;
    }

    // Continue from the stage that the journal and the target show.
    match resume::decide(&job, journal_entry, state)? {
        Resume::Done(report) => return Ok(*report),
        Resume::Committed(report, json) => {
            ctx.journal.set_stage(&job.id, &Stage::Done(json))?;
            listings::remove_listings(&ctx.journal, &job.id);
            ctx.journal.finish(&job.id, job.series.as_deref())?;
            return Ok(*report);
        }
        Resume::Start => ctx.journal.start(&job.id, &target_uri, job.source_root)?,
        Resume::Restart => {
            ctx.journal.set_stage(&job.id, &Stage::Copying)?;
            // Unfinished uploads do not appear in a store's listing and may still exist, so only the finished files are
            // forgotten.
            ctx.journal.forget_written(&job.id)?;
        }
        Resume::Reopen => ctx.journal.set_stage(&job.id, &Stage::Copying)?,
        Resume::Continue => {}
    }
    pipeline::run(Run::new(job, ctx, sources, target, buffered), state == TargetState::Absent).await
}
