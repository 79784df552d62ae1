//! Decodes chosen columns of a Parquet file at a source. Only their ranges are downloaded, as the decoder reaches them,
//! so the memory does not depend on the size of the file or of its row groups.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use arrow_array::RecordBatch;
use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaDataOptions, ParquetMetaDataReader, ParquetStatisticsPolicy};
use parquet::file::reader::{ChunkReader, Length};
use parquet::schema::types::SchemaDescriptor;

use super::parquet::with_footer;
use super::thrift::{DAMAGED, PAGE_SIZE_BYTES, check_schema, page_size};
use crate::error::Unread;
use crate::source::SourceFile;

/// How much of a column one request reads ahead. A file of up to this size is read whole.
const WINDOW_BYTES: u64 = 1 << 20;
/// The most downloaded bytes that are kept. The decoder alternates between the columns, and each needs a window.
const KEPT_BYTES: usize = 16 << 20;
/// Columns that are closer than this are downloaded together.
const GAP_BYTES: u64 = 64 << 10;
/// The most bytes that the pages of one batch may have after decompression.
const MAX_BATCH_BYTES: u64 = 64 << 20;

fn damaged<E>(_: E) -> Unread {
    Unread::invalid("its Parquet data is damaged")
}

fn too_large() -> Unread {
    Unread::invalid(format!("a batch of its rows needs more than {} MiB of Parquet pages", MAX_BATCH_BYTES >> 20))
}

/// A Parquet file whose footer has been read. The library panics on some damaged files, so use it inside
/// [`super::without_panic`].
pub(crate) struct ParquetFile {
    file: Arc<SourceFile<'static>>,
    metadata: ArrowReaderMetadata,
}

impl ParquetFile {
    /// Reads the footer. An embedded Arrow schema is ignored, because the library would decode it without our limits.
    pub fn open(file: &SourceFile<'_>, options: ArrowReaderOptions) -> Result<Self, Unread> {
        if file.size() <= WINDOW_BYTES {
            // The file keeps the contents, so later reads make no request.
            file.read(0, WINDOW_BYTES)?;
        }
        let metadata = with_footer(file, |footer| {
            check_schema(footer)?;
            let without_statistics =
                ParquetMetaDataOptions::new().with_column_stats_policy(ParquetStatisticsPolicy::SkipAll);
            ParquetMetaDataReader::decode_metadata_with_options(footer, Some(&without_statistics))
                .and_then(|all| ArrowReaderMetadata::try_new(Arc::new(all), options.with_skip_arrow_metadata(true)))
                .map_err(|_| Unread::invalid(DAMAGED))
        })?;
        Ok(Self { file: Arc::new(file.detached()), metadata })
    }

    pub fn schema(&self) -> &SchemaDescriptor {
        self.metadata.parquet_schema()
    }

    /// The ranges of the file that hold `columns`, in order.
    pub fn ranges_of(&self, columns: &ProjectionMask) -> Vec<Range<u64>> {
        let chunks = self.metadata.metadata().row_groups().iter().flat_map(|group| group.columns().iter().enumerate());
        let mut ranges: Vec<Range<u64>> = chunks
            .filter(|(leaf, _)| columns.leaf_included(*leaf))
            .map(|(_, chunk)| chunk.byte_range())
            .map(|(start, length)| start.min(self.file.size())..(start + length).min(self.file.size()))
            .collect();
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, previous| {
            let is_near = next.start <= previous.end + GAP_BYTES;
            if is_near {
                previous.end = previous.end.max(next.end);
            }
            is_near
        });
        ranges
    }

    /// Decodes `columns` in batches of up to `rows` rows. Each step of the iterator downloads what its batch needs.
    pub fn batches(
        &self,
        columns: ProjectionMask,
        rows: usize,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, Unread>> + use<>, Unread> {
        let state = Arc::new(Mutex::new(State::default()));
        let ranges = Ranges { file: self.file.clone(), wanted: self.ranges_of(&columns).into(), state: state.clone() };
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(ranges, self.metadata.clone());
        let reader = builder.with_projection(columns).with_batch_size(rows).build().map_err(damaged)?;
        Ok(reader.map(move |batch| {
            let mut state = state.locked();
            state.batch_bytes = 0;
            batch.map_err(|error| state.failure.take().unwrap_or_else(|| damaged(error)))
        }))
    }
}

/// Gives the library the bytes of a file, and reads ahead within the ranges that it will need.
#[derive(Clone)]
struct Ranges {
    file: Arc<SourceFile<'static>>,
    wanted: Arc<[Range<u64>]>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Downloaded bytes with their offsets. The ones that were used last come first.
    windows: VecDeque<(u64, Bytes)>,
    /// The decompressed size of the pages that the current batch has read.
    batch_bytes: u64,
    /// Why a read has failed. The library passes on only the text of an error.
    failure: Option<Unread>,
}

impl Ranges {
    /// Keeps the cause of a failure for the caller of the library, and returns an error that stops the library.
    fn fail(&self, cause: Unread) -> io::Error {
        self.state.locked().failure = Some(cause);
        io::ErrorKind::Other.into()
    }

    /// At least one byte from `offset` on. If none is kept, at least `length` bytes are downloaded.
    fn at(&self, offset: u64, length: u64) -> Result<Bytes, Unread> {
        let windows = &mut self.state.locked().windows;
        let kept = windows.iter().position(|(start, bytes)| (*start..start + bytes.len() as u64).contains(&offset));
        let (start, bytes) = match kept.and_then(|index| windows.remove(index)) {
            Some(window) => window,
            None => {
                let range = self.wanted.iter().find(|range| range.contains(&offset));
                let ahead = range.map_or(0, |range| (range.end - offset).min(WINDOW_BYTES));
                (offset, self.file.read(offset, length.max(ahead))?)
            }
        };
        if bytes.is_empty() {
            return Err(damaged(()));
        }
        let rest = bytes.slice((offset - start) as usize..);
        windows.push_front((start, bytes));
        while windows.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > KEPT_BYTES {
            windows.pop_back();
        }
        Ok(rest)
    }

    /// Exactly `length` bytes from `offset` on.
    fn exactly(&self, offset: u64, length: usize) -> Result<Bytes, Unread> {
        if length as u64 > MAX_BATCH_BYTES {
            return Err(too_large());
        }
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let missing = length - bytes.len();
            let next = self.at(offset + bytes.len() as u64, missing as u64)?;
            bytes.extend_from_slice(&next[..missing.min(next.len())]);
        }
        Ok(bytes.into())
    }

    /// Counts the page at `offset` against the limit of a batch, before the library allocates memory for it.
    fn count_page(&self, offset: u64) -> Result<(), Unread> {
        let size = page_size(&self.exactly(offset, PAGE_SIZE_BYTES)?).ok_or_else(|| damaged(()))?;
        let mut state = self.state.locked();
        state.batch_bytes = state.batch_bytes.saturating_add(size);
        if state.batch_bytes > MAX_BATCH_BYTES { Err(too_large()) } else { Ok(()) }
    }
}

impl Length for Ranges {
    fn len(&self) -> u64 {
        self.file.size()
    }
}

impl ChunkReader for Ranges {
    type T = PageHeader;

    fn get_read(&self, start: u64) -> Result<PageHeader, ParquetError> {
        Ok(PageHeader { ranges: self.clone(), start, offset: start })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.exactly(start, length).map_err(|cause| self.fail(cause).into())
    }
}

/// Reads the header of a page. Given a decoded footer, the library reads nothing else as a stream.
struct PageHeader {
    ranges: Ranges,
    start: u64,
    offset: u64,
}

impl Read for PageHeader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.offset == self.start {
            self.ranges.count_page(self.start).map_err(|cause| self.ranges.fail(cause))?;
        }
        let bytes = self.ranges.at(self.offset, 1).map_err(|cause| self.ranges.fail(cause))?;
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        self.offset += length as u64;
        Ok(length)
    }
}
