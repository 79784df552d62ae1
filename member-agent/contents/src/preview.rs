//! The first rows or lines of one file, for people to look at. A table's columns come from the code that describes it.
//!
//! Invariants: a preview has at most [`MAX_JSON_BYTES`] as JSON, and says what it leaves out. Every size that a file
//! claims is checked before a library allocates for it.

mod arrow;
mod cells;
mod parquet;
mod text;

use fluvial_base::contents::Dialect;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use serde::Serialize;
use serde_json::json;

use self::cells::{Cell, ELLIPSIS, MAX_ROWS};
use crate::error::Unread;
use crate::formats::{
    BLOCK_BYTES, Blocks, Caveat, Format, Header, MAX_DECODED_BYTES, Rows, Text, read_text, shown_type, too_large,
    without_panic,
};
use crate::source::{Budget, SourceFile, Sources};

/// The most that an agent's reply may have.
const MAX_JSON_BYTES: usize = 1 << 20;
/// This much fits even if JSON escapes each character.
const MAX_TEXT_BYTES: usize = 128 << 10;
const MAX_COLUMNS: usize = 100;

/// The beginning of a file.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    table: Option<Table>,
    /// The decoded text of a file that has no table.
    text: Option<String>,
    /// Whether the file goes on after `text`.
    is_cut: bool,
    /// Python's name for the encoding, unless that is UTF-8.
    encoding: Option<&'static str>,
    /// Why nothing is shown, or why a table is shown as text.
    problem: Option<String>,
}

impl Preview {
    /// What one preview may read. It keeps all of that in memory.
    pub const BUDGET: Budget = Budget { requests: 256, bytes: MAX_DECODED_BYTES + (16 << 20) };
    /// How much of a file's beginning a preview of text reads, and how much one request reads of a table.
    pub const BLOCK_BYTES: u64 = BLOCK_BYTES;
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Table {
    columns: Vec<ShownColumn>,
    rows: Vec<Vec<Cell>>,
    total_columns: usize,
    total_rows: Option<u64>,
    rows_estimated: bool,
}

#[derive(Debug, Default, Serialize)]
struct ShownColumn {
    name: String,
    #[serde(rename = "type")]
    data_type: String,
    /// Why some of its values are not shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

impl Table {
    /// The table of a header, without rows. Its columns leave half of the preview for them.
    fn of(header: &Header) -> Self {
        let is_delimited = header.dialect.as_ref().is_some_and(Dialect::is_delimited);
        let columns = header.columns.iter().take(MAX_COLUMNS).map(|column| ShownColumn {
            name: column.name.clone(),
            data_type: shown_type(&column.data_type, is_delimited).to_owned(),
            problem: None,
        });
        let mut bytes = 0;
        let columns = columns.take_while(|column| {
            bytes += json!(column).to_string().len();
            bytes <= MAX_JSON_BYTES / 2
        });
        Self {
            columns: columns.collect(),
            rows: Vec::new(),
            total_columns: header.columns.len(),
            total_rows: header.rows.count(),
            rows_estimated: !matches!(header.rows, Rows::Exact(_)),
        }
    }

    /// Takes the rows of a text. Fields beyond the header get columns without a name.
    fn set_rows(&mut self, rows: Vec<Vec<Cell>>) {
        let has_all_columns = self.columns.len() == self.total_columns;
        self.total_columns = rows.iter().map(Vec::len).fold(self.total_columns, usize::max);
        if has_all_columns {
            self.columns.resize_with(self.total_columns.min(MAX_COLUMNS), ShownColumn::default);
        }
        self.rows = rows;
        for row in &mut self.rows {
            row.resize(self.columns.len(), None);
        }
    }

    /// Drops the last rows until the preview fits [`MAX_JSON_BYTES`].
    fn within_limit(mut self) -> Self {
        const OTHER_FIELDS_BYTES: usize = 1024;
        let mut bytes = OTHER_FIELDS_BYTES + json!(self.columns).to_string().len();
        self.rows.retain(|row| {
            bytes += json!(row).to_string().len() + 1;
            bytes <= MAX_JSON_BYTES
        });
        self
    }
}

/// Reads the beginning of a file. A failure becomes the preview's `problem`.
pub fn preview(sources: &Sources, path: &RelativePath, file: File) -> Preview {
    let read = || {
        let file = sources.file(path, file)?;
        if file.size() <= Preview::BLOCK_BYTES {
            // The file keeps its contents, so that later reads make no request.
            file.read(0, file.size())?;
        }
        match Format::of(path.as_str()) {
            Some(format @ (Format::Parquet | Format::Arrow)) => of_columns(format, &file),
            format => read_text(&file, |start| of_text(format.filter(|format| format.infers_types()), start)),
        }
    };
    without_panic(read).unwrap_or_else(|unread| Preview { problem: Some(reason(unread)), ..Preview::default() })
}

fn reason(unread: Unread) -> String {
    match unread {
        Unread::Invalid(reason) | Unread::Unavailable(reason) => reason,
        Unread::OverBudget => reason(too_large()),
        Unread::Failed(error) => error.to_string(),
    }
}

/// Previews Parquet or Arrow.
fn of_columns(format: Format, file: &SourceFile<'_>) -> Result<Preview, Unread> {
    let Some(header) = format.read(file)? else { return Ok(Preview::default()) };
    let mut table = Table::of(&header);
    if format == Format::Arrow {
        table.rows = arrow::first_rows(&Blocks::of_whole(file), table.columns.len())?;
    } else {
        let reader = parquet::Reader::open(file, table.columns.len())?;
        table.rows = vec![Vec::new(); reader.rows];
        for (index, column) in table.columns.iter_mut().enumerate() {
            // A column that cannot be read leaves the others readable.
            let mut cells = Vec::with_capacity(MAX_ROWS);
            match without_panic(|| reader.read_column(index, &mut cells)) {
                Ok(()) => {}
                Err(unread @ (Unread::Invalid(_) | Unread::OverBudget)) => column.problem = Some(reason(unread)),
                Err(unread) => return Err(unread),
            }
            cells.resize(reader.rows, Some(ELLIPSIS.into()));
            for (row, cell) in table.rows.iter_mut().zip(cells) {
                row.push(cell);
            }
        }
    }
    Ok(Preview { table: Some(table.within_limit()), ..Preview::default() })
}

/// Previews a text, as a table if it is one in `format`.
fn of_text(format: Option<Format>, start: &Text) -> Result<Preview, Unread> {
    let mut preview = Preview { encoding: start.encoding, ..Preview::default() };
    match format.map_or(Ok(None), |format| format.header_of(start)) {
        Ok(Some(header)) if !header.caveats.contains(&Caveat::OneObject) => {
            if let Some(rows) = text::first_rows(start, &header, MAX_COLUMNS) {
                let mut table = Table::of(&header);
                table.set_rows(rows);
                return Ok(Preview { table: Some(table.within_limit()), ..preview });
            }
        }
        Ok(_) => {}
        Err(Unread::Invalid(problem)) => preview.problem = Some(problem),
        Err(unread) => return Err(unread),
    }
    let shown = &start.text[..start.text.floor_char_boundary(MAX_TEXT_BYTES)];
    Ok(Preview { is_cut: !start.is_whole || shown.len() < start.text.len(), text: Some(shown.to_owned()), ..preview })
}

#[cfg(test)]
mod tests;
