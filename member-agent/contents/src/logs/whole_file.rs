//! Reads a whole file of a log.

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;

use crate::error::Unread;
use crate::formats::MAX_HEADER_BYTES;
use crate::source::Sources;

pub(super) fn too_large() -> Unread {
    Unread::invalid(format!("a file of its log has more than {} MiB", MAX_HEADER_BYTES >> 20))
}

/// Reads a whole file of a table's log. Fails if it is larger than `MAX_HEADER_BYTES`.
pub(super) fn read(sources: &Sources, (path, file): &(RelativePath, File)) -> Result<Bytes, Unread> {
    if file.size > MAX_HEADER_BYTES {
        return Err(too_large());
    }
    sources.file(path, *file)?.read(0, file.size)
}
