//! Values as exact text of a limited length.

use std::fmt::{self, Display, Write as _};

use arrow_array::Array;
use arrow_array::cast::AsArray as _;
use arrow_cast::display::{ArrayFormatter, FormatOptions};
use arrow_schema::DataType;

use crate::error::Unread;

pub(super) const MAX_ROWS: usize = 100;
const MAX_CELL_BYTES: usize = 1000;
/// Ends a value that is cut, and stands for one that is not read.
pub(super) const ELLIPSIS: char = '…';

/// A value as text, or `None` for null.
pub(super) type Cell = Option<String>;

/// A text that refuses more than [`MAX_CELL_BYTES`], which stops the formatting of a huge value.
struct Limited(String);

impl fmt::Write for Limited {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fitting = text.floor_char_boundary(MAX_CELL_BYTES.saturating_sub(self.0.len()));
        self.0.push_str(&text[..fitting]);
        if fitting == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

/// The beginning of a value's text.
pub(super) fn limited(value: impl Display) -> String {
    let mut text = Limited(String::new());
    if write!(text, "{value}").is_err() {
        text.0.push(ELLIPSIS);
    }
    text.0
}

/// The cells of the first `limit` values of an array.
pub(super) fn of_array(array: &dyn Array, limit: usize) -> Result<Vec<Cell>, Unread> {
    let array = array.slice(0, array.len().min(limit));
    let options = FormatOptions::new()
        .with_null("null")
        .with_quoted_strings(array.data_type().is_nested())
        // This is the format of `date64`.
        .with_datetime_format(Some("%Y-%m-%d"));
    let formatter = ArrayFormatter::try_new(array.as_ref(), &options)
        .map_err(|_| Unread::invalid("it has a type or a time zone that cannot be shown"))?;
    let nulls = array.logical_nulls();
    let text = |row: usize| match array.data_type() {
        DataType::Binary => binary(array.as_binary::<i32>().value(row)),
        DataType::LargeBinary => binary(array.as_binary::<i64>().value(row)),
        DataType::BinaryView => binary(array.as_binary_view().value(row)),
        _ => limited(formatter.value(row)),
    };
    let is_valid = |row: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
    Ok((0..array.len()).map(|row| is_valid(row).then(|| text(row))).collect())
}

/// Older writers do not mark their strings, so bytes that are text are shown as text.
fn binary(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(|letter: char| letter.is_control() && !letter.is_whitespace()) => limited(text),
        _ => limited(fmt::from_fn(|out| {
            out.write_str("\\x")?;
            bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
        })),
    }
}
