//! Stores one state of a staged file as an object.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::File as FileEntry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::uploader::Uploader;
use fluvial_stores::backend::{Attributes, Reader, StorageBackend, Tag};
use fluvial_stores::error::TransferError;

use super::chunks::{Chunks, covering};
use crate::files::read_file;
use crate::write::backend::errno;
use crate::write::bucket::Bucket;
use crate::write::staging::{Unfinished, UploadRecord};

/// Concurrent part uploads per file. They buffer 32 MiB, unless the file needs more than 10,000 minimum-size parts.
const CONCURRENT_PARTS: usize = 4;

/// How a file's data gets into its new object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// The store copies the base object, with the file's mode and time.
    Copy,
    /// The staged chunks are sent, together with the missing ones from the base object.
    Send,
}

pub(super) struct Upload<'a> {
    pub bucket: &'a Bucket,
    pub file: &'a File,
    pub chunks: Chunks,
    /// The path of the base object.
    pub from: RelativePath,
    pub to: &'a RelativePath,
    pub entry: FileEntry,
    pub method: Method,
}

impl Upload<'_> {
    /// Blocks until the file is stored, and returns the object's tag.
    pub fn run(&self) -> io::Result<Tag> {
        let Self { bucket, from, to, entry, .. } = self;
        if self.method == Method::Copy {
            return Ok(bucket.runtime.block_on(bucket.copy(from, to, entry.size, Some(entry)))?.tag);
        }
        let mut unfinished = None;
        bucket.call(async |store| self.attempt(store, &mut unfinished).await)
    }

    /// Makes one attempt to upload the file.
    ///
    /// `unfinished` holds the id and on-disk record of a multipart upload between attempts. An outage may have kept the
    /// previous attempt from aborting its upload, so this attempt aborts it first.
    async fn attempt(
        &self,
        store: &Arc<Objects>,
        unfinished: &mut Option<(String, UploadRecord)>,
    ) -> Result<Tag, TransferError> {
        if let Some((id, _)) = unfinished
            && let Err(error) = store.abort(self.to, id).await
            && error.is_transient()
        {
            return Err(error);
        }
        *unfinished = None;
        let mut uploader = Uploader::new(store.clone(), self.to.clone(), self.entry, Attributes::default());
        // Record a multipart upload on disk, so that the next mount process can abort it after a crash.
        if self.entry.size > uploader.part_size() {
            let upload = uploader.begin().await?;
            let settings = &self.bucket.settings;
            let record = Unfinished { target: settings.index, path: self.to.to_string(), upload };
            match settings.staging.record_upload(&record) {
                Ok(disk_record) => *unfinished = Some((record.upload, disk_record)),
                Err(error) => {
                    uploader.abort().await?;
                    return Err(self.local_error(store, error));
                }
            }
        }
        Ok(uploader.run(CONCURRENT_PARTS, |start, length| self.gather(store, start..start + length)).await?.tag)
    }

    /// Assembles a range from staged chunks and the base object. The range must start at a chunk boundary.
    async fn gather(&self, store: &Objects, range: Range<u64>) -> Result<Bytes, TransferError> {
        let local_error = |error| self.local_error(store, error);
        let length = u32::try_from(range.end - range.start).map_err(|_| local_error(errno(nix::libc::EFBIG)))?;
        let mut data = read_file(self.file, range.start, length).map_err(local_error)?;
        data.resize(length as usize, 0);
        for (tag, missing_range) in covering(&range).filter_map(|chunk| self.chunks.missing(chunk)) {
            let base_data = store
                .read(&self.from, Some(&tag), missing_range.start, missing_range.end - missing_range.start)
                .await?;
            let destination =
                data.get_mut((missing_range.start - range.start) as usize..(missing_range.end - range.start) as usize);
            let destination = destination
                .filter(|destination| destination.len() == base_data.len())
                .ok_or_else(|| local_error(errno(nix::libc::EIO)))?;
            destination.copy_from_slice(&base_data);
        }
        Ok(data.into())
    }

    fn local_error(&self, store: &Objects, source: io::Error) -> TransferError {
        TransferError::Io { op: "stage", backend: store.name().to_owned(), path: self.to.to_string(), source }
    }
}
