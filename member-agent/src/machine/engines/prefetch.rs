//! Fills an engine's cache by reading through its mount. That works the same way for every engine, and gives exact
//! progress.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::manifest::path::RelativePath;
use fluvial_engine::engine::PrefetchProgress;
use fluvial_stores::backend::local::LocalBackend;
use fluvial_stores::backend::{Detail, Found, LISTING_QUEUE, Reader as _};
use fluvial_stores::error::TransferError;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::backend::check_mounted;
use super::registry::Serving;
use crate::state::locate::is_below;

/// How many ranges are read concurrently.
const STREAMS: usize = 8;
/// The size of the ranges that the workers take in turn.
const RANGE_BYTES: u64 = 64 << 20;

/// One worker's part of a load.
pub(crate) struct Prefetch<'a> {
    pub serving: &'a Serving,
    /// The files and directories to load. If it is empty, the whole dataset is loaded.
    pub paths: &'a [RelativePath],
    /// This worker's index among the `shares` workers that divide the ranges between them.
    pub share: u64,
    pub shares: u64,
}

struct Range {
    file: PathBuf,
    offset: u64,
    length: u64,
}

impl Range {
    /// Reads the range through the engine's mount and discards the data, which makes the engine cache it.
    fn read(&self) -> io::Result<()> {
        let mut file = File::open(&self.file)?;
        // Drop cached pages: reads served from the page cache would never reach the engine.
        let offset = self.offset.cast_signed();
        let length = self.length.cast_signed();
        posix_fadvise(&file, offset, length, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        file.seek(SeekFrom::Start(self.offset))?;
        io::copy(&mut BufReader::with_capacity(1 << 20, file.take(self.length)), &mut io::sink()).map(drop)
    }
}

/// What is done with each range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    Count,
    Read,
}

impl Prefetch<'_> {
    /// Counts or reads this worker's ranges of all paths to load, as `pass` says, and adds them to `progress`. Fails if
    /// the engine's mount has died meanwhile.
    pub(crate) async fn run(
        &self,
        pass: Pass,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<(), TransferError> {
        let mut paths: Vec<&Path> = self.paths.iter().map(|path| Path::new(path.as_str())).collect();
        paths.sort();
        // Drop paths that lie inside another path, so that no file is visited twice.
        paths.dedup_by(|inner, outer| inner.starts_with(outer));
        if paths.is_empty() {
            paths.push(Path::new(""));
        }
        for path in paths {
            let visited = self.visit_tree(path, pass, progress).await;
            check_mounted(self.serving).await.and(visited)?;
        }
        Ok(())
    }

    /// Counts or reads one range, and adds it to the progress. A file is counted with its first range.
    async fn visit(
        &self,
        range: Range,
        pass: Pass,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<(), TransferError> {
        let path = range.file.clone();
        let is_first_range = range.offset == 0;
        let length = range.length;
        if pass == Pass::Read {
            let read = fluvial_runtime::spawn_blocking(move || range.read()).await.map_err(io::Error::from).flatten();
            // The dataset can change during the load, so a file that has been deleted is no error.
            if let Err(error) = read
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(self.failed(&path, error));
            }
        }
        progress.send_modify(|progress| {
            let (files, bytes) = match pass {
                Pass::Count => (&mut progress.files_total, &mut progress.bytes_total),
                Pass::Read => (&mut progress.files_done, &mut progress.bytes_done),
            };
            *files += u64::from(is_first_range);
            *bytes += length;
        });
        Ok(())
    }

    fn failed(&self, path: &Path, error: io::Error) -> TransferError {
        let path = path.strip_prefix(&self.serving.directory).unwrap_or(path);
        TransferError::io("load", "the dataset's engine", &path.to_string_lossy(), error)
    }

    /// Lists a file or directory of the mount, and concurrently counts or reads this worker's ranges in it.
    async fn visit_tree(
        &self,
        path: &Path,
        pass: Pass,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<(), TransferError> {
        // Find out whether the path is a file. A path that leads out of the mount counts as missing.
        let root = self.serving.directory.join(path);
        let mount = self.serving.directory.clone();
        let target = root.clone();
        let inspect =
            move || if is_below(&target, &mount) { target.metadata() } else { Err(io::ErrorKind::NotFound.into()) };
        let metadata = fluvial_runtime::spawn_blocking(inspect).await.map_err(io::Error::from).flatten();
        let is_file = metadata.map_err(|error| self.failed(&root, error))?.is_file();

        // Split each listed file into ranges, and visit those while the listing continues.
        let (sender, entries) = mpsc::channel(LISTING_QUEUE);
        let ranges = ReceiverStream::new(entries).flat_map(|found: Found| {
            let file = if is_file { root.clone() } else { root.join(found.path.as_str()) };
            futures::stream::iter(self.ranges(&found, &file))
        });
        let tree = LocalBackend::new(root.clone()).skipping(true);
        let visits = ranges.map(Ok).try_for_each_concurrent(STREAMS, |range| self.visit(range, pass, progress)).boxed();
        tokio::try_join!(tree.list(Detail::Tags, sender), visits)?;
        Ok(())
    }

    /// Splits a file into ranges of `RANGE_BYTES`, which the workers take in turn, and returns this worker's. An empty
    /// file has one empty range; any other kind of entry has none.
    fn ranges(&self, found: &Found, file: &Path) -> Vec<Range> {
        let Entry::File(entry) = &found.entry else { return Vec::new() };
        // The path's hash picks the worker of the first range, so that small files are spread over all workers.
        let hash = *BlockHash::of(found.path.as_str().as_bytes()).as_bytes();
        let rotation = u64::from(u16::from_le_bytes([hash[0], hash[1]]));
        let own_indexes =
            (0..entry.size.div_ceil(RANGE_BYTES).max(1)).filter(|index| (rotation + index) % self.shares == self.share);
        let range = |offset: u64| Range { file: file.to_owned(), offset, length: RANGE_BYTES.min(entry.size - offset) };
        own_indexes.map(|index| range(index * RANGE_BYTES)).collect()
    }
}
