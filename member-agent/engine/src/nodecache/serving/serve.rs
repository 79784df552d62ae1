//! Serves ranges of cached files to the cluster's other nodes, checking each part against its hash.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;

use super::open::open_as;
use crate::engine::{Contents, EngineError, OpenFile};
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{PART_BYTES, RANGE_BYTES};
use crate::nodecache::fetching::partial::Purpose;
use crate::nodecache::fetching::peer_cache::{SharedRange, hashes_of};
use crate::nodecache::state::Shared;

/// The error for corrupt cached data, which makes the peer fall back to the source.
fn damaged(path: &RelativePath) -> EngineError {
    let source = std::io::Error::new(std::io::ErrorKind::InvalidData, "the cached data is corrupt");
    EngineError::Io { op: "share", file: path.to_string(), source }
}

/// Reads a range for another node, and checks cached data against its hashes. Missing parts are fetched from the source
/// only. Fails if the nodes have different source versions of the file.
pub(in crate::nodecache) async fn serve(shared: &Arc<Shared>, request: SharedRange) -> Result<Bytes, EngineError> {
    let SharedRange { uid, root, path, tag, offset, length, .. } = request;
    // A request must start on a part boundary, and is limited to one range to bound memory.
    if length > RANGE_BYTES || !offset.is_multiple_of(PART_BYTES) {
        let source = std::io::Error::from(std::io::ErrorKind::InvalidInput);
        return Err(EngineError::Io { op: "share", file: path.to_string(), source });
    }
    let is_reader = false;
    let opened = open_as(shared, &uid, root, &path, is_reader).await?;
    let known_tag = opened.tag().await?;
    let OpenFile { size, contents, checked: checked_file, lease } = opened.file;
    if let (Some(requested_tag), Some(local_tag)) = (&tag, &known_tag)
        && requested_tag != local_tag
    {
        let dataset = uid;
        let path = path.to_string();
        return Err(EngineError::SourceDiffers { dataset, path, why: "the nodes have different versions of it" });
    }
    let length = length.min(size.saturating_sub(offset));
    // Hashes cover whole parts, so a range must end at a part boundary or at the end of the file.
    if offset + length < size && !length.is_multiple_of(PART_BYTES) {
        return Err(damaged(&path));
    }
    let parts = part_at(offset)..part_at(offset + length + PART_BYTES - 1);
    match contents {
        Contents::Uncached(reader) => reader.read(offset, length).await,
        Contents::Complete(_) => {
            let checked_file = checked_file.ok_or_else(|| damaged(&path))?;
            blocking("share", move || {
                let _lease = lease;
                checked_file.read(offset, length)
            })
            .await
        }
        Contents::Filling(file, filling) => {
            let filling = filling.as_any().downcast_ref::<super::filler::Filler>().map(|filler| filler.partial.clone());
            let Some(partial) = filling else { return Err(damaged(&path)) };
            partial.fill_from_source(offset, length).await?;
            partial.check(offset, length, Purpose::Peer).await?;
            blocking("share", move || {
                read_checked(&file, offset, length, parts, |part| partial.hash_of(part), &path).inspect_err(|_| {
                    // Mark the range as missing, so that the next read fetches it again.
                    partial.mark_missing(offset, length);
                })
            })
            .await
        }
    }
}

/// The number of the part that contains the byte at `offset`.
fn part_at(offset: u64) -> usize {
    usize::try_from(offset / PART_BYTES).unwrap_or(usize::MAX)
}

/// Reads a range of a file, and checks each part against its hash.
fn read_checked(
    file: &File,
    offset: u64,
    length: u64,
    parts: Range<usize>,
    hash: impl Fn(usize) -> Option<blake3::Hash>,
    path: &RelativePath,
) -> Result<Bytes, EngineError> {
    let mut data = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    let read = file.read_exact_at(&mut data, offset);
    read.map_err(|source| EngineError::Io { op: "share", file: path.to_string(), source })?;
    let is_intact = parts.zip(hashes_of(&data)).all(|(part, found)| hash(part) == Some(found));
    if is_intact { Ok(data.into()) } else { Err(damaged(path)) }
}
