//! Reads and rewrites Iceberg's position delete files. Each row names a data file and a deleted position in it, and the
//! rows must stay sorted by both.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, GzipLevel};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use crate::avro::{self, AvroFile};
use crate::files::Parsed;
use crate::paths::Mapping;

/// The field id that Iceberg reserves for the column `file_path` of a position delete file.
pub(crate) const PATH_FIELD: i64 = 2_147_483_546;
/// The Parquet schema of rewritten delete files. It omits the optional column `row`, which repeats the deleted values
/// and which readers ignore.
const SCHEMA: &str =
    "message table { required binary file_path (STRING) = 2147483546; required int64 pos = 2147483545; }";
const BATCH_ROWS: usize = 8192;

/// The deleted positions of each data file.
pub(crate) type Positions = BTreeMap<String, Vec<i64>>;

/// Rewrites the data file paths in a position delete file (Avro or Parquet) for the new location, and sorts its rows
/// again. Returns the new file, and the first and last path in it.
pub(crate) fn rewrite(data: Bytes, mapping: &Mapping<'_>) -> Parsed<(Vec<u8>, [String; 2])> {
    // Keep a path that cannot be mapped as it is: the row may name a data file that is no longer in the table, and that
    // was stored outside the dataset.
    let move_uri = |uri: String| mapping.moved(&uri).unwrap_or(uri);
    if data.starts_with(avro::MAGIC) {
        let mut file = AvroFile::parse(&data)?;
        let mut rows = Vec::new();
        for mut row in std::mem::take(&mut file.records) {
            let uri = move_uri(avro::text(&mut row, "file_path").ok_or("a row has no file_path")?);
            avro::set(&mut row, "file_path", uri.as_str());
            rows.push(((uri, avro::number(&mut row, "pos")), row));
        }
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        let bounds = [rows.first(), rows.last()].map(|row| row.map(|((uri, _), _)| uri.clone()).unwrap_or_default());
        file.records = rows.into_iter().map(|(_, row)| row).collect();
        return Ok((file.encode()?, bounds));
    }
    if !data.starts_with(b"PAR1") {
        return Err("position deletes must be Parquet or Avro, and not encrypted".into());
    }
    let mut positions = Positions::new();
    for (uri, file_positions) in read_parquet(data)? {
        positions.entry(move_uri(uri)).or_default().extend(file_positions);
    }
    positions.values_mut().for_each(|positions| positions.sort_unstable());
    let bounds = [positions.keys().next(), positions.keys().next_back()].map(|uri| uri.cloned().unwrap_or_default());
    Ok((write_parquet(&positions)?, bounds))
}

/// Calls `visit` with every non-null value of a column. A missing column has no values.
pub(crate) fn for_each_value<T: DataType>(
    file: &SerializedFileReader<Bytes>,
    column: &str,
    mut visit: impl FnMut(T::T) -> Parsed<()>,
) -> Parsed<()> {
    let columns = file.metadata().file_metadata().schema_descr().columns();
    let Some(column_index) = columns.iter().position(|other| other.path().string() == column) else { return Ok(()) };
    for group in 0..file.num_row_groups() {
        let reader = T::get_column_reader(file.get_row_group(group)?.get_column_reader(column_index)?);
        let mut reader = reader.ok_or_else(|| format!("the column {column} has the wrong type"))?;
        let mut values = Vec::new();
        // The two throwaway vectors receive the definition and repetition levels. `.0` is the number of records read.
        while reader.read_records(BATCH_ROWS, Some(&mut Vec::new()), Some(&mut Vec::new()), &mut values)?.0 > 0 {
            values.drain(..).try_for_each(&mut visit)?;
        }
    }
    Ok(())
}

/// Reads a position delete file in Parquet format, and groups the deleted positions by data file.
pub(crate) fn read_parquet(data: Bytes) -> Parsed<Positions> {
    const INCOMPLETE: &str = "a row lacks its file_path or pos";
    let file = SerializedFileReader::new(data)?;
    let mut all_positions = Vec::new();
    let mut positions = Positions::new();
    for_each_value::<Int64Type>(&file, "pos", |position| {
        all_positions.push(position);
        Ok(())
    })?;
    // The columns are read one after the other, so pair each path with the position of the same row.
    let mut unpaired_positions = all_positions.iter();
    for_each_value::<ByteArrayType>(&file, "file_path", |uri| {
        positions.entry(uri.as_utf8()?.to_owned()).or_default().push(*unpaired_positions.next().ok_or(INCOMPLETE)?);
        Ok(())
    })?;
    if unpaired_positions.next().is_some()
        || i64::try_from(all_positions.len())? != file.metadata().file_metadata().num_rows()
    {
        return Err(INCOMPLETE.into());
    }
    Ok(positions)
}

/// Encodes the positions as a position delete file in Parquet format, with one row group.
pub(crate) fn write_parquet(positions: &Positions) -> Parsed<Vec<u8>> {
    // Use gzip, which every release of Iceberg can read. Do not truncate the statistics: readers use them to skip
    // row groups, and the paths differ only at the end.
    let properties = WriterProperties::builder()
        .set_compression(Compression::GZIP(GzipLevel::default()))
        .set_statistics_truncate_length(None);
    let mut file =
        SerializedFileWriter::new(Vec::new(), Arc::new(parse_message_type(SCHEMA)?), Arc::new(properties.build()))?;
    let mut group = file.next_row_group()?;
    let mut column = group.next_column()?.ok_or("no column for paths")?;
    for (uri, positions) in positions {
        for batch in positions.chunks(BATCH_ROWS) {
            column.typed::<ByteArrayType>().write_batch(
                &vec![ByteArray::from(uri.as_str()); batch.len()],
                None,
                None,
            )?;
        }
    }
    column.close()?;
    let mut column = group.next_column()?.ok_or("no column for positions")?;
    for positions in positions.values() {
        column.typed::<Int64Type>().write_batch(positions, None, None)?;
    }
    column.close()?;
    group.close()?;
    Ok(file.into_inner()?)
}
