//! Reads the footer of a Parquet file.

use arrow_ipc::convert::try_fb_to_schema;
use arrow_schema::{DataType, Field, Schema};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parquet::arrow::{ARROW_SCHEMA_META_KEY, parquet_to_arrow_schema};
use parquet::file::metadata::{
    FileMetaData, KeyValue, ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader, ParquetStatisticsPolicy,
};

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
fn with_footer<T>(file: &SourceFile<'_>, decode: impl FnOnce(&[u8]) -> Result<T, Unread>) -> Result<T, Unread> {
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
    let schema = schema(metadata.file_metadata())?;
    let mut columns = arrow_types::columns(&schema);
    for column in &mut columns {
        // Parquet stores dates only as days, so PyArrow returns `date32` even if the Arrow schema says `date64`.
        column.data_type = column.data_type.replace("date64[ms]", "date32[day]");
    }
    Ok(Header::new(columns, Rows::Exact(rows)))
}

/// Reads the whole footer of a Parquet file, with its row groups, and the schema that describes the file.
pub(super) fn metadata(file: &SourceFile<'_>) -> Result<(ParquetMetaData, Schema), Unread> {
    with_footer(file, |footer| {
        check_schema(footer)?;
        let options = ParquetMetaDataOptions::new().with_column_stats_policy(ParquetStatisticsPolicy::SkipAll);
        let metadata = ParquetMetaDataReader::decode_metadata_with_options(footer, Some(&options))
            .map_err(|_| Unread::invalid(DAMAGED))?;
        let schema = schema(metadata.file_metadata())?;
        Ok((metadata, schema))
    })
}

/// The columns of a Parquet file with the types of Arrow.
fn schema(file: &FileMetaData) -> Result<Schema, Unread> {
    // Arrow writers embed their own schema, which adds time zones and more exact types. Use it if it is safe and valid.
    let is_safe = |pair: &KeyValue| pair.key != ARROW_SCHEMA_META_KEY || embedded_schema(pair).is_some();
    let hints = file.key_value_metadata().filter(|pairs| pairs.iter().all(is_safe));
    let schema = parquet_to_arrow_schema(file.schema_descr(), hints)
        .or_else(|_| parquet_to_arrow_schema(file.schema_descr(), None))
        .map_err(|_| Unread::invalid("its Parquet schema has a type that cannot be read"))?;
    if !schema.fields().iter().any(|field| matches!(field.data_type(), DataType::Timestamp(_, Some(_)))) {
        return Ok(schema);
    }

    // The library drops the time zone of a column that is stored in another unit, as seconds always are.
    let Some(embedded) = hints.into_iter().flatten().find_map(|pair| {
        let bytes = embedded_schema(pair)?;
        try_fb_to_schema(arrow::message(&bytes).ok()?.header_as_schema()?).ok()
    }) else {
        return Ok(schema);
    };
    let mut fields: Vec<Field> = schema.fields().iter().map(|field| field.as_ref().clone()).collect();
    for (field, hint) in fields.iter_mut().zip(embedded.fields().iter()) {
        if let (&DataType::Timestamp(unit, Some(_)), DataType::Timestamp(_, zone @ Some(_))) =
            (field.data_type(), hint.data_type())
        {
            field.set_data_type(DataType::Timestamp(unit, zone.clone()));
        }
    }
    Ok(Schema::new(fields))
}

/// The message with the Arrow schema, if this entry of the footer's metadata has one that passes verification with our
/// size limits.
fn embedded_schema(pair: &KeyValue) -> Option<Vec<u8>> {
    let text = pair.value.as_ref().filter(|_| pair.key == ARROW_SCHEMA_META_KEY)?;
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    // Skip the continuation marker and the length, of 4 bytes each, if they are there.
    let message = if bytes.starts_with(&arrow::CONTINUATION) { bytes.get(8..)? } else { &bytes };
    arrow::message(message).is_ok().then(|| message.to_vec())
}
