//! One pass: list both ends, plan, check the limits, write, remove, verify and commit.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use fluvial_base::archive::Restores;
use fluvial_base::file_report::FileReason;
use fluvial_base::manifest::{Aspect, Built, Change, File, Item, RelativePath, Root, TreeBuilder, diff, lookup};
use fluvial_base::transfer::{Changes, Limit, Traffic};
use tokio::task::JoinSet;

use super::job::{CopyContext, CopyJob, CopyReport, Mode, Verify};
use super::progress::{Meter, Phase};
use super::remove;
use super::succession::Succession;
use super::while_listing;
use crate::backend::local::blocking;
use crate::backend::{Detail, StorageBackend};
use crate::copy::attributes::locks;
use crate::copy::attributes::owners;
use crate::copy::list::ends;
use crate::copy::list::last_pass;
use crate::copy::list::live_tables;
use crate::copy::list::times::Stopwatch;
use crate::copy::list::top_modes::TopModes;
use crate::copy::list::version_keys;
use crate::copy::plan::foreign;
use crate::copy::plan::foreign_in_tables;
use crate::copy::plan::planner;
use crate::copy::plan::retained;
use crate::copy::plan::sample;
use crate::copy::plan::vacuum;
use crate::copy::prove::account;
use crate::copy::prove::verify;
use crate::copy::state::buffered::Buffered;
use crate::copy::state::listings::{listing_file, remove_listings};
use crate::copy::state::pass::{Listings, Pass, Run, settle_all};
use crate::copy::state::tables::Tables;
use crate::copy::state::verbatim;
use crate::copy::write::archived;
use crate::copy::write::commits::{self, Commits};
use crate::copy::write::directories;
use crate::copy::write::file::{record_intents, spawn_copies};
use crate::copy::write::obstacles;
use crate::copy::write::spool::clear_spool;
use crate::error::NAMED_PATHS;
use crate::flow::Step;
use crate::gate::{Gate, Intent, Permit};
use crate::records::journal::Stage;
use crate::records::listing::kept::Manifests;
use crate::records::listing::version::lacks_digests;
use crate::records::listing::{Listing, OpenMount, built};
use crate::records::table_formats::ICEBERG;
use crate::{Access, TransferError};

pub(super) async fn run(
    mut job: CopyJob,
    ctx: CopyContext,
    sources: Vec<OpenMount>,
    target: Arc<dyn StorageBackend>,
    buffered: Buffered,
    nothing_there: bool,
) -> Result<CopyReport, TransferError> {
    let gate = ctx.gate.clone().unwrap_or_else(|| Gate::new(job.target.clone()));
    gate.open(Intent::Nothing).await?;
    let mut succession = Box::pin(Succession::find(&job, &gate, &ctx.journal)).await?.map(Box::new);
    if let Some(succession) = &succession {
        Box::pin(succession.inherit(&mut job, &ctx.blocks)).await?;
    }
    let run = Run { job, ctx, sources, target, buffered };
    // The pass finds the files of interrupted runs unchanged, and so those that are copied while listing.
    let mut earlier = run.ctx.journal.unreported_work(&run.job.id, &run.job.operation)?;
    let early = Box::pin(while_listing::copy(&run, &gate, succession.as_deref_mut())).await?;
    early.iter().for_each(|early| earlier.add_work(&early.work));
    verbatim::allow(&run);
    version_keys::allow(&run)?;
    let Run { job, ctx, sources, target, .. } = &run;
    let meter = Meter::new(ctx.progress.clone(), ctx.clock.clone());
    let file = |which| listing_file(&ctx.journal, &job.id, which);
    let flow = run.flow();
    let began = Instant::now();
    let taken = (job.clone(), ctx.clone(), sources.clone());
    let last = blocking(move || last_pass::take(&taken.0, &taken.1, &taken.2)).await?;
    let (known, known_at_target) = last.as_ref().map(|last| (last.source.clone(), last.target.clone())).unzip();
    let at_target = async {
        if nothing_there {
            Listing::create(&file("target"))
        } else {
            ends::list_target(target, file("before"), known_at_target).await
        }
    };
    let listings = async {
        if let Some(listings) = Box::pin(ends::list_changes(job, ctx, sources, target, last.as_ref())).await? {
            return Ok((listings, true));
        }
        tokio::try_join!(
            flow.observe(Step::Source, Box::pin(ends::list_source(job, ctx, sources, "source", known))),
            flow.observe(Step::Target, Box::pin(at_target)),
        )
        .map(|listings| (listings, false))
    };
    let (((listing, at_target), is_kept), top_modes) =
        tokio::try_join!(listings, async { Ok(TopModes::ask_early(job, sources, &**target, &flow).await) })?;
    let at_target = Box::pin(with_keys_of_version(&run, &listing, at_target)).await?;
    let (tables, at_target) =
        Box::pin(live_tables::settle(job, ctx, (sources, &listing), (target, at_target), is_kept)).await?;
    let totals = listing.sums()?;
    let mut stopwatch = Stopwatch::after_listing(began, (!is_kept).then_some(totals.files));
    meter.start(totals);
    if ctx.max_size.is_some_and(|max| totals.bytes > max) {
        remove_listings(&ctx.journal, &job.id);
        return Err(TransferError::TooLarge { bytes: totals.bytes });
    }
    flow.prepare(totals.bytes / totals.files.max(1));
    // The entries of the source's listing do not change from here on.
    let source_tables = if job.mode.rules().is_some() {
        let listing = listing.clone();
        blocking(move || Tables::present_in(&listing)).await?
    } else {
        Tables::default()
    };

    let last_pass = last.map(|last| last.manifests);
    let listings = Listings { source: listing, target: at_target, last_pass, tables, source_tables, top_modes };
    let (pass, record) = Pass::new(run, flow, meter, listings)?;
    let work = Box::pin(plan_and_apply(&pass, &gate, succession.as_deref_mut(), &mut stopwatch, &earlier));
    let report = pass.supervise(record, work).await;
    remove_listings(&pass.journal, &pass.job.id);
    if report.is_ok() && !pass.job.dry_run {
        clear_spool(&pass.journal, &pass.job.id);
    }
    match &mut succession {
        Some(succession) if pass.job.dry_run => succession.end_plan().await?,
        // The record takes time in proportion to the whole copy, so a pass over a few paths leaves it to the next full one.
        Some(succession) if !is_kept && report.as_ref().is_ok_and(|it| it.listed_root.is_some()) => {
            Box::pin(succession.publish()).await?
        }
        _ => {}
    }
    let mut report = report.map_err(|error| archived::with_advice(&pass, error))?;
    report.times = stopwatch.times();
    early.iter().for_each(|early| early.add_to(&mut report));
    Ok(report)
}

/// Adds the raw keys that go along with a version to its listing, and returns a listing of the target that matches.
async fn with_keys_of_version(run: &Run, version: &Listing, at_target: Listing) -> Result<Listing, TransferError> {
    if !version_keys::select(run, version).await? {
        return Ok(at_target);
    }
    ends::list_target(&run.target, listing_file(&run.ctx.journal, &run.job.id, "third"), None).await
}

/// Fills the plan, after the checks that need no write.
async fn make_plan(pass: &Arc<Pass>) -> Result<(Changes, Traffic), TransferError> {
    let job = &pass.job;
    if job.keeps_owners {
        Box::pin(owners::collect(pass)).await?;
    }
    if job.keeps_locks {
        Box::pin(locks::check(pass)).await?;
    }
    Box::pin(verbatim::prepare(pass)).await?;
    let (mut planned, traffic) = pass.blocking(planner::plan).await?;
    planned.taken_over = planned.taken_over.saturating_sub(Box::pin(foreign::find_equal(pass)).await?);
    planned.replaced_foreign += Box::pin(foreign::find_changed(pass)).await?;
    Box::pin(vacuum::excuse(pass, &mut planned)).await?;
    planned = pass.blocking(move |pass| verbatim::without_markers_if_refused(pass, planned)).await?;
    if planned.added + planned.changed > 0
        && let Some(bucket) = pass.target.as_bucket()
    {
        bucket.check_storage_class(job.verify == Verify::ReadBack).await?;
    }
    if job.dry_run && job.keeps_locks {
        Box::pin(locks::preview(pass)).await?;
    }
    Ok((planned, traffic))
}

async fn plan_and_apply(
    pass: &Arc<Pass>,
    gate: &Gate,
    succession: Option<&mut Succession>,
    stopwatch: &mut Stopwatch,
    earlier: &Changes,
) -> Result<CopyReport, TransferError> {
    let job = &pass.job;
    let (mut planned, traffic) = Box::pin(make_plan(pass)).await?;
    let breaks_rules = |changes: &Changes| job.mode.rules().is_some_and(|rules| rules.refusal(changes).is_some());
    let mut stopped_by = if breaks_rules(&planned) {
        Some(Limit::Deletions)
    } else {
        job.max_bytes.filter(|max| planned.bytes + planned.compared_bytes > *max).map(|_| Limit::Bytes)
    };
    stopwatch.planned();
    let intent = intent(pass, stopped_by)?;
    let permit = gate.open(intent).await?;
    if job.dry_run || stopped_by.is_some() {
        pass.blocking(account::report_losses).await?;
        let report = pass.blocking(move |pass| report(pass, None, planned, stopped_by)).await?;
        let is_complete = report.is_complete() && job.restore.is_none();
        warn_unless_kept(pass.blocking(move |pass| last_pass::put_back(pass, is_complete)).await);
        let relayed_percent = Box::pin(sample::relayed_percent(pass)).await?;
        return Ok(CopyReport { traffic: Some(Traffic { relayed_percent, ..traffic }), ..report });
    }
    if let Some(succession) = succession {
        Box::pin(succession.confirm(intent == Intent::Change)).await?;
    }
    record_start(pass, &planned).await?;
    Box::pin(retained::set_aside(pass, &permit)).await?;
    let commits = pass.blocking(Commits::plan).await?;
    Box::pin(commits.withdraw(pass, &permit)).await?;
    let has_written = pass.with_nodes(traffic.written, Box::pin(write(pass, &permit))).await?;
    Box::pin(commits::write(pass, &commits.waves)).await?;
    let wrong_pairs = pass.steps.wrong_pairs()?;
    (planned.removed, planned.added) = (planned.removed + wrong_pairs, planned.added + wrong_pairs);
    pass.blocking(foreign::report_replaced).await?;
    let restores = Box::pin(archived::restore(pass)).await?;
    let has_removals = pass.steps.has_removals(false)? || pass.steps.has_removals(true)?;
    let mut files = pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?;
    check_vanished(pass, files.count(FileReason::Vanished)).await?;
    if breaks_rules(&planned) {
        stopped_by = Some(Limit::DeletionsAfterCopying);
        commits.late_markers.iter().flatten().try_for_each(|path| commits::withhold_marker(pass, path))?;
    } else {
        // Remove nothing if a file has failed. The failed file may be a renamed one, whose only copy is under the old
        // name.
        if files.failed > 0 && job.mode.rules().is_some() {
            let held = pass.steps.hold_back(false)?;
            pass.tally().held_back += held;
        } else {
            commits.wait_for_readers().await;
        }
        remove::remove(pass, &permit, false).await?;
        if !pass.tables.is_empty() {
            Box::pin(commits::write(pass, &commits.late_markers)).await?;
            files = pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?;
        }
    }
    let Changes { previous_files, vacuumed, doubtful, foreign_in_tables, stopped_tables, .. } = planned;
    let mut changes =
        Changes { previous_files, vacuumed, doubtful, foreign_in_tables, stopped_tables, ..*pass.tally() };
    if stopped_by.is_some() || !job.mode.is_in_place() {
        changes.removed = planned.removed;
        changes.removed_foreign = planned.removed_foreign;
    }
    if let Some(relay) = pass.sources.iter().find_map(|mount| mount.backend.as_relay()) {
        changes.wire_bytes = relay.wire_bytes();
        changes.saved_bytes = pass.meter.saved_by_relay(changes.wire_bytes);
    }
    if job.mode == Mode::Check {
        if !job.is_read_only() {
            directories::restrict(pass).await?;
        }
        let mut report = pass.blocking(move |pass| report(pass, None, changes, None)).await?;
        return Box::pin(check_kept(pass, job.source_root, &mut report)).await.map(|()| report);
    }

    let has_failures = files.failed > 0;
    let applied = Applied { changes, restores, stopped_by, has_written, has_removals, has_failures };
    Box::pin(verify_and_commit(pass, applied, earlier)).await
}

/// What the steps of a pass have done.
struct Applied {
    changes: Changes,
    restores: Restores,
    stopped_by: Option<Limit>,
    has_written: bool,
    has_removals: bool,
    has_failures: bool,
}

/// Proves the result of a pass against the target, accounts for it together with the `earlier` work of its interrupted
/// runs, and records it.
async fn verify_and_commit(pass: &Arc<Pass>, applied: Applied, earlier: &Changes) -> Result<CopyReport, TransferError> {
    let job = &pass.job;
    let Applied { changes, restores, stopped_by, has_written, has_removals, has_failures } = applied;
    pass.meter.phase(Phase::Verifying);
    let at_target =
        if has_written || has_removals { Box::pin(ends::after_steps(pass)).await? } else { pass.at_target.clone() };
    let listed = at_target.clone();
    let verify = move |pass: &Pass| {
        let verified = verify::manifest(pass, &at_target, !has_failures && stopped_by.is_none())?;
        pass.journal.retain_intents(&pass.job.id, |path| !matches!(at_target.get(path), Ok(None)))?;
        let account = account::begin(pass, &at_target, &verified.unsettled)?;
        Ok((report(pass, Some((verified.manifest, verified.listed_root)), changes, stopped_by)?, verified, account))
    };
    let (mut report, verified, account) = pass.blocking(verify).await?;
    report.restores = restores;
    if job.keeps_locks && report.is_complete() {
        report.changes.locked = Box::pin(locks::apply(pass)).await?;
        report.files = pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?;
    }
    // The account is finished only now, because a lock that cannot be set fails its object.
    if stopped_by.is_none() {
        report.changes.add_earlier_runs(earlier);
    }
    let at_target = listed.clone();
    report = pass.blocking(move |pass| account::finish(pass, &at_target, account, report)).await?;
    if job.names_changes {
        report.files = pass.blocking(|pass| pass.listing.store_report_with_changes(&pass.blocks)).await?;
    }
    if has_written || matches!(job.mode, Mode::Mirror { previous, .. } if previous != Some(report.root)) {
        Box::pin(check_kept(pass, Some(report.root), &mut report)).await?;
    }
    pass.meter.phase(Phase::Finishing);
    commit(pass, &report).await?;
    pass.journal.forget_work(&job.id)?;
    let (manifests, is_complete) =
        (Manifests { root: report.root, listed: verified.listed_root }, report.is_complete());
    let keep = move |pass: &Pass| last_pass::keep(pass, &listed, manifests, &verified.unsettled, is_complete);
    warn_unless_kept(pass.blocking(keep).await);
    Ok(report)
}

/// Shows what the plan leaves out, and records in the journal that a mirror is about to change.
async fn record_start(pass: &Arc<Pass>, planned: &Changes) -> Result<(), TransferError> {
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

fn warn_unless_kept(kept: Result<(), TransferError>) {
    if let Err(error) = kept {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "the next pass will list and compare both ends in full"
        );
    }
}

/// Tells the gate what a planned pass is going to do to its target.
fn intent(pass: &Pass, stopped_by: Option<Limit>) -> Result<Intent, TransferError> {
    let Pass { job, steps, .. } = pass;
    // A first pass is never idle, because it claims the target for the dataset even if the source is empty.
    let is_idle = !matches!(job.mode, Mode::Mirror { previous: None, .. })
        && !job.keeps_owners
        && !job.keeps_locks
        && steps.retained(None)?.is_empty()
        && steps.writes.page(None)?.is_empty()
        && !steps.has_removals(true)?
        && !steps.has_removals(false)?;
    Ok(match job.mode {
        Mode::Mirror { .. } | Mode::Check if is_idle => Intent::Nothing,
        Mode::Check if job.is_read_only() => Intent::Nothing,
        _ if job.dry_run || stopped_by.is_some() => Intent::Plan,
        Mode::Create => Intent::Create,
        Mode::Continue | Mode::Mirror { .. } | Mode::Check => Intent::Change,
    })
}

/// Finds out which kept versions are still complete, given `root`, the manifest of the target, and whether the pass has
/// brought a file that only its digest tells from a kept one.
async fn check_kept(pass: &Pass, root: Option<Root>, report: &mut CopyReport) -> Result<(), TransferError> {
    let (job, Some((keeper, root))) = (&pass.job, pass.keeper.as_ref().zip(root)) else { return Ok(()) };
    let stored = keeper.list().await?;
    report.inventory = Some(keeper.inventory(&*pass.target, &stored, root, job.mode == Mode::Check).await?);
    let Mode::Mirror { previous: Some(previous), .. } = job.mode else { return Ok(()) };
    let Some(path) = keeper.first_rewritten(&stored, root, previous).await? else { return Ok(()) };
    report.has_rewrites = true;
    let Some((version, file)) = job.source_root.zip(RelativePath::parse(&path).ok()) else { return Ok(()) };
    // The hub would record the copy under the version's own manifest, whose readers would get the kept file.
    if matches!(lookup(version, &file, &pass.blocks.getter()), Ok(Some(Item::File(File { digest: None, .. })))) {
        let what = format!(
            "{path:?} has no digest in this version, and the copy keeps other contents of the same size and time: sync \
             the copy from the source instead"
        );
        return Err(TransferError::BadJob { what });
    }
    Ok(())
}

/// Carries out the planned writes. Returns whether there were any.
async fn write(pass: &Arc<Pass>, permit: &Permit) -> Result<bool, TransferError> {
    let Pass { job, journal, .. } = &**pass;
    for upload in journal.uploads(&job.id)? {
        if pass.steps.writes.get(&upload.path)?.is_none_or(|row| row.tag != upload.source_tag) {
            pass.give_up_failed(&upload.path).await?;
        }
    }
    if !pass.steps.writes.page(None)?.is_empty() {
        Box::pin(remove::remove_leftovers(pass)).await?;
    }
    let rules = job.mode.rules();
    let mut removes_first = rules.is_none();
    if rules.is_some_and(|rules| rules.delete_before) {
        Box::pin(obstacles::probe(pass)).await?;
        removes_first = !obstacles::has_failures(pass).await?;
        if removes_first {
            pass.blocking(remove::advance).await?;
        }
    }
    if removes_first {
        remove::remove(pass, permit, true).await?;
    }
    let is_new = match job.mode {
        Mode::Create | Mode::Continue => true,
        Mode::Mirror { previous, .. } => previous.is_none() || pass.at_target.page(None)?.is_empty(),
        Mode::Check => pass.at_target.page(None)?.is_empty(),
    };
    if is_new {
        directories::create_top(pass).await?;
    }
    if !job.sources.is_empty() && pass.listing.page(None)?.is_empty() {
        // Create the top directory even if the tree has no entries.
        pass.target.make_directory(&RelativePath::root(), true).await?;
    }

    if removes_first || !pass.steps.has_obstacles()? {
        Box::pin(write_rows(pass, None)).await?;
    } else {
        Box::pin(write_rows(pass, Some(false))).await?;
        Box::pin(obstacles::probe(pass)).await?;
        if obstacles::has_failures(pass).await? {
            obstacles::hold_back(pass).await?;
        } else {
            remove::remove(pass, permit, true).await?;
            Box::pin(write_rows(pass, Some(true))).await?;
        }
    }
    Ok(!pass.steps.writes.page(None)?.is_empty())
}

/// Writes the planned rows except table commits. `obstructed` selects only the rows that wait for a removal (true),
/// only the others (false), or all (`None`).
async fn write_rows(pass: &Arc<Pass>, obstructed: Option<bool>) -> Result<(), TransferError> {
    let (mut set, mut after) = (JoinSet::new(), None);
    while let Some(mut page) = pass.next_writes(&mut after, obstructed).await? {
        page.retain(|row| pass.tables.commit(row).is_none());
        if pass.job.shares_target || pass.job.mode.rules().is_some() {
            let paths = page.iter().map(|row| row.path.clone()).collect();
            pass.blocking(move |pass| record_intents(pass, paths)).await?;
        }
        let (folders, files): (Vec<_>, Vec<_>) = page.into_iter().partition(|row| row.entry.is_directory());
        let created = directories::create(pass, folders).await;
        pass.buffered.before_failing(created.as_ref().err()).await;
        created?;
        spawn_copies(pass, &mut set, files).await?;
    }
    settle_all(&mut set).await
}

/// Fails if so many files have vanished that the source was probably unmounted or deleted. A few vanished files are
/// normal in a source that is in use.
async fn check_vanished(pass: &Pass, vanished: u64) -> Result<(), TransferError> {
    if vanished == 0 {
        return Ok(());
    }
    for mount in &pass.sources {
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

fn report(
    pass: &Pass,
    manifest: Option<(Built, Root)>,
    changes: Changes,
    stopped_by: Option<Limit>,
) -> Result<CopyReport, TransferError> {
    let Built { root, totals } = match manifest {
        Some((tree, _)) => tree,
        None => TreeBuilder::new(|_, bytes: Vec<u8>| pass.blocks.put(&bytes).map(drop)).finish().map_err(built)?,
    };
    let meter = &pass.meter;
    let foreign = pass.listing.reported_as(FileReason::Foreign, NAMED_PATHS as u32)?;
    let in_tables = foreign.iter().filter(|file| file.message == foreign_in_tables::STAYS);
    let reason = if pass.job.mode.reports_lost() { FileReason::Lost } else { FileReason::Different };
    let different = pass.listing.reported_as(reason, NAMED_PATHS as u32)?;
    let tables = pass.listing.tables()?;
    let iceberg = tables.iter().filter(|(_, format)| format == ICEBERG).take(NAMED_PATHS);
    Ok(CopyReport {
        has_metadata: pass.listing.has_metadata()?,
        foreign_in_tables: in_tables.map(|file| file.path.clone()).collect(),
        iceberg_tables: iceberg
            .map(|(path, _)| if path.is_root() { ".".to_owned() } else { path.to_string() })
            .collect(),
        root,
        lacks_digests: manifest.is_some() && pass.journal.has_undigested_files(&pass.job.id)?,
        totals,
        bytes_copied: meter.copied.load(Ordering::Relaxed),
        bytes_server_side: meter.server_side.load(Ordering::Relaxed),
        bytes_unchanged: meter.unchanged.load(Ordering::Relaxed),
        bytes_reused: meter.reused.load(Ordering::Relaxed),
        parts_reused: meter.parts_reused.load(Ordering::Relaxed),
        server: Some(pass.job.server()),
        has_rewrites: manifest.is_some() && has_rewrites(pass, root),
        listed_root: manifest.map(|(_, listed)| listed),
        changes,
        account: None,
        traffic: None,
        times: None,
        restores: Restores::default(),
        stopped_by,
        files: pass.listing.store_report(&pass.blocks)?,
        foreign: foreign.into_iter().map(|file| file.path).collect(),
        different: different.into_iter().map(|file| file.path).collect(),
        inventory: None,
    })
}

fn has_rewrites(pass: &Pass, root: Root) -> bool {
    let Mode::Mirror { previous: Some(previous), .. } = pass.job.mode else { return false };
    // A pass that reads all files, or copies a known version, gives files their digests without replacing them.
    let adds_digests = pass.job.rereads() || pass.job.source_root.is_some();
    let compared = diff(previous, root, &pass.blocks.getter(), &mut |difference| match difference.change {
        Change::Changed { before, after, what }
            if matches!(what[..], [Aspect::Digest] | [Aspect::Digest, Aspect::Mode])
                && after.digest().is_some()
                && (before.digest().is_some() || !adds_digests) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    compared != Ok(ControlFlow::Continue(()))
}

/// Records a mirror's new version, or makes a whole new copy visible.
async fn commit(pass: &Arc<Pass>, report: &CopyReport) -> Result<(), TransferError> {
    let Pass { job, journal, target, .. } = &**pass;
    if !report.is_complete() && !job.reports_failures {
        return Err(TransferError::Incomplete { what: report.files.line() });
    }
    if job.mode.is_in_place() {
        target.remove_leftovers().await?;
        directories::restrict(pass).await?;
        if job.keeps_owners {
            Box::pin(owners::apply(pass)).await?;
        }
        journal.start(&job.id, &job.target.redacted(), Some(report.root))?;
        journal.forget_replaced(&job.id)?;
        return pass.blocking(|pass| pass.journal.finish(&pass.job.id, Some(&pass.job.id))).await;
    }
    if !report.is_complete() {
        return Ok(());
    }
    if let Some(expected) = job.source_root.filter(|root| *root != report.root && Some(*root) != report.listed_root)
// A manifest from a scan may have digests for only some files. Each of those digests was already compared when its file
// was read.
&& !lacks_digests(expected, &pass.blocks).await?
    {
        return Err(TransferError::RootMismatch { backend: target.name().to_owned(), expected, found: report.root });
    }
    directories::restrict(pass).await?;
    let json = serde_json::to_string(report).map_err(|error| TransferError::Build { why: error.to_string() })?;
    journal.set_stage(&job.id, &Stage::Committing(json.clone()))?;
    target.commit().await?;
    journal.set_stage(&job.id, &Stage::Done(json))?;
    pass.blocking(|pass| pass.journal.finish(&pass.job.id, pass.job.series.as_deref())).await
}
