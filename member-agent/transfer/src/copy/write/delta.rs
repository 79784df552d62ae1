//! Transfers only the changed chunks of a relayed file, and takes the other chunks from the old version at the target.
//!
//! The source's agent and the target's agent cut their versions into [`crate::hashing::chunks`] at the same time. The
//! source's agent also hashes each part.
//!
//! Invariant: a part that contains bytes of the old version is used only if it matches the source's digest. Otherwise
//! the whole part is read from the source, so a damaged or vanished old version does no harm.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_stores::backend::StorageBackend;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::relay::{Chunk, ChunkRequest, Chunks};
use fluvial_stores::error::TransferError;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::OwnedSemaphorePermit;

use super::reuse::Candidates;
use super::writer::Writer;
use crate::copy::state::pass::{FileError, hash, version};
use crate::flow::{Load, Slot, Step};
use crate::hashing::chunks::{STEP, average_size, read_chunks};
use crate::records::listing::Listed;

/// A file of fewer bytes is transferred whole, because comparing its chunks costs an additional round trip.
const SMALLEST_FILE: u64 = 4 << 20;
/// A file is divided into up to this many segments, which are chunked concurrently. The few chunks at each boundary may
/// fail to match.
const SEGMENTS: u64 = 4;
const SMALLEST_SEGMENT: u64 = 64 << 20;
/// The most matching ranges that are kept for a file; the longest ones win. They take 768 KiB of memory.
const MOST_MATCHES: usize = 1 << 15;
/// The memory that one chunk needs during the comparison: its own entry, and an entry in the index or among the
/// matches.
const BYTES_PER_CHUNK: u64 = 32;
/// How many pieces of a part are read at the same time.
const PIECES: usize = 32;

/// A range of the new version that the old one has too.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Match {
    range: Range<u64>,
    old_offset: u64,
}

/// What a file has in common with its old version.
pub(crate) struct Delta {
    /// The backend that has the old version, at the same path.
    old: Arc<dyn StorageBackend>,
    matches: Vec<Match>,
    part_size: u64,
    /// The source's digest of each part.
    parts: Vec<Digest>,
    reused: AtomicU64,
    _turn: OwnedSemaphorePermit,
}

impl Delta {
    /// Bytes that were taken from the old version so far.
    pub(crate) fn reused(&self) -> u64 {
        self.reused.load(Ordering::Relaxed)
    }
}

impl Writer {
    /// Returns the backend that has an earlier version of a file, and that version's size. It is the target for a
    /// mirror or check, and the previous copy otherwise.
    fn old_version(&self, candidates: &Candidates) -> Option<(Arc<dyn StorageBackend>, u64)> {
        let (backend, entry) = if self.pass.job.mode.is_in_place() {
            (&self.pass.target, &candidates.target_row.as_ref()?.entry)
        } else {
            (&self.pass.previous.as_ref()?.backend, &candidates.in_previous.as_ref()?.entry)
        };
        let Entry::File(file) = entry else { return None };
        Some((backend.clone(), file.size))
    }

    /// Finds the ranges that a relayed file shares with its old version at the target.
    ///
    /// Returns `None` if the whole file is to be transferred: it is not relayed, has no old version, is small, needs
    /// too much memory to compare, or shares nothing.
    pub(crate) async fn delta(&self, row: &Listed, candidates: &Candidates) -> Result<Option<Arc<Delta>>, FileError> {
        let (source, source_path) = self.pass.source(row);
        let size = row.size();
        let Some((relay, (old, old_size))) = source.as_relay().zip(self.old_version(candidates)) else {
            return Ok(None);
        };
        if size.min(old_size) < SMALLEST_FILE {
            return Ok(None);
        }

        // Divide both versions into segments, and reserve the memory for their chunks.
        let larger_size = size.max(old_size);
        let part_size = self.pass.part_size(size);
        let segment_size = larger_size.div_ceil(SEGMENTS).max(SMALLEST_SEGMENT).next_multiple_of(part_size);
        let average_size = average_size(larger_size);
        let tag = version(&row.tag).cloned();
        let whole_new_file =
            ChunkRequest { path: source_path, tag, range: 0..size, average_size, part_size: Some(part_size) };
        let whole_old_file =
            ChunkRequest { path: row.path.clone(), tag: None, range: 0..old_size, average_size, part_size: None };
        let chunk_table_bytes = (whole_new_file.most_chunks() + whole_old_file.most_chunks()) as u64 * BYTES_PER_CHUNK;
        let new_requests = segments(&whole_new_file, segment_size);
        let old_requests = segments(&whole_old_file, segment_size);
        let memory = chunk_table_bytes + old_requests.len() as u64 * STEP;
        if self.pass.job.memory.is_some_and(|limit| memory > limit) {
            return Ok(None);
        }
        let turn = self.deltas.clone().acquire_owned().await.map_err(|_| TransferError::Cancelled { op: "copy" })?;
        let _memory = self.pass.flow.memory(memory).await?;

        // Chunk both versions concurrently. `Err(None)` means that the old version is unreadable, which is no error:
        // the whole file is transferred.
        let cut_new =
            try_join_all(new_requests.iter().map(|request| async { relay.chunks(request).await.map_err(Some) }));
        let cut_old = try_join_all(
            old_requests.iter().map(|request| async { read_chunks(&*old, request).await.map_err(|_| None) }),
        );
        let (new_chunks, old_chunks) = match tokio::try_join!(cut_new, cut_old) {
            Ok(both) => both,
            Err(None) => return Ok(None),
            Err(Some(error)) => return Err(self.pass.source_error(error)),
        };
        let parts = new_chunks.iter().flat_map(|chunks| &chunks.parts).copied().collect();
        let matches =
            blocking(move || Ok(matches(placed(new_requests, new_chunks), placed(old_requests, old_chunks)))).await?;
        let delta = Delta { old, matches, part_size, parts, reused: AtomicU64::new(0), _turn: turn };
        Ok((!delta.matches.is_empty()).then(|| Arc::new(delta)))
    }

    /// Reads one part of a file, taking its unchanged chunks from the old version. If the result does not match the
    /// source's digest, the whole part is read from the source instead.
    ///
    /// Returns the data, and the slot that reserves its memory.
    pub(crate) async fn read_changed(
        &self,
        row: &Listed,
        delta: &Delta,
        offset: u64,
        length: u64,
    ) -> Result<(Bytes, Slot), FileError> {
        // Twice the length is reserved, because the pieces and the assembled part are in memory together.
        let slot = self.pass.flow.admit(Load::Part, 2 * length).await?;
        let (data, reused) = slot.run(Step::Source, self.assemble(row, delta, offset..offset + length)).await?;
        let digest = self.pass.flow.time(Step::Hash, hash(data.clone(), Digest::of)).await?;
        if delta.parts.get((offset / delta.part_size) as usize) == Some(&digest) {
            delta.reused.fetch_add(reused, Ordering::Relaxed);
            return Ok((data, slot));
        }
        Ok((slot.run(Step::Source, self.pass.read(row, offset, length)).await?, slot))
    }

    /// Assembles the range `part` from pieces of the old version and of the source. A piece that is unreadable in the
    /// old version comes from the source. Returns the data and the number of reused bytes.
    async fn assemble(&self, row: &Listed, delta: &Delta, part: Range<u64>) -> Result<(Bytes, u64), FileError> {
        let mut data = Vec::with_capacity((part.end - part.start) as usize);
        let mut reused_bytes = 0;
        let read = |(range, old_offset): (Range<u64>, Option<u64>)| async move {
            let length = range.end - range.start;
            if let Some(offset) = old_offset
                && let Ok(piece) = delta.old.read(&row.path, None, offset, length).await
            {
                return Ok((piece, length));
            }
            self.pass.read(row, range.start, length).await.map(|piece| (piece, 0))
        };
        let mut pieces = futures::stream::iter(pieces(&delta.matches, part)).map(read).buffered(PIECES);
        while let Some((piece, bytes_from_old)) = pieces.try_next().await? {
            data.extend_from_slice(&piece);
            reused_bytes += bytes_from_old;
        }
        Ok((data.into(), reused_bytes))
    }
}

/// Splits a request for the chunks of a whole file into requests for consecutive segments of `size` bytes.
fn segments(file: &ChunkRequest, size: u64) -> Vec<ChunkRequest> {
    let segment = |start| ChunkRequest { range: start..file.range.end.min(start + size), ..file.clone() };
    file.range.clone().step_by(size as usize).map(segment).collect()
}

/// Returns the chunks of all segments, each with its offset in the file. Chunks that run past the end of their segment
/// are dropped.
fn placed(segments: Vec<ChunkRequest>, chunked: Vec<Chunks>) -> impl Iterator<Item = (u64, Chunk)> {
    segments.into_iter().zip(chunked).flat_map(|(segment, chunked)| {
        chunked.chunks.into_iter().scan(segment.range, |remaining, chunk| {
            let offset = remaining.start;
            remaining.start += u64::from(chunk.length);
            (remaining.start <= remaining.end).then_some((offset, chunk))
        })
    })
}

/// Finds the runs of chunks that both versions have, in the order of the new version.
fn matches(new: impl Iterator<Item = (u64, Chunk)>, old: impl Iterator<Item = (u64, Chunk)>) -> Vec<Match> {
    let mut old_chunks: Vec<(u64, u64)> = old.map(|(offset, chunk)| (chunk.hash, offset)).collect();
    old_chunks.sort_unstable();
    let mut runs: Vec<Match> = Vec::new();
    for (offset, Chunk { hash, length }) in new {
        let end = offset + u64::from(length);
        // Extend the last run if the old version continues with this chunk too. Otherwise begin a run at the chunk's
        // first place in the old version, if it has one.
        if let Some(last_run) = runs.last_mut().filter(|last_run| last_run.range.end == offset)
            && old_chunks.binary_search(&(hash, last_run.old_offset + (offset - last_run.range.start))).is_ok()
        {
            last_run.range.end = end;
        } else if let Some(&(old_hash, old_offset)) =
            old_chunks.get(old_chunks.partition_point(|(other, _)| *other < hash))
            && old_hash == hash
        {
            runs.push(Match { range: offset..end, old_offset });
        }
    }
    // Keep only the longest runs, which bounds the memory.
    runs.sort_unstable_by_key(|run| Reverse(run.range.end - run.range.start));
    runs.truncate(MOST_MATCHES);
    runs.shrink_to_fit();
    runs.sort_unstable_by_key(|run| (run.range.start, run.range.end));
    runs
}

/// Divides a part into ranges. A range that the old version has too comes with its offset in the old version.
fn pieces(matches: &[Match], part: Range<u64>) -> Vec<(Range<u64>, Option<u64>)> {
    let mut pieces = Vec::new();
    let mut position = part.start;
    let first_overlap = matches.partition_point(|run| run.range.end <= part.start);
    for Match { range, old_offset } in matches[first_overlap..].iter().take_while(|run| run.range.start < part.end) {
        let start = range.start.max(position);
        let end = range.end.min(part.end);
        pieces.extend([(position..start, None), (start..end, Some(old_offset + (start - range.start)))]);
        position = end;
    }
    pieces.push((position..part.end, None));
    pieces.retain(|(range, _)| !range.is_empty());
    pieces
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// In these files, the chunk `n` consists of `n` bytes of that value.
    fn chunks(file: &[u8]) -> impl Iterator<Item = (u64, Chunk)> {
        file.iter().scan(0, |end, &n| {
            *end += u64::from(n);
            Some((*end - u64::from(n), Chunk { hash: n.into(), length: n.into() }))
        })
    }

    #[test]
    fn a_run_of_equal_chunks_is_one_match() {
        let found = matches(chunks(&[3, 2, 2, 2, 2]), chunks(&[1, 2, 2, 2, 2]));
        assert_eq!(found, [Match { range: 3..11, old_offset: 1 }]);
    }

    proptest! {
        #[test]
        fn pieces_make_up_the_file_and_only_new_chunks_are_transferred(
            old in prop::collection::vec(1_u8..8, 0..20),
            new in prop::collection::vec(1_u8..10, 0..20),
            part_size in 1_usize..30,
        ) {
            let found = matches(chunks(&new), chunks(&old));
            let [old, new] = [old, new].map(|file| file.into_iter().flat_map(|n| vec![n; n.into()]).collect::<Vec<_>>());
            let mut built: Vec<u8> = Vec::new();
            for start in (0..new.len()).step_by(part_size) {
                for (range, old_offset) in pieces(&found, start as u64..new.len().min(start + part_size) as u64) {
                    let wanted = &new[range.start as usize..range.end as usize];
                    prop_assert!(wanted.iter().all(|byte| old.contains(byte) == old_offset.is_some()));
                    built.extend(old_offset.map_or(wanted, |at| &old[at as usize..][..wanted.len()]));
                }
            }
            prop_assert_eq!(built, new);
        }
    }
}
