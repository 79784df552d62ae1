//! Copies the objects of a large bucket into an empty mirror while they are being listed, before the mirror's first pass.
//!
//! One task lists page after page into a [`queue`] on disk, and another copies the queued files. An interrupted run goes on
//! from the queue. This only adds files, each verified and recorded in the journal as in any pass. Whatever needs a whole
//! listing is left to the pass that follows, which lists both ends afresh: the commits of tables, files that may have the
//! name of a directory, removals, the report of failures, the manifest and its proof. So it is always safe to stop early here.
//!
//! Invariants: it begins only if the target is empty; it writes no commit; after an interruption it replaces no file that
//! the target has.

mod queue;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::manifest::{Entry, RelativePath, Totals};
use fluvial_base::transfer::{Changes, Payload};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use self::queue::Queue;
use super::job::{CopyJob, CopyReport, Mode, Verify};
use super::progress::Meter;
use super::succession::Succession;
use crate::TransferError;
use crate::backend::local::blocking;
use crate::backend::objects::Objects;
use crate::backend::{Detail, StorageBackend, Tag, if_present};
use crate::copy::list::top_modes::TopModes;
use crate::copy::state::listings::listing_file;
use crate::copy::state::pass::{Listings, Pass, Run, settle_all};
use crate::copy::state::tables::Tables;
use crate::copy::write::archived;
use crate::copy::write::directories;
use crate::copy::write::file::spawn_copies;
use crate::gate::{Gate, Intent};
use crate::records::journal::Stage;
use crate::records::listing::{Listed, Listing};
use crate::records::table_formats::Commit;

/// After this many pages, the copying waits for its open files and drops the pages from the queue.
const PAGES_PER_CHECKPOINT: i64 = 64;
/// The number of files that other nodes are invited for, since the true number is not known yet.
const ASSUMED_FILES: u64 = 1_000_000;
const CONCURRENT_LOOKUPS: usize = 64;

/// What this run has copied before its pass.
pub(super) struct CopiedEarly {
    pub(super) work: Changes,
}

impl CopiedEarly {
    /// Counts the bytes as this run's in the report of the pass, which has found their files unchanged.
    pub(super) fn add_to(&self, report: &mut CopyReport) {
        report.bytes_copied += self.work.bytes;
        report.bytes_server_side += self.work.server_side;
        report.bytes_reused = report.bytes_reused.saturating_sub(self.work.bytes);
    }
}

/// The job's bucket, if the job may write before it has a plan.
fn source_of(run: &Run) -> Option<&Objects> {
    let Run { job, ctx, sources, .. } = run;
    let has_limit = job.max_bytes.is_some() || ctx.max_size.is_some();
    // Owners and locks are checked against the listing before the first write.
    let needs_plan = has_limit || job.source_root.is_some() || job.keeps_owners || job.keeps_locks;
    // A pass that reads everything back would read these files a second time, and no report names them.
    let is_allowed = job.copies_while_listing && !needs_plan && !job.is_volume && !job.rereads() && !job.names_changes;
    match &sources[..] {
        [only] if is_allowed && only.path.is_root() && matches!(job.mode, Mode::Mirror { previous: None, .. }) => {
            Objects::behind(&*only.backend)
        }
        _ => None,
    }
}

/// Identifies what a listing of the job's sources would contain.
fn fingerprint(job: &CopyJob) -> String {
    let places = job.sources.iter().map(|source| &source.location);
    let places: Vec<_> = places.map(|it| (it.redacted(), it.option("endpoint"), &it.selection.filter)).collect();
    blake3::hash(format!("{places:?}").as_bytes()).to_hex().to_string()
}

/// Copies what can be copied before the pass. Returns `None` if the job cannot begin or continue in this way.
pub(super) async fn copy(
    run: &Run,
    gate: &Gate,
    succession: Option<&mut Succession>,
) -> Result<Option<CopiedEarly>, TransferError> {
    let Run { job, ctx, target, .. } = run;
    if job.dry_run {
        return Ok(None);
    }
    let file = listing_file(&ctx.journal, &job.id, "queue");
    let source = source_of(run);
    // Others may have written to the target since the interruption. With `keep_foreign`, that must stop the pass before it
    // writes anything, and only a plan can tell.
    let keeps_foreign = job.mode.rules().is_some_and(|rules| rules.keep_foreign);
    let may_resume = source.is_some() && !keeps_foreign && ctx.journal.has_started(&job.id)?;
    let resumed = may_resume.then(|| Queue::resume(&file, &fingerprint(job))).flatten();
    let is_resumed = resumed.is_some();
    if !is_resumed {
        Queue::remove(&file);
    }
    let Some(source) = source else { return Ok(None) };
    if !is_resumed && !is_empty(&**target).await? {
        return Ok(None);
    }
    let queue = resumed.map_or_else(|| Queue::create(&file, fingerprint(job)), Ok)?;
    if queue.position().listed_pages == 0 && !list_next(source, &queue).await? {
        Queue::remove(&file);
        return Ok(None);
    }

    let listed = queue.position().listed;
    let mean_size = listed.bytes / listed.files.max(1);
    let (pass, record) = open(run, mean_size).await?;
    let work = Payload::of_totals(mean_size.saturating_mul(ASSUMED_FILES), ASSUMED_FILES);
    let copier = Copier { pass: &pass, queue: &queue, listed: Notify::new(), is_resumed };
    let copied = async {
        begin(&pass, gate, succession).await?;
        pass.with_nodes(work, Box::pin(copier.list_and_copy(source))).await
    };
    pass.supervise(record, Box::pin(copied)).await.map_err(|error| archived::with_advice(&pass, error))?;
    drop(queue);
    Queue::remove(&file);
    let tally = *pass.tally();
    let server_side = pass.meter.server_side.load(Ordering::Relaxed);
    Ok(Some(CopiedEarly {
        work: Changes { added: tally.added, bytes: tally.bytes, server_side, ..Changes::default() },
    }))
}

async fn is_empty(target: &dyn StorageBackend) -> Result<bool, TransferError> {
    let (sender, mut receiver) = mpsc::channel(1);
    let first = async move { receiver.recv().await };
    let (listed, first) = tokio::join!(target.list(Detail::Tags, sender), first);
    if_present(listed)?;
    Ok(target.take_skipped().is_empty() && first.is_none())
}

/// The state of a pass with empty listings, in which every file counts as new.
async fn open(
    run: &Run,
    mean_size: u64,
) -> Result<(Arc<Pass>, impl Future<Output = Result<(), TransferError>> + use<>), TransferError> {
    let file = |which| listing_file(&run.ctx.journal, &run.job.id, which);
    let flow = run.flow();
    let listings = Listings {
        source: Listing::create(&file("early"))?,
        target: Listing::create(&file("target"))?,
        last_pass: None,
        tables: Tables::default(),
        source_tables: Tables::default(),
        top_modes: TopModes::ask_early(&run.job, &run.sources, &*run.target, &flow).await,
    };
    flow.prepare(mean_size);
    Pass::new(run.clone(), flow, Meter::new(run.ctx.progress.clone(), run.ctx.clock.clone()), listings)
}

/// Makes the checks and records that a pass makes before its first write.
async fn begin(pass: &Arc<Pass>, gate: &Gate, succession: Option<&mut Succession>) -> Result<(), TransferError> {
    let Pass { job, journal, target, .. } = &**pass;
    if let Some(bucket) = target.as_bucket() {
        bucket.check_storage_class(job.verify == Verify::ReadBack).await?;
    }
    gate.open(Intent::Change).await?;
    if let Some(succession) = succession {
        Box::pin(succession.confirm(true)).await?;
    }
    journal.start(&job.id, &job.target.redacted(), None)?;
    journal.set_stage(&job.id, &Stage::Updating)?;
    directories::create_top(pass).await
}

/// Adds the next page to the queue. Returns `false`, and ends the listing, if there is none that can be used.
async fn list_next(source: &Objects, queue: &Queue) -> Result<bool, TransferError> {
    let Some(token) = queue.position().token else { return Ok(false) };
    let page = match source.ordered_page(token).await {
        Err(error) if error.is_transient() => return Err(error),
        // The token may have expired. Any other error will occur again in the pass, which reports it.
        page => page.ok().flatten(),
    };
    let queue = queue.clone();
    blocking(move || match page {
        Some(page) => queue.push(page).map(|()| true),
        None => queue.end_listing().map(|()| false),
    })
    .await
}

struct Copier<'a> {
    pass: &'a Arc<Pass>,
    queue: &'a Queue,
    /// Signals that the listing has advanced or ended.
    listed: Notify,
    is_resumed: bool,
}

impl Copier<'_> {
    async fn list_and_copy(&self, source: &Objects) -> Result<(), TransferError> {
        let position = self.queue.position();
        self.pass.meter.start(position.listed);
        self.pass.meter.reused(position.copied.files, position.copied.bytes);
        let list = async {
            loop {
                let position = self.queue.position();
                self.pass.meter.listed(position.listed, position.token.is_none());
                self.listed.notify_one();
                if position.token.is_none() {
                    return std::future::pending().await;
                }
                list_next(source, self.queue).await?;
            }
        };
        tokio::select! {
            failed = Box::pin(list) => failed,
            copied = Box::pin(self.copy_all()) => copied,
        }
    }

    /// Waits until the page with this number is listed. Returns `false` if the listing ends before.
    async fn has_page(&self, number: i64) -> bool {
        loop {
            let position = self.queue.position();
            if position.listed_pages >= number || position.token.is_none() {
                return position.listed_pages >= number;
            }
            self.listed.notified().await;
        }
    }

    async fn copy_all(&self) -> Result<(), TransferError> {
        let position = self.queue.position();
        let mut number = position.copied_pages;
        let mut passed = position.copied;
        let mut started = 0;
        let mut set = JoinSet::new();
        loop {
            number += 1;
            let queue = self.queue.clone();
            let page = if self.has_page(number).await { blocking(move || Ok(queue.page(number))).await? } else { None };
            let Some(page) = page else { return settle_all(&mut set).await };
            let after = page.after.clone();
            let rows = page.into_rows();
            passed = passed.plus(totals_of(&rows));
            let rows = self.prepare(&after, rows).await?;
            started += rows.len() as u64;
            spawn_copies(self.pass, &mut set, rows).await?;
            if number % PAGES_PER_CHECKPOINT == 0 {
                settle_all(&mut set).await?;
                let queue = self.queue.clone();
                blocking(move || queue.drop_pages(number, passed)).await?;
                // The pass tries each failed file again, so stop here if most files fail.
                if self.pass.tally().added < started / 2 {
                    return Ok(());
                }
            }
        }
    }

    /// Chooses the files of a page that are to be copied now, and makes their directories.
    async fn prepare(&self, after: &str, mut rows: Vec<Listed>) -> Result<Vec<Listed>, TransferError> {
        let pass = self.pass;
        rows.retain(|row| Commit::at(&row.path).is_none() && pass.target.refuses_name(&row.path).is_none());
        if self.is_resumed {
            let all = totals_of(&rows);
            rows = self.absent(after, rows).await?;
            let left = totals_of(&rows);
            pass.meter.reused(all.files - left.files, all.bytes - left.bytes);
        }
        let paths: Vec<_> = rows.iter().map(|row| row.path.clone()).collect();
        let folders = pass.blocking(move |pass| {
            let folders = new_directories(pass, &paths)?;
            let all: Vec<_> = folders.iter().map(|row| row.path.clone()).chain(paths).collect();
            pass.journal.record_intents(&pass.job.id, &all).map(|()| folders)
        });
        let created = directories::create(pass, folders.await?).await;
        pass.buffered.before_failing(created.as_ref().err()).await;
        created.map(|()| rows)
    }

    /// The files that the target lacks. Since the interruption, somebody else may have written there too.
    async fn absent(&self, after: &str, rows: Vec<Listed>) -> Result<Vec<Listed>, TransferError> {
        let target = &self.pass.target;
        let unrecorded = self.pass.blocking(move |pass| {
            let is_new = |row: Listed| Ok(pass.journal.done_file(&pass.job.id, &row.path)?.is_none().then_some(row));
            rows.into_iter().filter_map(|row| is_new(row).transpose()).collect::<Result<Vec<_>, _>>()
        });
        let mut rows = unrecorded.await?;
        // A range of the target's keys covers the rows only if the source has listed them in byte order.
        let is_range = std::iter::once(after).chain(rows.iter().map(|row| row.path.as_str())).is_sorted();
        if let Some((bucket, last)) = Objects::behind(&**target).zip(rows.last()).filter(|_| is_range)
            && let Some(keys) = bucket.keys_between(after, &last.path).await?
        {
            rows.retain(|row| !keys.contains(row.path.as_str()));
            return Ok(rows);
        }
        let if_absent = |row: Listed| async move {
            match target.stat(&row.path).await {
                Err(TransferError::NotFound { .. }) => Ok(Some(row)),
                Err(error) if error.is_transient() => Err(error),
                _ => Ok(None),
            }
        };
        let lookups: Vec<_> = rows.into_iter().map(if_absent).collect();
        let absent: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).try_collect().await?;
        Ok(absent.into_iter().flatten().collect())
    }
}

fn totals_of(rows: &[Listed]) -> Totals {
    rows.iter().fold(Totals::default(), |sum, row| sum.plus(row.entry.totals()))
}

/// The directories that must be made before these files are written, parents first.
fn new_directories(pass: &Pass, files: &[RelativePath]) -> Result<Vec<Listed>, TransferError> {
    if !pass.target.capabilities().has_directories() {
        return Ok(Vec::new());
    }
    let above = files.iter().flat_map(|path| std::iter::successors(path.parent(), RelativePath::parent));
    let mut rows = Vec::new();
    for path in above.filter(|path| !path.is_root()).collect::<BTreeSet<_>>() {
        if pass.journal.done_file(&pass.job.id, &path)?.is_none() {
            // A directory with a tag may have a marker, so the source is asked for its mode.
            rows.push(Listed { path, entry: Entry::DIRECTORY, tag: Tag("unlisted".to_owned()), mount: 0 });
        }
    }
    Ok(rows)
}
