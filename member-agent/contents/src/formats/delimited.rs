//! Finds the columns and counts the rows of CSV and TSV files. [`sniffing`] chooses how to read them.
//!
//! Invariant: a first row that looks like data is never used as the header, because its values would then be stored in
//! the catalog as column names. If nothing tells the first row from data, [`Schema::is_in_doubt`] applies.
//!
//! [`Schema::is_in_doubt`]: crate::cache::Schema::is_in_doubt
//!
//! If all values are text, the first row is a header only if a column has only e-mail addresses, URLs or digits below
//! it, if it has identifiers above values that are written otherwise, if it has usual names such as `Title`, or if a
//! file of another size begins with the same row. Otherwise the columns are numbered.

mod rows;
mod sniffing;

use std::collections::{BTreeMap, BTreeSet};

use csv::StringRecord;
use fluvial_base::contents::{Column, Dialect};

use self::rows::{Row, Syntax, line_starts};
use self::sniffing::Sample;
use super::caveats::{Caveat, Caveats};
use super::header::{Header, MAX_COLUMNS, Rows, too_many_columns};
use super::text::{Text, line_too_long};
use super::values::{Kind, NULL, STRING, is_identifier, text_type, wider};
use crate::error::Unread;

/// How many rows are sampled to infer the types of the columns.
const TYPE_ROWS: u64 = 20_480;

/// A text without the comments at its top.
struct Body<'a> {
    text: &'a str,
    /// The delimiter, if the file names it in a line such as `sep=;`, as spreadsheets write it.
    delimiter: Option<u8>,
    /// Whether the file begins with comment lines. Only then can later lines be comments too.
    has_comments: bool,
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
    let text = file.whole_lines();
    let body = without_preamble(text);
    let delimiter = body.delimiter.unwrap_or(usual_delimiter);
    let first_line = body.text.split(['\r', '\n']).next().unwrap_or_default();
    let quote = if first_line.starts_with('\'') && first_line.ends_with('\'') { '\'' } else { '"' };
    let syntax = Syntax { delimiter, quote, has_quoting: true, has_comments: body.has_comments };
    let sample = match body.delimiter {
        Some(_) => Sample::of(body.text, syntax),
        None => Sample::with_best_delimiter(body.text, syntax),
    };
    let (sample, has_doubtful_quotes) = sample.with_best_quoting();
    if sample.rows.is_empty() {
        return if file.is_whole { Ok(None) } else { Err(line_too_long()) };
    } else if sample.rows.iter().any(|row| row.fields.len() > MAX_COLUMNS) {
        return Err(too_many_columns());
    }

    // Count the rows below the first one, and infer the columns' types from them.
    let start = sample.start();
    let top = &sample.rows[start.row];
    let table = &body.text[top.start..];
    let with_comments = Syntax { has_comments: false, ..sample.syntax };
    let rows_with_hash = || with_comments.rows(table).skip(1).filter(|row| row.text.starts_with('#'));
    let has_comments = body.has_comments && !table.starts_with('#') && rows_with_hash().any(|row| row.is_comment());
    let syntax = Syntax { has_comments, ..sample.syntax };
    // R writes row names as a first column, but gives that column no field in the header.
    let index_name = (start.has_contrast && sample.lacks_index(start.row)).then_some("");
    let first_row: StringRecord = index_name.into_iter().chain(&top.fields).collect();
    let header = start.has_contrast.then_some(top);
    let Tally { mut types, rows, mut caveats } = Tally::of(table, syntax, header, first_row.len(), sample.width);
    // In a file with comments, a line such as `#1,Ann` may be a row, or a row that was commented out.
    if body.has_comments && rows_with_hash().any(|row| row.fields.len() == sample.width) {
        caveats.insert(Caveat::UnevenRows);
    }

    // Without a contrast in the sample, the first row can be the header only if it has no value, and lacks none.
    let may_be_name = |(field, column_type): (&str, &&str)| match Kind::of(field) {
        Kind::Missing => matches!(*column_type, STRING | NULL),
        kind => kind == Kind::Word,
    };
    let has_header = start.has_contrast || (!start.is_data && first_row.iter().zip(&types).all(may_be_name));
    // Spaces may align the columns of what seems to be a single one.
    let may_be_aligned = types == [STRING] && sample.rows.iter().all(|row| row.text.trim().contains(' '));
    let has_doubtful_delimiter =
        (sample.width > 1 && matches!(syntax.delimiter, b' ' | b':')) || sample.has_doubled_delimiter(start.row);
    if !has_header {
        widen(&mut types, &first_row);
        caveats.insert(Caveat::NoHeader);
    } else if start.is_doubtful || may_be_aligned || has_doubtful_delimiter {
        caveats.insert(Caveat::DoubtfulHeader);
    }
    caveats.extend(has_doubtful_quotes.then_some(Caveat::UnevenRows));

    // NumPy writes `# ` before the names of its numbers. In `# of rooms`, the sign belongs to the name.
    let has_commented_header = has_header
        && table.strip_prefix("# ").is_some_and(|names| !names.starts_with("of "))
        && types.iter().all(|column_type| matches!(*column_type, "int64" | "double"));
    let dialect = Dialect {
        delimiter: syntax.delimiter.into(),
        encoding: file.encoding.map(str::to_owned),
        skipped_lines: line_starts(&text[..text.len() - table.len()]).count() as u64,
        has_header,
        has_contrast: start.has_contrast,
        has_trailing_delimiter: sample.width > first_row.len(),
        has_comments,
        is_unquoted: !syntax.has_quoting,
        has_empty_rows: caveats.contains(&Caveat::EmptyRows),
        has_invalid_bytes: file.has_invalid_bytes(),
        has_single_quotes: quote == '\'',
        has_padded_names: has_header && first_row.iter().any(|name| name != name.trim()),
        has_commented_header,
        compression: None,
    };
    let names = unique_names(first_row.iter().map(|field| name_in(field, &dialect)).collect());
    let columns = names.into_iter().zip(types).map(|(name, data_type)| Column::new(name, data_type)).collect();
    let count = rows + u64::from(!has_header);
    let rows = if caveats.iter().any(Caveat::affects_rows) { Rows::Estimated(count) } else { Rows::Exact(count) };
    Ok(Some(Header { dialect: Some(dialect), caveats, ..Header::new(columns, rows) }))
}

/// The name that a field of the first row gives its column. Empty if it gives none.
fn name_in<'a>(field: &'a str, dialect: &Dialect) -> &'a str {
    match field.strip_prefix("# ") {
        _ if !dialect.has_header => "",
        Some(name) if dialect.has_commented_header => name.trim(),
        // After a space, the reader takes quotation marks for a part of the field.
        _ if field.starts_with(' ') => field.trim().trim_matches(quote_of(dialect)),
        _ => field.trim(),
    }
}

const fn quote_of(dialect: &Dialect) -> char {
    if dialect.has_single_quotes { '\'' } else { '"' }
}

/// Whether `row` seems to be the header of another table, which begins with `next`. `is_apart` says that a blank line
/// stands above it.
fn is_second_header(row: &Row<'_>, next: &Row<'_>, is_apart: bool) -> bool {
    let is_text = |field: &str| matches!(Kind::of(field), Kind::Word | Kind::Missing);
    let stands_out = (is_apart && row.filled > 1) || (row.filled > 2 && row.fields.iter().all(is_identifier));
    stands_out
        && row.fields.iter().all(is_text)
        && row.fields.iter().zip(&next.fields).any(|(name, value)| Kind::of(name) == Kind::Word && !is_text(value))
}

/// What the rows below the first one show.
struct Tally {
    types: Vec<&'static str>,
    rows: u64,
    caveats: Caveats,
}

impl Tally {
    /// Reads a table whose first row has `columns` fields, and most of whose rows have `width`. Repeats of the
    /// `header` are not counted.
    fn of(table: &str, syntax: Syntax, header: Option<&Row<'_>>, columns: usize, width: usize) -> Self {
        let mut tally = Self { types: vec![NULL; columns], rows: 0, caveats: Caveats::new() };
        let mut ends_with_footer = false;
        // The last row that was counted, and whether it is the first below a blank line, titles aside.
        let mut previous: Option<(Row<'_>, bool)> = None;
        for row in syntax.all_rows(table).skip(1) {
            if row.filled == 0 {
                tally.caveats.extend((row.fields.len() > 1 || row.text.contains('"')).then_some(Caveat::EmptyRows));
                continue;
            } else if header.is_some_and(|header| row.repeats(header)) {
                tally.caveats.insert(Caveat::UnevenRows);
                continue;
            }
            if ![columns, width].contains(&row.fields.len()) || (syntax.has_quoting && syntax.is_misquoted(&row)) {
                tally.caveats.insert(Caveat::UnevenRows);
            }
            tally.caveats.extend((row.used_width() > columns).then_some(Caveat::DoubtfulHeader));
            // A last row with the only text in a column is likely to be a total or a footnote.
            ends_with_footer = tally.rows < TYPE_ROWS && widen(&mut tally.types, &row.fields) && tally.rows > 1;
            tally.rows += 1;
            let mut is_apart = false;
            if let Some((above, was_apart)) = &previous {
                tally.caveats.extend(is_second_header(above, &row, *was_apart).then_some(Caveat::SecondTable));
                let between = &table[above.start + above.text.len()..row.start];
                is_apart = line_starts(between).count() > 1 || (*was_apart && above.filled == 1);
            }
            previous = Some((row, is_apart));
        }
        tally.caveats.extend(ends_with_footer.then_some(Caveat::UnevenRows));
        tally
    }
}

/// The first `limit` rows of data, as [`parse`] counts them: without titles, header, comments and empty rows.
pub(crate) fn first_rows(text: &Text, dialect: &Dialect, limit: usize) -> Vec<Vec<String>> {
    let text = text.whole_lines();
    let start = line_starts(text).take(dialect.skipped_lines as usize).last().unwrap_or(0);
    let syntax = Syntax {
        delimiter: dialect.delimiter as u8,
        quote: quote_of(dialect),
        has_quoting: !dialect.is_unquoted,
        has_comments: dialect.has_comments,
    };
    let mut rows = syntax.rows(&text[start..]);
    let header = if dialect.has_header { rows.next().filter(|_| dialect.has_contrast) } else { None };
    let rows = rows.filter(|row| !header.as_ref().is_some_and(|header| row.repeats(header)));
    rows.take(limit).map(|row| row.fields.iter().map(str::to_owned).collect()).collect()
}

/// Widens the inferred type of each column so that it also holds the value in `record`. Returns whether a word has
/// turned a column of numbers or times into one of text.
fn widen(types: &mut [&'static str], record: &StringRecord) -> bool {
    let mut has_lost_type = false;
    for (column_type, value) in types.iter_mut().zip(record).filter(|(column_type, _)| **column_type != STRING) {
        let widened = wider(column_type, text_type(value));
        has_lost_type |= *column_type != NULL && widened == STRING && Kind::of(value) == Kind::Word;
        *column_type = widened;
    }
    has_lost_type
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
