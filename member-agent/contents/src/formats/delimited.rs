//! Finds the delimiter, the header and the columns of CSV and TSV files, by the rules that DuckDB has for them.
//!
//! Invariant: a first row that looks like the other rows is not taken for the header, because its values would be stored.

use std::collections::{BTreeMap, BTreeSet};

use csv::StringRecord;
use fluvial_base::contents::{Column, Dialect};

use super::header::{Header, MAX_COLUMNS, Rows, too_many_columns};
use super::text::Text;
use super::values::{NULL, STRING, text_type, wider};
use crate::error::Unread;

/// How many rows decide the delimiter, and how many the types.
const SHAPE_ROWS: usize = 100;
const TYPE_ROWS: u64 = 20_480;

fn records(text: &str, delimiter: u8) -> impl Iterator<Item = StringRecord> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter);
    builder.from_reader(text.as_bytes()).into_records().map_while(Result::ok)
}

/// The rows of a text as one delimiter splits them.
struct Shape {
    delimiter: u8,
    /// The most frequent number of fields, and how many rows have it.
    width: usize,
    rows: usize,
    /// That number without the empty fields with which all of those rows end.
    filled_width: usize,
}

impl Shape {
    fn of(text: &str, delimiter: u8) -> Self {
        let mut by_width: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        for record in records(text, delimiter).take(SHAPE_ROWS) {
            let (rows, filled_width) = by_width.entry(record.len()).or_default();
            let empty = record.iter().rev().take_while(|field| field.trim().is_empty()).count();
            *rows += 1;
            *filled_width = (*filled_width).max(record.len() - empty);
        }
        let (width, (rows, filled_width)) = by_width.into_iter().max_by_key(|(_, (rows, _))| *rows).unwrap_or_default();
        Self { delimiter, width, rows, filled_width }
    }

    /// Chooses the delimiter that splits the most rows into the same number of fields. `usual` wins a tie.
    fn best(text: &str, usual: u8) -> Self {
        let shapes = [b'|', b';', b'\t', b','].into_iter().map(|delimiter| Self::of(text, delimiter));
        let best = shapes.max_by_key(|it| (it.width > 1, it.rows, it.width, it.delimiter == usual));
        best.unwrap_or_else(|| Self::of(text, usual))
    }
}

/// Separates the comments at the top from the table. Also returns the delimiter if a spreadsheet's line `sep=` names it.
fn without_preamble(mut text: &str) -> (&str, Option<u8>) {
    let mut delimiter = None;
    while let Some((line, rest)) = text.split_once('\n') {
        match line.trim_end_matches('\r').trim_matches('"').as_bytes() {
            [b's', b'e', b'p', b'=', named] => delimiter = Some(*named),
            // A header may begin with `#` too, as in `#,name` or `#id,name`.
            [b'#', b' ' | b'#', ..] if !is_header_of(line, rest) => {}
            [] | [b'#'] => {}
            _ => break,
        }
        text = rest;
    }
    (text, delimiter)
}

/// Whether a comment names the columns: the next line has as many fields, and cannot be a header itself.
fn is_header_of(line: &str, rest: &str) -> bool {
    let next = rest.lines().next().unwrap_or_default();
    let has_same_count =
        |mark: &char| line.contains(*mark) && line.matches(*mark).count() == next.matches(*mark).count();
    let has_value = |mark| next.split(mark).any(|field| !matches!(text_type(field), STRING | NULL));
    !next.starts_with('#') && [',', '\t', ';', '|'].into_iter().filter(has_same_count).any(has_value)
}

/// `usual` is the delimiter that the file's name suggests.
pub(super) fn parse(file: &Text<'_>, usual: u8) -> Result<Option<Header>, Unread> {
    let (text, named) = without_preamble(file.text);
    let text = if file.is_whole { text } else { text.rfind(['\n', '\r']).map_or("", |end| &text[..end]) };
    let shape = named.map_or_else(|| Shape::best(text, usual), |delimiter| Shape::of(text, delimiter));
    // A title above the table has fewer fields than the table.
    let mut rows = records(text, shape.delimiter).skip_while(|record| record.len() < shape.filled_width);
    let Some(first) = rows.next() else {
        return if file.is_whole { Ok(None) } else { Err(Unread::invalid("its first line is too long")) };
    };
    if first.len() > MAX_COLUMNS {
        return Err(too_many_columns());
    }
    let mut types = vec![NULL; first.len()];
    let mut count = 0;
    for record in rows {
        if count < TYPE_ROWS {
            widen(&mut types, &record);
        }
        count += 1;
    }
    let has_header = is_header(&first, &types);
    if !has_header {
        widen(&mut types, &first);
        count += 1;
    }
    let start = file.text.len() - without_preamble(file.text).0.len();
    let start = start + first.position().map_or(0, |position| position.byte() as usize);
    let blank = file.text[start..].len() - file.text[start..].trim_start_matches(['\r', '\n']).len();
    let dialect = Dialect {
        delimiter: shape.delimiter.into(),
        encoding: file.encoding.map(str::to_owned),
        skipped_lines: file.text[..start + blank].matches('\n').count() as u64,
        has_header,
    };
    let names = names(first.iter().map(|name| if has_header { name.trim() } else { "" }).collect());
    let columns = names.into_iter().zip(types).map(|(name, data_type)| Column::new(name, data_type)).collect();
    Ok(Some(Header { columns, rows: Rows::Exact(count), dialect: Some(dialect) }))
}

fn widen(types: &mut [&'static str], record: &StringRecord) {
    for (known, value) in types.iter_mut().zip(record).filter(|(known, _)| **known != STRING) {
        *known = wider(known, text_type(value));
    }
}

/// Whether the first row names the columns. It does if one of its fields is text where the other rows have numbers or
/// times. If they have only text, it does unless it holds something that no column is called.
fn is_header(first: &StringRecord, types: &[&str]) -> bool {
    let typed = first.iter().zip(types).filter(|(_, known)| !matches!(**known, STRING | NULL));
    let mut typed = typed.map(|(field, known)| (text_type(field), *known)).peekable();
    if typed.peek().is_some() {
        // pandas writes its index as a first column without a name.
        let has_unnamed_index = first.get(0) == Some("") && types[0] == "int64";
        return has_unnamed_index || typed.any(|(own, known)| wider(own, known) == STRING);
    }
    let is_address =
        |field: &str| field.split_once('@').is_some_and(|(user, host)| !user.is_empty() && host.contains('.'));
    let has_value = first.iter().any(|field| is_address(field) || field.contains("://") || field.len() > 200);
    let is_only_row = types.iter().all(|known| *known == NULL);
    let has_number = first.iter().any(|field| !matches!(text_type(field), STRING | NULL));
    !(has_value || (is_only_row && has_number))
}

/// Numbers the columns that have no name, and those whose name is taken.
fn names(given: Vec<&str>) -> Vec<String> {
    let digits = given.len().saturating_sub(1).to_string().len();
    let mut taken = BTreeSet::new();
    let mut repeats: BTreeMap<String, usize> = BTreeMap::new();
    let unique = |(index, given): (usize, &str)| {
        let base = if given.is_empty() { format!("column{index:0digits$}") } else { given.to_owned() };
        let mut name = base.clone();
        while !taken.insert(name.clone()) {
            let repeat = repeats.entry(base.clone()).or_default();
            *repeat += 1;
            name = format!("{base}_{repeat}");
        }
        name
    };
    given.into_iter().enumerate().map(unique).collect()
}
