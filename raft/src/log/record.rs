//! ② An entry as a row of the log: its index, its checksum and its encoding.

use bytes::Bytes;
use fluvial_proto::v1;
use prost::Message as _;

use super::error::LogError;
use crate::types::{Entry, entry_in};

/// A CRC-32C of a record and its index, so that a record at the wrong index is detected too.
pub(super) fn record_checksum(index: u64, record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&index.to_le_bytes()), record)
}

/// Decodes the record stored at `index`, after verifying its checksum and that it belongs at that index.
pub(super) fn decode(index: u64, checksum: u32, record: Vec<u8>) -> Result<Entry, LogError> {
    if record_checksum(index, &record) != checksum {
        return Err(LogError::Damaged { index, reason: "checksum mismatch".into() });
    }
    let damaged = |reason: String| LogError::Damaged { index, reason };
    let message = v1::RaftEntry::decode(Bytes::from(record)).map_err(|error| damaged(error.to_string()))?;
    let entry = entry_in(message).map_err(|error| damaged(error.to_string()))?;
    if entry.log_id.index != index {
        return Err(damaged(format!("it identifies itself as record {}", entry.log_id.index)));
    }
    Ok(entry)
}

/// Reads the index, the checksum and the encoded entry from a row of the table `entries`.
pub(super) fn read_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<(u64, u32, Vec<u8>)> {
    let index: i64 = row.get(0)?;
    Ok((u64::try_from(index).unwrap_or(0), row.get(1)?, row.get(2)?))
}
