//! Opens small files without a request to the agent for each file: they are located and reported in batches.

use std::fs::File;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use tokio::runtime::Handle;

use crate::cached_files::Locations;
use crate::files::Files;
use crate::tree::Inode;

/// Files of at most this size are small.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;
/// How many files are located or reported at a time.
const BATCH: usize = 64;

/// Files of one directory, with their pre-order indexes.
type Batch = Vec<(u64, RelativePath)>;

/// A file that was opened directly from the cache, and is not pinned there yet.
pub(crate) struct DirectOpen {
    pub inode: u64,
    pub root: Root,
    pub path: RelativePath,
}

pub(crate) struct SmallFiles {
    files: Arc<dyn Files>,
    /// The files that were opened directly and have not been reported to the agent.
    unreported: Mutex<Vec<(Root, RelativePath)>>,
    locations: Mutex<Locations>,
    started: Instant,
}

impl SmallFiles {
    pub(crate) fn new(files: Arc<dyn Files>) -> Self {
        Self { files, unreported: Mutex::default(), locations: Mutex::default(), started: Instant::now() }
    }

    fn locations(&self) -> MutexGuard<'_, Locations> {
        self.locations.locked()
    }

    /// Opens the cached file, if its location is known and it is still there, unchanged.
    pub(crate) fn open(&self, inode: &Inode) -> Option<File> {
        let location = self.locations().get(inode.version, inode.preorder)?;
        let file = File::open(location.path()).ok().filter(fluvial_engine::is_untouched);
        if file.is_none() {
            self.locations().set(inode.version, inode.preorder, None, self.started.elapsed());
        }
        file
    }

    /// Asks the agent where the files near `inode` in its directory are cached. Call this after `inode` turned out to
    /// be cached, since its neighbors then probably are too.
    pub(crate) async fn locate_siblings(&self, inode: &Inode) {
        if self.locations().is_due(inode.version, inode.preorder, self.started.elapsed()) {
            // Start at a multiple of the batch size, but not before the directory's first entry.
            let from = (inode.preorder - inode.preorder % BATCH as u64).max(inode.place.parent + 1);
            self.locate(inode, &batch(inode, from)).await;
        }
    }

    /// Records that a file was opened directly. A full batch is reported at once, since the agent prefetches further
    /// files only as it learns of their use. Halfway through a batch of located files, the next batch is located.
    pub(crate) fn opened(self: &Arc<Self>, inode: &Inode, runtime: &Handle) {
        let mut unreported = self.unreported.locked();
        unreported.push((inode.tree.root, inode.place.path.clone()));
        if unreported.len() == BATCH {
            let this = self.clone();
            runtime.spawn(async move { this.report().await });
        }
        drop(unreported);
        let next = inode.preorder + BATCH as u64 / 2;
        if next.is_multiple_of(BATCH as u64) && self.locations().is_due(inode.version, next, self.started.elapsed()) {
            let (this, inode) = (self.clone(), inode.clone());
            runtime.spawn(async move { this.locate(&inode, &batch(&inode, next)).await });
        }
    }

    /// Asks the agent for the locations of `files`, the siblings of `inode`. Skips files that are already located or
    /// were asked about recently.
    async fn locate(&self, inode: &Inode, files: &Batch) {
        let now = self.started.elapsed();
        let due = files.iter().filter(|(at, _)| self.locations().is_due(inode.version, *at, now)).cloned().collect();
        self.ask(inode, due).await;
    }

    /// Asks the agent for the locations of `files`, and records each one as found or as unknown.
    async fn ask(&self, inode: &Inode, files: Batch) {
        if files.is_empty() {
            return;
        }
        let (indexes, paths): (Vec<_>, Vec<_>) = files.into_iter().unzip();
        let marks_opened = false;
        let mut answers = self.files.locate(inode.tree.root, paths, marks_opened).await.into_iter();
        let mut locations = self.locations();
        let now = self.started.elapsed();
        for preorder in indexes {
            locations.set(inode.version, preorder, answers.next().flatten(), now);
        }
    }

    /// Tells the agent which files were opened directly from the cache. It needs that for its eviction order, its
    /// prefetching and its metrics.
    pub(crate) async fn report(&self) {
        let opens = std::mem::take(&mut *self.unreported.locked());
        for of_version in opens.chunk_by(|(one, _), (other, _)| one == other) {
            for chunk in of_version.chunks(BATCH) {
                let paths = chunk.iter().map(|(_, path)| path.clone()).collect();
                let were_opened = true;
                self.files.locate(chunk[0].0, paths, were_opened).await;
            }
        }
    }
}

/// Scans up to [`BATCH`] entries of `inode`'s directory, starting at the pre-order index `start_preorder`. Returns the
/// small files among them.
fn batch(inode: &Inode, start_preorder: u64) -> Batch {
    let mut files = Vec::new();
    let mut scanned_count = 0;
    // Errors are ignored here; they are reported when a file is opened.
    if let Ok(Some(directory)) = inode.tree.entry_at(inode.place.parent)
        && let Item::Directory { block, .. } = directory.item
    {
        let _ = inode.tree.entries(&block, inode.place.parent, start_preorder, &mut |preorder, entry| {
            scanned_count += 1;
            if let (Item::File(file), Ok(path)) = (&entry.item, directory.path.join(&entry.name))
                && file.size <= SMALL_BYTES
            {
                files.push((preorder, path));
            }
            if scanned_count < BATCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }
    files
}
