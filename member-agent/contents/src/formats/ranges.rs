//! Decodes chosen columns of a Parquet file at a source. Only their ranges are downloaded, as the decoder reaches them,
//! so the memory does not depend on the size of the file or of its row groups.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use arrow_array::RecordBatch;
use arrow_schema::{DataType, Fields};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, RowGroups};
use parquet::arrow::{FieldLevels, ProjectionMask, parquet_to_arrow_field_levels};
use parquet::column::page::{PageIterator, PageReader};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::schema::types::SchemaDescriptor;

use super::blocks::{BLOCK_BYTES, Blocks};
use super::pages::{Limits, Pages, damaged};
use super::thrift::DAMAGED;
use crate::error::Unread;
use crate::source::SourceFile;

/// The most downloaded bytes that are kept. The decoder alternates between the columns, and each needs a block.
const KEPT_BYTES: usize = 16 << 20;
/// Columns that are closer than this are downloaded together.
const GAP_BYTES: u64 = 64 << 10;

/// A Parquet file whose footer has been read. The library panics on some damaged files, so use it inside
/// [`super::without_panic`].
pub(crate) struct ParquetFile {
    file: SourceFile<'static>,
    metadata: Arc<ParquetMetaData>,
    /// The types as which the columns are decoded.
    fields: Fields,
}

impl ParquetFile {
    /// Reads the footer. The columns have the types with which the file is described.
    pub fn as_described(file: &SourceFile<'_>) -> Result<Self, Unread> {
        if file.size() <= BLOCK_BYTES {
            // The file keeps the contents, so later reads make no request.
            file.read(0, BLOCK_BYTES)?;
        }
        let (metadata, schema) = super::parquet::metadata(file)?;
        Ok(Self { file: file.detached(), metadata: Arc::new(metadata), fields: schema.fields().clone() })
    }

    /// Reads the footer. The columns have the types that `options` choose, whatever an embedded Arrow schema says.
    pub fn open(file: &SourceFile<'_>, options: ArrowReaderOptions) -> Result<Self, Unread> {
        let described = Self::as_described(file)?;
        let chosen = ArrowReaderMetadata::try_new(described.metadata.clone(), options.with_skip_arrow_metadata(true))
            .map_err(|_| Unread::invalid(DAMAGED))?;
        Ok(Self { fields: chosen.schema().fields().clone(), ..described })
    }

    pub fn schema(&self) -> &SchemaDescriptor {
        self.metadata.file_metadata().schema_descr()
    }

    pub fn row_groups(&self) -> &[RowGroupMetaData] {
        self.metadata.row_groups()
    }

    /// The ranges of the file that hold `columns`, in order.
    pub fn ranges_of(&self, columns: &ProjectionMask) -> Vec<Range<u64>> {
        let chunks = self.row_groups().iter().flat_map(|group| group.columns().iter().enumerate());
        let mut ranges: Vec<Range<u64>> = chunks
            .filter(|(leaf, _)| columns.leaf_included(*leaf))
            .map(|(_, chunk)| chunk.byte_range())
            .map(|(start, length)| start.min(self.file.size())..(start + length).min(self.file.size()))
            .collect();
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, previous| {
            let is_near = next.start <= previous.end + GAP_BYTES;
            if is_near {
                previous.end = previous.end.max(next.end);
            }
            is_near
        });
        ranges
    }

    /// Decodes `columns` in batches of up to `rows` rows. Each step of the iterator downloads what its batch needs.
    pub fn batches(
        &self,
        columns: ProjectionMask,
        rows: usize,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, Unread>> + use<>, Unread> {
        let blocks = Arc::new(Blocks::new(&self.file, self.ranges_of(&columns), KEPT_BYTES));
        let limits = Limits::new(self.count_leaves(&columns), rows, None);
        let levels = parquet_to_arrow_field_levels(self.schema(), columns, Some(&self.fields)).map_err(damaged)?;
        self.decode(&levels, rows, blocks, limits)
    }

    /// Decodes one column row by row, from `blocks` that other columns may share.
    pub fn rows_of_column(
        &self,
        index: usize,
        blocks: Arc<Blocks>,
        deadline: Instant,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, Unread>> + use<>, Unread> {
        let column = ProjectionMask::roots(self.schema(), [index]);
        let limits = Limits::new(self.count_leaves(&column), 1, Some(deadline));
        // A null in a list of fixed size takes as much memory as the size claims, so read such lists as ordinary ones.
        let hints = (!has_fixed_size_list(self.fields[index].data_type())).then_some(&self.fields);
        let levels = parquet_to_arrow_field_levels(self.schema(), column.clone(), hints)
            .or_else(|_| parquet_to_arrow_field_levels(self.schema(), column, None))
            .map_err(damaged)?;
        self.decode(&levels, 1, blocks, limits)
    }

    fn count_leaves(&self, columns: &ProjectionMask) -> usize {
        (0..self.schema().num_columns()).filter(|leaf| columns.leaf_included(*leaf)).count()
    }

    fn decode(
        &self,
        levels: &FieldLevels,
        rows: usize,
        blocks: Arc<Blocks>,
        limits: Limits,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, Unread>> + use<>, Unread> {
        let limits = Arc::new(limits);
        let groups = Groups { metadata: self.metadata.clone(), blocks, limits: limits.clone() };
        let reader = ParquetRecordBatchReader::try_new_with_row_groups(levels, &groups, rows, None)
            .map_err(|_| limits.cause())?;
        Ok(reader.map(move |batch| {
            limits.end_batch();
            batch.map_err(|_| limits.cause())
        }))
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

/// Gives the library the pages of the row groups that have rows.
#[derive(Clone)]
struct Groups {
    metadata: Arc<ParquetMetaData>,
    blocks: Arc<Blocks>,
    limits: Arc<Limits>,
}

impl RowGroups for Groups {
    fn num_rows(&self) -> usize {
        self.row_groups().map(|group| group.num_rows() as usize).fold(0, usize::saturating_add)
    }

    fn column_chunks(&self, leaf: usize) -> Result<Box<dyn PageIterator>, ParquetError> {
        Ok(Box::new(Chunks { groups: self.clone(), leaf, indexes: 0..self.metadata.num_row_groups() }))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.metadata.row_groups().iter().filter(|group| group.num_rows() > 0))
    }

    fn metadata(&self) -> &ParquetMetaData {
        &self.metadata
    }
}

/// The chunks of one leaf column, one for each row group.
struct Chunks {
    groups: Groups,
    leaf: usize,
    /// The row groups that are still to come.
    indexes: Range<usize>,
}

impl Iterator for Chunks {
    type Item = Result<Box<dyn PageReader>, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        let Groups { metadata, blocks, limits } = &self.groups;
        let index = self.indexes.find(|index| metadata.row_group(*index).num_rows() > 0)?;
        let pages = Pages::new(blocks, metadata.row_group(index).column(self.leaf), limits);
        Some(pages.map(|pages| Box::new(pages) as Box<dyn PageReader>))
    }
}

impl PageIterator for Chunks {}
