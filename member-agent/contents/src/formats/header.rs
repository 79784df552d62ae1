//! What the header of one file tells, and the limits on headers.

use std::sync::{Mutex, MutexGuard};

use fluvial_base::contents::{Column, Dialect};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text::number;

use super::caveats::Caveats;
use crate::error::Unread;

/// The longest footer, header or log file that is read.
pub(crate) const MAX_HEADER_BYTES: u64 = 8 << 20;
pub(super) const MAX_COLUMNS: usize = 20_000;
/// The maximum lengths of a column's name and type. Longer ones are truncated.
const MAX_NAME_BYTES: usize = 256;
pub(super) const MAX_TYPE_BYTES: usize = 8 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    pub columns: Vec<Column>,
    pub rows: Rows,
    pub dialect: Option<Dialect>,
    pub caveats: Caveats,
    /// The rows are the items of one JSON array.
    pub is_array: bool,
}

impl Header {
    pub const fn new(columns: Vec<Column>, rows: Rows) -> Self {
        Self { columns, rows, dialect: None, caveats: Caveats::new(), is_array: false }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rows {
    Exact(u64),
    Estimated(u64),
    Unknown,
}

impl Rows {
    /// Estimates the number of rows in `total` bytes, given that the first `read` bytes held `counted` rows.
    pub fn extrapolate(counted: u64, read: u64, total: u64) -> Self {
        if read >= total {
            return Self::Exact(counted);
        }
        if counted == 0 {
            return Self::Unknown;
        }
        let estimate = (u128::from(counted) * u128::from(total)).checked_div(read.into());
        estimate.map_or(Self::Unknown, |rows| Self::Estimated(u64::try_from(rows).unwrap_or(u64::MAX)))
    }

    pub const fn count(self) -> Option<u64> {
        match self {
            Self::Exact(rows) | Self::Estimated(rows) => Some(rows),
            Self::Unknown => None,
        }
    }
}

impl Header {
    /// Shortens long column names and types. Fails if there are too many columns.
    pub fn within_limits(mut self) -> Result<Self, Unread> {
        limit_columns(&mut self.columns)?;
        Ok(self)
    }
}

/// Shortens long column names and types. Fails if there are too many columns.
pub(crate) fn limit_columns(columns: &mut [Column]) -> Result<(), Unread> {
    if columns.len() > MAX_COLUMNS {
        return Err(too_many_columns());
    }
    for column in columns {
        cut(&mut column.name, MAX_NAME_BYTES);
        cut(&mut column.data_type, MAX_TYPE_BYTES);
    }
    Ok(())
}

/// Whether a reader has shortened the name or the type of `column`. A short name may have an ellipsis of its own.
pub(crate) fn is_shortened(column: &Column) -> bool {
    let is_long = column.name.len() >= MAX_NAME_BYTES;
    (is_long && column.name.ends_with('…')) || column.data_type.ends_with('…')
}

/// Truncates a text that is longer than `limit` bytes at a character boundary, and appends an ellipsis.
fn cut(text: &mut String, limit: usize) {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
        text.push('…');
    }
}

pub(super) fn too_many_columns() -> Unread {
    Unread::invalid(format!("it has more than {} columns", number(MAX_COLUMNS as u64)))
}

/// Refuses a header that is longer than its file or than the limit. `what` is the format's word for it.
pub(super) fn check_length(what: &str, length: u64, file_size: u64) -> Result<(), Unread> {
    if length > file_size {
        Err(Unread::invalid(format!("it is damaged: its {what} is longer than the file")))
    } else if length > MAX_HEADER_BYTES {
        let limit = MAX_HEADER_BYTES >> 20;
        Err(Unread::invalid(format!("its {what} has {} bytes, and at most {limit} MiB are read", number(length))))
    } else {
        Ok(())
    }
}

/// Takes the process-wide lock that a thread must have while it decodes a header. This bounds the memory, and limits
/// decoding to one processor. Never read from a source while holding it: a stalled store would stop all datasets.
pub(crate) fn exclusively() -> MutexGuard<'static, ()> {
    static DECODING: Mutex<()> = Mutex::new(());
    DECODING.locked()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_an_ellipsis_of_its_own_is_not_shortened() {
        let names = ["Tell us more…".to_owned(), "x".repeat(300), format!("x{}", "😀".repeat(100))];
        let mut columns = names.map(|name| Column { name, ..Column::default() });
        limit_columns(&mut columns).ok().unwrap();
        assert_eq!(columns.each_ref().map(is_shortened), [false, true, true]);
    }
}
