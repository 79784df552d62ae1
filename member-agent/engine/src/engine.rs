//! The cache engine interface.
//!
//! [`Engine::prepare`] selects the version to cache and is called on every change. [`Engine::load`] fetches missing
//! files, [`Engine::open`] opens one, and [`Engine::evict`] removes the dataset. All calls are idempotent and
//! cancel-safe: after a future is dropped, the same call resumes.

use std::any::Any;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::cache::{CacheOpens, CacheReport, DatasetKey, NodeUsage};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::ReadError;
use fluvial_macros::dyn_async;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::sync::watch;

use crate::cached_file::CachedFile;

/// A request to cache one version of a dataset, with the sources to read it from.
#[derive(Debug, Clone)]
pub struct CacheRequest {
    /// The dataset. The engine identifies it by its uid.
    pub dataset: DatasetKey,
    /// The version. Its manifest blocks must be available locally.
    pub root: Root,
    /// The root hashes of other manifests of the same version. Files can be opened by these hashes too.
    pub aliases: Vec<Root>,
    /// The sources from which the files are read.
    pub sources: Vec<OpenMount>,
    /// Whether files at the sources may change even though the version has digests. The digests do not protect readers
    /// then, because a digest is checked only once the whole file has been fetched.
    pub sources_may_change: bool,
    /// Whether the sources are a copy. No range of a copy is served before it has been checked.
    pub reads_copy: bool,
    /// Whether reading the sources costs money, so that less is fetched ahead of readers.
    pub is_priced: bool,
    /// Where files with digests are read if `sources` fail or do not answer, in order of preference.
    pub fallbacks: Vec<Fallback>,
    /// The files and directories to cache. If empty, the whole version is cached.
    pub paths: Vec<RelativePath>,
    /// Whether the dataset must never be evicted.
    pub pinned: bool,
    /// If set, [`Engine::load`] fetches nothing. Files are fetched when they are read, and evicted when space is
    /// needed.
    pub on_demand: bool,
}

/// Another place from which a version can be read if its sources fail.
#[derive(Debug, Clone)]
pub struct Fallback {
    /// The sources from which the files are read.
    pub sources: Vec<OpenMount>,
    /// Whether files at these sources may change; see [`CacheRequest::sources_may_change`].
    pub may_change: bool,
    /// Whether these sources are a copy; see [`CacheRequest::reads_copy`].
    pub is_copy: bool,
}

/// Which files of a prepared version to prefetch.
#[derive(Debug, Clone)]
pub struct PrefetchRequest {
    /// The dataset, by uid.
    pub uid: String,
    /// The root hash of the version.
    pub root: Root,
    /// The files and directories to prefetch. If empty, the whole version is prefetched.
    pub paths: Vec<RelativePath>,
    /// Whether to load the files into the kernel's page cache too.
    pub page_cache: bool,
    /// An optional limit on the total bytes to prefetch. Files beyond it are reported as having no space.
    pub most_bytes: Option<u64>,
}

/// The progress or result of a prefetch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrefetchProgress {
    /// The number of requested files that are cached.
    pub files_done: u64,
    /// The number of requested files.
    pub files_total: u64,
    /// Bytes that are cached, including partial files.
    pub bytes_done: u64,
    /// The total size of the requested files.
    pub bytes_total: u64,
    /// The number of all requested files, if the figures above count only this node's share. Otherwise zero.
    pub whole_files: u64,
    /// Their total size, likewise.
    pub whole_bytes: u64,
    /// The cached bytes that were also loaded into the kernel's page cache.
    pub page_cache_bytes: u64,
    /// Bytes that did not fit in the page cache.
    pub page_cache_left_out: u64,
    /// The page cache budget, in bytes.
    pub page_cache_budget: u64,
    /// A message about files that did not fit in the tiers.
    pub without_space: Option<String>,
}

/// A file open for reading. It is not evicted while this value lives.
pub struct OpenFile {
    /// The size of the whole file in bytes.
    pub size: u64,
    /// How the file's contents are read.
    pub contents: Contents,
    /// A reader that checks the data against the file's checksums. `None` unless the file is fully cached.
    pub checked: Option<Arc<dyn CheckedFile>>,
    /// Protects the file from eviction until dropped.
    pub lease: Option<Arc<dyn Any + Send + Sync>>,
}

/// Where the contents of an open file are.
#[derive(Clone)]
pub enum Contents {
    /// A complete, verified local file.
    Complete(Arc<File>),
    /// A sparse local file; ranges are holes until they are requested.
    Filling(Arc<File>, Arc<dyn Filling>),
    /// Not cached, for lack of space. Reads go to the other nodes or to the source.
    Uncached(Arc<dyn UncachedFile>),
}

/// A partially cached file that is fetched on demand.
#[dyn_async]
pub trait Filling: Send + Sync {
    /// Waits until `length` bytes from `offset` are in the file, which says nothing about the bytes around them.
    /// Concurrent requests share one fetch. Cancel-safe.
    ///
    /// # Errors
    /// If the fetch fails, or the finished file does not match the version. After [`EngineError::TierFailed`] this
    /// handle is unusable, and the reader must reopen the file.
    async fn fill(&self, offset: u64, length: u64) -> Result<(), EngineError>;

    /// Like [`Filling::fill`], for a caller that cannot know what is read next. May also fetch what follows the range.
    async fn fill_and_read_ahead(&self, offset: u64, length: u64) -> Result<(), EngineError>;

    /// Like [`Filling::fill`], for a caller that reads the whole file and checks its digest. The range is checked only
    /// if that does not take the rest of the file.
    async fn fill_for_download(&self, offset: u64, length: u64) -> Result<(), EngineError>;

    /// Says that a caller that reads the whole file in order has got this range. May start to fetch what follows.
    fn passed(&self, offset: u64, length: u64);

    /// Says that the file was opened to serve this range. May fetch what follows, if earlier requests led up to it.
    fn opened_for(&self, range: Range<u64>);

    /// Whether the whole file is cached and verified.
    fn is_complete(&self) -> bool;

    /// Lets the engine downcast to its own type.
    fn as_any(&self) -> &dyn Any;
}

/// A complete file whose reads are compared with its checksums.
pub trait CheckedFile: Send + Sync {
    /// Reads `length` bytes from `offset`, or fewer at the end of the file. Blocking.
    ///
    /// # Errors
    /// If the file is damaged. It is then removed from the cache.
    fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError>;
}

/// How many damaged files have been removed since startup, by the uid of their dataset.
pub type DamageCounts = HashMap<String, u64>;

/// A file that is read from the other nodes or from its source.
#[dyn_async]
pub trait UncachedFile: Send + Sync {
    /// Reads `length` bytes from `offset`, or fewer at the end of the file.
    async fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError>;

    /// Reads bytes that lie in the file through the nodes that own them, without readahead. `None` if that fails, or if
    /// there are no other nodes.
    async fn read_from_cluster(&self, offset: u64, length: u64) -> Option<Bytes>;
}

/// How a load ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loaded {
    /// All requested files are cached.
    Complete,
    /// Some files do not fit; the message explains why.
    Partial(String),
}

/// An engine error.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The version's tree cannot be read; a block may have to be fetched first.
    #[error("prepare {dataset}: read manifest of version {root}")]
    Manifest {
        /// The dataset that the call was for.
        dataset: String,
        /// The root hash of the version.
        root: Root,
        /// The cause.
        source: Box<ReadError>,
    },
    /// A source cannot be read.
    #[error("load {dataset}: read source")]
    Source {
        /// The dataset that the call was for.
        dataset: String,
        /// The cause.
        source: Box<TransferError>,
    },
    /// None of the dataset's sources covers a path of the version.
    #[error("load {dataset}: {path:?} is not under any source path that this cluster reaches")]
    NoSource {
        /// The dataset that the call was for.
        dataset: String,
        /// The file's path in the dataset.
        path: String,
    },
    /// A file's contents are not those of the version.
    #[error("load {dataset}: the contents of {path:?} do not match the digest recorded in the version")]
    DigestMismatch {
        /// The dataset that the call was for.
        dataset: String,
        /// The file's path in the dataset.
        path: String,
    },
    /// The file at the source no longer matches the version.
    #[error("load {dataset}: file {path:?} no longer matches the version: {why}")]
    SourceDiffers {
        /// The dataset that the call was for.
        dataset: String,
        /// The file's path in the dataset.
        path: String,
        /// How the file differs from the version.
        why: &'static str,
    },
    /// The cache now holds another version of the dataset.
    #[error("open {path:?}: version {root} was replaced")]
    Superseded {
        /// The version asked for.
        root: Root,
        /// The file's path in the dataset.
        path: String,
    },
    /// There is no such file in the version.
    #[error("open {path:?}: there is no such file in version {root}")]
    NotFound {
        /// The root hash of the version.
        root: Root,
        /// The file's path in the dataset.
        path: String,
    },
    /// The dataset was not prepared.
    #[error("use {dataset}: it was not prepared")]
    NotPrepared {
        /// The dataset that the call was for.
        dataset: String,
    },
    /// A file of the cache cannot be written, read or removed.
    #[error("{op} {file}")]
    Io {
        /// The operation that failed.
        op: &'static str,
        /// The path of the file in the cache.
        file: String,
        /// The cause.
        source: io::Error,
    },
    /// A tier's file system is full, read-only or broken, and the tier is skipped for a while. Or a partial file
    /// finds no more room in its tier. Reads then use another tier or the source.
    #[error("{op}: the cache in {tier} cannot be written ({why})")]
    TierFailed {
        /// The operation that failed.
        op: &'static str,
        /// The tier's directory.
        tier: String,
        /// The file system's error.
        why: String,
    },
    /// The index cannot be used.
    #[error("{op}: cache index")]
    Index {
        /// The operation that failed.
        op: &'static str,
        /// The cause.
        source: rusqlite::Error,
    },
    /// The engine or the whole program is shutting down.
    #[error("{op}: the engine is stopped")]
    Stopped {
        /// The operation that failed.
        op: &'static str,
    },
}

impl EngineError {
    /// Whether a retry may succeed without intervention.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Source { source, .. } => source.is_transient(),
            Self::Stopped { .. } | Self::TierFailed { .. } => true,
            Self::Manifest { .. }
            | Self::NoSource { .. }
            | Self::DigestMismatch { .. }
            | Self::SourceDiffers { .. }
            | Self::NotPrepared { .. }
            | Self::Superseded { .. }
            | Self::NotFound { .. }
            | Self::Io { .. }
            | Self::Index { .. } => false,
        }
    }

    /// Whether the error means that the sources could not supply a file with the contents that its version records.
    pub fn is_unreadable_source(&self) -> bool {
        matches!(
            self,
            Self::Source { .. } | Self::NoSource { .. } | Self::DigestMismatch { .. } | Self::SourceDiffers { .. }
        )
    }

    /// Whether the cause is a full disk.
    pub(crate) fn is_full(&self) -> bool {
        match self {
            // `SQLITE_IOERR_SHMSIZE` means there is no space for the shared-memory WAL index.
            Self::Index { source, .. } => source.sqlite_error().is_some_and(|error| {
                error.code == rusqlite::ErrorCode::DiskFull
                    || error.extended_code == rusqlite::ffi::SQLITE_IOERR_SHMSIZE
            }),
            Self::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            _ => false,
        }
    }
}

/// A cache of dataset versions. The `contract` suite specifies each method's behaviour.
#[dyn_async]
pub trait Engine: Send + Sync + 'static {
    /// The engine's name in reports.
    fn name(&self) -> &'static str;

    /// Makes `request` the dataset's desired state, keeping files shared with the previous version and dropping the
    /// rest. Durable on return. Does not read the source.
    async fn prepare(&self, request: &CacheRequest) -> Result<(), EngineError> {
        self.prepare_versions(request, &[], &[]).await
    }

    /// Like [`Engine::prepare`], but also holds the versions `others` of the same dataset. The versions share their
    /// identical files. A second request for the same root only adds aliases and fallback sources. Versions that are
    /// already prepared and listed in `mounted` are kept too.
    async fn prepare_versions(
        &self,
        request: &CacheRequest,
        others: &[CacheRequest],
        mounted: &[Root],
    ) -> Result<(), EngineError>;

    /// Fetches the missing files of a prepared dataset. A permanent error for one file is returned after the others are
    /// fetched; a transient error ends the call. Of files that do not fit this node, only its share is fetched.
    ///
    /// # Errors
    /// The first error; [`EngineError::is_transient`] says whether to retry.
    async fn load(&self, request: &CacheRequest) -> Result<Loaded, EngineError>;

    /// Fetches files of a prepared version in advance, even for an on-demand cache, and reports progress.
    ///
    /// They are protected from eviction while this runs, and then treated like opened files. Calling it again resumes.
    /// Of files that do not fit this node, only its share is fetched.
    ///
    /// # Errors
    /// [`EngineError::Superseded`] if another version is prepared, [`EngineError::NotPrepared`], and as
    /// [`Engine::load`].
    async fn prefetch(
        &self,
        request: &PrefetchRequest,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<PrefetchProgress, EngineError>;

    /// Opens a file of version `root` of a prepared dataset. Uncached contents are fetched on demand.
    ///
    /// # Errors
    /// [`EngineError::Superseded`] if another version is prepared, [`EngineError::NotFound`], and as [`Engine::load`].
    async fn open(&self, uid: &str, root: Root, path: &RelativePath) -> Result<OpenFile, EngineError>;

    /// Like [`Engine::open`], for a reader that goes on with a file. It counts as neither a hit nor a miss.
    async fn reopen(&self, uid: &str, root: Root, path: &RelativePath) -> Result<OpenFile, EngineError>;

    /// Opens a file of the prepared version if it is fully cached. Fetches nothing.
    async fn open_complete(&self, uid: &str, root: Root, path: &RelativePath) -> Result<Option<OpenFile>, EngineError>;

    /// Writes the location table of the prepared version to an unnamed file, and marks the files in it as just opened.
    ///
    /// Each fully cached file has a record `\0\0PATH\0SIZE\0LOCATION`, in byte order of the paths. The location is an
    /// absolute path whose contents never change, but eviction removes the file.
    ///
    /// # Errors
    /// [`EngineError::Superseded`], [`EngineError::NotPrepared`], or if the table cannot be written.
    async fn locations(&self, uid: &str, root: Root) -> Result<File, EngineError>;

    /// Returns the location of each of these files that is fully cached. If `opened` is true, also records that the
    /// files were just opened.
    ///
    /// # Errors
    /// [`EngineError::Superseded`], [`EngineError::NotPrepared`], or if the engine cannot read its state.
    async fn locate(
        &self,
        uid: &str,
        root: Root,
        paths: Vec<RelativePath>,
        opened: bool,
    ) -> Result<Vec<Option<CachedFile>>, EngineError>;

    /// Fetches in the background, in their order, the files that a reader has named as its next ones. They take only
    /// the room that its reads would take. Returns false, and fetches none, if too many named files are waiting.
    fn prefetch_named(&self, uid: &str, root: Root, paths: Vec<RelativePath>) -> bool;

    /// Reads all cached files of a dataset, and removes those that are damaged. The result is part of the dataset's
    /// [status](Engine::status) from then on. Does nothing if the last verification was for the same `request`.
    ///
    /// # Errors
    /// If the engine cannot use its state.
    async fn verify(&self, uid: &str, request: &str) -> Result<(), EngineError>;

    /// Returns a receiver that changes whenever a damaged file has been removed, so that the caller can refetch it with
    /// [`Engine::load`].
    fn damage(&self) -> watch::Receiver<DamageCounts>;

    /// Opens a file of a dataset's main version if it provably has the same contents as the bucket object with this
    /// `size` and `tag`. Otherwise returns `None`. An uncached file is fetched on demand.
    async fn open_object(
        &self,
        uid: &str,
        path: &RelativePath,
        size: u64,
        tag: &str,
    ) -> Result<Option<OpenFile>, EngineError>;

    /// A dataset's cache status; `None` if it is not prepared. The phase is `Ready`, `Partial`, `Filling` or
    /// `OnDemand`. Reporting failures is up to the caller of [`Engine::load`].
    ///
    /// # Errors
    /// If the engine cannot read its state.
    async fn status(&self, uid: &str) -> Result<Option<CacheReport>, EngineError>;

    /// The `opens` of a dataset's status, without the cost of counting its files. Empty if they are not measured.
    fn opens(&self, _uid: &str) -> CacheOpens {
        CacheOpens::default()
    }

    /// Capacity and usage across all datasets.
    ///
    /// # Errors
    /// If the engine cannot read its state.
    async fn usage(&self) -> Result<Vec<NodeUsage>, EngineError>;

    /// Evicts a dataset's on-demand files, least recently opened first, until it uses at most `most_bytes`. Keeps files
    /// that are open or shared with another dataset. An unknown dataset is not an error.
    async fn trim(&self, uid: &str, most_bytes: u64) -> Result<(), EngineError>;

    /// Removes a dataset and the files that no other dataset uses. An unknown dataset is not an error.
    async fn evict(&self, uid: &str) -> Result<(), EngineError>;

    /// Cancels running calls and refuses new loads. Cached data is kept.
    async fn stop(&self);
}
