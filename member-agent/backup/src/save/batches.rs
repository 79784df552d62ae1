//! Divides a listing into batches, has several of them stored at once, and returns their entries in path order.

use std::collections::VecDeque;
use std::sync::Arc;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Detail;
use fluvial_stores::backend::local::on_one_thread;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::listing::Listed;

use super::contents::{Backup, LARGE_FILE_MEMORY, Stored, Task, store_batch};
use super::parent::{Parent, ParentFile};
use super::prefetch::{PART, Prefetch};
use crate::BackupError;

/// The maximum number of batches that are stored concurrently, each on its own thread.
const CONCURRENT_BATCHES: usize = 8;
/// The maximum number of entries in a batch. It can be high, because entries that need no request to the source are
/// cheap.
const MOST_ENTRIES: usize = 256;
/// The maximum number of requests to the source in a batch. A local folder serves them one after another. A server
/// receives them concurrently, so its limit is lower.
const MOST_LOCAL_REQUESTS: usize = 64;
const MOST_REMOTE_REQUESTS: usize = 8;

pub(super) struct Batches<'a> {
    backup: &'a Arc<Backup>,
    mounts: &'a [OpenMount],
    /// Whether the listing belongs to a fixed version, whose files must not change.
    is_pinned: bool,
    parent: Option<Parent>,
    page: VecDeque<Listed>,
    last: Option<RelativePath>,
    running: VecDeque<Running>,
    /// The memory limit in bytes. No further batch begins while the running ones together reach it.
    memory: u64,
}

struct Running {
    task: Task<Result<Result<Vec<Stored>, BackupError>, TransferError>>,
    memory: u64,
}

impl<'a> Batches<'a> {
    pub(super) fn new(
        backup: &'a Arc<Backup>,
        mounts: &'a [OpenMount],
        is_pinned: bool,
        parent: Option<Parent>,
        memory: u64,
    ) -> Self {
        Self { backup, mounts, is_pinned, parent, page: VecDeque::new(), last: None, running: VecDeque::new(), memory }
    }

    /// Starts as many batches as the limits allow, waits for the oldest, and returns its stored entries. Returns `None`
    /// after the last batch.
    pub(super) fn next(&mut self) -> Result<Option<Vec<Stored>>, BackupError> {
        while self.has_room()
            && let Some(batch) = self.begin_batch()?
        {
            self.running.push_back(batch);
        }
        let Some(oldest) = self.running.pop_front() else { return Ok(None) };
        let stored = self.backup.handle.block_on(self.backup.stop.unless_cancelled(oldest.task.wait()))??;
        self.backup.stop.check()?;
        stored.map(Some)
    }

    /// Whether the limits on concurrency and memory allow another batch to start.
    fn has_room(&self) -> bool {
        self.running.len() < CONCURRENT_BATCHES
            && self.running.iter().map(|batch| batch.memory).sum::<u64>() < self.memory
    }

    /// Collects the next entries into a batch, up to its limits on entries, requests and memory, and starts a task that
    /// stores them. Returns `None` if no entries are left.
    fn begin_batch(&mut self) -> Result<Option<Running>, BackupError> {
        let are_local = self.mounts.iter().all(|mount| mount.backend.capabilities().is_local);
        let max_requests = if are_local { MOST_LOCAL_REQUESTS } else { MOST_REMOTE_REQUESTS };
        let mut batch = Vec::new();
        let mut request_count = 0;
        let mut memory_bytes = 0;
        while batch.len() < MOST_ENTRIES && request_count < max_requests && memory_bytes < PART {
            let Some(row) = self.next_row()? else { break };
            let Some((entry, is_in_parent)) = self.prepare(row)? else { continue };
            let bytes_to_read = if is_in_parent { 0 } else { entry.row.entry.totals().bytes };
            request_count += usize::from(entry.needs_lookup || bytes_to_read > 0);
            memory_bytes += if bytes_to_read > PART { LARGE_FILE_MEMORY } else { bytes_to_read };
            batch.push(entry);
        }
        if batch.is_empty() {
            return Ok(None);
        }
        let backup = self.backup.clone();
        let store = on_one_thread(async move { Ok(store_batch(&backup, batch).await) });
        Ok(Some(Running { task: Task(self.backup.handle.spawn(store)), memory: memory_bytes }))
    }

    /// The next row of the listing, which is read a page at a time. Returns `None` at the end.
    fn next_row(&mut self) -> Result<Option<Listed>, TransferError> {
        if self.page.is_empty() {
            self.page = self.backup.listing.page(self.last.as_ref())?.into();
            self.last = self.page.back().map(|row| row.path.clone()).or(self.last.take());
        }
        Ok(self.page.pop_front())
    }

    /// Pairs a listed entry with its file in the parent snapshot. Also returns whether the parent seems to have its
    /// contents, so that it need not be read.
    ///
    /// Returns `None` for a file that is left out, because it was listed as unreadable or archived and the parent lacks
    /// it.
    fn prepare(&mut self, row: Listed) -> Result<Option<(Prefetch, bool)>, BackupError> {
        let Backup { listing, packer, .. } = &**self.backup;
        let mount = self.mounts[row.mount].clone();
        let needs_lookup = !self.is_pinned && mount.backend.source_detail() == Detail::Tags;
        let parent = self.parent.as_mut().map(|parent| parent.seek(&row.path)).transpose()?.flatten();
        // If a repair has dropped chunks of the file from the index, the file is read and stored again.
        let has_all_chunks = parent.as_ref().map_or(Ok(false), |parent| packer.had_all(&parent.content))?;
        let parent = if has_all_chunks { parent } else { None };
        let has_same_contents =
            |parent: &ParentFile| parent.is_unchanged(&row) || (needs_lookup && parent.has_contents_of(&row));
        let is_in_parent = parent.as_ref().is_some_and(has_same_contents);
        if !row.entry.is_directory() {
            // The listing may have reported a problem with the file. If the file is still attempted, clear that report.
            match listing.reported(&row.path)? {
                Some(FileReason::Unreadable | FileReason::Archived) if !is_in_parent => return Ok(None),
                Some(FileReason::Unsupported) | None => {}
                Some(_) => listing.clear_report(&row.path)?,
            }
        }
        Ok(Some((Prefetch { mount, row, parent, needs_lookup, is_pinned: self.is_pinned }, is_in_parent)))
    }
}
