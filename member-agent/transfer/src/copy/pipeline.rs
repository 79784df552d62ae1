//! One pass, as a sequence of its stages: list, plan, write, remove, prove, record.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{Changes, LARGE_LISTING, Limit, PassTimes};
use fluvial_stores::error::TransferError;

use super::job::{CopyReport, Mode};
use super::list::{self, Listings};
use super::ownership::Ownership;
use super::plan::{self, Plan};
use super::record::{self, Applied};
use super::state::arrivals;
use super::state::listings::remove_listings;
use super::state::pass::Pass;
use super::state::run::Run;
use super::state::steps::Steps;
use super::write::spool::clear_spool;
use super::write::writer::Writer;
use super::write::{self, ahead, archived, commits};
use super::{fit, prove, remove, room};
use crate::gate::{Intent, Permit};

/// Runs a pass. `is_absent` says that the target is known not to exist.
pub(super) async fn run(mut run: Run, is_absent: bool) -> Result<CopyReport, TransferError> {
    let (mut ownership, listings) = Box::pin(check_ownership(&run)).await?;
    ownership.inherit(&mut run).await?;
    if run.job.mode.rules().is_some() && !run.job.dry_run {
        run.ctx.journal.begin_headers(&run.job.id, run.job.headers().unwrap_or_default())?;
    }
    // Files that an interrupted run has copied look unchanged to this run. Read what those runs did, so that the report
    // still counts it.
    let earlier = run.ctx.journal.unreported_work(&run.job.id, &run.job.operation)?;

    // List both ends unless that is done. A first pass already writes files while it lists, and `ahead` records those.
    let (listings, ahead) = match listings {
        Some(listings) => (listings, None),
        None => {
            let (feed, arrivals) = arrivals::channel();
            let list = Box::pin(list::list(&run, is_absent, feed));
            let write = Box::pin(ahead::write(&run, &mut ownership, arrivals));
            tokio::try_join!(list, write).map_err(|error| archived::with_advice(&run, error))?
        }
    };
    let is_partial = listings.is_partial;
    let report = Box::pin(after_listing(&run, &mut ownership, listings, ahead, &earlier)).await;

    remove_listings(&run.ctx.journal, &run.job.id);
    if report.is_ok() && !run.job.dry_run {
        clear_spool(&run.ctx.journal, &run.job.id);
    }
    ownership.end(&run, report.as_ref().ok(), is_partial).await?;
    report.map_err(|error| archived::with_advice(&run, error))
}

/// Checks who owns the target. A mirror's later pass lists both ends meanwhile, so that it takes one round trip if
/// there is nothing to do. Those listings are returned, unless the pass inherits files from another copy.
async fn check_ownership(run: &Run) -> Result<(Ownership, Option<Listings>), TransferError> {
    let Run { job, ctx, .. } = run;
    let is_repeat = matches!(job.mode, Mode::Mirror { previous: Some(_), .. }) && ctx.journal.has_started(&job.id)?;
    if !is_repeat || job.dry_run {
        return Ok((Ownership::check(run).await?, None));
    }
    let (feed, _) = arrivals::channel();
    // Hold back an error of the listings. If the target belongs to somebody else, that error is the more useful one.
    let list = async { Ok(Box::pin(list::list(run, false, feed)).await) };
    let (ownership, listings) = tokio::try_join!(biased; Box::pin(Ownership::check(run)), list)?;
    let listings = if ownership.inherits() { None } else { Some(listings?) };
    Ok((ownership, listings))
}

/// Runs the stages that need the complete listings. `ahead_steps` records the files that were written during the
/// listing.
async fn after_listing(
    run: &Run,
    ownership: &mut Ownership,
    Listings { source, target, tables, last_pass, is_partial, has_descriptions, duration }: Listings,
    ahead_steps: Option<Steps>,
    earlier_changes: &Changes,
) -> Result<CopyReport, TransferError> {
    let totals = source.sums()?;
    run.meter.listed(totals);
    if run.ctx.max_size.is_some_and(|max| totals.bytes > max) {
        return Err(TransferError::TooLarge { bytes: totals.bytes });
    }
    let has_written_ahead = ahead_steps.is_some();
    if !has_written_ahead {
        run.flow.prepare(totals.bytes / totals.files.max(1));
    }
    let steps = ahead_steps.map_or_else(|| Steps::create(&run.file("steps")), Ok)?;
    let pass = Pass::new(run, source, target, tables, steps)?;

    // Plan. A dry run ends here, and so does a pass that would exceed a limit.
    let began = Instant::now();
    let plan = Box::pin(plan::plan(&pass)).await?;
    let times = (!is_partial && totals.files >= LARGE_LISTING).then(|| pass_times(duration + began.elapsed()));
    if run.job.dry_run || plan.stopped_by.is_some() {
        ownership.check_plan(plan.intent).await?;
        let shortfall = match plan.stopped_by {
            None => Box::pin(fit::shortfall(&pass, &plan.changes, has_written_ahead)).await?,
            Some(_) => None,
        };
        return Ok(CopyReport { times, shortfall, ..Box::pin(record::plan_only(&pass, last_pass, plan)).await? });
    }

    // Claim the target, and carry out the plan.
    if has_descriptions && plan.intent == Intent::Change {
        ownership.check_descriptions().await?;
    }
    let permit = ownership.claim(plan.intent).await?;
    if let Some(shortfall) = Box::pin(fit::shortfall(&pass, &plan.changes, has_written_ahead)).await? {
        return Err(TransferError::NoRoom(shortfall));
    }
    Box::pin(room::check(&pass, &plan.changes, &plan.traffic)).await?;
    let apply = |writer| write_and_remove(run, writer, permit, plan, has_written_ahead);
    let applied = Writer::run(run, &pass, None, apply).await?;
    if run.job.mode == Mode::Check {
        return Ok(CopyReport { times, ..Box::pin(record::check(&pass, applied.changes)).await? });
    }

    // Verify the target, and record the result.
    let has_steps = has_written_ahead || applied.has_written || applied.has_removals;
    let is_complete = !applied.has_failures && applied.stopped_by.is_none();
    let proof = Box::pin(prove::prove(&pass, last_pass, has_steps, is_complete)).await?;
    Ok(CopyReport { times, ..Box::pin(record::record(&pass, last_pass, applied, proof, earlier_changes)).await? })
}

/// Converts the time taken to compare both ends into the report's form, rounded up to seconds. A cutover uses it to set
/// its deadline, and to estimate how long writers must stop.
fn pass_times(comparing: Duration) -> PassTimes {
    PassTimes { comparing_seconds: comparing.as_secs() + 1 }
}

/// Runs the stages that change the target: first the writes, then the removals, so that an interrupted pass has lost
/// nothing.
///
/// `has_written_ahead` says that files were already written during the listing.
async fn write_and_remove(
    run: &Run,
    writer: Arc<Writer>,
    permit: &Permit,
    plan: Plan,
    has_written_ahead: bool,
) -> Result<Applied, TransferError> {
    let pass = &writer.pass;
    let job = &pass.job;
    let top_modes = (!has_written_ahead && !pass.has_selection).then_some(&run.top_modes);
    let commits = Box::pin(write::write(&writer, permit, &plan, top_modes)).await?;
    let restores = Box::pin(archived::restore(pass, &run.ctx.restored)).await?;
    let has_written = pass.steps.writes.has_more_than(0)?;
    // Count both the late removals (`false`) and the early ones (`true`), which clear the way for writes.
    let has_removals = pass.steps.has_removals(false)? || pass.steps.has_removals(true)?;
    let mut file_report = pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?;
    write::check_vanished(pass, file_report.count(FileReason::Vanished)).await?;

    // A planned rename whose contents turned out to differ is an addition plus a removal, which may take the pass over
    // its limit on removals.
    let wrong_pairs = pass.steps.wrong_pairs()?;
    let mut planned_changes = plan.changes;
    planned_changes.removed += wrong_pairs;
    planned_changes.added += wrong_pairs;
    let stopped_by = plan::breaks_rules(job, &planned_changes).then_some(Limit::DeletionsAfterCopying);
    if stopped_by.is_some() {
        // The old files stay, so do not write the markers (such as `_SUCCESS`) that would declare their directories
        // complete.
        commits.late_markers.iter().flatten().try_for_each(|path| commits::withhold_marker(pass, path))?;
    } else {
        // Remove nothing if a file has failed. The failed file may be a renamed one, whose only copy is under the old
        // name.
        if file_report.failed > 0 && job.mode.rules().is_some() {
            let held_count = pass.steps.hold_back(false)?;
            pass.tally().held_back += held_count;
        } else {
            commits.wait_for_readers().await;
        }
        // Do the late removals, and then write the markers that had to wait for them.
        let early = false;
        Box::pin(remove::remove(pass, permit, early)).await?;
        if !pass.tables.is_empty() {
            Box::pin(commits::write(&writer, &commits.late_markers)).await?;
            file_report = pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?;
        }
    }
    let changes = changes_made(pass, planned_changes, stopped_by);
    Ok(Applied { changes, restores, stopped_by, has_written, has_removals, has_failures: file_report.failed > 0 })
}

/// Returns the changes to report for a pass: the counts of what it did, plus the counts that only the plan knows, plus
/// the bytes that a relay sent and saved.
fn changes_made(pass: &Pass, planned: Changes, stopped_by: Option<Limit>) -> Changes {
    let Changes { previous_files, vacuumed, doubtful, foreign_in_tables, stopped_tables, .. } = planned;
    let mut changes =
        Changes { previous_files, vacuumed, doubtful, foreign_in_tables, stopped_tables, ..*pass.tally() };
    // Report the planned removals if a limit prevented them, or if this is a new copy, where they are counted against
    // the previous copy.
    if stopped_by.is_some() || !pass.job.mode.is_in_place() {
        changes.removed = planned.removed;
        changes.removed_foreign = planned.removed_foreign;
    }
    if let Some(relay) = pass.sources.iter().find_map(|mount| mount.backend.as_relay()) {
        changes.wire_bytes = relay.wire_bytes();
        changes.saved_bytes = pass.meter.saved_by_relay(changes.wire_bytes);
    }
    changes
}
