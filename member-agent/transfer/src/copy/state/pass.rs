//! What a pass knows once it has listings, and how its stages read files at either end.
//!
//! The machinery that only writes need is in [`Writer`](crate::copy::write::writer::Writer).

use std::sync::{Arc, MutexGuard};

use blake3::hazmat::ChainingValue;
use bytes::Bytes;
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::damage::read_or_blame_file;
use fluvial_stores::backend::local::{LocalBackend, blocking};
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Detail, Reader, StorageBackend, Tag, if_present, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::buffered::Buffered;
use super::run::Run;
use super::steps::Steps;
use super::tables::Tables;
use super::top_modes::TopModes;
use super::undoing::Undoing;
use crate::copy::job::{CopyJob, Verify};
use crate::copy::progress::Meter;
use crate::flow::{Flow, Load, Step, Turn};
use crate::hashing::digest::{merge, part_value};
use crate::kept::{Keeper, KeptVersion};
use crate::records::blocks::BlockStore;
use crate::records::journal::{DoneFile, Journal};
use crate::records::listing::{Listed, Listing};

/// Data of fewer bytes than this is hashed on the async thread, which is cheaper than using a blocking thread.
const HASH_INLINE: usize = 128 << 10;

/// The last complete copy of the same dataset in the same store, from which unchanged files can be taken. `job` is its
/// id in the journal.
pub(crate) struct Previous {
    pub(crate) job: String,
    pub(crate) backend: Arc<dyn StorageBackend>,
}

/// Why an attempt at one file ended.
pub(crate) enum FileError {
    /// The source no longer has the listed version.
    Changed,
    /// The file cannot be copied, but others can.
    Skipped(FileReason, String),
    /// An error of the target or the journal, or an error of the source that affects more than this file.
    Other(TransferError),
}

impl From<TransferError> for FileError {
    fn from(error: TransferError) -> Self {
        Self::Other(error)
    }
}

impl Previous {
    /// Opens the last complete copy in the job's series (its successive copies of one dataset), if there is one. A
    /// mirror or check uses it only if it is the job's own target.
    fn of(job: &CopyJob, journal: &Journal) -> Result<Option<Self>, TransferError> {
        let last_copy = job.series.as_ref().map(|series| journal.last_of(series)).transpose()?.flatten();
        let last_copy = last_copy.filter(|(_, uri)| !job.mode.is_in_place() || *uri == job.target.redacted());
        last_copy
            .map(|(id, uri)| Ok(Self { job: id, backend: Location { uri, ..job.target.clone() }.open()? }))
            .transpose()
    }
}

/// The state that all stages of a pass share once both ends are listed.
pub(crate) struct Pass {
    pub(crate) job: CopyJob,
    pub(crate) sources: Vec<OpenMount>,
    pub(crate) target: Arc<dyn StorageBackend>,
    pub(crate) top_modes: TopModes,

    pub(crate) journal: Journal,
    pub(crate) blocks: BlockStore,
    pub(crate) previous: Option<Previous>,
    /// Saves the files that the target's earlier versions need. It is `None` if the job keeps no versions.
    pub(crate) keeper: Option<Keeper>,
    /// What the pass has kept so that it can be undone. It is `None` if the job does not ask for that.
    pub(crate) undoing: Option<Undoing>,
    /// See [`CopyJob::has_new_headers`].
    pub(crate) has_new_headers: bool,

    /// The source's entries that are to be copied. This listing also holds the pass's report.
    pub(crate) listing: Listing,
    /// What the target had when the pass began.
    pub(crate) at_target: Listing,
    pub(crate) tables: Tables,
    pub(crate) steps: Steps,
    /// Whether the listings are those of a [`Selection`](crate::copy::Selection).
    pub(crate) has_selection: bool,

    pub(crate) meter: Arc<Meter>,
    pub(crate) flow: Arc<Flow>,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) buffered: Buffered,
    /// When the last successful probe of the target began.
    pub(crate) target_probed: tokio::sync::Mutex<Option<std::time::Instant>>,
}

impl Pass {
    pub(crate) fn new(
        run: &Run,
        listing: Listing,
        at_target: Listing,
        tables: Tables,
        steps: Steps,
    ) -> Result<Arc<Self>, TransferError> {
        let Run { job, ctx, .. } = run;
        Ok(Arc::new(Self {
            job: job.clone(),
            sources: run.sources.clone(),
            target: run.target.clone(),
            top_modes: run.top_modes.clone(),
            journal: ctx.journal.clone(),
            blocks: ctx.blocks.clone(),
            previous: Previous::of(job, &ctx.journal)?,
            keeper: job.keep.as_ref().map(|keep| Keeper::open(keep, &ctx.blocks)).transpose()?,
            undoing: Undoing::begin(job, &ctx.journal)?,
            has_new_headers: job.has_new_headers(&ctx.journal)?,
            listing,
            at_target,
            tables,
            steps,
            has_selection: ctx.selection.is_some(),
            meter: run.meter.clone(),
            flow: run.flow.clone(),
            streams: Arc::new(Semaphore::new(run.flow.most_parts)),
            buffered: run.buffered.clone(),
            target_probed: tokio::sync::Mutex::default(),
        }))
    }

    /// Runs a call that uses the listings or the journal on a blocking thread.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&Self) -> Result<T, TransferError> + Send + 'static,
    ) -> Result<T, TransferError> {
        let pass = self.clone();
        blocking(move || call(&pass)).await
    }

    /// Returns the next page of planned writes and advances the cursor `after`, or returns `None` at the end. Files
    /// that were written during the listing are left out.
    ///
    /// `obstructed` selects only the writes that wait for a removal (`Some(true)`), only the others (`Some(false)`), or
    /// all (`None`).
    pub(crate) async fn next_writes(
        self: &Arc<Self>,
        after: &mut Option<RelativePath>,
        obstructed: Option<bool>,
    ) -> Result<Option<Vec<Listed>>, TransferError> {
        let cursor = after.clone();
        let read_page = move |Self { steps, .. }: &Self| {
            let page = steps.writes.page(cursor.as_ref())?;
            let last_path = page.last().map(|row| row.path.clone());
            let written_ahead = steps.written_ahead_among(&page)?;
            let mut rows = Vec::new();
            for row in page.into_iter().filter(|row| !written_ahead.contains(&row.path)) {
                if obstructed.is_none() || obstructed == Some(steps.is_obstructed(&row.path)?) {
                    rows.push(row);
                }
            }
            Ok((last_path, rows))
        };
        let (last_path, rows) = self.blocking(read_page).await?;
        *after = last_path;
        Ok(after.is_some().then_some(rows))
    }

    /// Locks the counts of the changes that the pass has made so far.
    pub(crate) fn tally(&self) -> MutexGuard<'_, Changes> {
        self.meter.tally()
    }

    /// Adds a row about `path` to the pass's report.
    pub(crate) fn report(&self, path: &RelativePath, reason: FileReason, message: &str) -> Result<(), TransferError> {
        self.listing.report(&ReportedFile::new(path, reason, message))
    }

    /// Returns the source backend that has a listed entry, and the entry's path in that backend.
    pub(crate) fn source(&self, row: &Listed) -> (&Arc<dyn Reader>, RelativePath) {
        let mount = &self.sources[row.mount];
        // A kept version omits keys that are not valid paths, so read those from the underlying copy.
        let version = KeptVersion::behind(&*mount.backend).filter(|_| raw_keys::is_raw(&row.path));
        (version.map_or(&mount.backend, KeptVersion::shared_copy), mount.below(&row.path))
    }

    /// Returns how much of an entry's metadata its row has. A row from a version's manifest has all of it; otherwise it
    /// depends on the source.
    pub(crate) fn detail(&self, row: &Listed) -> Detail {
        match self.job.source_root {
            Some(_) if raw_keys::is_raw(&row.path) => Detail::Tags,
            Some(_) => Detail::Full,
            None => self.sources[row.mount].backend.source_detail(),
        }
    }

    /// Whether a scan records this object's metadata as the listing shows it. The copy gets the metadata stored in the
    /// object instead, so the two can differ.
    pub(crate) fn has_listed_metadata(&self, row: &Listed) -> bool {
        self.detail(row) == Detail::Tags && self.sources[row.mount].backend.capabilities().has_listed_metadata
    }

    /// Whether the source's `row` is still what the journal's record `done` was copied from. It compares digests or
    /// revisions, because size and time alone prove nothing.
    pub(crate) fn is_unchanged(&self, row: &Listed, done: &DoneFile) -> bool {
        match (self.detail(row), &row.entry) {
            (Detail::Tags, _) => done.source_tag == row.revision(Detail::Tags),
            (Detail::Full, Entry::File(file)) if file.digest.is_none() => {
                done.source_tag == row.tag && done.entry.without_digest() == row.entry
            }
            (Detail::Full, entry) => done.entry == *entry,
        }
    }

    /// Whether both stores list the same checksum for a file.
    pub(crate) fn has_same_checksum(&self, row: &Listed, target_row: &Listed) -> bool {
        row.tag == target_row.tag
            && self.sources.get(row.mount).is_some_and(|mount| mount.backend.tag_identifies_contents(&row.tag))
            && <dyn Reader>::tag_identifies_contents(&*self.target, &target_row.tag)
    }

    /// Returns the target bucket if its store is expected to copy and verify this file server-side, and `None`
    /// otherwise. It makes no request, so plans can call it.
    pub(crate) fn proving_store(&self, row: &Listed) -> Option<&Objects> {
        let job = &self.job;
        if !job.options.server_side || job.mode.rules().is_none() || job.rereads() || job.headers().is_some() {
            return None;
        }
        let source = &*self.sources.get(row.mount)?.backend;
        let target = Objects::behind(&*self.target)?;
        let source = KeptVersion::behind(source).map_or(source, KeptVersion::copy);
        (matches!(row.entry, Entry::File(_)) && target.proves_copies_from(Objects::behind(source)?)).then_some(target)
    }

    /// Classifies an error from reading a source's file: the file has changed, it is skipped and reported, or the error
    /// concerns more than this file.
    pub(crate) fn source_error(&self, error: TransferError) -> FileError {
        match (&error, error.unreadable_file()) {
            (TransferError::Changed { .. } | TransferError::NotFound { .. }, _) => FileError::Changed,
            (TransferError::NotKept { .. } | TransferError::DigestMismatch { .. }, _)
            | (_, Some(FileReason::Unreadable))
                if self.job.mode.reports_lost() =>
            {
                FileError::Skipped(FileReason::Lost, chain(&error))
            }
            (_, Some(reason)) if self.job.reports_failures => FileError::Skipped(reason, chain(&error)),
            _ => FileError::Other(error),
        }
    }

    /// Reads a range of the listed version of a source's file. A short read means that the file has changed.
    pub(crate) async fn read(&self, row: &Listed, offset: u64, length: u64) -> Result<Bytes, FileError> {
        let (backend, path) = self.source(row);
        let read = || backend.read(&path, version(&row.tag), offset, length);
        let data = if self.job.mode.reports_lost() {
            self.buffered.read(Box::pin(read_or_blame_file(&**backend, &path, Vec::new, read))).await
        } else {
            self.buffered.read(self.read_source(row, read)).await
        };
        let data = data.map_err(|error| self.source_error(error))?;
        if data.len() as u64 == length { Ok(data) } else { Err(FileError::Changed) }
    }

    /// Records a change to `path` for the report, if the job lists its changes. If a change is recorded twice, the
    /// first message is kept.
    pub(crate) fn name_change(
        &self,
        path: &RelativePath,
        reason: FileReason,
        message: &str,
    ) -> Result<(), TransferError> {
        if self.job.names_changes { self.listing.name_change(path, reason, message) } else { Ok(()) }
    }

    /// Returns the journal's record of this file in the previous copy of the series, if there is one.
    pub(crate) fn in_previous(&self, path: &RelativePath) -> Result<Option<DoneFile>, TransferError> {
        let Some(previous) = &self.previous else { return Ok(None) };
        Ok(self.journal.done_file(&previous.job, path)?.filter(|done| !done.entry.is_directory()))
    }

    /// Runs a read of a file that the target had when the pass began. If the read keeps failing, a few other files are
    /// tried, to distinguish a damaged file from an outage.
    pub(crate) async fn read_at_target<T, F>(
        &self,
        path: &RelativePath,
        read: impl Fn() -> F + Send + Sync,
    ) -> Result<T, TransferError>
    where
        F: Future<Output = Result<T, TransferError>> + Send,
    {
        const WITNESSES: usize = 3;
        let witness_paths = || {
            let rows = self.at_target.page(None).unwrap_or_default().into_iter();
            let files = rows.filter(|row| row.path != *path && matches!(row.entry, Entry::File(file) if file.size > 0));
            files.map(|row| row.path).take(WITNESSES).collect()
        };
        read_or_blame_file(&*self.target, path, witness_paths, read).await
    }

    /// Call this right before a file becomes visible. In a pass with a selection, it skips the file if somebody has
    /// written or deleted its path at the target since the listing.
    pub(crate) async fn require_undisturbed(&self, path: &RelativePath) -> Result<(), FileError> {
        if !self.has_selection {
            return Ok(());
        }
        let current_tag = if_present(self.target.stat(path).await)?.map(|found| found.tag);
        if current_tag == self.at_target.get(path)?.map(|row| row.tag) {
            return Ok(());
        }
        let why = "conflict: somebody else changed it at the target during the pass";
        Err(FileError::Skipped(FileReason::Different, why.to_owned()))
    }

    /// Returns the error for a file whose contents at the target differ from what was written.
    pub(crate) fn mismatch(&self, path: &RelativePath) -> TransferError {
        TransferError::DigestMismatch { backend: self.target.name().to_owned(), path: path.to_string() }
    }

    /// Whether written data counts as verified without a read-back. That requires that the target has `checked` its
    /// checksum, and that the job verifies by checksum.
    pub(crate) fn trusts(&self, checked: bool) -> bool {
        checked && self.job.verify == Verify::Checksum
    }

    /// Call this before reading a file back. If the job asks for read-backs, it evicts a local file from the page
    /// cache, so that the disk is really read.
    pub(crate) async fn bypass_page_cache(&self, path: &RelativePath) -> Result<(), TransferError> {
        match self.target.as_any().and_then(|target| target.downcast_ref::<LocalBackend>()) {
            Some(directory) if self.job.verify == Verify::ReadBack => directory.evict(path).await,
            _ => Ok(()),
        }
    }

    /// Returns the part size for a file of `size` bytes. It is the job's part size, raised to a larger power of two if
    /// the target requires larger parts or limits their number.
    pub(crate) fn part_size(&self, size: u64) -> u64 {
        let limits = self.target.part_limits();
        self.job.part_size.max(limits.smallest.next_power_of_two()).max(size.div_ceil(limits.most).next_power_of_two())
    }

    /// Reads a file at the source or the target, in parallel parts if it is large, and returns its digest. Returns
    /// `None` if the file is shorter than `size`.
    pub(crate) async fn digest_at(
        self: &Arc<Self>,
        backend: &Arc<impl Reader + ?Sized>,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<Option<Digest>, TransferError> {
        let read_step = if std::ptr::addr_eq(&**backend, &*self.target) { Step::Target } else { Step::Source };
        if read_step == Step::Target {
            self.bypass_page_cache(path).await?;
        }
        if size <= self.job.part_size {
            let slot = self.flow.admit(Load::File, size).await?;
            let bytes = slot.run(read_step, backend.read(path, version(tag), 0, size)).await?;
            return if bytes.len() as u64 == size { hash(bytes, Digest::of).await.map(Some) } else { Ok(None) };
        }

        // Hash the parts concurrently, and merge their hashes in order.
        let part_size = self.job.part_size;
        let part_count = usize::try_from(size.div_ceil(part_size)).unwrap_or(usize::MAX);
        let mut numbered_values = self
            .for_parts((0..part_count).collect(), None, |number| {
                let flow = self.flow.clone();
                let backend = backend.clone();
                let path = path.clone();
                let tag = tag.clone();
                let offset = number as u64 * part_size;
                let length = part_length(size, part_size, number);
                async move {
                    let slot = flow.admit(Load::Part, length).await?;
                    let bytes = slot.run(read_step, backend.read(&path, version(&tag), offset, length)).await?;
                    let is_whole = bytes.len() as u64 == length;
                    let value =
                        if is_whole { Some(hash(bytes, move |data| part_value(offset, data)).await?) } else { None };
                    Ok::<_, TransferError>((number, value))
                }
            })
            .await?;
        numbered_values.sort_by_key(|(number, _)| *number);
        let values: Option<Vec<ChainingValue>> = numbered_values.into_iter().map(|(_, value)| value).collect();
        Ok(values.map(|values| merge(size, part_size, &values)))
    }

    /// Runs `step` for each part number, one stream each, and returns the results in the order of completion.
    ///
    /// `turn` is released when the last part has begun, which lets the next file start.
    pub(crate) async fn for_parts<T: Send + 'static, E: From<TransferError> + Send + 'static, F>(
        &self,
        numbers: Vec<usize>,
        turn: Option<Turn>,
        step: impl Fn(usize) -> F,
    ) -> Result<Vec<T>, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let mut tasks = JoinSet::new();
        let mut results = Vec::with_capacity(numbers.len());
        for number in numbers {
            let stream_permit = self.streams.clone().acquire_owned().await;
            let stream_permit = stream_permit.map_err(|_| TransferError::Cancelled { op: "copy" })?;
            let part_future = step(number);
            tasks.spawn(async move {
                let result = part_future.await;
                drop(stream_permit);
                result
            });
            while let Some(joined) = tasks.try_join_next() {
                results.push(settle(joined)?);
            }
        }
        drop(turn);
        while let Some(joined) = tasks.join_next().await {
            results.push(settle(joined)?);
        }
        Ok(results)
    }
}

/// Returns the tag that a read must match, or `None` for an empty tag. The read then accepts any version, so the caller
/// must check the digest.
pub(crate) fn version(tag: &Tag) -> Option<&Tag> {
    (!tag.0.is_empty()).then_some(tag)
}

/// Calls a hash function on the data: inline if the data is short, and otherwise on a blocking thread.
pub(crate) async fn hash<T: Send + 'static>(
    data: Bytes,
    call: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Result<T, TransferError> {
    if data.len() < HASH_INLINE {
        return Ok(call(&data));
    }
    blocking(move || Ok(call(&data))).await
}

/// Returns the length of the zero-based part `number` of a file of `size` bytes.
pub(crate) fn part_length(size: u64, part_size: u64, number: usize) -> u64 {
    part_size.min(size.saturating_sub(number as u64 * part_size))
}

/// Unwraps a join result, propagating panics and mapping aborts to cancellation.
pub(crate) fn settle<T, E: From<TransferError>>(joined: Result<Result<T, E>, tokio::task::JoinError>) -> Result<T, E> {
    match joined {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(TransferError::Cancelled { op: "copy" }.into()),
    }
}

/// Waits for all tasks of the set, or for the first that fails.
pub(crate) async fn settle_all(set: &mut JoinSet<Result<(), TransferError>>) -> Result<(), TransferError> {
    while let Some(joined) = set.join_next().await {
        settle(joined)?;
    }
    Ok(())
}
