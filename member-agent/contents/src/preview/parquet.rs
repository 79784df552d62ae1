//! The first rows of a Parquet file. Columns are decoded one after another and row by row, so that only the pages of
//! one column and the values of one row are in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow_schema::{DataType, Schema};
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, RowGroups};
use parquet::arrow::{ProjectionMask, parquet_to_arrow_field_levels};
use parquet::column::page::{PageIterator, PageReader};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};

use super::blocks::{BLOCK_BYTES, Blocks};
use super::cells::{self, Cell, MAX_ROWS};
use super::pages::{Limits, Pages, damaged};
use crate::error::Unread;
use crate::formats::parquet_metadata;
use crate::source::SourceFile;

/// The columns that are not decoded within this time are left out, so that the others are shown.
const TIME_LIMIT: Duration = Duration::from_secs(15);
/// The most blocks that are downloaded before the decoder asks for them.
const BLOCKS_AHEAD: usize = 32;

pub(super) struct Reader {
    /// How many rows are shown.
    pub rows: usize,
    blocks: Arc<Blocks>,
    metadata: ParquetMetaData,
    schema: Schema,
    /// The indexes of the row groups that have those rows.
    groups: Vec<usize>,
    deadline: Instant,
}

impl Reader {
    /// Reads the footer, and downloads the beginnings of the first `width` columns together.
    pub fn open(file: &SourceFile<'_>, blocks: Blocks, width: usize) -> Result<Self, Unread> {
        let deadline = Instant::now() + TIME_LIMIT;
        let (metadata, schema) = parquet_metadata(file)?;
        let leaves = metadata.file_metadata().schema_descr();
        let (mut rows, mut groups, mut ahead) = (0, Vec::new(), BTreeSet::new());
        for (index, group) in metadata.row_groups().iter().enumerate() {
            let count = usize::try_from(group.num_rows()).unwrap_or(0).min(MAX_ROWS - rows);
            if count > 0 {
                rows += count;
                groups.push(index);
                let shown = (0..group.num_columns()).filter(|leaf| leaves.get_column_root_idx(*leaf) < width);
                ahead.extend(shown.map(|leaf| group.column(leaf).byte_range().0 / BLOCK_BYTES));
            }
        }
        blocks.load(ahead.into_iter().take(BLOCKS_AHEAD).collect())?;
        Ok(Self { rows, blocks: Arc::new(blocks), metadata, schema, groups, deadline })
    }

    /// Appends the cells of a column to `cells`. Those before a failure stay.
    pub fn read_column(&self, index: usize, cells: &mut Vec<Cell>) -> Result<(), Unread> {
        let leaves = self.metadata.file_metadata().schema_descr();
        let mask = ProjectionMask::roots(leaves, [index]);
        let leaf_count = (0..leaves.num_columns()).filter(|leaf| mask.leaf_included(*leaf)).count();
        // A null in a list of fixed size takes as much memory as the size claims, so read such lists as ordinary ones.
        let hints = (!has_fixed_size_list(self.schema.field(index).data_type())).then(|| self.schema.fields());
        let levels = parquet_to_arrow_field_levels(leaves, mask.clone(), hints)
            .or_else(|_| parquet_to_arrow_field_levels(leaves, mask, None))
            .map_err(damaged)?;
        let column = Column { reader: self, limits: Arc::new(Limits::new(leaf_count, self.deadline)) };
        let mut batches = ParquetRecordBatchReader::try_new_with_row_groups(&levels, &column, 1, None)
            .map_err(|_| column.limits.cause())?;
        while cells.len() < self.rows {
            let Some(Ok(batch)) = batches.next() else { return Err(column.limits.cause()) };
            cells.extend(cells::of_array(batch.column(0).as_ref(), 1)?);
        }
        Ok(())
    }
}

fn has_fixed_size_list(data_type: &DataType) -> bool {
    match data_type {
        DataType::FixedSizeList(..) => true,
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::Map(item, _) => has_fixed_size_list(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_fixed_size_list(field.data_type())),
        _ => false,
    }
}

/// Gives the library the pages of one column.
struct Column<'a> {
    reader: &'a Reader,
    limits: Arc<Limits>,
}

impl RowGroups for Column<'_> {
    fn num_rows(&self) -> usize {
        self.reader.rows
    }

    fn column_chunks(&self, leaf: usize) -> Result<Box<dyn PageIterator>, ParquetError> {
        let pages = |group: &RowGroupMetaData| Pages::new(&self.reader.blocks, group.column(leaf), &self.limits);
        let chunks: Vec<Pages> = self.row_groups().map(pages).collect::<Result<_, _>>()?;
        Ok(Box::new(Chunks(chunks.into_iter())))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.reader.groups.iter().map(|index| self.reader.metadata.row_group(*index)))
    }

    fn metadata(&self) -> &ParquetMetaData {
        &self.reader.metadata
    }
}

/// The chunks of one leaf column, one for each row group.
struct Chunks(std::vec::IntoIter<Pages>);

impl Iterator for Chunks {
    type Item = Result<Box<dyn PageReader>, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        let pages: Box<dyn PageReader> = Box::new(self.0.next()?);
        Some(Ok(pages))
    }
}

impl PageIterator for Chunks {}
