//! The buckets in which the agent looks up and reads a dataset's files while its first scan runs.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry};
use fluvial_engine::engine::EngineError;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::objects::lookup::Lookup;
use fluvial_stores::backend::{Found, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::sync::Semaphore;

use crate::files::{EarlyEntry, EarlyTop};

/// How many reads, of up to a MiB each, may be in memory at once.
const CONCURRENT_READS: usize = 32;

/// The opened sources of a dataset that has no version yet. Only clones are equal.
#[derive(Debug, Clone)]
pub struct EarlySources {
    /// The dataset's name, for messages.
    dataset: String,
    sources: Arc<[OpenMount]>,
    pub(super) top: EarlyTop,
    pub(super) reads: Arc<Semaphore>,
}

impl PartialEq for EarlySources {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.sources, &other.sources)
    }
}

impl Eq for EarlySources {}

/// A source's entry as the mount process gets it.
pub(super) fn early_entry(Found { entry, tag, .. }: Found) -> EarlyEntry {
    match entry {
        Entry::File(file) => EarlyEntry::File { file, tag: tag.0 },
        Entry::Directory { mode } => EarlyEntry::Directory { mode },
        Entry::Symlink { target } => EarlyEntry::Symlink { target },
    }
}

impl EarlySources {
    pub fn new(dataset: String, sources: Vec<OpenMount>, top: EarlyTop) -> Self {
        Self { dataset, sources: sources.into(), top, reads: Arc::new(Semaphore::new(CONCURRENT_READS)) }
    }

    fn failed(&self, error: TransferError) -> EngineError {
        EngineError::Source { dataset: self.dataset.clone(), source: Box::new(error) }
    }

    /// The innermost source that covers a path.
    fn source_of(&self, path: &RelativePath) -> Option<&OpenMount> {
        let covering = self.sources.iter().filter(|source| path.strip_prefix(&source.path).is_some());
        covering.max_by_key(|source| source.path.depth())
    }

    /// Finds what the scan will find at a path.
    pub(super) async fn look_up(&self, path: &RelativePath) -> Result<Lookup, EngineError> {
        let source = self.source_of(path);
        // The path of a source, and each above it, is a directory.
        if self.sources.iter().any(|source| source.path.strip_prefix(path).is_some()) {
            let mode = match source {
                Some(source) => source.backend.directory_mode(&source.below(path)).await,
                None => Ok(None),
            };
            let entry = Entry::Directory { mode: mode.map_err(|error| self.failed(error))?.unwrap_or(DIRECTORY_MODE) };
            return Ok(Lookup::Found(Found { path: path.clone(), entry, tag: Tag(String::new()) }));
        }
        let Some(source) = source else { return Ok(Lookup::Absent) };
        let Some(objects) = Objects::behind(&*source.backend) else { return Ok(Lookup::Unknown) };
        Box::pin(objects.look_up(&source.below(path))).await.map_err(|error| self.failed(error))
    }

    /// Reads a range of the version `tag` of a file. Fails if the source has another version.
    pub(super) async fn read(
        &self,
        path: &RelativePath,
        tag: &Tag,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, EngineError> {
        let Some(source) = self.source_of(path) else {
            return Err(EngineError::NoSource { dataset: self.dataset.clone(), path: path.to_string() });
        };
        source.backend.read(&source.below(path), Some(tag), offset, length).await.map_err(|error| match error {
            // That version is gone, so a retry cannot help.
            TransferError::Changed { .. } => EngineError::SourceDiffers {
                dataset: self.dataset.clone(),
                path: path.to_string(),
                why: "it was replaced or written to",
            },
            error => self.failed(error),
        })
    }
}
