//! The first rows of an Arrow file or stream, whose schema has passed the limits on headers. A record batch can only be
//! decoded whole.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_ipc::convert::try_fb_to_schema;
use arrow_ipc::reader::{read_dictionary, read_footer_length, read_record_batch};
use arrow_ipc::{RecordBatch, root_as_footer, root_as_message};
use arrow_schema::Schema;
use bytes::Bytes;

use super::cells::{self, Cell, MAX_ROWS};
use crate::error::Unread;
use crate::formats::{Blocks, MAX_DECODED_BYTES, too_large};

/// The most dictionaries and record batches that are decoded.
const MAX_MESSAGES: usize = 1000;
/// The bytes that follow a file's footer.
const TRAILER_BYTES: u64 = 10;

fn damaged<E>(_: E) -> Unread {
    Unread::invalid("its Arrow data is damaged")
}

/// Decodes the first rows of the first `width` columns.
pub(super) fn first_rows(blocks: &Blocks, width: usize) -> Result<Vec<Vec<Cell>>, Unread> {
    // A file lists where its messages are. In a stream, each follows the one before.
    let (mut schema, mut listed) = (None, None);
    if blocks.read(0, 6)?.starts_with(b"ARROW1") {
        let (file_schema, offsets) = footer(blocks)?;
        (schema, listed) = (Some(Arc::new(file_schema)), Some(offsets.into_iter()));
    }
    let projection: Vec<usize> = (0..width).collect();
    let mut dictionaries = HashMap::new();
    let mut rows: Vec<Vec<Cell>> = Vec::new();
    let (mut end, mut decoded_bytes) = (0, 0_u64);
    for _ in 0..MAX_MESSAGES {
        let next = listed.as_mut().map_or(Some(end), Iterator::next);
        let Some(offset) = next.filter(|offset| rows.len() < MAX_ROWS && *offset < blocks.size()) else { break };
        let (metadata, body_offset) = metadata_at(blocks, offset)?;
        if metadata.is_empty() {
            break;
        }
        let message = root_as_message(&metadata).map_err(damaged)?;
        let body = blocks.read(body_offset, u64::try_from(message.bodyLength()).map_err(damaged)?)?;
        end = body_offset + body.len() as u64;
        let Some(known) = schema.clone() else {
            let first = message.header_as_schema().ok_or_else(|| damaged(()))?;
            schema = Some(Arc::new(try_fb_to_schema(first).map_err(damaged)?));
            continue;
        };

        let dictionary = message.header_as_dictionary_batch();
        let batch = dictionary.map_or_else(|| message.header_as_record_batch(), |dictionary| dictionary.data());
        let batch = batch.ok_or_else(|| damaged(()))?;
        decoded_bytes = decoded_bytes.saturating_add(claimed_bytes(batch, &body).max(body.len() as u64));
        if decoded_bytes > MAX_DECODED_BYTES {
            return if rows.is_empty() { Err(too_large()) } else { Ok(rows) };
        }
        let version = message.version();
        if let Some(dictionary) = dictionary {
            read_dictionary(&body.into(), dictionary, &known, &mut dictionaries, &version).map_err(damaged)?;
            continue;
        }
        let batch = read_record_batch(&body.into(), batch, known, &dictionaries, Some(&projection), &version)
            .map_err(damaged)?;
        let first = rows.len();
        let count = batch.num_rows().min(MAX_ROWS - first);
        rows.resize(first + count, Vec::new());
        for array in batch.columns() {
            for (row, cell) in rows[first..].iter_mut().zip(cells::of_array(array.as_ref(), count)?) {
                row.push(cell);
            }
        }
    }
    Ok(rows)
}

/// The schema of a file, and the offsets of its dictionaries and then of its record batches.
fn footer(blocks: &Blocks) -> Result<(Schema, Vec<u64>), Unread> {
    let end = blocks.size().saturating_sub(TRAILER_BYTES);
    let trailer = blocks.read(end, TRAILER_BYTES)?;
    let length = read_footer_length(trailer[..].try_into().map_err(damaged)?).map_err(damaged)? as u64;
    let bytes = blocks.read(end.saturating_sub(length), length)?;
    let footer = root_as_footer(&bytes).map_err(damaged)?;
    let schema = try_fb_to_schema(footer.schema().ok_or_else(|| damaged(()))?).map_err(damaged)?;
    let messages = footer.dictionaries().into_iter().chain(footer.recordBatches()).flatten();
    let offsets = messages.take(MAX_MESSAGES).map(|block| block.offset().cast_unsigned()).collect();
    Ok((schema, offsets))
}

/// The metadata of the message at `offset`, which is empty at the end of a stream, and the offset of its body.
fn metadata_at(blocks: &Blocks, offset: u64) -> Result<(Bytes, u64), Unread> {
    // A message begins with an optional continuation marker and a length, of 4 bytes each.
    let (start, length) = match blocks.read(offset, 8)?[..] {
        [0xff, 0xff, 0xff, 0xff, a, b, c, d] => (offset + 8, u32::from_le_bytes([a, b, c, d])),
        [a, b, c, d, ..] => (offset + 4, u32::from_le_bytes([a, b, c, d])),
        _ => return Err(damaged(())),
    };
    Ok((blocks.read(start, length.into())?, start + u64::from(length)))
}

/// The memory that a batch may take: its buffers after decompression, and a bit for each value.
fn claimed_bytes(batch: RecordBatch<'_>, body: &[u8]) -> u64 {
    // A compressed buffer begins with its length after decompression.
    let decompressed = |buffer: &arrow_ipc::Buffer| -> Option<i64> {
        let bytes = body.get(usize::try_from(buffer.offset()).ok()?..)?.first_chunk::<8>()?;
        (batch.compression().is_some() && buffer.length() >= 8).then_some(i64::from_le_bytes(*bytes))
    };
    let buffers = batch.buffers().into_iter().flatten();
    let buffers = buffers.map(|buffer| decompressed(buffer).unwrap_or(0).max(buffer.length()));
    let bitmaps = batch.nodes().into_iter().flatten().map(|node| node.length() / 8);
    buffers.chain(bitmaps).map(i64::cast_unsigned).fold(0, u64::saturating_add)
}
