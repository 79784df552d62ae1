//! Finds the delimiter, the header and the columns of CSV and TSV files, by the rules that DuckDB has for them.
//!
//! Invariant: a first row that looks like data is never used as the header, because its values would then be stored in
//! the catalog as column names. If nothing tells the first row from data, [`Schema::is_in_doubt`] applies.
//!
//! [`Schema::is_in_doubt`]: crate::cache::Schema::is_in_doubt

use std::collections::{BTreeMap, BTreeSet};

use csv::StringRecord;
use fluvial_base::contents::{Column, Dialect};

use super::header::{Header, MAX_COLUMNS, Rows, too_many_columns};
use super::text::Text;
use super::values::{NULL, STRING, is_unlikely_name, text_type, wider};
use crate::error::Unread;

/// How many rows are sampled to choose the delimiter.
const SHAPE_ROWS: usize = 100;
/// How many rows are sampled to infer the types of the columns.
const TYPE_ROWS: u64 = 20_480;

/// A text without the comments at its top.
#[derive(Clone, Copy)]
struct Body<'a> {
    text: &'a str,
    /// The delimiter, if the file names it in a line such as `sep=;`, as spreadsheets write it.
    delimiter: Option<u8>,
    /// Whether the file begins with comment lines. If so, later lines that begin with `#` are comments too. If not,
    /// such a line may begin with a value, such as the colour `#ff0000`.
    has_comments: bool,
}

impl Body<'_> {
    /// The records of the text when it is split at `delimiter`, without comment lines and blank lines.
    fn records(self, delimiter: u8) -> impl Iterator<Item = StringRecord> {
        let mut builder = csv::ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(delimiter);
        let numbered_records =
            builder.from_reader(self.text.as_bytes()).into_records().map_while(Result::ok).enumerate();
        let is_comment =
            move |index, record: &StringRecord| self.has_comments && index > 0 && record[0].starts_with('#');
        let is_blank = |record: &StringRecord| record.len() == 1 && record[0].trim().is_empty();
        numbered_records
            .filter(move |(index, record)| !is_comment(*index, record) && !is_blank(record))
            .map(|(_, record)| record)
    }
}

/// The rows of a text as one delimiter splits them.
struct Shape {
    delimiter: u8,
    /// The most frequent number of fields, and how many rows have it.
    width: usize,
    rows: usize,
    /// The number of fields without the trailing ones that are empty in all rows of the most frequent width.
    filled_width: usize,
}

impl Shape {
    /// Splits the first rows at `delimiter`, and finds the number of fields that most of them have.
    fn of(body: Body<'_>, delimiter: u8) -> Self {
        let mut by_width: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        for record in body.records(delimiter).take(SHAPE_ROWS) {
            let (rows, filled_width) = by_width.entry(record.len()).or_default();
            let empty = record.iter().rev().take_while(|field| field.trim().is_empty()).count();
            *rows += 1;
            *filled_width = (*filled_width).max(record.len() - empty);
        }
        let (width, (rows, filled_width)) = by_width.into_iter().max_by_key(|(_, (rows, _))| *rows).unwrap_or_default();
        Self { delimiter, width, rows, filled_width }
    }

    /// Whether a row above the table is a title: only its first field is filled although the table has more columns, or
    /// it is at least two fields too short.
    fn is_title(&self, record: &StringRecord) -> bool {
        let has_one_field = record.iter().skip(1).all(|field| field.trim().is_empty());
        (has_one_field && self.filled_width > 1) || record.len() + 1 < self.filled_width
    }

    /// Chooses the delimiter that splits the most rows into the same number of fields. `usual` wins a tie.
    fn best(body: Body<'_>, usual: u8) -> Self {
        let shapes = b"|;\t,".iter().map(|&delimiter| Self::of(body, delimiter));
        let best = shapes.max_by_key(|shape| (shape.width > 1, shape.rows, shape.width, shape.delimiter == usual));
        best.unwrap_or_else(|| Self::of(body, usual))
    }
}

/// Strips the comment lines, blank lines and `sep=` line from the top of a text, and records what they say about the
/// rest.
fn without_preamble(mut text: &str) -> Body<'_> {
    let mut delimiter = None;
    let mut has_comments = false;
    while let Some((line, rest)) = text.split_once('\n') {
        match line.trim_end_matches('\r').trim_matches('"').as_bytes() {
            [b's', b'e', b'p', b'=', named] => delimiter = Some(*named),
            // A header may begin with `#` too, as in `#,name` or `#id,name`.
            [b'#', b' ' | b'#', ..] if !is_header_of(line, rest) => has_comments = true,
            [b'#'] => has_comments = true,
            [] => {}
            _ => break,
        }
        text = rest;
    }
    Body { text, delimiter, has_comments }
}

/// Whether `line`, which looks like a comment, is really the header. It is if the first line of `rest` has as many
/// fields and contains a typed value, such as a number.
fn is_header_of(line: &str, rest: &str) -> bool {
    let next = rest.lines().next().unwrap_or_default();
    let has_same_count =
        |mark: &char| line.contains(*mark) && line.matches(*mark).count() == next.matches(*mark).count();
    let has_value = |mark| next.split(mark).any(|field| !matches!(text_type(field), STRING | NULL));
    !next.starts_with('#') && [',', '\t', ';', '|'].into_iter().filter(has_same_count).any(has_value)
}

/// Infers the dialect and the columns of a CSV or TSV text, and counts its rows. Returns `None` for an empty file.
/// `usual_delimiter` is the one that the file's name suggests.
pub(super) fn parse(file: &Text, usual_delimiter: u8) -> Result<Option<Header>, Unread> {
    let mut body = without_preamble(&file.text);
    let preamble_bytes = file.text.len() - body.text.len();
    if !file.is_whole {
        // Drop the last line, which may be cut off.
        body.text = body.text.rfind(['\n', '\r']).map_or("", |end| &body.text[..end]);
    }

    // Choose the delimiter, and find the first row below any titles.
    let shape =
        body.delimiter.map_or_else(|| Shape::best(body, usual_delimiter), |delimiter| Shape::of(body, delimiter));
    let title_rows = body.records(shape.delimiter).take(SHAPE_ROWS).position(|record| !shape.is_title(&record));
    let mut rows = body.records(shape.delimiter).skip(title_rows.unwrap_or(0));
    let Some(mut first_row) = rows.next() else {
        return if file.is_whole { Ok(None) } else { Err(Unread::invalid("its first line is too long")) };
    };
    let first_row_offset = preamble_bytes + first_row.position().map_or(0, |position| position.byte() as usize);
    if first_row.len() + 1 == shape.filled_width {
        // R writes row names as a first column, but gives that column no field in the header. Add an empty one.
        first_row = std::iter::once("").chain(&first_row).collect();
    }
    if first_row.len() > MAX_COLUMNS {
        return Err(too_many_columns());
    }

    // Count the other rows, and infer the columns' types from them.
    let mut column_types = vec![NULL; first_row.len()];
    // For each column, whether all its fields look like values. `None` while all are empty.
    let mut has_only_values = vec![None; first_row.len()];
    let mut row_count = 0;
    let mut last_field_has_line_break = false;
    for record in rows {
        last_field_has_line_break = record.iter().next_back().is_some_and(|field| field.trim_end().contains('\n'));
        if row_count < TYPE_ROWS {
            widen(&mut column_types, &record);
            for (so_far, field) in has_only_values.iter_mut().zip(&record).filter(|(_, field)| text_type(field) != NULL)
            {
                *so_far = Some(*so_far != Some(false) && is_value(field));
            }
        }
        row_count += 1;
    }
    // An unclosed quote makes the parser take the rest of the file as one field.
    if file.is_whole && last_field_has_line_break && !body.text.trim_end().ends_with('"') {
        return Err(Unread::invalid("one of its quotation marks is never closed"));
    }

    // Decide whether the first row is the header or data, and record how the file must be read.
    let has_header = is_header(&first_row, &column_types);
    if !has_header {
        widen(&mut column_types, &first_row);
        row_count += 1;
    }
    let blank_bytes =
        file.text[first_row_offset..].len() - file.text[first_row_offset..].trim_start_matches(['\r', '\n']).len();
    let dialect = Dialect {
        delimiter: shape.delimiter.into(),
        encoding: file.encoding.map(str::to_owned),
        skipped_lines: file.text[..first_row_offset + blank_bytes].matches('\n').count() as u64,
        has_header,
        has_contrast: first_row
            .iter()
            .zip(has_only_values)
            .any(|(field, below)| below == Some(true) && field.contains(char::is_alphabetic) && !is_value(field)),
        has_trailing_delimiter: shape.width > first_row.len(),
        has_comments: body.has_comments && body.text.contains("\n#") && !first_row[0].starts_with('#'),
    };
    let names = unique_names(first_row.iter().map(|name| if has_header { name.trim() } else { "" }).collect());
    let columns = names.into_iter().zip(column_types).map(|(name, data_type)| Column::new(name, data_type)).collect();
    Ok(Some(Header { columns, rows: Rows::Exact(row_count), dialect: Some(dialect) }))
}

/// The first `limit` rows of data, as [`parse`] counts them: without titles, header, comments and empty rows.
pub(crate) fn first_rows(text: &Text, dialect: &Dialect, limit: usize) -> Vec<Vec<String>> {
    let text = text.whole_lines().splitn(dialect.skipped_lines as usize + 1, '\n').last().unwrap_or_default();
    let body = Body { text, delimiter: None, has_comments: dialect.has_comments };
    let rows = body.records(dialect.delimiter as u8).skip(dialect.has_header.into());
    rows.take(limit).map(|row| row.iter().map(str::to_owned).collect()).collect()
}

/// Widens the inferred type of each column so that it also holds the value in `record`.
fn widen(types: &mut [&'static str], record: &StringRecord) {
    for (column_type, value) in types.iter_mut().zip(record).filter(|(column_type, _)| **column_type != STRING) {
        *column_type = wider(column_type, text_type(value));
    }
}

/// Whether the first row names the columns. It does if one of its fields is text where the other rows have numbers or
/// times. If the other rows have only text, it does unless one of its fields looks like a value, such as a URL.
fn is_header(first_row: &StringRecord, column_types: &[&str]) -> bool {
    if is_row_of_years(first_row) {
        return true;
    }
    let typed_columns =
        first_row.iter().zip(column_types).filter(|(_, column_type)| !matches!(**column_type, STRING | NULL));
    let mut type_pairs = typed_columns.map(|(field, column_type)| (text_type(field), *column_type)).peekable();
    if type_pairs.peek().is_some() {
        // pandas writes its index as a first column without a name.
        let has_unnamed_index = first_row.get(0) == Some("") && column_types[0] == "int64";
        return has_unnamed_index
            || type_pairs.any(|(field_type, column_type)| wider(field_type, column_type) == STRING);
    }
    let has_value = first_row.iter().any(is_value);
    let is_only_row = column_types.iter().all(|column_type| *column_type == NULL);
    let has_number = first_row.iter().any(|field| !matches!(text_type(field), STRING | NULL));
    !(has_value || (is_only_row && has_number))
}

/// Whether a field of text is no name of a column. Dates, amounts and telephone numbers are often inferred as text, so
/// they are recognised by their digits.
fn is_value(field: &str) -> bool {
    is_unlikely_name(field) || (field.matches(char::is_numeric).count() > 2 && !field.contains(char::is_alphabetic))
}

/// Whether the only numbers of a row are two or more successive years, as in the header of a table of statistics.
fn is_row_of_years(row: &StringRecord) -> bool {
    let numbers = row.iter().filter(|field| !matches!(text_type(field), STRING | NULL));
    let year = |field: &str| field.trim().parse::<u16>().ok().filter(|year| (1800..2200).contains(year));
    let years: Vec<u16> = numbers.map(year).collect::<Option<_>>().unwrap_or_default();
    let is_successive = years.windows(2).all(|pair| pair[0].abs_diff(pair[1]) == 1);
    years.len() > 1 && is_successive && !row.iter().any(is_unlikely_name)
}

/// Makes column names unique. An empty name becomes `column` and its zero-padded index, such as `column07`. A repeated
/// name gets a suffix such as `_1`.
pub(crate) fn unique_names(given_names: Vec<&str>) -> Vec<String> {
    let digits = given_names.len().saturating_sub(1).to_string().len();
    let mut taken_names = BTreeSet::new();
    let mut repeats_by_name: BTreeMap<String, usize> = BTreeMap::new();
    let make_unique = |(index, given_name): (usize, &str)| {
        let base = if given_name.is_empty() { format!("column{index:0digits$}") } else { given_name.to_owned() };
        let mut name = base.clone();
        while !taken_names.insert(name.clone()) {
            let repeat = repeats_by_name.entry(base.clone()).or_default();
            *repeat += 1;
            name = format!("{base}_{repeat}");
        }
        name
    };
    given_names.into_iter().enumerate().map(make_unique).collect()
}
