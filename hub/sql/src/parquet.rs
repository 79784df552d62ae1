//! Writes a table's rows as a series of Parquet files. It holds one file and one row group in memory.

use std::sync::Arc;

use fluvial_base::table::{Column, ColumnType, Table};
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::data_type::{ByteArray, ByteArrayType, DoubleType, Int64Type};
use parquet::errors::{ParquetError, Result};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;
use rusqlite::Row;
use rusqlite::types::ValueRef;

use crate::values::time;

/// A complete Parquet file.
#[derive(Debug)]
pub struct Part {
    pub bytes: Vec<u8>,
    pub rows: u64,
}

/// The values of one column in the current row group. Only the vector for the column's type is filled.
#[derive(Default)]
struct Buffer {
    /// For each row, 0 if it is NULL and 1 if it has a value.
    levels: Vec<i16>,
    integers: Vec<i64>,
    reals: Vec<f64>,
    texts: Vec<ByteArray>,
}

pub struct TableWriter {
    table: &'static Table,
    part_bytes: usize,
    file: SerializedFileWriter<Vec<u8>>,
    /// The number of rows in `file` and `buffers` together.
    rows: u64,
    buffers: Vec<Buffer>,
    buffered_bytes: usize,
}

/// The Parquet field for a column. Every field is nullable, and times are microseconds in UTC.
fn field(column: &Column) -> Result<Arc<Type>> {
    let (physical, logical) = match column.kind {
        ColumnType::Text => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        ColumnType::Integer => (Physical::INT64, None),
        ColumnType::Real => (Physical::DOUBLE, None),
        ColumnType::Time => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS))),
    };
    let field = Type::primitive_type_builder(column.name, physical).with_logical_type(logical);
    field.with_repetition(Repetition::OPTIONAL).build().map(Arc::new)
}

impl TableWriter {
    /// Creates a writer for a table. A file is closed once it has `part_bytes` bytes, and a row group once it takes
    /// that much memory.
    ///
    /// # Errors
    /// If Parquet does not accept the table's columns.
    pub fn new(table: &'static Table, part_bytes: usize) -> Result<Self> {
        let fields = table.columns.iter().map(field).collect::<Result<_>>()?;
        let schema = Type::group_type_builder(table.name).with_fields(fields).build()?;
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let file = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into())?;
        let buffers = table.columns.iter().map(|_| Buffer::default()).collect();
        Ok(Self { table, part_bytes, file, rows: 0, buffers, buffered_bytes: 0 })
    }

    /// Adds a row, which must have the table's columns. If the current file is full, the row begins a new file, and the
    /// full one is returned.
    ///
    /// # Errors
    /// If a value does not have its column's type.
    pub fn push(&mut self, row: &Row<'_>) -> Result<Option<Part>> {
        let mut full_part = None;
        if self.file.bytes_written() >= self.part_bytes {
            full_part = Some(std::mem::replace(self, Self::new(self.table, self.part_bytes)?).finish()?);
        }
        for (index, (column, buffer)) in self.table.columns.iter().zip(&mut self.buffers).enumerate() {
            let type_error = || {
                ParquetError::General(format!(
                    "a value of {}.{} is not {:?}",
                    self.table.name, column.name, column.kind
                ))
            };
            let value = row.get_ref(index).map_err(|_| type_error())?;
            match (column.kind, value) {
                (_, ValueRef::Null) => {}
                (ColumnType::Integer, ValueRef::Integer(number)) => buffer.integers.push(number),
                (ColumnType::Real, ValueRef::Integer(number)) => buffer.reals.push(number as f64),
                (ColumnType::Real, ValueRef::Real(number)) => buffer.reals.push(number),
                (ColumnType::Time, _) => {
                    buffer.integers.push(value.as_str().ok().and_then(time).ok_or_else(type_error)?.as_microsecond());
                }
                (ColumnType::Text, ValueRef::Text(text)) => {
                    self.buffered_bytes += text.len();
                    buffer.texts.push(text.to_vec().into());
                }
                _ => return Err(type_error()),
            }
            buffer.levels.push((value != ValueRef::Null).into());
            // Estimate the fixed memory of any value by that of the largest kind, the handle of a text.
            self.buffered_bytes += size_of::<ByteArray>();
        }
        self.rows += 1;
        if self.buffered_bytes >= self.part_bytes {
            self.write_row_group()?;
        }
        Ok(full_part)
    }

    /// Returns the last file. For an empty table, that file has only the schema.
    pub fn finish(mut self) -> Result<Part> {
        if self.buffered_bytes > 0 {
            self.write_row_group()?;
        }
        Ok(Part { bytes: self.file.into_inner()?, rows: self.rows })
    }

    /// Writes the buffered rows to the file as one row group, and empties the buffers.
    fn write_row_group(&mut self) -> Result<()> {
        let mut group = self.file.next_row_group()?;
        for (column, buffer) in self.table.columns.iter().zip(self.buffers.iter_mut().map(std::mem::take)) {
            let Some(mut writer) = group.next_column()? else { break };
            let levels = Some(&buffer.levels[..]);
            match column.kind {
                ColumnType::Text => writer.typed::<ByteArrayType>().write_batch(&buffer.texts, levels, None),
                ColumnType::Real => writer.typed::<DoubleType>().write_batch(&buffer.reals, levels, None),
                ColumnType::Integer | ColumnType::Time => {
                    writer.typed::<Int64Type>().write_batch(&buffer.integers, levels, None)
                }
            }?;
            writer.close()?;
        }
        self.buffered_bytes = 0;
        group.close().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::catalog::TABLES;
    use parquet::file::reader::SerializedFileReader;
    use parquet::record::RowAccessor as _;
    use parquet::record::reader::RowIter;

    use super::*;

    #[test]
    fn a_table_is_split_into_bounded_files_without_losing_rows() {
        let table = TABLES.iter().find(|table| table.name == "datasets").unwrap();
        let nulls = ", NULL".repeat(table.columns.len() - 1);
        let sql = format!("WITH n(i) AS (SELECT 0 UNION SELECT i + 1 FROM n LIMIT 2000) SELECT 'n' || i{nulls} FROM n");
        let database = rusqlite::Connection::open_in_memory().unwrap();
        let mut statement = database.prepare(&sql).unwrap();
        let mut writer = TableWriter::new(table, 16_000).unwrap();
        let pushed = statement.query_map([], |row| Ok(writer.push(row).unwrap())).unwrap();
        let mut parts: Vec<Part> = pushed.filter_map(|part| part.unwrap()).collect();
        parts.push(writer.finish().unwrap());
        assert!(parts.len() > 1);
        assert_eq!(parts.iter().map(|part| part.rows).sum::<u64>(), 2000);
        let rows = parts.into_iter().flat_map(|part| {
            RowIter::from_file_into(Box::new(SerializedFileReader::new(bytes::Bytes::from(part.bytes)).unwrap()))
        });
        assert!(rows.map(|row| row.unwrap().get_string(0).unwrap().clone()).eq((0..2000).map(|i| format!("n{i}"))));
    }
}
