//! Stores one state of a staged file as an object.

use std::io;
use std::sync::Arc;

use fluvial_base::manifest::File as FileEntry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::{Attributes, StorageBackend, Tag};

use super::multipart::{Multipart, is_lost};
use super::parts::{Layout, MIN_PART_BYTES};
use super::snapshot::Snapshot;
use crate::write::bucket::Bucket;

/// How a file's data gets into its new object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// The store copies the base object, with the file's mode and time.
    Copy,
    /// The staged chunks are sent, together with the missing ones from the base object.
    Send,
}

pub(super) struct Upload<'a> {
    pub bucket: &'a Arc<Bucket>,
    pub source: Snapshot,
    pub to: &'a RelativePath,
    pub entry: FileEntry,
    pub method: Method,
    /// The upload that began while the file was being written. It has its own path, mode and time.
    pub early: Option<Arc<Multipart>>,
}

impl Upload<'_> {
    /// Blocks until the file is stored, and returns the object's tag.
    pub fn run(&self) -> io::Result<Tag> {
        let Self { bucket, source, to, entry, .. } = self;
        if let Some(early) = &self.early {
            return early.finish(source, entry.size);
        }
        if let (Method::Copy, Some(base)) = (self.method, &source.chunks.base) {
            return bucket.runtime.block_on(bucket.copy(&source.from, (&base.tag, entry.size), to, Some(entry)));
        }
        if entry.size <= MIN_PART_BYTES {
            let attributes = Attributes::default();
            return bucket.call(async |store| {
                let data = source.gather(store, 0..entry.size).await?;
                Ok(store.put(to, entry, &attributes, data).await?.tag)
            });
        }
        match self.in_parts() {
            Err(error) if is_lost(&error) => self.in_parts(),
            outcome => outcome,
        }
    }

    fn in_parts(&self) -> io::Result<Tag> {
        let (file, layout) = (self.source.file.clone(), Layout::exact(self.entry.size));
        let upload = Multipart::start(self.bucket.clone(), file, self.to.clone(), self.entry, layout)?;
        upload.finish(&self.source, self.entry.size)
    }
}
