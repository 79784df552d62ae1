//! Reads the schema of an Arrow file (also known as Feather) or stream. Neither has a count of all rows, so the rows of
//! the first record batches are counted.

use arrow_ipc::convert::try_fb_to_schema;
use arrow_ipc::{Message, root_as_footer_with_opts, root_as_message_with_opts};
use bytes::Bytes;
use flatbuffers::VerifierOptions;
use fluvial_base::contents::Column;

use super::arrow_types;
use super::header::{Header, MAX_HEADER_BYTES, Rows, check_length, exclusively};
use crate::error::Unread;
use crate::source::SourceFile;

/// Since Arrow 0.15, these bytes precede the length of each message.
pub(super) const CONTINUATION: [u8; 4] = [0xff; 4];
const MAGIC: &[u8] = b"ARROW1";
/// The bytes that follow a file's footer: 4 for the footer's length, and the 6 of `MAGIC`.
const TRAILER_BYTES: usize = 10;
/// A file of up to this size is read whole.
const HEAD_BYTES: u64 = 512 << 10;
/// How many bytes are read first of a message whose length is not yet known.
const MESSAGE_BYTES: u64 = 16 << 10;
/// The maximum number of requests that are spent on counting the rows of one file.
const MAX_REQUESTS: usize = 16;

fn damaged() -> Unread {
    Unread::invalid("its Arrow metadata is damaged, or it is in another format")
}

/// Limits the decoded size of a message. A message may refer to the same part many times, so without a limit a small
/// one could decode to a huge schema.
fn limits() -> VerifierOptions {
    VerifierOptions { max_apparent_size: 2 * MAX_HEADER_BYTES as usize, ..VerifierOptions::default() }
}

/// Parses and verifies the metadata of one Arrow IPC message, within the size limit.
pub(super) fn message(bytes: &[u8]) -> Result<Message<'_>, Unread> {
    root_as_message_with_opts(&limits(), bytes).map_err(|_| damaged())
}

/// Converts an Arrow IPC schema to columns. A missing or invalid schema means that the file is damaged.
fn columns(schema: Option<arrow_ipc::Schema<'_>>) -> Result<Vec<Column>, Unread> {
    let schema = try_fb_to_schema(schema.ok_or_else(damaged)?).map_err(|_| damaged())?;
    Ok(arrow_types::columns(&schema))
}

/// Reads the columns and the number of rows of an Arrow file or stream.
pub(super) fn read(file: &SourceFile<'_>) -> Result<Header, Unread> {
    let head = file.read(0, if file.size() <= HEAD_BYTES { HEAD_BYTES } else { MESSAGE_BYTES })?;
    if head.starts_with(b"FEA1") {
        return Err(Unread::invalid("it has version 1 of the Feather format, which is not read"));
    }
    let mut messages = Messages { file, head, requests: 0 };
    if messages.head.starts_with(MAGIC) { messages.read_file_header() } else { messages.read_stream_header() }
}

/// The offset and the length of a record batch.
type Extent = (u64, u64);

/// What the metadata of one message says.
struct Summary {
    rows: u64,
    /// Where the next message begins.
    end: u64,
    schema: Option<Vec<Column>>,
}

struct Messages<'a> {
    file: &'a SourceFile<'a>,
    head: Bytes,
    requests: usize,
}

impl Messages<'_> {
    /// Reads the columns from the footer, and extrapolates the number of rows from the first record batches.
    fn read_file_header(&mut self) -> Result<Header, Unread> {
        let (columns, batches) = self.footer()?;
        let total = batches.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        let mut rows = 0_u64;
        let mut counted_bytes = 0_u64;
        for (offset, bytes) in batches {
            if self.requests >= MAX_REQUESTS {
                break;
            }
            rows = rows.saturating_add(self.summary(offset)?.ok_or_else(damaged)?.rows);
            counted_bytes = counted_bytes.saturating_add(bytes);
        }
        Ok(Header::new(columns, Rows::extrapolate(rows, counted_bytes, total)))
    }

    /// Reads the footer of an Arrow file, and returns its columns and the extents of its record batches.
    fn footer(&self) -> Result<(Vec<Column>, Vec<Extent>), Unread> {
        let mut tail = self.file.tail(MESSAGE_BYTES)?;
        let length_field = tail.strip_suffix(MAGIC).and_then(<[u8]>::last_chunk::<4>).ok_or_else(damaged)?;
        let length_with_trailer = u64::from(u32::from_le_bytes(*length_field)) + TRAILER_BYTES as u64;
        check_length("footer", length_with_trailer, self.file.size())?;
        let _room = self.file.reserve(length_with_trailer);
        if length_with_trailer > tail.len() as u64 {
            tail = self.file.tail(length_with_trailer)?;
        }
        let _exclusive = exclusively();
        let footer_bytes = &tail[tail.len() - length_with_trailer as usize..tail.len() - TRAILER_BYTES];
        let footer = root_as_footer_with_opts(&limits(), footer_bytes).map_err(|_| damaged())?;
        let extent_of = |block: &arrow_ipc::Block| {
            let batch_bytes = block.bodyLength().saturating_add(block.metaDataLength().into());
            (block.offset().cast_unsigned(), batch_bytes.max(1).cast_unsigned())
        };
        Ok((columns(footer.schema())?, footer.recordBatches().iter().flatten().map(extent_of).collect()))
    }

    /// Reads the columns from a stream's first message, and extrapolates the number of rows from the next messages.
    fn read_stream_header(&mut self) -> Result<Header, Unread> {
        let schema_message = self.summary(0)?.ok_or_else(damaged)?;
        let columns = schema_message.schema.ok_or_else(damaged)?;
        let mut rows = 0_u64;
        let mut offset = schema_message.end;
        while offset < self.file.size() && self.requests < MAX_REQUESTS {
            let message = self.summary(offset)?;
            rows = rows.saturating_add(message.as_ref().map_or(0, |message| message.rows));
            offset = message.map_or(self.file.size(), |message| message.end);
        }
        if offset > self.file.size() {
            return Err(Unread::invalid("it is incomplete: it ends within a record batch"));
        }
        Ok(Header::new(columns, Rows::extrapolate(rows, offset, self.file.size())))
    }

    /// Reads the metadata of the message at `offset`, without its body. Returns `None` at the mark that ends a stream.
    fn summary(&mut self, offset: u64) -> Result<Option<Summary>, Unread> {
        let is_in_head = self.head.len() as u64 == self.file.size() || offset == 0;
        let mut bytes = if is_in_head {
            self.head.slice(offset.min(self.head.len() as u64) as usize..)
        } else {
            self.requests += 1;
            self.file.read(offset, MESSAGE_BYTES)?
        };
        // A message begins with an optional continuation marker and a length, of 4 bytes each.
        let metadata_start = if bytes.starts_with(&CONTINUATION) { 8 } else { 4 };
        let length_field = bytes.get(..metadata_start).and_then(<[u8]>::last_chunk::<4>).ok_or_else(damaged)?;
        let metadata_end = u64::from(u32::from_le_bytes(*length_field)) + metadata_start as u64;
        // A metadata length of zero marks the end of the stream.
        if metadata_end == metadata_start as u64 {
            return Ok(None);
        } else if metadata_end > self.file.size() - offset {
            return Err(damaged());
        }
        check_length("metadata", metadata_end, self.file.size())?;
        let _room = self.file.reserve(metadata_end);
        if metadata_end > bytes.len() as u64 {
            bytes = self.file.read(offset, metadata_end)?;
        }
        let _exclusive = exclusively();
        let message = message(&bytes[metadata_start..metadata_end as usize])?;
        Ok(Some(Summary {
            rows: message.header_as_record_batch().map_or(0, |batch| batch.length().max(0).cast_unsigned()),
            end: (offset + metadata_end).saturating_add(message.bodyLength().max(0).cast_unsigned()),
            schema: message.header_as_schema().map(|schema| columns(Some(schema))).transpose()?,
        }))
    }
}
