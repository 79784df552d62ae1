//! Writes the first files of a new copy while the source is still being listed.
//!
//! A plan needs both listings. But if no limit depends on the total, it is certain to add every file that the target
//! lacks. Such files are written as their pages arrive, and [`Steps`] remembers them, so that the planned writes leave
//! them out. Whatever needs the whole listing waits for the plan: the commits of tables, raw keys, empty directories,
//! and every file that fails.
//!
//! Invariants: nothing is replaced or removed here; nothing is written while the plan could still refuse the pass; it
//! is always safe to stop early.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::transfer::{Changes, Payload};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, Totals};
use fluvial_stores::backend::local::Room;
use fluvial_stores::backend::{Tag, raw_keys};
use fluvial_stores::error::TransferError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::directories;
use super::file::{record_intents, spawn_copies};
use super::writer::Writer;
use crate::copy::job::Mode;
use crate::copy::nodes::machines_for;
use crate::copy::ownership::Ownership;
use crate::copy::progress::Phase;
use crate::copy::state::arrivals::{Arrivals, Page};
use crate::copy::state::pass::{Pass, settle_all};
use crate::copy::state::run::Run;
use crate::copy::state::steps::Steps;
use crate::copy::state::tables::Tables;
use crate::copy::{fit, plan};
use crate::gate::Intent;
use crate::records::journal::Stage;
use crate::records::listing::{Listed, Listing};
use crate::records::table_formats::{Commit, is_temporary};

/// The file count that is assumed when inviting other nodes while the listing is still running.
const ASSUMED_FILES: u64 = 1_000_000;

/// Copies files while the source is still being listed, until the listing has ended and its queued pages are done.
///
/// Returns the steps that record these writes, or `None` if the pass must wait for its plan.
pub(crate) async fn write(
    run: &Run,
    ownership: &mut Ownership,
    Arrivals { mut pages, totals, target }: Arrivals,
) -> Result<Option<Steps>, TransferError> {
    let Some(intent) = intent(run) else { return Ok(None) };
    let Ok(target_listing) = target.await else { return Ok(None) };
    if !is_new_or_interrupted(run, &target_listing)? {
        return Ok(None);
    }
    // If the listing has already ended, writing ahead gains nothing, so leave everything to the plan.
    let Some(Page { listing, rows }) = pages.recv().await.filter(|_| !pages.is_closed()) else { return Ok(None) };

    // Claim and prepare the target.
    let steps = Steps::create(&run.file("steps"))?;
    let pass = Pass::new(run, listing, target_listing, Tables::default(), steps.clone())?;
    let totals_so_far = *totals.borrow();
    run.flow.prepare(mean_size(totals_so_far));
    plan::check_storage_class(&pass).await?;
    ownership.claim(intent).await?;
    if let Mode::Mirror { .. } = run.job.mode {
        pass.journal.start(&run.job.id, &run.job.target.redacted(), None)?;
        pass.journal.set_stage(&run.job.id, &Stage::Updating)?;
    }
    directories::create_top(&pass, &run.top_modes).await?;

    // Write the pages as they arrive, and keep the progress up to date meanwhile.
    let stop = CancellationToken::new();
    let room = fit::room(&pass).await;
    let writing = Writer::run(run, &pass, Some(stop.clone()), async |writer| {
        tokio::select! {
            biased;
            never = watch_totals(run, totals.clone(), room, &stop) => never,
            done = writer.with_nodes(work_for_nodes(totals), Box::pin(write_pages(&writer, rows, pages, &stop))) => done,
        }
    });
    writing.await.map(|()| Some(steps))
}

/// Returns what the job will do to its target, or `None` if it must not write before the whole source is listed.
fn intent(Run { job, ctx, .. }: &Run) -> Option<Intent> {
    // There is no `..` here, so a new option does not compile until it is known whether it needs the whole listing.
    let CopyOptions { keep_owners, keep_locks, server_side: _, restore_archived: _ } = job.options;
    let has_limit = job.max_bytes.is_some() || ctx.max_size.is_some();
    // Owners, locks and the files of a version are checked against the listing before the first write.
    let has_checks = keep_owners || keep_locks || job.source_root.is_some();
    if job.dry_run || has_limit || has_checks {
        return None;
    }
    match job.mode {
        Mode::Create => Some(Intent::Create),
        Mode::Continue | Mode::Mirror { previous: None, .. } => Some(Intent::Change),
        // A later pass of a mirror looks for renamed files, and stops before any change if it would remove too many.
        Mode::Mirror { .. } | Mode::Check => None,
    }
}

/// Whether the target is empty, or holds only an interrupted first pass that may be resumed without a plan.
fn is_new_or_interrupted(Run { job, ctx, .. }: &Run, at_target: &Listing) -> Result<bool, TransferError> {
    // The target has an entry that could not be listed, such as a special file, which may be in the way of any write.
    if at_target.has_report()? {
        return Ok(false);
    }
    if !at_target.has_more_than(0)? {
        return Ok(true);
    }
    // The interrupted pass may have set other headers, which only the plan finds.
    if job.has_new_headers(&ctx.journal)? {
        return Ok(false);
    }
    // Others may have written to the target since the interruption, so rules that protect their files need a plan
    // first.
    let needs_plan = job.mode.rules().is_some_and(|rules| rules.needs_plan());
    let unfinished = if job.mode.is_in_place() { Stage::Updating } else { Stage::Copying };
    Ok(!needs_plan && ctx.journal.job(&job.id)?.is_some_and(|(_, root, stage)| root.is_none() && stage == unfinished))
}

/// Returns the mean file size in bytes.
fn mean_size(totals: Totals) -> u64 {
    totals.bytes / totals.files.max(1)
}

/// Publishes the source's totals in the progress once the listing has ended. Never returns, so it can run in a
/// `select!` beside the writes.
///
/// Stops the writes as soon as the listed files may exceed the target's `room`. The plan then decides whether they fit.
async fn watch_totals<T>(
    run: &Run,
    mut totals: watch::Receiver<Totals>,
    room: Option<Room>,
    stop: &CancellationToken,
) -> T {
    run.meter.phase(Phase::Copying);
    loop {
        let Totals { bytes, files, .. } = *totals.borrow_and_update();
        if room.is_some_and(|room| room.most_taken_by(files, bytes) > room.bytes || files > room.inodes) {
            stop.cancel();
        }
        if totals.changed().await.is_err() {
            break;
        }
    }
    run.meter.listed(*totals.borrow());
    std::future::pending().await
}

/// Waits until the listed files are enough for several machines, or the listing has ended. Returns the work to invite
/// nodes for, which is extrapolated if the listing is still running.
async fn work_for_nodes(mut totals: watch::Receiver<Totals>) -> Payload {
    let work = |totals: &Totals| Payload::of_totals(totals.bytes, totals.files);
    let _ = totals.wait_for(|totals| machines_for(work(totals)) > 1).await;
    let listed = *totals.borrow();
    // An error means that the sender is gone, so the listing is complete.
    if totals.has_changed().is_err() {
        return work(&listed);
    }
    Payload::of_totals(mean_size(listed).saturating_mul(ASSUMED_FILES), ASSUMED_FILES)
}

/// Writes the files of the `first` page and of each page that the listing delivers, until the listing ends or `stop` is
/// cancelled.
async fn write_pages(
    writer: &Arc<Writer>,
    first: Vec<Listed>,
    mut pages: mpsc::Receiver<Page>,
    stop: &CancellationToken,
) -> Result<(), TransferError> {
    let mut copy_tasks = JoinSet::new();
    let mut next_rows = Box::pin(skip_while_refusable(writer, first, &mut pages)).await?;
    while let Some(rows) = next_rows.filter(|_| !stop.is_cancelled()) {
        let (folders, files) = writer.blocking(move |writer| prepare(writer, rows)).await?;
        if !folders.is_empty() {
            let created = directories::create(&writer.pass, folders).await;
            writer.pass.buffered.before_failing(created.as_ref().err()).await;
            created?;
        }
        spawn_copies(writer, &mut copy_tasks, files).await?;
        next_rows = pages.recv().await.map(|page| page.rows);
    }
    settle_all(&mut copy_tasks).await
}

/// Skips pages of the listing until the pass is sure to stay within its limit on removals. Returns the first page to
/// write, or `None` if the listing ends first.
///
/// A resumed pass must stop before any change if too many of the copied files have left the source, as when the wrong
/// disk is mounted. So nothing is written until the pages have shown that enough of those files still exist.
async fn skip_while_refusable(
    writer: &Arc<Writer>,
    first_page: Vec<Listed>,
    pages: &mut mpsc::Receiver<Page>,
) -> Result<Option<Vec<Listed>>, TransferError> {
    let previous_files = writer.blocking(|writer| writer.pass.at_target.sums()).await?.files;
    let may_be_refused = |unseen_files| {
        let worst_case = Changes { removed: unseen_files, added: 1, previous_files, ..Changes::default() };
        plan::breaks_rules(&writer.pass.job, &worst_case)
    };
    let mut unseen_files = previous_files;
    let mut rows = first_page;
    while may_be_refused(unseen_files) {
        let seen_files;
        (seen_files, rows) = writer.blocking(move |writer| Ok((count_copied(&writer.pass, &rows)?, rows))).await?;
        unseen_files = unseen_files.saturating_sub(seen_files);
        if may_be_refused(unseen_files) {
            let Some(page) = pages.recv().await else { return Ok(None) };
            rows = page.rows;
        }
    }
    Ok(Some(rows))
}

/// Counts the files among `rows` that this job has already written to the target.
fn count_copied(Pass { job, journal, at_target, .. }: &Pass, rows: &[Listed]) -> Result<u64, TransferError> {
    let mut copied = 0;
    for Listed { path, .. } in rows.iter().filter(|row| !row.entry.is_directory()) {
        let is_at_target = at_target.get(path)?.is_some_and(|target_row| !target_row.entry.is_directory());
        let is_ours =
            is_at_target && (journal.done_file(&job.id, path)?.is_some() || journal.has_intent(&job.id, path)?);
        copied += u64::from(is_ours);
    }
    Ok(copied)
}

/// Chooses the files of a page that can be written before the plan exists, and records them in the steps and the
/// journal. Returns the directories to create (parents first) and those files.
fn prepare(writer: &Writer, mut rows: Vec<Listed>) -> Result<(Vec<Listed>, Vec<Listed>), TransferError> {
    let pass = &writer.pass;
    let has_report = pass.listing.has_report()?;
    let mut parents = Parents { writer, is_usable: HashMap::new(), new: BTreeMap::new() };
    let mut files = Vec::with_capacity(rows.len());
    // Sort by path, which keeps the files of a directory together and makes the journal's writes sequential.
    rows.sort_unstable_by(|one, other| one.path.cmp(&other.path));
    for row in rows {
        let path = &row.path;
        // Only ordinary new files are written now. These wait for the plan: directories, keys that are not valid paths,
        // commits, temporary files, refused or failed names, existing paths, and objects that have a directory's name.
        let waits_for_plan = row.entry.is_directory()
            || raw_keys::is_raw(path)
            || Commit::at(path).is_some()
            || is_temporary(path.as_str())
            || pass.target.refuses_name(path).is_some()
            || (has_report && pass.listing.reported(path)?.is_some_and(|reason| reason.is_failure()))
            || (!writer.has_empty_target && pass.at_target.get(path)?.is_some())
            || (!is_from_folder(pass, &row) && pass.listing.has_children(path)?);
        if !waits_for_plan && parents.admit(path.parent(), row.mount)? {
            files.push(row);
        }
    }
    let files = pass.steps.write_ahead(files)?;
    let mut folders: Vec<_> = parents.new.into_values().collect();
    record_intents(writer, folders.iter().chain(&files).map(|row| row.path.clone()).collect())?;
    // A bucket's directories arise with their files, so they need only the intent that makes them Fluvial's.
    if !pass.target.capabilities().has_directories() {
        folders.clear();
    }
    Ok((folders, files))
}

/// Whether a row's source has real directories. In a bucket, an object may have the same name as a directory.
fn is_from_folder(pass: &Pass, row: &Listed) -> bool {
    pass.sources[row.mount].backend.capabilities().has_directories()
}

/// The directories above the files of one page.
struct Parents<'a> {
    writer: &'a Writer,
    /// Caches for each directory whether files can be written into it now.
    is_usable: HashMap<RelativePath, bool>,
    /// The directories that the target lacks.
    new: BTreeMap<RelativePath, Listed>,
}

impl Parents<'_> {
    /// Whether files can be written into `directory` now, which is not so if it or an ancestor has failed or is a file
    /// at either end. Adds the directories that the target lacks to `new`.
    fn admit(&mut self, directory: Option<RelativePath>, mount: usize) -> Result<bool, TransferError> {
        let Some(path) = directory.filter(|path| !path.is_root()) else { return Ok(true) };
        if let Some(is_usable) = self.is_usable.get(&path) {
            return Ok(*is_usable);
        }
        let pass = &self.writer.pass;
        let source_row = pass.listing.get(&path)?;
        let target_row = pass.at_target.get(&path)?;
        let is_usable = source_row.iter().chain(&target_row).all(|row| row.entry.is_directory())
            // An object of this name may have been written before the listing showed it to be a directory too.
            && pass.steps.written_ahead_among(source_row.as_slice())?.is_empty()
            && !pass.listing.reported(&path)?.is_some_and(|reason| reason.is_failure())
            && self.admit(path.parent(), mount)?;
        if is_usable && target_row.is_none() && pass.steps.writes.get(&path)?.is_none() {
            let implied_row = Listed { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()), mount };
            self.new.insert(path.clone(), source_row.unwrap_or(implied_row));
        }
        self.is_usable.insert(path, is_usable);
        Ok(is_usable)
    }
}
