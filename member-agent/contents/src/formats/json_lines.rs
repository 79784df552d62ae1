//! Finds the rows of JSON objects that follow each other, or of one JSON array of objects. The columns are the keys of
//! the objects, in the order in which they first appear.

use fluvial_base::contents::{Column, Dialect};
use serde_json::value::RawValue;

use super::caveats::Caveat;
use super::header::{Header, Rows};
use super::json_documents;
use super::json_types::{JsonType, Usage};
use super::text::{Text, line_too_long};
use crate::error::Unread;

/// The rows that were read so far.
#[derive(Default)]
struct Objects {
    row_type: JsonType,
    usage: Usage,
    count: u64,
    /// Some row does not have exactly one line to itself.
    is_free_form: bool,
}

impl Objects {
    /// Adds a row. Returns `false` if it is not a JSON object.
    fn add(&mut self, row: &str) -> bool {
        let is_object = row.starts_with('{') && self.row_type.add(row, 0, &mut self.usage).is_ok();
        self.count += u64::from(is_object);
        is_object
    }

    fn add_sequence(&mut self, text: &str, is_whole: bool) -> Result<(), Unread> {
        visit_sequence(text, is_whole, |row| self.add(row))?;
        self.is_free_form = text.lines().filter(|line| !line.trim().is_empty()).count() as u64 != self.count
            && (is_whole || text.lines().take(1).any(|line| serde_json::from_str::<&RawValue>(line).is_err()));
        Ok(())
    }
}

/// Passes values that follow each other to `add`, and fails at the first that it refuses. `text` may end anywhere
/// unless `is_whole`.
fn visit_sequence<'a>(text: &'a str, is_whole: bool, mut add: impl FnMut(&'a str) -> bool) -> Result<(), Unread> {
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<&RawValue>();
        match values.next() {
            None => return Ok(()),
            Some(Ok(row)) if add(row.get()) => rest = &rest[values.byte_offset()..],
            Some(Err(error)) if error.is_eof() && !is_whole => return Ok(()),
            _ => {
                let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
                return Err(Unread::invalid(format!("its line {line} is not a JSON object")));
            }
        }
    }
}

/// What follows the opening bracket, if the text is an array of objects.
fn array_items(file: &Text) -> Option<&str> {
    file.text.trim_start().strip_prefix('[').filter(|rest| rest.trim_start().starts_with('{'))
}

/// Passes the items of an array to `add`, and fails at the first that it refuses. `text` follows the opening bracket,
/// and may end anywhere unless `is_whole`.
fn visit_items<'a>(mut text: &'a str, is_whole: bool, mut add: impl FnMut(&'a str) -> bool) -> Result<(), Unread> {
    let mut count = 0_u64;
    loop {
        count += 1;
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
        match values.next() {
            Some(Ok(item)) if add(item.get()) => {}
            Some(Err(error)) if error.is_eof() && !is_whole => return Ok(()),
            None if !is_whole => return Ok(()),
            _ => return Err(Unread::invalid(format!("its item {count} is not a JSON object"))),
        }
        match text[values.byte_offset()..].trim() {
            "]" => return Ok(()),
            "" if !is_whole => return Ok(()),
            rest if rest.starts_with(',') => text = &rest[1..],
            _ => return Err(Unread::invalid(format!("its JSON array is damaged after item {count}"))),
        }
    }
}

/// The first `limit` rows as they are written. Returns `None` if one of them is not strictly JSON.
pub(crate) fn first_rows(file: &Text, limit: usize) -> Option<Vec<&str>> {
    let mut rows = Vec::new();
    let add = |row| {
        rows.push(row);
        rows.len() < limit
    };
    let outcome = match array_items(file) {
        Some(items) => visit_items(items, file.is_whole, add),
        None => visit_sequence(&file.text, file.is_whole, add),
    };
    (outcome.is_ok() || rows.len() == limit).then_some(rows)
}

/// Infers the columns of a text and counts its rows. Returns `None` for an empty file.
///
/// Most files named `.json` are documents. If `may_be_document`, a text without rows therefore gives `None` too, and a
/// single object gets [`Caveat::OneObject`], which leaves the decision to the files around it.
pub(super) fn parse(file: &Text, may_be_document: bool) -> Result<Option<Header>, Unread> {
    let mut objects = Objects::default();
    let items = array_items(file);
    let text = items.unwrap_or(file.text.as_str());
    // The text may be cut within a word such as `NaN`, which would look like damage.
    let text = without_python_numbers(if file.is_whole { text } else { text.trim_end_matches(|c: char| c != '}') });
    if items.is_some() {
        visit_items(&text, file.is_whole, |item| objects.add(item))?;
    } else {
        let outcome = objects.add_sequence(&text, file.is_whole);
        if may_be_document && objects.count == 0 {
            return json_documents::check(if file.is_whole { &text } else { &file.text }, file.is_whole).map(|()| None);
        }
        outcome?;
    }
    let is_one_object = may_be_document && items.is_none() && file.is_whole && objects.count == 1;
    if is_one_object && !json_documents::may_be_row(&text) {
        return json_documents::check(&text, file.is_whole).map(|()| None);
    }
    if objects.count == 0 {
        return if file.is_whole { Ok(None) } else { Err(line_too_long()) };
    }
    let columns = objects.row_type.into_columns();
    let caveats = [
        (!file.is_whole).then_some(Caveat::OnlyFirstObjects),
        objects.usage.is_exceeded.then_some(Caveat::TooManyFields),
        columns.is_none().then_some(Caveat::Map),
        objects.is_free_form.then_some(Caveat::NotJsonLines),
        is_one_object.then_some(Caveat::OneObject),
        (is_one_object && (json_documents::holds_records(&text, 0) || json_documents::holds_columns(&text)))
            .then_some(Caveat::NestedRecords),
        (is_one_object && json_documents::may_be_many_rows(&text)).then_some(Caveat::MayBeManyRows),
    ];
    let columns = columns.unwrap_or_else(|| vec![Column::new("json", "map")]);
    let dialect = Dialect {
        encoding: file.encoding.map(str::to_owned),
        has_invalid_bytes: file.has_invalid_bytes(),
        ..Dialect::default()
    };
    Ok(Some(Header {
        dialect: (dialect != Dialect::default()).then_some(dialect),
        caveats: caveats.into_iter().flatten().collect(),
        is_array: items.is_some(),
        ..Header::new(columns, Rows::Exact(objects.count))
    }))
}

/// Replaces `NaN` and `Infinity`, which Python writes but JSON does not allow, with an ordinary float. Matches inside
/// strings are replaced too, which is harmless because only the values' types are used.
fn without_python_numbers(text: &str) -> String {
    let mut text = text.to_owned();
    for word in ["NaN", "Infinity", "-Infinity"] {
        if !text.contains(word) {
            continue;
        }
        // A value follows one of these, with or without the space that Python writes by default, or an indent.
        for before in [":", ": ", ",", ", ", "[", "  ", "\t"] {
            text = text.replace(&format!("{before}{word}"), &format!("{before}0.5"));
        }
    }
    text
}
