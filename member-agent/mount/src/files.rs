//! The interface between the file system and the provider of file contents.

use std::any::Any;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::owner::Owner;
use fluvial_engine::CachedFile;
use fluvial_macros::dyn_async;
use serde::{Deserialize, Serialize};

/// How long a call waits for an unavailable source before it fails.
pub const SOURCE_TIMEOUT: Duration = Duration::from_secs(300);

/// Where the contents of files come from.
#[dyn_async]
pub trait Files: Send + Sync + 'static {
    /// Opens a version's file of `size` bytes.
    ///
    /// # Errors
    /// Errors are passed on to the reading program.
    async fn open(&self, root: Root, path: &RelativePath, size: u64) -> io::Result<Opened>;

    /// Protects a fully cached file from eviction until the returned guard is dropped. This is for files that were not
    /// opened with `open`. Does not wait.
    fn keep(&self, root: Root, path: RelativePath) -> Box<dyn Any + Send + Sync>;

    /// Finds where the cache keeps files, like [`fluvial_engine::engine::Engine::locate`]. Returns an empty list if the
    /// provider cannot answer now.
    async fn locate(&self, root: Root, paths: Vec<RelativePath>, opened: bool) -> Vec<Option<CachedFile>>;

    /// Whether the provider is connected. While it is not, opens and uncached reads wait for it.
    fn is_connected(&self) -> bool;
}

/// The agent's cache, as a writable mount of a bucket uses it.
#[dyn_async]
pub trait ObjectCache: Send + Sync + 'static {
    /// Opens the file at a path of the dataset, if the cache can prove that it has the object with this size and tag.
    async fn open(&self, path: RelativePath, size: u64, tag: &str) -> Option<Arc<dyn ReadAt>>;
}

/// The sources of a dataset whose first scan is still running.
#[dyn_async]
pub trait EarlyFiles: Send + Sync + 'static {
    /// Looks a path up. Returns `None` if only the first version can tell.
    ///
    /// # Errors
    /// `ENOENT` if there is no such path. Errors are passed on to the program.
    async fn look_up(&self, path: &RelativePath) -> io::Result<Option<EarlyEntry>>;

    /// Waits until the mount has its first version.
    ///
    /// # Errors
    /// If the scan fails or takes too long.
    async fn until_listed(&self) -> io::Result<()>;

    /// Opens the version `tag` of an object of `size` bytes, for uncached reads.
    fn open(&self, path: RelativePath, size: u64, tag: String) -> Arc<dyn ReadAt>;
}

/// An entry at the sources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EarlyEntry {
    File {
        file: fluvial_base::manifest::File,
        /// The object's version at the source.
        tag: String,
    },
    Directory {
        mode: u32,
    },
    Symlink {
        target: String,
    },
}

/// How a mount looks before its first version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyTop {
    /// The mode of the top directory, or `None` for the default.
    pub mode: Option<u32>,
    /// The owner of the entries, or `None` if the mount's user owns them.
    pub owner: Option<Owner>,
}

/// An open file of a version. Dropping this value closes the file.
pub struct Opened {
    /// The file's contents.
    pub contents: Contents,
    /// A guard that keeps the file open at the provider.
    pub lease: Option<Box<dyn Any + Send + Sync>>,
}

/// Contents of an open file.
#[derive(Clone)]
pub enum Contents {
    /// The whole contents are in this cache file, and have been verified.
    Complete(Arc<File>),
    /// The contents are fetched as they are read.
    Partial(Arc<dyn ReadAt>),
}

/// Reads of a file that may have to be fetched.
#[dyn_async]
pub trait ReadAt: Send + Sync {
    /// Reads `length` bytes from `offset`; fewer only at end of file.
    ///
    /// # Errors
    /// Errors are passed on to the reading program.
    async fn read_at(&self, offset: u64, length: u32) -> io::Result<Bytes>;
}

/// Reads `length` bytes of a cache file at `offset`, or fewer at the end of the file.
pub(crate) fn read_file(file: &File, offset: u64, length: u32) -> io::Result<Vec<u8>> {
    let mut data = vec![0; length as usize];
    let mut filled = 0;
    while filled < data.len() {
        match file.read_at(&mut data[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    data.truncate(filled);
    Ok(data)
}
