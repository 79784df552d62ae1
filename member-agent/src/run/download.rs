//! ⑥ The init container of a pod without privileges. It downloads one version of a dataset from the cluster's nodes
//! into a directory.
//!
//! The container joins as a reader, like a sidecar, but writes the files instead of mounting them. Invariant: a
//! download succeeds only if the directory has exactly the wanted entries of one version, and each file has the size
//! and, if known, the digest that this version records.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, lookup, walk};
use fluvial_base::manifest::{Entry, File};
use fluvial_engine::nodecache::RANGE_BYTES;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_model::protocol::desired::Work;
use fluvial_stores::backend::readonly::Source as _;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::peers::peer_cache::{NodesBackend, Sharing};
use crate::state::blocks;
use crate::state::stores::Stores;

/// How long the cluster's agent may take to assign the dataset.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a failed download waits for a newer version. A new version would explain the failure, and the download
/// starts again with it.
const NEW_VERSION_TIMEOUT: Duration = Duration::from_secs(10);
/// How many versions are tried, if each is replaced before its download is complete.
const MAX_VERSIONS: usize = 5;
/// How many files are downloaded at a time, and how many ranges of each file. All these ranges are held in memory.
const FILES: usize = 8;
const RANGES: usize = 2;

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the cluster's agent did not assign dataset {0} within {ASSIGNMENT_TIMEOUT:?}: check that its Dataset is Bound"
    )]
    NotAssigned(String),
    #[error("the dataset has no \"{0}\", which is the subPath of a volume mount")]
    NoSuchPath(RelativePath),
    #[error("get the dataset's list of files")]
    Blocks(#[from] blocks::Error),
    #[error("read the dataset's list of files")]
    Manifest(#[from] ReadError),
    #[error("download \"{0}\"")]
    Read(RelativePath, #[source] Box<TransferError>),
    #[error("\"{0}\" differs from the dataset's version: its source has changed, so scan the dataset again")]
    Differs(RelativePath),
    #[error("write \"{0}\"")]
    Write(RelativePath, #[source] io::Error),
}

/// What a download has put into its directory.
#[derive(Debug, Clone, Copy)]
pub struct Downloaded {
    pub root: Root,
    pub files: u64,
    pub bytes: u64,
    /// The number of files for which the version has no digest. The nodes have checked their sizes and modification
    /// times instead.
    pub without_digest: u64,
}

/// Downloads the dataset of a reader pod.
#[derive(Clone)]
pub struct Downloader {
    pub(super) dataset: DatasetKey,
    pub(super) stores: Stores,
    pub(super) sharing: Arc<Sharing>,
}

impl std::fmt::Debug for Downloader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Downloader").field("dataset", &self.dataset).finish_non_exhaustive()
    }
}

impl Downloader {
    /// Fills `folder` with the dataset's entries at or below `paths`, or with the whole dataset if `paths` is empty. If
    /// a download fails and a newer version appears, it starts again with that version.
    pub async fn download(&self, folder: &Path, paths: &[RelativePath]) -> Result<Downloaded, Error> {
        let assigned = self.version_other_than(None, ASSIGNMENT_TIMEOUT).await;
        let mut root = assigned.ok_or_else(|| Error::NotAssigned(self.dataset.name.clone()))?;
        for _ in 1..MAX_VERSIONS {
            match self.download_version(root, folder, paths).await {
                Err(error @ (Error::Read(..) | Error::Differs(_))) => {
                    root = self.version_other_than(Some(root), NEW_VERSION_TIMEOUT).await.ok_or(error)?;
                    tracing::warn!("the dataset has a new version, so the download begins again");
                }
                ended => return ended,
            }
        }
        self.download_version(root, folder, paths).await
    }

    /// Waits until the pod is assigned a version other than `known`. `None` on timeout.
    async fn version_other_than(&self, known: Option<Root>, timeout: Duration) -> Option<Root> {
        let assigned = || {
            let Work::Cache(work) = self.stores.ledger.assignment(&self.cache_id())?.work else { return None };
            // A name with a version reference selects that pinned version. Any other name selects the current version,
            // if it is cached.
            match split_reference(&self.dataset.name).1 {
                Some(reference) => work.version(reference)?.root.parse().ok(),
                None if work.only_pinned => None,
                None => work.root.parse().ok(),
            }
        };
        let mut changes = self.stores.ledger.changes();
        let wait = async {
            loop {
                if let Some(root) = assigned().filter(|root| Some(*root) != known) {
                    return Some(root);
                }
                changes.changed().await.ok()?;
            }
        };
        tokio::time::timeout(timeout, wait).await.ok()?
    }

    /// The id of the dataset's cache assignment, which does not include a version reference in the dataset's name.
    fn cache_id(&self) -> String {
        DatasetKey { name: split_reference(&self.dataset.name).0.to_owned(), ..self.dataset.clone() }.cache_id()
    }

    /// Empties `folder`, and then fills it with the entries of the version `root` that lie at or below `paths`.
    async fn download_version(&self, root: Root, folder: &Path, paths: &[RelativePath]) -> Result<Downloaded, Error> {
        let Stores { link, blocks, .. } = &self.stores;
        blocks::pull(link, blocks, root).await?;
        for path in paths {
            lookup(root, path, &blocks.getter())?.ok_or_else(|| Error::NoSuchPath(path.clone()))?;
        }
        clear(folder).map_err(|error| Error::Write(RelativePath::root(), error))?;
        let nodes = NodesBackend::new(self.sharing.clone(), blocks.clone(), &self.dataset, root);
        // An entry is wanted if it lies below a chosen path, or is a directory on the way to one.
        let is_wanted = |path: &RelativePath| {
            paths.is_empty()
                || paths.iter().any(|chosen_path| {
                    path.strip_prefix(chosen_path).is_some() || chosen_path.strip_prefix(path).is_some()
                })
        };
        // `create` makes directories and links immediately, and passes files on for download. The walk visits a
        // directory before its files, so it exists in time.
        let create = |entry: Result<(RelativePath, Entry), ReadError>| {
            let (path, entry) = entry?;
            if path.is_root() || !is_wanted(&path) {
                return Ok(None);
            }
            let local_path = folder.join(path.as_str());
            let creation = match entry {
                Entry::File(file) => return Ok(Some((path, file))),
                Entry::Directory { .. } => fs::create_dir(&local_path)
                    .and_then(|()| fs::set_permissions(&local_path, Permissions::from_mode(0o755))),
                Entry::Symlink { target } => std::os::unix::fs::symlink(target, local_path),
            };
            creation.map(|()| None).map_err(|error| Error::Write(path, error))
        };
        let files = walk(root, blocks.getter()).map(create).filter_map(Result::transpose);
        let downloads = stream::iter(files).map_ok(|(path, file)| download_file(&nodes, folder, path, file));
        let add_to_totals = async |totals: Downloaded, file: File| {
            let without_digest = totals.without_digest + u64::from(file.digest.is_none());
            Ok(Downloaded { root, files: totals.files + 1, bytes: totals.bytes + file.size, without_digest })
        };
        downloads
            .try_buffer_unordered(FILES)
            .try_fold(Downloaded { root, files: 0, bytes: 0, without_digest: 0 }, add_to_totals)
            .await
    }
}

/// Empties the directory of what an earlier attempt has left.
fn clear(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path())? } else { fs::remove_file(entry.path())? }
    }
    Ok(())
}

/// Downloads one file from the nodes into `folder`, checks its size and digest, and sets its mode and time.
async fn download_file(nodes: &NodesBackend, folder: &Path, path: RelativePath, file: File) -> Result<File, Error> {
    let write_error = |error| Error::Write(path.clone(), error);
    let mut output = fs::File::create_new(folder.join(path.as_str())).map_err(write_error)?;
    let offsets = (0..file.size.div_ceil(RANGE_BYTES)).map(|number| number * RANGE_BYTES);
    let mut ranges = stream::iter(offsets).map(|offset| nodes.read(&path, None, offset, RANGE_BYTES)).buffered(RANGES);
    let mut hasher = blake3::Hasher::new();
    let mut downloaded_bytes = 0;
    while let Some(data) = ranges.try_next().await.map_err(|error| Error::Read(path.clone(), Box::new(error)))? {
        downloaded_bytes += data.len() as u64;
        hasher.update(&data);
        output.write_all(&data).map_err(write_error)?;
    }
    if downloaded_bytes != file.size
        || file.digest.is_some_and(|digest| digest != Digest::from_bytes(hasher.finalize().into()))
    {
        return Err(Error::Differs(path.clone()));
    }
    // Make the file readable by everyone, because the pod's other containers may run as other users.
    let mode = if file.mode & 0o100 == 0 { 0o644 } else { 0o755 };
    let modified = SystemTime::UNIX_EPOCH + Duration::from_nanos(file.mtime_ns.try_into().unwrap_or_default());
    output
        .set_permissions(Permissions::from_mode(mode))
        .and_then(|()| output.set_modified(modified))
        .map_err(write_error)?;
    Ok(file)
}

#[cfg(test)]
mod tests;
