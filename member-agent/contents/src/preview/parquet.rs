//! The first rows of a Parquet file. Columns are decoded one after another and row by row, so that only the pages of
//! one column and the values of one row are in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cells::{self, Cell, MAX_ROWS};
use crate::error::Unread;
use crate::formats::{BLOCK_BYTES, Blocks, ParquetFile};
use crate::source::SourceFile;

/// The columns that are not decoded within this time are left out, so that the others are shown.
const TIME_LIMIT: Duration = Duration::from_secs(15);
/// The most blocks that are downloaded before the decoder asks for them.
const BLOCKS_AHEAD: usize = 32;

pub(super) struct Reader {
    /// How many rows are shown.
    pub rows: usize,
    blocks: Arc<Blocks>,
    file: ParquetFile,
    deadline: Instant,
}

impl Reader {
    /// Reads the footer, and downloads the beginnings of the first `width` columns together.
    pub fn open(file: &SourceFile<'_>, width: usize) -> Result<Self, Unread> {
        let deadline = Instant::now() + TIME_LIMIT;
        let parquet = ParquetFile::as_described(file)?;
        let leaves = parquet.schema();
        let (mut rows, mut ahead) = (0, BTreeSet::new());
        for group in parquet.row_groups() {
            let count = usize::try_from(group.num_rows()).unwrap_or(0).min(MAX_ROWS - rows);
            if count > 0 {
                rows += count;
                let shown = (0..group.num_columns()).filter(|leaf| leaves.get_column_root_idx(*leaf) < width);
                ahead.extend(shown.map(|leaf| group.column(leaf).byte_range().0 / BLOCK_BYTES * BLOCK_BYTES));
            }
        }
        let blocks = Blocks::of_whole(file);
        blocks.load(ahead.into_iter().take(BLOCKS_AHEAD).collect())?;
        Ok(Self { rows, blocks: Arc::new(blocks), file: parquet, deadline })
    }

    /// Appends the cells of a column to `cells`. Those before a failure stay.
    pub fn read_column(&self, index: usize, cells: &mut Vec<Cell>) -> Result<(), Unread> {
        let mut batches = self.file.rows_of_column(index, self.blocks.clone(), self.deadline)?;
        while cells.len() < self.rows {
            let batch = batches.next().ok_or_else(|| Unread::invalid("it has fewer rows than its footer says"))??;
            cells.extend(cells::of_array(batch.column(0).as_ref(), 1)?);
        }
        Ok(())
    }
}
