//! Streams a part from a bucket into a local file. Each chunk is hashed and written as it arrives, while it is still in
//! the processor's cache, so the part is never in memory as a whole.
//!
//! The journal still records only whole parts. A part that was interrupted is downloaded and written again.

use blake3::hazmat::ChainingValue;
use bytes::Bytes;
use fluvial_stores::backend::Download;
use fluvial_stores::backend::local::blocking;

use super::writer::Writer;
use crate::copy::state::pass::{FileError, version};
use crate::flow::{Load, Step};
use crate::hashing::digest::part_value;
use crate::ranges;
use crate::records::journal::{Done, DonePart};
use crate::records::listing::Listed;

/// The size of a chunk. It is a power of two, so that the hashes of the chunks combine into the hash of their part.
const CHUNK: u64 = 512 << 10;

/// One part of a multipart upload.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) row: &'a Listed,
    pub(crate) upload: &'a str,
    pub(crate) number: u32,
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

struct WrittenChunk {
    value: ChainingValue,
    receipt: String,
}

impl Writer {
    /// Whether a part can be streamed. Only a local file accepts a part in several writes.
    pub(crate) fn can_stream(&self, part: Part<'_>) -> bool {
        self.pass.target.capabilities().is_local
            && self.pass.source(part.row).0.as_bucket().is_some()
            && self.spool.leftover(part.row, part.offset, part.length).is_none()
    }

    /// Copies a part from a bucket into a local file chunk by chunk, and records it in the journal.
    pub(crate) async fn stream_part(&self, part: Part<'_>) -> Result<DonePart, FileError> {
        let slot = self.pass.flow.admit(Load::Part, part.length).await?;
        let ranges = slot.in_ranges(CHUNK, |at, length| self.stream_range(part, part.offset + at, length));
        let chunks = self.pass.buffered.read(ranges).await?.into_iter().flatten();
        let _held = self.pass.buffered.hold();
        drop(slot);
        self.pass.meter.copied(part.length);
        let (values, mut receipts): (Vec<_>, Vec<_>) = chunks.map(|chunk| (chunk.value, chunk.receipt)).unzip();
        let (store, length) = (self.pass.blocks.range_hashes(), part.length);
        let value = blocking(move || Ok(ranges::record_part(&store, length, CHUNK, &values))).await?;
        // Keep only the last receipt, because a local file returns the same one for every write.
        let receipt = receipts.pop().unwrap_or_default();
        self.record_part(part, value, receipt).await
    }

    /// Records a written part in the journal, and returns once the part and its record are durable.
    pub(crate) async fn record_part(
        &self,
        part: Part<'_>,
        value: ChainingValue,
        receipt: String,
    ) -> Result<DonePart, FileError> {
        let done = DonePart { path: part.row.path.clone(), number: part.number, value, receipt };
        self.pass.flow.time(Step::Record, self.recorder.record(Done::Part(done.clone()))).await?;
        Ok(done)
    }

    /// Downloads a range of a part, and hashes and writes each chunk as it arrives.
    async fn stream_range(&self, part: Part<'_>, offset: u64, length: u64) -> Result<Vec<WrittenChunk>, FileError> {
        let (backend, path) = self.pass.source(part.row);
        let end = offset + length;
        let download =
            self.pass.read_source(part.row, || backend.download(&path, version(&part.row.tag), offset, length));
        let mut download =
            self.pass.flow.time(Step::Source, download).await.map_err(|error| self.pass.source_error(error))?;
        let mut written_chunks = Vec::new();
        for chunk_offset in (offset..end).step_by(CHUNK as usize) {
            let data = self
                .pass
                .flow
                .time(Step::Source, self.next_chunk(&mut download, part.row, chunk_offset, end - chunk_offset))
                .await?;
            let value = self.pass.flow.time(Step::Hash, async { part_value(chunk_offset, &data) }).await;
            let write = self.pass.target.put_part(&part.row.path, part.upload, part.number, chunk_offset, data);
            written_chunks.push(WrittenChunk { value, receipt: self.pass.flow.time(Step::Target, write).await? });
        }
        Ok(written_chunks)
    }

    /// Returns the next chunk of `download`, which lies at the offset `at`. If the download has broken off, reads all
    /// `remaining` bytes with an ordinary request, and replaces `download` with the rest.
    async fn next_chunk(
        &self,
        download: &mut Download,
        row: &Listed,
        at: u64,
        remaining: u64,
    ) -> Result<Bytes, FileError> {
        let length = CHUNK.min(remaining) as usize;
        if let Some(data) = download.next(length).await {
            return Ok(data);
        }
        let mut data = self.pass.read(row, at, remaining).await?;
        *download = data.split_off(length).into();
        Ok(data)
    }
}
