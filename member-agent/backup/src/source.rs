//! A dataset as a `rustic_core` source: entries in path order, with readahead of contents.
//!
//! Files with the same size, mtime and digest as in the parent snapshot are skipped. Others are hashed, and checked
//! against the manifest's digest if it has one. Memory: at most [`WINDOW_BYTES`] of prefetched first parts, plus three
//! parts of [`PART`] per library thread (one per CPU).

use std::collections::VecDeque;
use std::io::{self, Cursor, Read};
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};

use bytes::{Buf as _, Bytes};
use fluvial_base::manifest::{Built, DIRECTORY_MODE, Digest, Entry, File, RelativePath, Root};
use fluvial_transfer::listing::{Listed, Listing, OpenMount};
use fluvial_transfer::{BlockStore, TransferError};
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, ReadSourceOpen, RusticResult, jiff};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::BackupError;
use crate::digests::Digests;
use crate::entry::{Dataset, FORMAT};
use crate::meter::Meter;
use crate::stop::Stop;
use crate::tree::{mode_to_restic, time_to_restic};

/// Bytes per backend request.
const PART: u64 = 4 << 20;
/// Readahead depth per file, in parts.
const READAHEAD_DEPTH: usize = 2;
/// Bytes of first parts that are fetched ahead, over all files.
const WINDOW_BYTES: u64 = 32 << 20;
/// Files whose first parts are fetched ahead.
const WINDOW_FILES: usize = 64;

/// A path-ordered stream of previously known file metadata.
pub(crate) type KnownFiles<T> = Peekable<Box<dyn Iterator<Item = Result<(RelativePath, T), BackupError>> + Send>>;

/// Size, time and digest of a file in the parent snapshot.
pub(crate) type ParentFile = (u64, i64, Option<Digest>);

/// What the threads of one backup share.
pub(crate) struct Shared {
    pub(crate) handle: Handle,
    pub(crate) mounts: Vec<OpenMount>,
    pub(crate) digests: Digests,
    pub(crate) meter: Arc<Meter>,
    pub(crate) stop: Stop,
    /// The number of files yielded but not yet finished.
    pub(crate) pending: Mutex<u64>,
    pub(crate) none_pending: Condvar,
}

impl Shared {
    /// Waits until every file that was yielded has been read or left out as unchanged.
    pub(crate) fn wait(&self) {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        while *pending > 0 {
            pending = self.none_pending.wait(pending).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn count(&self, more: bool) {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        if more {
            *pending += 1;
        } else {
            *pending -= 1;
            self.none_pending.notify_all();
        }
    }

    /// Asks for a part of a file.
    fn fetch(&self, row: &Listed, offset: u64) -> JoinHandle<Result<Bytes, TransferError>> {
        let mount = &self.mounts[row.mount];
        let (backend, tag) = (mount.backend.clone(), row.tag.clone());
        let path = row.path.strip_prefix(&mount.path).unwrap_or_else(|| row.path.clone());
        let length = size_of(&row.entry).saturating_sub(offset).min(PART);
        self.handle.spawn(async move {
            backend.read(&path, Some(&tag), offset, length).await.map_err(|error| match error {
                // The file was there when the source was listed.
                TransferError::NotFound { backend, path, .. } => TransferError::Changed { backend, path },
                error => error,
            })
        })
    }
}

fn size_of(entry: &Entry) -> u64 {
    entry.totals().bytes
}

/// The source of one backup. Its entries can be iterated once.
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

/// The entries: directories above the files, the files, the catalog entry.
pub(crate) struct Entries {
    pub(crate) shared: Arc<Shared>,
    pub(crate) dataset: Dataset,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) manifest: Option<KnownFiles<Entry>>,
    pub(crate) parent: Option<KnownFiles<ParentFile>>,
    pub(crate) began: jiff::Timestamp,
    page: VecDeque<Listed>,
    last: Option<RelativePath>,
    files: u64,
    window: VecDeque<(u64, ReadSourceEntry<Opened>)>,
    ahead: u64,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Top,
    Files,
    Ended,
}

impl Entries {
    pub(crate) fn new(
        shared: Arc<Shared>,
        dataset: Dataset,
        catalog: Arc<Catalog>,
        manifest: Option<KnownFiles<Entry>>,
        parent: Option<KnownFiles<ParentFile>>,
    ) -> Self {
        Self {
            shared,
            dataset,
            catalog,
            manifest,
            parent,
            began: jiff::Timestamp::now(),
            page: VecDeque::new(),
            last: None,
            files: 0,
            window: VecDeque::new(),
            ahead: 0,
            state: State::Top,
        }
    }

    /// Fetches ahead until the window is full or everything is in it.
    fn fill(&mut self) -> Result<(), BackupError> {
        if self.state == State::Top {
            let mode = self.shared.handle.block_on(fluvial_transfer::listing::top_mode(&self.shared.mounts))?;
            self.window.push_back((0, directory(self.dataset.files(), mode.unwrap_or(DIRECTORY_MODE))));
            self.state = State::Files;
        }
        while self.state == State::Files && self.window.len() < WINDOW_FILES && self.ahead < WINDOW_BYTES {
            if self.page.is_empty() {
                self.page = self.catalog.listing.page(self.last.as_ref())?.into();
                self.last = self.page.back().map(|row| row.path.clone()).or(self.last.take());
            }
            match self.page.pop_front() {
                Some(row) => {
                    let (ahead, entry) = self.entry(row)?;
                    self.ahead += ahead;
                    self.window.push_back((ahead, entry));
                }
                None => {
                    self.state = State::Ended;
                    self.catalog()?;
                }
            }
        }
        Ok(())
    }

    fn entry(&mut self, row: Listed) -> Result<(u64, ReadSourceEntry<Opened>), BackupError> {
        let path = self.dataset.files().join(row.path.as_str());
        let file = match &row.entry {
            Entry::Directory { mode } => return Ok((0, directory(path, *mode))),
            Entry::Symlink { target } => {
                self.shared.meter.file_done();
                return Ok((
                    0,
                    node(
                        path,
                        NodeType::from_link(Path::new(target)),
                        Metadata { mode: Some(0o777), ..Default::default() },
                    ),
                ));
            }
            Entry::File(file) => *file,
        };
        let number = self.files;
        self.files += 1;
        let expected = match advance(&mut self.manifest, &row.path)? {
            Some(Entry::File(File { digest, .. })) => digest,
            _ => None,
        };
        let before = advance(&mut self.parent, &row.path)?
            .filter(|(size, time, _)| (*size, *time) == (file.size, file.mtime_ns));
        let known = before.and_then(|(_, _, digest)| digest);
        let unchanged = known.filter(|known| expected.is_none_or(|expected| expected == *known));
        if let Some(digest) = unchanged {
            self.shared.digests.set(number, &digest)?;
        }
        let time = time_to_restic(file.mtime_ns);
        // The library also compares ctime, so change it to force a read when the content may differ despite equal size
        // and mtime.
        let changed = if before.is_some() && unchanged.is_none() { Some(self.began) } else { time };
        let meta = Metadata {
            mode: Some(mode_to_restic(file.mode)),
            mtime: time,
            atime: time,
            ctime: changed,
            size: file.size,
            links: 1,
            ..Metadata::default()
        };
        let first = (unchanged.is_none() && file.size > 0).then(|| self.shared.fetch(&row, 0));
        let ahead = if first.is_some() { file.size.min(PART) } else { 0 };
        self.shared.count(true);
        let file = Pending { shared: self.shared.clone(), row, number, expected, first, opened: false };
        let mut entry = node(path, NodeType::File, meta);
        entry.open = Some(Opened::File(Box::new(file)));
        Ok((ahead, entry))
    }

    fn catalog(&mut self) -> Result<(), BackupError> {
        let folder = self.dataset.catalog();
        self.window.push_back((0, directory(folder.clone(), DIRECTORY_MODE)));
        for (name, size, opened) in [
            ("dataset.json", self.catalog.entry_size()?, Opened::Entry(self.catalog.clone())),
            ("digests", self.catalog.digests_size(), Opened::Digests(self.catalog.clone())),
        ] {
            let time = Some(self.began);
            let meta = Metadata {
                mode: Some(0o644),
                mtime: time,
                atime: time,
                ctime: time,
                size,
                links: 1,
                ..Metadata::default()
            };
            let mut entry = node(folder.join(name), NodeType::File, meta);
            entry.open = Some(opened);
            self.window.push_back((0, entry));
        }
        Ok(())
    }
}

impl Iterator for Entries {
    type Item = RusticResult<ReadSourceEntry<Opened>>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.shared.stop.stopped() {
            return None;
        }
        if let Err(error) = self.fill() {
            self.shared.stop.fail(error);
            return None;
        }
        let (ahead, entry) = self.window.pop_front()?;
        self.ahead -= ahead;
        Some(Ok(entry))
    }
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

/// A directory. Manifests have no times of directories, so it gets a constant one.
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
    Entry(Arc<Catalog>),
    Digests(Arc<Catalog>),
}

impl ReadSourceOpen for Opened {
    type Reader = Box<dyn Read + Send>;

    fn open(self) -> RusticResult<Self::Reader> {
        let convert_error = |catalog: &Catalog, result: Result<Box<dyn Read + Send>, BackupError>| {
            result.map_err(|error| {
                catalog.shared.stop.fail(error);
                Stop::placeholder_error()
            })
        };
        match self {
            Self::File(file) => Ok(Box::new(FileReader::new(file))),
            Self::Entry(catalog) => convert_error(&catalog, catalog.read_entry()),
            Self::Digests(catalog) => convert_error(&catalog, catalog.clone().read_digests()),
        }
    }
}

/// A yielded file. If it is dropped unopened, the library found it unchanged.
pub(crate) struct Pending {
    shared: Arc<Shared>,
    row: Listed,
    number: u64,
    expected: Option<Digest>,
    first: Option<JoinHandle<Result<Bytes, TransferError>>>,
    opened: bool,
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(first) = self.first.take() {
            first.abort();
        }
        if !self.opened {
            self.shared.meter.unchanged(size_of(&self.row.entry));
        }
        self.shared.count(false);
    }
}

/// Reads a file by parts.
struct FileReader {
    file: Box<Pending>,
    size: u64,
    /// Bytes requested and, in `received_bytes`, received.
    requested_bytes: u64,
    received_bytes: u64,
    parts: VecDeque<JoinHandle<Result<Bytes, TransferError>>>,
    part: Bytes,
    hasher: blake3::Hasher,
    done: bool,
}

impl FileReader {
    fn new(mut file: Box<Pending>) -> Self {
        file.opened = true;
        let size = size_of(&file.row.entry);
        let parts: VecDeque<_> = file.first.take().into_iter().collect();
        let requested_bytes = if parts.is_empty() { 0 } else { size.min(PART) };
        Self {
            file,
            size,
            requested_bytes,
            received_bytes: 0,
            parts,
            part: Bytes::new(),
            hasher: blake3::Hasher::new(),
            done: false,
        }
    }

    /// The next part; empty at the end.
    fn next(&mut self) -> Result<Bytes, BackupError> {
        let shared = self.file.shared.clone();
        while self.parts.len() <= READAHEAD_DEPTH && self.requested_bytes < self.size {
            self.parts.push_back(shared.fetch(&self.file.row, self.requested_bytes));
            self.requested_bytes = self.size.min(self.requested_bytes + PART);
        }
        let Some(part) = self.parts.pop_front() else {
            self.finish()?;
            return Ok(Bytes::new());
        };
        let cancelled = |_| TransferError::Cancelled { op: "read" };
        let part = shared.handle.block_on(part).map_err(cancelled)??;
        let expected = (self.size - self.received_bytes).min(PART);
        if part.len() as u64 != expected {
            let backend = shared.mounts[self.file.row.mount].backend.name().to_owned();
            return Err(TransferError::Changed { backend, path: self.file.row.path.to_string() }.into());
        }
        self.hasher.update(&part);
        self.received_bytes += expected;
        shared.meter.read(expected);
        if self.received_bytes == self.size {
            self.finish()?;
        }
        Ok(part)
    }

    /// Records the digest at end of file, failing if it differs from the manifest's.
    fn finish(&mut self) -> Result<(), BackupError> {
        if std::mem::replace(&mut self.done, true) {
            return Ok(());
        }
        let digest = Digest::from_bytes(*self.hasher.finalize().as_bytes());
        if self.file.expected.is_some_and(|expected| expected != digest) {
            return Err(TransferError::SourceDiffers { paths: vec![self.file.row.path.clone()] }.into());
        }
        self.file.shared.digests.set(self.file.number, &digest)?;
        self.file.shared.meter.file_done();
        Ok(())
    }
}

impl Read for FileReader {
    /// Fills the whole buffer except at end of file: after a short read, the chunker never requests more than that size
    /// again.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            if self.part.is_empty() {
                if self.file.shared.stop.stopped() {
                    return Err(io::Error::other("the operation has stopped"));
                }
                self.part = self.next().map_err(|error| {
                    self.file.shared.stop.fail(error);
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

/// Builds the catalog entry, which is complete only after every file is read.
pub(crate) struct Catalog {
    pub(crate) shared: Arc<Shared>,
    pub(crate) listing: Listing,

    pub(crate) blocks: BlockStore,
    /// The manifest without digests.
    pub(crate) bare: Built,
    pub(crate) dataset: Dataset,
    pub(crate) objects: serde_json::Value,
    pub(crate) built: OnceLock<Built>,
}

impl Catalog {
    pub(crate) fn text(&self, root: Root) -> Result<Vec<u8>, BackupError> {
        let entry = crate::entry::Entry {
            format: FORMAT,
            dataset: self.dataset.clone(),
            root: root.to_string(),
            totals: self.bare.totals,
            catalog: self.objects.clone(),
        };
        serde_json::to_vec_pretty(&entry).map_err(|error| TransferError::Build { why: error.to_string() }.into())
    }

    /// The entry's size, known in advance because all roots have the same length.
    pub(crate) fn entry_size(&self) -> Result<u64, BackupError> {
        Ok(self.text(self.bare.root)?.len() as u64)
    }

    pub(crate) fn digests_size(&self) -> u64 {
        self.shared.digests.size()
    }

    /// Waits for all files, checks that the source is unchanged, and returns the entry.
    pub(crate) fn read_entry(&self) -> Result<Box<dyn Read + Send>, BackupError> {
        self.shared.wait();
        if self.shared.stop.stopped() {
            return Err(TransferError::Cancelled { op: "back up" }.into());
        }
        let mut number = 0;
        let built = self.listing.build(&self.blocks, |row| {
            let Entry::File(file) = row.entry else { return Ok(row.entry) };
            let digest = self.shared.digests.get(number).ok().flatten();
            number += 1;
            let why =
                || TransferError::Build { why: format!("{:?} has no digest after it was read", row.path.as_str()) };
            Ok(Entry::File(File { digest: Some(digest.ok_or_else(why)?), ..file }))
        })?;
        let text = self.text(built.root)?;
        let _ = self.built.set(built);
        Ok(Box::new(Cursor::new(text)))
    }

    /// Waits for all files.
    pub(crate) fn read_digests(self: Arc<Self>) -> Result<Box<dyn Read + Send>, BackupError> {
        self.shared.wait();
        Ok(Box::new(DigestReader { catalog: self, offset: 0 }))
    }
}

struct DigestReader {
    catalog: Arc<Catalog>,
    offset: u64,
}

impl Read for DigestReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let rest = self.catalog.digests_size() - self.offset;
        let length = usize::try_from(rest).unwrap_or(usize::MAX).min(buffer.len());
        let read = self.catalog.shared.digests.read_at(&mut buffer[..length], self.offset);
        read.inspect_err(|error| {
            let error = io::Error::new(error.kind(), error.to_string());
            self.catalog.shared.stop.fail(BackupError::file("read digests", Path::new("digests"), error));
        })?;
        self.offset += length as u64;
        Ok(length)
    }
}
