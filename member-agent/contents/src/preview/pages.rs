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

use super::blocks::Blocks;
use super::cells::{MAX_DECODED_BYTES, too_large};
use crate::error::Unread;
use crate::formats::PageLengths;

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

/// What the leaves of one column may use.
pub(super) struct Limits {
    deadline: Instant,
    /// The memory for the values of each leaf.
    leaf_bytes: u64,
    /// How many more bytes all leaves may decompress.
    left: Mutex<u64>,
    /// Why a read has failed. The library passes on only the text of an error.
    failure: Mutex<Option<Unread>>,
}

impl Limits {
    pub fn new(leaves: usize, deadline: Instant) -> Self {
        let leaf_bytes = MAX_DECODED_BYTES / leaves.max(1) as u64;
        Self { deadline, leaf_bytes, left: Mutex::new(MAX_DECODED_BYTES), failure: Mutex::new(None) }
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

    fn charge(&self, bytes: u64) -> Result<(), Unread> {
        let mut left = self.left.locked();
        *left = left.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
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
    /// The memory that is left for the items of lists.
    room: u64,
    /// Whether the last page was passed on without its last values.
    is_cut: bool,
}

impl Pages {
    pub fn new(blocks: &Arc<Blocks>, chunk: &ColumnChunkMetaData, limits: &Arc<Limits>) -> Result<Self, ParquetError> {
        let value_bytes = VALUE_BYTES + u64::try_from(chunk.column_descr().type_length()).unwrap_or(0);
        if value_bytes > limits.leaf_bytes {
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
            room: limits.leaf_bytes,
            is_cut: false,
        })
    }

    fn read(&mut self) -> Result<Option<Page>, Unread> {
        if self.is_cut {
            return Err(too_large());
        }
        while self.offset < self.end {
            if Instant::now() > self.limits.deadline {
                return Err(Unread::invalid("reading it takes too long"));
            }
            let lengths = self.next_lengths()?;
            self.limits.charge(lengths.decompressed.max(lengths.stored))?;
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
    fn check_compression(&self, stored: &Page, claimed: u64) -> Result<(), Unread> {
        if matches!(stored, Page::DataPageV2 { is_compressed: false, .. }) {
            return Ok(());
        }
        let input = stored.buffer().get(levels_of_v2(stored)..).ok_or_else(|| damaged(()))?;
        let decoder: Box<dyn Read + '_> = match self.chunk.compression() {
            Compression::GZIP(_) => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            Compression::BROTLI(_) => Box::new(brotli::Decompressor::new(input, 4096)),
            Compression::LZ4 if input.starts_with(&LZ4_FRAME) => {
                return self.limits.charge(LZ4_FACTOR * input.len() as u64);
            }
            _ => return Ok(()),
        };
        // Other damage is for the library to find.
        let length = io::copy(&mut decoder.take(claimed + 1), &mut io::sink()).unwrap_or(0);
        if length > claimed { Err(damaged(())) } else { Ok(()) }
    }

    /// Counts the memory of a page's values. One row can have all values of a list column, so such a page keeps only
    /// as many as there is room for. That fails the column only if its first rows need more.
    fn limit_values(&mut self, page: &mut Page) -> Result<(), Unread> {
        let count = u64::from(page.num_values());
        if page.is_dictionary_page() {
            if self.chunk.column_type() == Type::BYTE_ARRAY {
                self.longest_in_dictionary = longest_string(page.buffer());
            }
            return self.limits.charge(count * self.value_bytes);
        }
        if matches!(page.encoding(), Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY) {
            let strings = self.claimed_strings(page).ok_or_else(|| damaged(()))?;
            self.limits.charge(strings.saturating_mul(VALUE_BYTES))?;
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
        let kept = count.min(self.room / value_bytes);
        self.room -= kept * value_bytes;
        self.is_cut = kept < count;
        match page {
            Page::DataPage { num_values, .. } => *num_values = kept as u32,
            Page::DataPageV2 { num_values, num_nulls, .. } if self.is_cut => {
                (*num_values, *num_nulls) = (kept as u32, 0)
            }
            _ => {}
        }
        Ok(())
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
        Err(ParquetError::NYI("a preview skips no rows".to_owned()))
    }

    fn skip_next_page(&mut self) -> Result<(), ParquetError> {
        self.peek_next_page().map(drop)
    }
}
