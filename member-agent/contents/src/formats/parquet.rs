//! Reads the footer of a Parquet file.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parquet::arrow::{ARROW_SCHEMA_META_KEY, parquet_to_arrow_schema};
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};

use super::header::{Header, Rows, check_length, exclusively};
use super::thrift::{DAMAGED, check_schema, without_row_groups};
use super::{arrow, arrow_types};
use crate::error::Unread;
use crate::source::SourceFile;

/// How much of a file's end is read first. Most footers are shorter.
const TAIL_BYTES: u64 = 32 << 10;

/// Reads the columns and the number of rows from the footer of a Parquet file.
pub(super) fn read(file: &SourceFile<'_>) -> Result<Header, Unread> {
    with_footer(file, decode)
}

/// Downloads the footer of a Parquet file, and passes it to `decode`.
pub(super) fn with_footer<T>(
    file: &SourceFile<'_>,
    decode: impl FnOnce(&[u8]) -> Result<T, Unread>,
) -> Result<T, Unread> {
    let mut tail = file.tail(TAIL_BYTES)?;
    // The file ends with 8 bytes: the length of the footer, and the magic number.
    let length = match tail.last_chunk::<8>() {
        Some([a, b, c, d, b'P', b'A', b'R', b'1']) => u64::from(u32::from_le_bytes([*a, *b, *c, *d])) + 8,
        Some([.., b'P', b'A', b'R', b'E']) => return Err(Unread::invalid("its Parquet footer is encrypted")),
        _ => return Err(Unread::invalid("it has no Parquet footer: it is incomplete, or in another format")),
    };
    check_length("footer", length, file.size())?;
    let _room = file.reserve(length);
    if length > tail.len() as u64 {
        tail = file.tail(length)?;
    }
    let _exclusive = exclusively();
    decode(&tail[tail.len() - length as usize..tail.len() - 8])
}

/// Decodes the columns and the exact number of rows from the bytes of a Parquet footer.
fn decode(footer: &[u8]) -> Result<Header, Unread> {
    check_schema(footer)?;
    // Sum the rows of the row groups, because some writers leave the footer's total at zero.
    let (footer, rows) = without_row_groups(footer).ok_or_else(|| Unread::invalid(DAMAGED))?;
    let metadata = ParquetMetaDataReader::decode_metadata(&footer).map_err(|_| Unread::invalid(DAMAGED))?;
    let file = metadata.file_metadata();
    // Arrow writers embed their own schema, which adds time zones and more exact types. Use it if it is safe and valid.
    let hints = file.key_value_metadata().filter(|pairs| pairs.iter().all(is_safe_to_decode));
    let schema = parquet_to_arrow_schema(file.schema_descr(), hints)
        .or_else(|_| parquet_to_arrow_schema(file.schema_descr(), None))
        .map_err(|_| Unread::invalid("its Parquet schema has a type that cannot be read"))?;
    let mut columns = arrow_types::columns(&schema);
    for column in &mut columns {
        // Parquet stores dates only as days, so PyArrow returns `date32` even if the Arrow schema says `date64`.
        column.data_type = column.data_type.replace("date64[ms]", "date32[day]");
    }
    Ok(Header::new(columns, Rows::Exact(rows)))
}

/// Whether an entry of the footer's metadata can be passed to the library. An embedded Arrow schema must first pass
/// verification with our size limits.
fn is_safe_to_decode(pair: &KeyValue) -> bool {
    if pair.key != ARROW_SCHEMA_META_KEY {
        return true;
    }
    let Some(Ok(bytes)) = pair.value.as_ref().map(|text| BASE64_STANDARD.decode(text)) else { return false };
    // Skip the continuation marker and the length, of 4 bytes each, if they are there.
    let message = if bytes.starts_with(&arrow::CONTINUATION) { bytes.get(8..).unwrap_or_default() } else { &bytes };
    arrow::message(message).is_ok()
}
