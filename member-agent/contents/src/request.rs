//! The version that is to be described or digested.

use std::path::Path;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, File};
use fluvial_transfer::records::blocks::BlockStore;

use crate::cache::Cache;
use crate::error::Error;

/// A version whose files are to be read.
pub struct Request<'a> {
    /// The root hash of the version's manifest, whose blocks must be in `blocks`.
    pub root: Root,
    pub blocks: &'a BlockStore,
    /// The file in which the results for the dataset are kept.
    pub cache: &'a Path,
    /// A validity key for the cache: cached results are reused only while it stays the same. The caller changes it when
    /// a file may have changed although its size and time have not.
    pub basis: &'a str,
}

impl Request<'_> {
    /// Runs `work` with the cache. A cache that turns out to be damaged is removed, so that the next attempt succeeds.
    pub(crate) fn with_cache<T>(&self, work: impl FnOnce(&Cache) -> Result<T, Error>) -> Result<T, Error> {
        let outcome = work(&Cache::open(self.cache, self.basis)?);
        if let Err(Error::Cache(error)) = &outcome {
            Cache::remove_if_damaged(self.cache, error);
        }
        outcome
    }

    /// The version's regular files, in the order of their paths.
    pub(crate) fn files(&self) -> impl Iterator<Item = Result<(RelativePath, File), Error>> {
        walk(self.root, self.blocks.getter()).filter_map(|entry| match entry {
            Ok((path, Entry::File(file))) => Some(Ok((path, file))),
            Ok(_) => None,
            Err(error) => Some(Err(error.into())),
        })
    }
}
