//! Reads a staged file for an upload.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Reader;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::error::TransferError;
use nix::libc;

use super::chunks::{Chunks, covering};
use crate::files::read_file;
use crate::write::backend::errno;

/// Where the data of a staged file is: in the local file, or in the base object.
pub(super) struct Snapshot {
    pub file: Arc<File>,
    pub chunks: Chunks,
    /// The path of the base object.
    pub from: RelativePath,
}

impl Snapshot {
    /// Assembles a range from staged chunks and the base object. The range must start at a chunk boundary.
    pub async fn gather(&self, store: &Objects, range: Range<u64>) -> Result<Bytes, TransferError> {
        let local_error = |source: io::Error| {
            let (backend, path) = (store.name().to_owned(), self.from.to_string());
            TransferError::Io { op: "stage", backend, path, source }
        };
        // A freed chunk would read as zeros.
        if covering(&range).any(|chunk| self.chunks.is_freed(chunk)) {
            return Err(local_error(errno(libc::EIO)));
        }
        let length = u32::try_from(range.end - range.start).map_err(|_| local_error(errno(libc::EFBIG)))?;
        let mut data = read_file(&self.file, range.start, length).map_err(local_error)?;
        data.resize(length as usize, 0);
        for (tag, missing_range) in covering(&range).filter_map(|chunk| self.chunks.missing(chunk)) {
            let base_data = store
                .read(&self.from, Some(&tag), missing_range.start, missing_range.end - missing_range.start)
                .await?;
            let destination =
                data.get_mut((missing_range.start - range.start) as usize..(missing_range.end - range.start) as usize);
            let destination = destination
                .filter(|destination| destination.len() == base_data.len())
                .ok_or_else(|| local_error(errno(libc::EIO)))?;
            destination.copy_from_slice(&base_data);
        }
        Ok(data.into())
    }
}
