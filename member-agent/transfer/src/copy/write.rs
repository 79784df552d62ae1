//! The third stage of a pass: brings the planned files to the target, each of them verified and recorded in the
//! journal.
//!
//! [`mod@file`] copies one file, whole or in [`parts`], unless it can [`reuse`] what the target has. The [`recorder`]
//! makes progress durable. Large copies are [`leased`] to other nodes. The [`commits`] of tables come after their data.
//! A first pass begins [`ahead`] of its plan.

pub(crate) mod ahead;
pub(crate) mod archived;
pub(crate) mod commits;
mod delta;
pub(crate) mod directories;
mod file;
pub(crate) mod foreign;
mod leased;
mod obstacles;
mod parts;
mod recorder;
mod reuse;
mod server_side;
pub(crate) mod spool;
mod streamed;
pub(crate) mod writer;

use std::sync::Arc;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::Detail;
use fluvial_stores::error::{NAMED_PATHS, TransferError};
use tokio::task::JoinSet;

use self::commits::Commits;
use self::file::{record_intents, spawn_copies};
use self::writer::Writer;
use super::job::Mode;
use super::plan::{Plan, retained};
use super::remove;
use super::state::pass::{Pass, settle_all};
use super::state::top_modes::TopModes;
use crate::gate::Permit;
use crate::records::journal::Stage;

/// Carries out the planned writes: first the data, then the commits of tables. The result holds the markers, such as
/// `_SUCCESS`, that must wait for the removals.
///
/// `top_modes` is `None` if the top directory was already created during the listing, or is to stay as it is.
pub(super) async fn write(
    writer: &Arc<Writer>,
    permit: &Permit,
    plan: &Plan,
    top_modes: Option<&TopModes>,
) -> Result<Commits, TransferError> {
    let pass = &writer.pass;
    record_start(pass, plan).await?;
    Box::pin(remove::take_back_outdated(pass, permit)).await?;
    Box::pin(retained::set_aside(pass, permit)).await?;
    let commits = pass.blocking(Commits::plan).await?;
    Box::pin(commits.withdraw(pass, permit)).await?;

    // Invite other nodes only for the remaining work, without what was written during the listing.
    let mut work = plan.traffic.written;
    work.bytes = work.bytes.saturating_sub(pass.tally().bytes);
    work.requests = work.requests.saturating_sub(pass.tally().added);
    writer.with_nodes(std::future::ready(work), Box::pin(write_data(writer, permit, top_modes))).await?;
    Box::pin(commits::write(writer, &commits.waves)).await?;
    pass.blocking(foreign::report_replaced).await?;
    Ok(commits)
}

/// Publishes a summary of the skipped files in the progress. If a mirror has work to do, also marks it as updating in
/// the journal.
async fn record_start(pass: &Arc<Pass>, Plan { changes: planned, .. }: &Plan) -> Result<(), TransferError> {
    let job = &pass.job;
    if pass.listing.has_report()? {
        pass.meter.found(pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?.line());
    }

    if let Mode::Mirror { previous, .. } = job.mode
        && (!planned.is_empty() || planned.compared > 0)
    {
        pass.journal.start(&job.id, &job.target.redacted(), previous)?;
        pass.journal.set_stage(&job.id, &Stage::Updating)?;
    }
    Ok(())
}

/// Writes all planned entries except the commits of tables, and removes the entries that block those writes.
async fn write_data(writer: &Arc<Writer>, permit: &Permit, top_modes: Option<&TopModes>) -> Result<(), TransferError> {
    let pass = &writer.pass;
    let Pass { job, journal, .. } = &**pass;
    // Abort the unfinished uploads of files that are no longer to be written in that version.
    for upload in journal.uploads(&job.id)? {
        if pass.steps.writes.get(&upload.path)?.is_none_or(|row| row.tag != upload.source_tag) {
            writer.give_up_failed(&upload.path).await?;
        }
    }
    if !pass.steps.writes.page(None)?.is_empty() {
        Box::pin(remove::remove_leftovers(pass)).await?;
    }

    // A new copy or a check does its early removals first. A mirror does so only with `delete_before`, and only if no
    // file has failed so far.
    let rules = job.mode.rules();
    let mut removes_first = rules.is_none();
    if rules.is_some_and(|rules| rules.delete_before) {
        Box::pin(obstacles::probe(pass)).await?;
        removes_first = !obstacles::has_failures(pass).await?;
        if removes_first {
            pass.blocking(remove::advance).await?;
        }
    }
    let early = true;
    if removes_first {
        remove::remove(pass, permit, early).await?;
    }

    // Create the top directory of a new target.
    let is_new_target = match job.mode {
        Mode::Create | Mode::Continue => true,
        Mode::Mirror { previous, .. } => previous.is_none() || pass.at_target.page(None)?.is_empty(),
        Mode::Check => pass.at_target.page(None)?.is_empty(),
    };
    if let Some(top_modes) = top_modes.filter(|_| is_new_target) {
        directories::create_top(pass, top_modes).await?;
    }
    if !job.sources.is_empty() && pass.listing.page(None)?.is_empty() {
        // Create the top directory even if the tree has no entries.
        pass.target.make_directory(&RelativePath::root(), true).await?;
    }

    if removes_first || !pass.steps.has_obstacles()? {
        Box::pin(write_rows(writer, None)).await?;
    } else {
        // Write the unobstructed files first. The obstacles are removed only if no file has failed by then.
        Box::pin(write_rows(writer, Some(false))).await?;
        Box::pin(obstacles::probe(pass)).await?;
        if obstacles::has_failures(pass).await? {
            obstacles::hold_back(pass).await?;
        } else {
            remove::remove(pass, permit, early).await?;
            Box::pin(write_rows(writer, Some(true))).await?;
        }
    }
    Ok(())
}

/// Writes the planned rows except table commits. `obstructed` selects only the rows that wait for a removal (true),
/// only the others (false), or all (`None`).
async fn write_rows(writer: &Arc<Writer>, obstructed: Option<bool>) -> Result<(), TransferError> {
    let pass = &writer.pass;
    let mut copy_tasks = JoinSet::new();
    let mut cursor = None;
    while let Some(mut page) = pass.next_writes(&mut cursor, obstructed).await? {
        page.retain(|row| pass.tables.commit(row).is_none());
        let paths = page.iter().map(|row| row.path.clone()).collect();
        writer.blocking(move |writer| record_intents(writer, paths)).await?;
        let (folders, files): (Vec<_>, Vec<_>) = page.into_iter().partition(|row| row.entry.is_directory());
        let created = directories::create(pass, folders).await;
        pass.buffered.before_failing(created.as_ref().err()).await;
        created?;
        spawn_copies(writer, &mut copy_tasks, files).await?;
    }
    settle_all(&mut copy_tasks).await
}

/// Fails if files have `vanished` during the pass because the source is gone, or if they are more than half of all
/// files. A few vanished files are normal in a source that is in use.
pub(super) async fn check_vanished(pass: &Pass, vanished: u64) -> Result<(), TransferError> {
    if vanished == 0 {
        return Ok(());
    }
    for mount in &pass.sources {
        // A folder that has been unmounted or deleted fails this probe.
        if mount.backend.source_detail() == Detail::Full {
            mount.backend.probe(Access::Read).await?;
        }
    }
    if vanished <= pass.listing.sums()?.files / 2 {
        return Ok(());
    }
    let files = pass.listing.reported_as(FileReason::Vanished, NAMED_PATHS as u32)?;
    Err(TransferError::SourceChanged { paths: files.iter().flat_map(|file| RelativePath::parse(&file.path)).collect() })
}
