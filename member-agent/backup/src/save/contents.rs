//! Reads a batch of files, and stores their contents.
//!
//! One thread takes a small file from the source all the way into a pack, because handing it to another thread would
//! cost more than that work. Only the chunks of large files go to other threads.

use std::collections::VecDeque;
use std::io::Read as _;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_stores::error::TransferError;
use fluvial_transfer::records::listing::{Listed, Listing};
use futures::future::join_all;
use rustic_core::DataId;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::chunker::Chunker;
use super::packer::Packer;
use super::prefetch::{PART, Prefetch, file_problem, read_part};
use crate::BackupError;
use crate::catalog::CatalogFile;
use crate::meter::Meter;
use crate::stop::{CANCELLED, Stop};

/// How many parts of a large file are read ahead.
const PARTS_AHEAD: usize = 2;
/// How many chunks of a large file other threads may be storing at the same time.
const CHUNKS_IN_FLIGHT: usize = 3;
/// The estimated bytes of memory that storing a large file takes: its parts that are read ahead, and its chunks in
/// flight.
pub(super) const LARGE_FILE_MEMORY: u64 = (PARTS_AHEAD as u64 + 2) * PART;
/// The maximum number of attempts to store a large file that keeps changing.
const ATTEMPTS: u32 = 3;

/// What the threads of one backup share.
pub(super) struct Backup {
    pub(super) handle: Handle,
    /// The listing of the entries to save, which also collects the report of failed files.
    pub(super) listing: Listing,
    pub(super) chunker: Chunker,
    pub(super) packer: Packer,
    pub(super) meter: Arc<Meter>,
    pub(super) stop: Stop,
}

/// An entry of the snapshot, in the state in which it was read.
pub(super) struct Stored {
    /// The entry. A file has its digest.
    pub(super) row: Listed,
    pub(super) content: Vec<DataId>,
    pub(super) change: Change,
}

/// How an entry compares with the parent snapshot.
#[derive(Clone, Copy)]
pub(super) enum Change {
    New,
    Changed,
    Unchanged,
}

/// A task that is aborted when dropped.
pub(super) struct Task<T>(pub(super) JoinHandle<T>);

impl<T> Task<T> {
    pub(super) async fn wait(mut self) -> Result<T, TransferError> {
        (&mut self.0).await.map_err(|_| CANCELLED)
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Stores the entries of a batch, and returns them. A file that cannot be read is reported and left out. This
/// compresses and encrypts inline, so it must run on a thread of its own.
pub(super) async fn store_batch(backup: &Arc<Backup>, mut batch: Vec<Prefetch>) -> Result<Vec<Stored>, BackupError> {
    let first_parts = join_all(batch.iter_mut().map(Prefetch::run)).await;
    let mut stored = Vec::with_capacity(batch.len());
    for (mut entry, first_part) in batch.into_iter().zip(first_parts) {
        match store_entry(backup, &mut entry, first_part).await {
            Ok((content, change)) => stored.push(Stored { row: entry.row, content, change }),
            Err(BackupError::Transfer(error)) => {
                let (reason, message) = file_problem(error, entry.is_pinned)?;
                stored.extend(report(backup, entry.row, reason, message)?);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(stored)
}

/// Adds a failed entry to the backup's report. Returns `None` for a file, which is left out. A directory is returned to
/// be saved anyway, because its contents need it.
fn report(backup: &Backup, row: Listed, reason: FileReason, message: String) -> Result<Option<Stored>, TransferError> {
    backup.listing.report(&ReportedFile::new(&row.path, reason, message))?;
    let is_directory = row.entry.is_directory();
    // The directory's mode is unknown, so use the most private one: a backup must never widen permissions.
    let row = Listed { entry: Entry::Directory { mode: 0o700 }, ..row };
    Ok(is_directory.then_some(Stored { row, content: Vec::new(), change: Change::New }))
}

/// Stores an entry, and sets a file's digest in its row. Returns the ids of its chunks, and how it compares with the
/// parent snapshot. Starts over if a large file changes while it is read.
async fn store_entry(
    backup: &Arc<Backup>,
    entry: &mut Prefetch,
    mut first_part: Result<Option<Bytes>, TransferError>,
) -> Result<(Vec<DataId>, Change), BackupError> {
    let mut attempt = 1;
    loop {
        match try_store_entry(backup, entry, first_part?).await {
            Err(BackupError::Transfer(TransferError::Changed { .. })) if !entry.is_pinned && attempt < ATTEMPTS => {}
            result => return result,
        }
        attempt += 1;
        entry.needs_lookup = true;
        first_part = entry.run().await;
    }
}

/// Makes one attempt to store an entry, as its row describes it. Reuses the parent snapshot's chunks for an unchanged
/// file. Returns the ids of the chunks, and how the entry compares with the parent.
async fn try_store_entry(
    backup: &Arc<Backup>,
    entry: &mut Prefetch,
    first_part: Option<Bytes>,
) -> Result<(Vec<DataId>, Change), BackupError> {
    // Directories and symlinks have no contents.
    let Entry::File(mut file) = entry.row.entry else {
        if !entry.row.entry.is_directory() {
            backup.meter.file_done();
        }
        return Ok((Vec::new(), Change::New));
    };
    if let Some(parent) = entry.parent.take_if(|parent| parent.is_unchanged(&entry.row)) {
        backup.meter.unchanged(file.size);
        file.digest = parent.digest;
        entry.row.entry = Entry::File(file);
        return Ok((parent.content.into(), Change::Unchanged));
    }

    let first_part = first_part.unwrap_or_default();
    let (chunk_ids, digest) = if file.size <= PART {
        backup.meter.read(file.size);
        (store_bytes(backup, &first_part)?, Digest::of(&first_part))
    } else {
        Box::pin(store_large(backup, entry, first_part)).await?
    };
    // Record the digest. If the listing already had one, the contents must match it.
    let listed_digest = file.digest.replace(digest);
    if listed_digest.is_some_and(|expected| expected != digest) {
        return Err(TransferError::SourceDiffers { paths: vec![entry.row.path.clone()] }.into());
    }
    backup.meter.file_done();
    entry.row.entry = Entry::File(file);
    Ok((chunk_ids, if entry.parent.is_some() { Change::Changed } else { Change::New }))
}

/// Cuts the whole contents of a file into chunks, stores them, and returns their ids.
fn store_bytes(backup: &Backup, mut data: &[u8]) -> Result<Vec<DataId>, BackupError> {
    let mut chunks = backup.chunker.begin();
    let mut content = Vec::new();
    while let Some(chunk) = chunks.next(&mut data) {
        content.push(backup.packer.add_chunk(&chunk)?);
    }
    content.extend(chunks.finish().map(|chunk| backup.packer.add_chunk(&chunk)).transpose()?);
    Ok(content)
}

/// Stores one of the snapshot's metadata files, and returns the ids of its chunks.
pub(super) fn store_catalog_file(backup: &Backup, file: &CatalogFile) -> Result<Vec<DataId>, BackupError> {
    let mut chunker = backup.chunker.begin();
    let mut chunk_ids = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read_result = (&file.contents).read(&mut buffer);
        let length =
            read_result.map_err(|error| BackupError::file("read a catalog file", file.name.as_ref(), error))?;
        if length == 0 {
            break;
        }
        let mut data = &buffer[..length];
        while let Some(chunk) = chunker.next(&mut data) {
            chunk_ids.push(backup.packer.add_chunk(&chunk)?);
        }
    }
    chunk_ids.extend(chunker.finish().map(|chunk| backup.packer.add_chunk(&chunk)).transpose()?);
    Ok(chunk_ids)
}

/// Stores a file that is larger than one part, and returns the ids of its chunks and its digest. This thread finds the
/// chunk boundaries, while other tasks read ahead and store the chunks.
async fn store_large(
    backup: &Arc<Backup>,
    entry: &Prefetch,
    first_part: Bytes,
) -> Result<(Vec<DataId>, Digest), BackupError> {
    let mut content = Content { backup, in_flight: VecDeque::new(), ids: Vec::new() };
    let mut hasher = blake3::Hasher::new();
    let read_result = read_large(entry, first_part, &mut hasher, &mut content).await;
    // Other files may share the chunks that have been begun, so they must be stored even if this file has failed.
    content.wait_for_all_but(0).await?;
    if read_result.is_err() {
        backup.meter.discard(hasher.count());
    }
    read_result.map(|()| (content.ids, Digest::from_bytes(*hasher.finalize().as_bytes())))
}

/// Reads a file's parts in order, hashes them, and passes their chunks to `content`.
async fn read_large(
    entry: &Prefetch,
    first_part: Bytes,
    hasher: &mut blake3::Hasher,
    content: &mut Content<'_>,
) -> Result<(), BackupError> {
    let backup = content.backup;
    let mut remaining_reads = (PART..entry.row.entry.totals().bytes).step_by(PART as usize).map(|offset| {
        let mount = entry.mount.clone();
        let row = entry.row.clone();
        Task(backup.handle.spawn(async move { read_part(&mount, &row, offset).await }))
    });
    let mut reads_in_flight: VecDeque<_> = remaining_reads.by_ref().take(PARTS_AHEAD).collect();
    let mut chunker = backup.chunker.begin();
    let mut part = first_part;
    loop {
        backup.stop.check()?;
        hasher.update(&part);
        backup.meter.read(part.len() as u64);
        let mut data = &*part;
        while let Some(chunk) = chunker.next(&mut data) {
            content.push(chunk).await?;
        }
        drop(part);
        let Some(next_read) = reads_in_flight.pop_front() else { break };
        reads_in_flight.extend(remaining_reads.next());
        part = next_read.wait().await??;
    }
    match chunker.finish() {
        Some(chunk) => content.push(chunk).await,
        None => Ok(()),
    }
}

/// The chunks of a large file, in their order.
struct Content<'a> {
    backup: &'a Arc<Backup>,
    in_flight: VecDeque<Task<Result<DataId, BackupError>>>,
    ids: Vec<DataId>,
}

impl Content<'_> {
    /// Starts to store a chunk on a blocking thread. First waits if too many chunks are in flight.
    async fn push(&mut self, chunk: Vec<u8>) -> Result<(), BackupError> {
        self.wait_for_all_but(CHUNKS_IN_FLIGHT - 1).await?;
        let backup = self.backup.clone();
        self.in_flight.push_back(Task(self.backup.handle.spawn_blocking(move || backup.packer.add_chunk(&chunk))));
        Ok(())
    }

    /// Waits for the oldest chunks until at most `count` are in flight, and appends their ids in order.
    async fn wait_for_all_but(&mut self, count: usize) -> Result<(), BackupError> {
        while self.in_flight.len() > count
            && let Some(task) = self.in_flight.pop_front()
        {
            self.ids.push(task.wait().await??);
        }
        Ok(())
    }
}
