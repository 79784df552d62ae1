//! A dataset as a `rustic_core` source: entries in path order, with readahead of contents.
//!
//! Files that are unchanged in the parent snapshot are skipped. Others are hashed, and checked against the manifest's
//! digest if it has one. The library leaves out a file whose reader fails. Memory use is [`WINDOW_BYTES`] of prefetched
//! first parts, counted by their listed sizes, plus three parts of [`PART`] bytes per library thread (one per CPU).

use std::collections::VecDeque;
use std::io::{self, Read};
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::{Buf as _, Bytes};
use fluvial_base::file_report::{FileReason, ReportedFile, Summary};
use fluvial_base::manifest::{Built, DIRECTORY_MODE, Digest, Entry, RelativePath};
use fluvial_transfer::backend::{Detail, written_mode};
use fluvial_transfer::records::listing::{Listed, Listing, OpenMount};
use fluvial_transfer::{BlockStore, TransferError};
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, ReadSourceOpen, RusticResult, jiff};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::BackupError;
use crate::catalog::{self, CatalogFile};
use crate::entry::{Dataset, FORMAT};
use crate::meter::Meter;
use crate::prefetch::{PART, ParentFile, Prefetch, file_problem, read_part, revision};
use crate::stop::Stop;
use crate::tree::{mode_to_restic, time_to_restic};

/// Saved entries that are recorded in one transaction.
const BATCH: usize = 1000;
/// Readahead depth per file, in parts.
const READAHEAD_DEPTH: usize = 2;
/// Bytes of first parts that are fetched ahead, over all files.
const WINDOW_BYTES: u64 = 32 << 20;
/// Files whose first parts are fetched ahead.
const WINDOW_FILES: usize = 64;

/// A path-ordered stream of previously known file metadata.
pub(crate) type KnownFiles<T> = Peekable<Box<dyn Iterator<Item = Result<(RelativePath, T), BackupError>> + Send>>;

/// The state that all passes of one backup share.
pub(crate) struct Backup {
    pub(crate) handle: Handle,
    pub(crate) mounts: Vec<OpenMount>,
    /// The listing of the entries to save, which also collects the report of failed files.
    pub(crate) listing: Listing,
    /// Whether the listing belongs to a fixed version, whose files must not change.
    pub(crate) is_pinned: bool,
    pub(crate) dataset: Dataset,
    /// The catalog objects.
    pub(crate) objects: serde_json::Value,
    pub(crate) blocks: BlockStore,
    pub(crate) scratch: PathBuf,
    pub(crate) meter: Arc<Meter>,
    pub(crate) stop: Stop,
}

/// What the threads of one pass over the listing share.
pub(crate) struct Pass {
    backup: Arc<Backup>,
    /// The entries of the draft as they were read, with digests.
    pub(crate) saved: Listing,
    /// Set once every file has been read.
    pub(crate) outcome: OnceLock<Outcome>,
    tally: Mutex<Tally>,
    none_pending: Condvar,
}

#[derive(Default)]
struct Tally {
    /// The number of files yielded but not yet finished.
    pending: u64,
    unrecorded: Vec<Listed>,
    was_interrupted: bool,
}

/// What a pass has put in its draft.
#[derive(Clone)]
pub(crate) struct Outcome {
    pub(crate) built: Built,
    pub(crate) report: Summary,
    pub(crate) catalog_files: u64,
    /// Whether a file changed after the library had started reading it. Only another pass can retry that file.
    pub(crate) was_interrupted: bool,
}

impl Pass {
    pub(crate) fn new(backup: Arc<Backup>, number: u32) -> Result<Self, BackupError> {
        let saved = Listing::create(&backup.scratch.join(format!("saved-{number}")))?;
        Ok(Self { backup, saved, outcome: OnceLock::new(), tally: Mutex::default(), none_pending: Condvar::new() })
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an entry of the draft.
    fn record(&self, mut row: Listed, digest: Option<Digest>) -> Result<(), TransferError> {
        if let Entry::File(file) = &mut row.entry {
            file.digest = digest;
        }
        let mut tally = self.tally();
        tally.unrecorded.push(row);
        if tally.unrecorded.len() < BATCH { Ok(()) } else { self.saved.put(&std::mem::take(&mut tally.unrecorded)) }
    }

    /// Adds an error that concerns only this path to the backup's report. Any other error is returned.
    fn report(&self, path: &RelativePath, error: TransferError) -> Result<FileReason, TransferError> {
        let (reason, message) = file_problem(error, self.backup.is_pinned)?;
        self.backup.listing.report(&ReportedFile::new(path, reason, message))?;
        Ok(reason)
    }

    /// Waits for every file that was yielded, and writes the catalog files.
    fn finish(&self) -> Result<Vec<CatalogFile>, BackupError> {
        let Backup { listing, blocks, dataset, objects, scratch, .. } = &*self.backup;
        let idle = self.none_pending.wait_while(self.tally(), |tally| tally.pending > 0);
        let tally = std::mem::take(&mut *idle.unwrap_or_else(PoisonError::into_inner));
        self.saved.put(&tally.unrecorded)?;
        let (built, report) = (self.saved.build(blocks, |row| Ok(row.entry))?, listing.store_report(blocks)?);
        let entry = crate::entry::Entry {
            format: FORMAT,
            dataset: dataset.clone(),
            root: built.root.to_string(),
            totals: built.totals,
            catalog: objects.clone(),
        };
        let files = catalog::write(scratch, &entry, built.root, &report, blocks)?;
        let catalog_files = files.len() as u64;
        let _ = self.outcome.set(Outcome { built, report, catalog_files, was_interrupted: tally.was_interrupted });
        Ok(files)
    }
}

/// A task that is aborted when dropped.
struct Task<T>(JoinHandle<T>);

impl<T> Task<T> {
    fn wait(mut self, handle: &Handle) -> Result<T, TransferError> {
        handle.block_on(&mut self.0).map_err(|_| TransferError::Cancelled { op: "read" })
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn size_of(entry: &Entry) -> u64 {
    entry.totals().bytes
}

/// The source of one pass. Its entries can be iterated once.
pub(crate) struct Source {
    pub(crate) entries: Mutex<Option<Entries>>,
}

impl ReadSource for Source {
    type Open = Opened;
    type Iter = std::iter::Flatten<std::option::IntoIter<Entries>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner).take().into_iter().flatten()
    }
}

/// Iterates over a snapshot's entries: first the parent directories, then the dataset's files, then the metadata files.
pub(crate) struct Entries {
    pass: Arc<Pass>,
    parent: Option<KnownFiles<ParentFile>>,
    /// The entries that the previous pass saved. This pass keeps them unchanged.
    earlier: Option<Listing>,
    began: jiff::Timestamp,
    page: VecDeque<Listed>,
    last: Option<RelativePath>,
    /// The running prefetches, each with the bytes that it contributes to `ahead`.
    window: VecDeque<(u64, Task<Prefetched>)>,
    ahead: u64,
    state: State,
}

type Prefetched = (Prefetch, Result<Option<Bytes>, TransferError>);

enum State {
    Top,
    Files,
    Finishing,
    Catalog(std::vec::IntoIter<CatalogFile>),
}

impl Entries {
    pub(crate) fn new(pass: Arc<Pass>, parent: Option<KnownFiles<ParentFile>>, earlier: Option<Listing>) -> Self {
        Self {
            pass,
            parent,
            earlier,
            began: jiff::Timestamp::now(),
            page: VecDeque::new(),
            last: None,
            window: VecDeque::new(),
            ahead: 0,
            state: State::Top,
        }
    }

    fn step(&mut self) -> Result<Option<ReadSourceEntry<Opened>>, BackupError> {
        let backup = self.pass.backup.clone();
        while !backup.stop.stopped() {
            match &mut self.state {
                State::Top => {
                    let mode = backup.handle.block_on(fluvial_transfer::records::listing::top_mode(&backup.mounts))?;
                    self.state = State::Files;
                    return Ok(Some(directory(backup.dataset.files(), mode.unwrap_or(DIRECTORY_MODE))));
                }
                State::Files => {
                    self.fill()?;
                    let Some((ahead, task)) = self.window.pop_front() else {
                        // The library reads one entry ahead, and starts on the last file only after it has received
                        // this directory.
                        self.state = State::Finishing;
                        return Ok(Some(directory(backup.dataset.catalog(), DIRECTORY_MODE)));
                    };
                    self.ahead -= ahead;
                    if let Some(entry) = self.entry(task.wait(&backup.handle)?)? {
                        return Ok(Some(entry));
                    }
                }
                State::Finishing => self.state = State::Catalog(self.pass.finish()?.into_iter()),
                State::Catalog(files) => {
                    let Some(CatalogFile { name, size, contents }) = files.next() else { break };
                    let meta = file_metadata(size, 0o644, Some(self.began));
                    let entry = node(backup.dataset.catalog().join(name), NodeType::File, meta);
                    return Ok(Some(ReadSourceEntry { open: Some(Opened::Catalog(contents)), ..entry }));
                }
            }
        }
        Ok(None)
    }

    /// Starts prefetches until the window is full or no entries are left.
    fn fill(&mut self) -> Result<(), BackupError> {
        let Backup { listing, mounts, handle, is_pinned, .. } = &*self.pass.backup;
        while self.window.len() < WINDOW_FILES && self.ahead < WINDOW_BYTES {
            if self.page.is_empty() {
                self.page = listing.page(self.last.as_ref())?.into();
                self.last = self.page.back().map(|row| row.path.clone()).or(self.last.take());
            }
            let Some(row) = self.page.pop_front() else { break };
            let saved = self.earlier.as_ref().map(|earlier| earlier.get(&row.path)).transpose()?.flatten();
            let mount = mounts[row.mount].clone();
            let needs_lookup = !is_pinned && saved.is_none() && mount.backend.source_detail() == Detail::Tags;
            let row = saved.unwrap_or(row);
            let parent = advance(&mut self.parent, &row.path)?;
            let is_known =
                |parent: ParentFile| parent.is_unchanged(&row) || (needs_lookup && parent.has_contents_of(&row));
            let is_known = parent.is_some_and(is_known);
            if !row.entry.is_directory() {
                match listing.reported(&row.path)? {
                    Some(FileReason::Unreadable | FileReason::Archived) if !is_known => continue,
                    Some(FileReason::Unsupported) | None => {}
                    Some(_) => listing.clear_report(&row.path)?,
                }
            }
            let ahead = if is_known { 0 } else { size_of(&row.entry).min(PART) };
            let mut prefetch = Prefetch { mount, row, parent, needs_lookup, is_pinned: *is_pinned };
            let task = handle.spawn(async move {
                let first = prefetch.run().await;
                (prefetch, first)
            });
            self.ahead += ahead;
            self.window.push_back((ahead, Task(task)));
        }
        Ok(())
    }

    /// Converts a prefetched entry for the library. Returns `None` if the entry is left out of the snapshot.
    fn entry(&self, prefetched: Prefetched) -> Result<Option<ReadSourceEntry<Opened>>, BackupError> {
        let (Prefetch { mut row, parent, .. }, first) = prefetched;
        let first = match first {
            Ok(first) => first,
            Err(error) => {
                self.pass.report(&row.path, error)?;
                if !row.entry.is_directory() {
                    return Ok(None);
                }
                // The directory's mode is unknown, so use the most private one: a backup must never widen permissions.
                row.entry = Entry::Directory { mode: 0o700 };
                None
            }
        };
        let path = self.pass.backup.dataset.files().join(row.path.as_str());
        let unchanged = parent.filter(|parent| parent.is_unchanged(&row));
        let entry = match &mut row.entry {
            Entry::Directory { mode } => directory(path, *mode),
            Entry::Symlink { target } => {
                self.pass.backup.meter.file_done();
                node(path, NodeType::from_link(Path::new(target)), Metadata { mode: Some(0o777), ..Default::default() })
            }
            Entry::File(file) => {
                // Drop setuid and setgid: a snapshot has no owners, so restic would restore the file as root's.
                file.mode = written_mode(file.mode);
                let meta = Metadata {
                    // The library skips a file only if its size, mtime and ctime match the parent snapshot, so a new
                    // ctime forces a read.
                    ctime: unchanged.map_or(Some(self.began), |parent| parent.ctime),
                    inode: revision(&row.tag),
                    ..file_metadata(file.size, file.mode, time_to_restic(file.mtime_ns))
                };
                self.pass.tally().pending += 1;
                let unchanged = unchanged.and_then(|parent| parent.digest);
                let open = Some(Opened::File(Box::new(Pending { pass: self.pass.clone(), row, unchanged, first })));
                return Ok(Some(ReadSourceEntry { open, ..node(path, NodeType::File, meta) }));
            }
        };
        self.pass.record(row, None)?;
        Ok(Some(entry))
    }
}

impl Iterator for Entries {
    type Item = RusticResult<ReadSourceEntry<Opened>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().map_err(|error| self.pass.backup.stop.fail(error)).ok()?.map(Ok)
    }
}

fn file_metadata(size: u64, mode: u32, time: Option<jiff::Timestamp>) -> Metadata {
    let mode = Some(mode_to_restic(mode));
    Metadata { mode, mtime: time, atime: time, ctime: time, size, links: 1, ..Metadata::default() }
}

/// Advances the stream to `path` and returns its value, if any.
fn advance<T>(known: &mut Option<KnownFiles<T>>, path: &RelativePath) -> Result<Option<T>, BackupError> {
    let Some(known) = known else { return Ok(None) };
    loop {
        match known.next_if(|next| next.as_ref().map_or(true, |(at, _)| at <= path)) {
            None => return Ok(None),
            Some(Ok((at, value))) if at == *path => return Ok(Some(value)),
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(error),
        }
    }
}

fn node(path: PathBuf, kind: NodeType, meta: Metadata) -> ReadSourceEntry<Opened> {
    let node = Node::new_node(path.file_name().unwrap_or_default(), kind, meta);
    ReadSourceEntry { path, node, open: None }
}

/// Builds a directory entry. Manifests record no times for directories, so every directory gets the same constant time.
fn directory(path: PathBuf, mode: u32) -> ReadSourceEntry<Opened> {
    let epoch = Some(jiff::Timestamp::UNIX_EPOCH);
    node(
        path,
        NodeType::Dir,
        Metadata { mode: Some(mode_to_restic(mode)), mtime: epoch, atime: epoch, ctime: epoch, ..Metadata::default() },
    )
}

/// What an entry is read from.
pub(crate) enum Opened {
    File(Box<Pending>),
    Catalog(std::fs::File),
}

impl ReadSourceOpen for Opened {
    type Reader = Box<dyn Read + Send>;

    fn open(self) -> RusticResult<Self::Reader> {
        match self {
            Self::File(file) => Ok(Box::new(FileReader::new(file))),
            Self::Catalog(file) => Ok(Box::new(file)),
        }
    }
}

/// A file that was passed to the library. If the library drops it unopened, it found the file unchanged.
pub(crate) struct Pending {
    pass: Arc<Pass>,
    row: Listed,
    /// The digest in the parent snapshot, until the file is opened.
    unchanged: Option<Digest>,
    first: Option<Bytes>,
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.unchanged.is_some() {
            self.pass.backup.meter.unchanged(size_of(&self.row.entry));
            if let Err(error) = self.pass.record(self.row.clone(), self.unchanged) {
                self.pass.backup.stop.fail(error.into());
            }
        }
        self.pass.tally().pending -= 1;
        self.pass.none_pending.notify_all();
    }
}

/// Reads a file by parts.
struct FileReader {
    file: Box<Pending>,
    requested_bytes: u64,
    parts: VecDeque<Task<Result<Bytes, TransferError>>>,
    part: Bytes,
    hasher: blake3::Hasher,
    done: bool,
}

impl FileReader {
    fn new(mut file: Box<Pending>) -> Self {
        file.unchanged = None;
        let requested_bytes = if file.first.is_some() { PART } else { 0 };
        let hasher = blake3::Hasher::new();
        Self { file, requested_bytes, parts: VecDeque::new(), part: Bytes::new(), hasher, done: false }
    }

    /// Reads the next part of the file. Returns no bytes at the end of the file.
    fn next(&mut self) -> Result<Bytes, TransferError> {
        let Pending { pass, row, first, .. } = &mut *self.file;
        let Backup { mounts, handle, meter, .. } = &*pass.backup;
        while self.parts.len() + usize::from(first.is_some()) <= READAHEAD_DEPTH
            && self.requested_bytes < size_of(&row.entry)
        {
            let (mount, row, offset) = (mounts[row.mount].clone(), row.clone(), self.requested_bytes);
            self.parts.push_back(Task(handle.spawn(async move { read_part(&mount, &row, offset).await })));
            self.requested_bytes += PART;
        }
        let part = match first.take() {
            Some(part) => part,
            None => self.parts.pop_front().map_or(Ok(Bytes::new()), |part| part.wait(handle)?)?,
        };
        self.hasher.update(&part);
        meter.read(part.len() as u64);
        if self.parts.is_empty() {
            self.finish()?;
        }
        Ok(part)
    }

    /// Records the digest at end of file, failing if it differs from the manifest's.
    fn finish(&mut self) -> Result<(), TransferError> {
        if std::mem::replace(&mut self.done, true) {
            return Ok(());
        }
        let Pending { pass, row, .. } = &*self.file;
        let digest = Digest::from_bytes(*self.hasher.finalize().as_bytes());
        if row.entry.digest().is_some_and(|expected| expected != digest) {
            return Err(TransferError::SourceDiffers { paths: vec![row.path.clone()] });
        }
        pass.backup.meter.file_done();
        pass.record(row.clone(), Some(digest))
    }

    /// Adds the file to the backup's report, or stops the whole backup if the error concerns more than this file.
    fn fail(&self, error: TransferError) {
        let Pending { pass, row, .. } = &*self.file;
        match pass.report(&row.path, error) {
            Ok(reason) => pass.tally().was_interrupted |= reason == FileReason::Changing,
            Err(error) => pass.backup.stop.fail(error.into()),
        }
    }
}

impl Read for FileReader {
    /// Fills the whole buffer except at end of file: after a short read, the chunker never requests more than that size
    /// again.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            if self.part.is_empty() {
                if self.file.pass.backup.stop.stopped() {
                    return Err(io::Error::other("the operation has stopped"));
                }
                self.part = self.next().map_err(|error| {
                    self.fail(error);
                    io::Error::other("the file cannot be read; the reason is reported separately")
                })?;
                if self.part.is_empty() {
                    break;
                }
            }
            let length = self.part.len().min(buffer.len() - filled);
            buffer[filled..filled + length].copy_from_slice(&self.part[..length]);
            self.part.advance(length);
            filled += length;
        }
        Ok(filled)
    }
}
