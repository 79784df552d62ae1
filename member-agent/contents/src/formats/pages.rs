//! Reads the pages of a Parquet column, and checks each before the library decompresses it and decodes its values.
//!
//! The library believes every count and length in a page, and a few bytes can claim gigabytes.

use std::io::{self, Read};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use parquet::basic::{Compression, Encoding, Type};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

use super::blocks::{Blocks, MAX_DECODED_BYTES, too_large};
use super::thrift::PageLengths;
use crate::error::Unread;

/// The memory that a decoded value takes beside its contents.
const VALUE_BYTES: u64 = 16;
/// The lengths that are tried for a page's header. Only one with the statistics of long values needs the second.
const HEADER_BYTES: [u64; 2] = [16 << 10, 4 << 20];
/// A frame of LZ4 begins with these bytes, and grows at most by this factor.
const LZ4_FRAME: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const LZ4_FACTOR: u64 = 255;

pub(super) fn damaged<E>(_: E) -> Unread {
    Unread::invalid("its Parquet data is damaged")
}

/// What the leaf columns that are decoded together may use.
pub(super) struct Limits {
    deadline: Option<Instant>,
    leaves: u64,
    batch_rows: u64,
    memory: Mutex<Memory>,
    /// Why a read has failed. The library passes on only the text of an error.
    failure: Mutex<Option<Unread>>,
}

struct Memory {
    left: u64,
    /// What the pages took that the library has finished. The current batch may still refer to them.
    finished: u64,
}

impl Limits {
    pub fn new(leaves: usize, batch_rows: usize, deadline: Option<Instant>) -> Self {
        let memory = Mutex::new(Memory { left: MAX_DECODED_BYTES, finished: 0 });
        Self {
            deadline,
            leaves: leaves.max(1) as u64,
            batch_rows: batch_rows as u64,
            memory,
            failure: Mutex::new(None),
        }
    }

    /// Gives the memory of the finished pages to the next batch.
    pub fn end_batch(&self) {
        let mut memory = self.memory.locked();
        *memory = Memory { left: memory.left + memory.finished, finished: 0 };
    }

    /// Why the library has stopped.
    pub fn cause(&self) -> Unread {
        self.failure.locked().take().unwrap_or_else(|| damaged(()))
    }

    /// Keeps the cause of a failure, and returns an error that stops the library.
    fn fail(&self, cause: Unread) -> ParquetError {
        *self.failure.locked() = Some(cause);
        ParquetError::General("the page is not read".to_owned())
    }
}

/// The pages of one leaf column in one row group.
pub(super) struct Pages {
    blocks: Arc<Blocks>,
    limits: Arc<Limits>,
    chunk: ColumnChunkMetaData,
    offset: u64,
    end: u64,
    /// The memory of a value, unless it is a string.
    value_bytes: u64,
    longest_in_dictionary: u64,
    /// The memory that the chunk's dictionaries and its current page have been charged.
    dictionary_bytes: u64,
    page_bytes: u64,
    /// Whether the last page was passed on without its last values.
    is_cut: bool,
}

impl Pages {
    pub fn new(blocks: &Arc<Blocks>, chunk: &ColumnChunkMetaData, limits: &Arc<Limits>) -> Result<Self, ParquetError> {
        let value_bytes = VALUE_BYTES + u64::try_from(chunk.column_descr().type_length()).unwrap_or(0);
        if value_bytes * limits.batch_rows > MAX_DECODED_BYTES / limits.leaves {
            return Err(limits.fail(too_large()));
        }
        let (offset, length) = chunk.byte_range();
        Ok(Self {
            blocks: blocks.clone(),
            limits: limits.clone(),
            chunk: chunk.clone(),
            offset,
            end: offset + length,
            value_bytes,
            longest_in_dictionary: 0,
            dictionary_bytes: 0,
            page_bytes: 0,
            is_cut: false,
        })
    }

    fn charge(&mut self, bytes: u64) -> Result<(), Unread> {
        let mut memory = self.limits.memory.locked();
        memory.left = memory.left.checked_sub(bytes).ok_or_else(too_large)?;
        self.page_bytes += bytes;
        Ok(())
    }

    fn read(&mut self) -> Result<Option<Page>, Unread> {
        if self.is_cut {
            return Err(too_large());
        }
        while self.offset < self.end {
            self.limits.memory.locked().finished += std::mem::take(&mut self.page_bytes);
            if self.limits.deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Err(Unread::invalid("reading it takes too long"));
            }
            let lengths = self.next_lengths()?;
            self.charge(lengths.decompressed.max(lengths.stored))?;
            let bytes = self.blocks.read(self.offset, lengths.stored)?;
            self.offset += lengths.stored;
            // The library skips a page that is an index.
            let Some(stored) = self.decode(&bytes, Compression::UNCOMPRESSED)? else { continue };
            self.check_compression(&stored, lengths.decompressed)?;
            let mut page = self.decode(&bytes, self.chunk.compression())?.ok_or_else(|| damaged(()))?;
            self.limit_values(&mut page)?;
            return Ok(Some(page));
        }
        Ok(None)
    }

    fn next_lengths(&self) -> Result<PageLengths, Unread> {
        for length in HEADER_BYTES {
            if let Some(lengths) = PageLengths::of(&self.blocks.read(self.offset, length)?) {
                return Ok(lengths);
            }
        }
        Err(damaged(()))
    }

    /// Has the library read one page, as if it were a whole chunk with this `compression`.
    fn decode(&self, page: &Bytes, compression: Compression) -> Result<Option<Page>, Unread> {
        let chunk = ColumnChunkMetaData::builder(self.chunk.column_descr_ptr())
            .set_compression(compression)
            .set_total_compressed_size(page.len() as i64)
            .build()
            .map_err(damaged)?;
        let mut pages = SerializedPageReader::new(Arc::new(page.clone()), &chunk, 0, None)
            .map_err(|_| Unread::invalid("its compression is not supported"))?;
        pages.get_next_page().map_err(damaged)
    }

    /// Refuses a page that grows beyond the length that it claims. With three codecs, the library notices that only
    /// once it has decompressed all of it.
    fn check_compression(&mut self, stored: &Page, claimed: u64) -> Result<(), Unread> {
        if matches!(stored, Page::DataPageV2 { is_compressed: false, .. }) {
            return Ok(());
        }
        let input = stored.buffer().get(levels_of_v2(stored)..).ok_or_else(|| damaged(()))?;
        let decoder: Box<dyn Read + '_> = match self.chunk.compression() {
            Compression::GZIP(_) => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            Compression::BROTLI(_) => Box::new(brotli::Decompressor::new(input, 4096)),
            Compression::LZ4 if input.starts_with(&LZ4_FRAME) => {
                return self.charge(LZ4_FACTOR * input.len() as u64);
            }
            _ => return Ok(()),
        };
        // Other damage is for the library to find.
        let length = io::copy(&mut decoder.take(claimed + 1), &mut io::sink()).unwrap_or(0);
        if length > claimed { Err(damaged(())) } else { Ok(()) }
    }

    /// Counts the memory of a page's values. If the lists of one batch could take too much, the page keeps only as
    /// many values as there is room for. That fails the column only if the rows that are read need more.
    fn limit_values(&mut self, page: &mut Page) -> Result<(), Unread> {
        let count = u64::from(page.num_values());
        if page.is_dictionary_page() {
            if self.chunk.column_type() == Type::BYTE_ARRAY {
                self.longest_in_dictionary = longest_string(page.buffer());
            }
            self.charge(count * self.value_bytes)?;
            self.dictionary_bytes += std::mem::take(&mut self.page_bytes);
            return Ok(());
        }
        if matches!(page.encoding(), Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY) {
            let strings = self.claimed_strings(page).ok_or_else(|| damaged(()))?;
            self.charge(strings.saturating_mul(VALUE_BYTES))?;
        }
        if self.chunk.column_descr().max_rep_level() == 0 {
            return Ok(());
        }
        // These encodings can repeat a string without storing it again.
        let repeated_bytes = match page.encoding() {
            Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY => self.longest_in_dictionary,
            Encoding::DELTA_BYTE_ARRAY => page.buffer().len() as u64,
            _ => 0,
        };
        let value_bytes = self.value_bytes + repeated_bytes;
        let longest = self.longest_row(page).unwrap_or(count);
        let in_batch = count.min(longest.saturating_mul(self.limits.batch_rows));
        let room = self.limits.memory.locked().left / self.limits.leaves;
        let kept = in_batch.min(room / value_bytes);
        self.charge(kept * value_bytes)?;
        self.is_cut = kept < in_batch;
        if !self.is_cut {
            return Ok(());
        }
        match page {
            Page::DataPage { num_values, .. } => *num_values = kept as u32,
            Page::DataPageV2 { num_values, num_nulls, .. } => (*num_values, *num_nulls) = (kept as u32, 0),
            _ => {}
        }
        Ok(())
    }

    /// The most values that one row has in a page of a list column. A row begins at each repetition level of zero.
    fn longest_row(&self, page: &Page) -> Option<u64> {
        let mut levels: &[u8] = match page {
            Page::DataPage { rep_level_encoding: Encoding::RLE, .. } => split_prefixed(page.buffer())?.0,
            Page::DataPageV2 { rep_levels_byte_len, .. } => page.buffer().get(..*rep_levels_byte_len as usize)?,
            _ => return None,
        };
        // The limit on the depth of a schema keeps a level within one byte.
        let width = self.chunk.column_descr().max_rep_level().checked_ilog2()? as usize + 1;
        let (mut longest, mut current) = (0_u64, 0_u64);
        let mut add = |begins_row: bool, repeats: u64| {
            current = if begins_row && repeats > 0 { 1 } else { current + repeats };
            longest = longest.max(current);
        };
        while !levels.is_empty() {
            // A run repeats one level, or packs groups of eight. The library counts its levels in 32 bits.
            let header = varint(&mut levels).filter(|header| *header < (1 << 29))?;
            let length = header / 2;
            if header.is_multiple_of(2) {
                add(*levels.split_off_first()? == 0, length);
                continue;
            }
            let (packed, rest) = levels.split_at(levels.len().min(length as usize * width));
            levels = rest;
            for index in 0..packed.len() * 8 / width {
                add((index * width..(index + 1) * width).all(|bit| packed[bit / 8] & (1 << (bit % 8)) == 0), 1);
            }
        }
        Some(longest)
    }

    /// How many strings a page with a delta encoding claims. The library decodes all their lengths at once.
    fn claimed_strings(&self, page: &Page) -> Option<u64> {
        let mut rest = page.buffer().get(levels_of_v2(page)..)?;
        if let Page::DataPage { rep_level_encoding, def_level_encoding, .. } = page {
            let leaf = self.chunk.column_descr();
            let levels = [(leaf.max_rep_level(), rep_level_encoding), (leaf.max_def_level(), def_level_encoding)];
            for (_, encoding) in levels.into_iter().filter(|(max_level, _)| *max_level > 0) {
                rest = split_prefixed(rest).filter(|_| *encoding == Encoding::RLE)?.1;
            }
        }
        let count = skip_deltas(&mut rest)?;
        // The lengths of the prefixes come first, and then those of the suffixes.
        if page.encoding() == Encoding::DELTA_BYTE_ARRAY {
            Some(count.max(skip_deltas(&mut rest)?))
        } else {
            Some(count)
        }
    }
}

/// How many bytes of levels, which are never compressed, begin a page of the second version.
fn levels_of_v2(page: &Page) -> usize {
    let Page::DataPageV2 { def_levels_byte_len, rep_levels_byte_len, .. } = page else { return 0 };
    *def_levels_byte_len as usize + *rep_levels_byte_len as usize
}

/// Splits off as many bytes as the first four say.
fn split_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

fn longest_string(mut dictionary: &[u8]) -> u64 {
    let mut longest = 0;
    while let Some((string, rest)) = split_prefixed(dictionary) {
        longest = longest.max(string.len() as u64);
        dictionary = rest;
    }
    longest
}

/// Skips integers in the encoding `DELTA_BINARY_PACKED`, and returns how many they claim to be.
fn skip_deltas(input: &mut &[u8]) -> Option<u64> {
    let (block_values, miniblocks, count, _first) = (varint(input)?, varint(input)?, varint(input)?, varint(input)?);
    let miniblock_values = block_values.checked_div(miniblocks)?;
    let mut left = count.saturating_sub(1);
    while left > 0 {
        let _least_delta = varint(input)?;
        for bits in input.split_off(..usize::try_from(miniblocks).ok()?)? {
            if left > 0 {
                let bytes = miniblock_values.checked_mul(u64::from(*bits))? / 8;
                *input = input.get(usize::try_from(bytes).ok()?..).unwrap_or_default();
                left = left.saturating_sub(miniblock_values);
            }
        }
    }
    Some(count)
}

/// Reads an integer that has seven bits in each byte, the lowest first.
fn varint(input: &mut &[u8]) -> Option<u64> {
    let length = input.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    Some(input.split_off(..length)?.iter().rfold(0, |value: u64, byte| (value << 7) | u64::from(byte & 0x7f)))
}

impl Drop for Pages {
    fn drop(&mut self) {
        self.limits.memory.locked().finished += self.dictionary_bytes + self.page_bytes;
    }
}

impl Iterator for Pages {
    type Item = Result<Page, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl PageReader for Pages {
    fn get_next_page(&mut self) -> Result<Option<Page>, ParquetError> {
        self.read().map_err(|cause| self.limits.fail(cause))
    }

    fn at_record_boundary(&mut self) -> Result<bool, ParquetError> {
        Ok(self.offset >= self.end && !self.is_cut)
    }

    // The library needs these two only to skip rows.
    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>, ParquetError> {
        Err(ParquetError::NYI("rows are never skipped".to_owned()))
    }

    fn skip_next_page(&mut self) -> Result<(), ParquetError> {
        self.peek_next_page().map(drop)
    }
}
