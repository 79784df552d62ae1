//! Reads files of a version from its sources, and refuses those that have changed since the scan.

use std::ops::Range;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_engine::nodecache::PART_BYTES;
use fluvial_model::routing::reads::DatasetVersion;
use fluvial_stores::backend::objects::lookup::was_uploaded_at;
use fluvial_stores::backend::{Found, Reader, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::ranges::RangeChecker;
use fluvial_transfer::ranges::served::ServedFile;
use quick_cache::sync::Cache;

use super::error::ReadError;

/// How many recently read files have their metadata at the source cached.
const KNOWN_FILES: usize = 256;

/// The open sources of a dataset.
pub(super) struct Sources {
    mounts: Vec<OpenMount>,
    /// The metadata and version tags of recently read files, which save one request for each range. Reads are
    /// conditional on the tag, so an outdated entry is noticed.
    known: Cache<RelativePath, (Entry, Tag)>,
    checker: RangeChecker,
}

/// Converts an error of a source. A file that is missing there counts as changed, because the version lists it.
fn failed(path: &RelativePath, error: TransferError) -> ReadError {
    match error {
        TransferError::NotFound { .. } | TransferError::Changed { .. } => ReadError::changed(path),
        error => error.into(),
    }
}

/// Whether what a source has at `path` is the `file` of a version, which may have recorded an object's upload time.
async fn is_recorded(
    version: &DatasetVersion,
    file: &File,
    backend: &dyn Reader,
    path: &RelativePath,
    entry: &Entry,
    tag: &Tag,
) -> Result<bool, TransferError> {
    let Entry::File(actual) = entry else { return Ok(false) };
    if version.matches(file, actual) {
        return Ok(true);
    }
    let differs_only_in_time = version.matches(file, &File { mtime_ns: file.mtime_ns, ..*actual });
    Ok(differs_only_in_time && Box::pin(was_uploaded_at(backend, path, tag, file.mtime_ns)).await?)
}

impl Sources {
    pub(super) fn new(mounts: Vec<OpenMount>, checker: RangeChecker) -> Self {
        Self { mounts, known: Cache::new(KNOWN_FILES), checker }
    }

    /// The innermost source that contains a path, and the path relative to that source.
    pub(super) fn locate(&self, path: &RelativePath) -> Result<(&dyn Reader, RelativePath), ReadError> {
        let above = self.mounts.iter().filter_map(|mount| Some((mount, path.strip_prefix(&mount.path)?)));
        let deepest = above.max_by_key(|(mount, _)| mount.path.depth());
        let (mount, below) =
            deepest.ok_or_else(|| ReadError::NotFound(format!("no source has {:?}", path.as_str())))?;
        Ok((mount.backend.as_ref(), below))
    }

    /// Reads a range of a file from its source. Fails if the file there no longer matches what the version records,
    /// or if it has no digest and another object has been served for it.
    pub(super) async fn read(
        &self,
        version: &DatasetVersion,
        path: &RelativePath,
        file: &File,
        range: Range<u64>,
    ) -> Result<Bytes, ReadError> {
        let (backend, source_path) = self.locate(path)?;
        // Compare modification times in the form in which this backend stores them.
        let file = &File { mtime_ns: backend.capabilities().stored_time(file.mtime_ns), ..*file };
        let length = range.end - range.start;
        // Only a source's times are checked. A copy's objects are replaced by syncs, and no rescan looks at them.
        let is_tied_by_tag = file.digest.is_none() && version.check_mtime;
        let admit = |tag: &Tag, data: Bytes| {
            let served =
                ServedFile { uid: &version.dataset.uid, root: version.root, path: path.as_str(), size: file.size };
            let is_admitted = !is_tied_by_tag || self.checker.served_tags().admits(served, backend, tag);
            if is_admitted { Ok(data) } else { Err(ReadError::changed(path)) }
        };
        let source_path = &source_path;
        let is_same = |entry: Entry, tag: Tag| async move {
            is_recorded(version, file, backend, source_path, &entry, &tag).await.map_err(|error| failed(path, error))
        };
        // A small, whole file is fetched together with its metadata.
        if length == file.size && length <= PART_BYTES {
            let fetched = backend.fetch(source_path, length).await;
            let (Found { entry, tag, .. }, data) = fetched.map_err(|error| failed(path, error))?;
            return if is_same(entry, tag.clone()).await? { admit(&tag, data) } else { Err(ReadError::changed(path)) };
        }
        // The answer to the first range tells the object's metadata too, which saves a lookup.
        if self.known.get(path).is_none() && backend.as_bucket().is_some_and(|bucket| bucket.describes_reads()) {
            let fetched = backend.fetch_range(source_path, range.start, length).await;
            let (Found { entry, tag, .. }, mut download) = fetched.map_err(|error| failed(path, error))?;
            if !is_same(entry.clone(), tag.clone()).await? {
                return Err(ReadError::changed(path));
            }
            self.known.insert(path.clone(), (entry, tag.clone()));
            if let Some(data) = download.next(length as usize).await {
                return admit(&tag, data);
            }
        }
        // The remembered tag may be out of date, so try a second time with a fresh one.
        for _ in 0..2 {
            let stat = async { backend.stat(source_path).await.map(|Found { entry, tag, .. }| (entry, tag)) };
            let (entry, tag) = self.known.get_or_insert_async(path, stat).await.map_err(|error| failed(path, error))?;
            if is_same(entry, tag.clone()).await? {
                match backend.read_resuming(source_path, Some(&tag), range.start, length).await {
                    Err(TransferError::Changed { .. }) => {}
                    read => return admit(&tag, read.map_err(|error| failed(path, error))?),
                }
            }
            self.known.remove(path);
        }
        Err(ReadError::changed(path))
    }

    /// Opens the file itself if its source is a directory of this machine.
    pub(super) async fn open_local(
        &self,
        version: &DatasetVersion,
        path: &RelativePath,
        file: &File,
    ) -> Result<Option<std::fs::File>, ReadError> {
        let (backend, below) = self.locate(path)?;
        let Some((opened, found)) = backend.open_local(&below).await.map_err(|error| failed(path, error))? else {
            return Ok(None);
        };
        if version.matches(file, &found) { Ok(Some(opened)) } else { Err(ReadError::changed(path)) }
    }
}
