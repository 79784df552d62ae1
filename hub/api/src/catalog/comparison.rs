//! ② Detects that a statement gives other rows under PostgreSQL's rules than under SQLite's, which are the default, and
//! words the warning for its author.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use rusqlite::Statement;
use rusqlite::types::ValueRef;

use super::query::{Failure, QueryError};

/// A hash of a result's rows, in order. It ignores the type of a number and the last digits of a fraction.
#[derive(Default)]
pub(super) struct Fingerprint(DefaultHasher);

impl Fingerprint {
    /// Adds a cell to the hash, after a tag for its kind. A whole float is hashed as an integer, and a fraction is
    /// rounded to `f32`.
    pub fn add(&mut self, cell: ValueRef<'_>) {
        match cell {
            ValueRef::Null => 0.hash(&mut self.0),
            ValueRef::Integer(number) => (1, number).hash(&mut self.0),
            ValueRef::Real(number) if number.fract() == 0.0 => (1, number as i64).hash(&mut self.0),
            ValueRef::Real(number) => (2, (number as f32).to_bits()).hash(&mut self.0),
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => (3, bytes).hash(&mut self.0),
        }
    }

    pub fn finish(&self) -> u64 {
        self.0.finish()
    }
}

/// Runs a statement and returns the fingerprint of its rows, without keeping them.
pub(super) fn fingerprint(statement: &mut Statement<'_>) -> Result<u64, Failure> {
    let width = statement.column_count();
    let mut fingerprint = Fingerprint::default();
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        for at in 0..width {
            fingerprint.add(row.get_ref(at)?);
        }
    }
    Ok(fingerprint.finish())
}

/// The warning that the two sets of rules disagree. `error` is set if the run under PostgreSQL's rules failed.
pub(super) fn warning(error: Option<&QueryError>) -> String {
    let finding = match error {
        None => "PostgreSQL's give another (they differ on case in LIKE, NULL in ORDER BY, division and casts)",
        Some(QueryError::Sql { .. }) => "PostgreSQL's give an error",
        Some(_) => "could not be compared with PostgreSQL's",
    };
    format!(
        "this answer follows SQLite's rules, and {finding}: begin the statement with /* postgresql */ or /* sqlite */ to choose"
    )
}
