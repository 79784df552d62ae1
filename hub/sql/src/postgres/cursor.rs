//! The rows of a result that are still to be sent.

use fluvial_base::memory::Reservation;
use jiff::tz::TimeZone;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use rusqlite::types::Value;

use super::wire::Wire;
use crate::error::{Result, SqlError, state};
use crate::query::{ResultSet, StillVisible};
use crate::types::Type;
use crate::values;

/// The names and types of a result's columns.
pub(super) type Fields = Vec<(String, Type)>;

/// The format codes (0 for text, 1 for binary) of parameters or columns. An empty list means text for all values, a
/// single code applies to all values, and otherwise each value has its own code.
#[derive(Clone, Default)]
pub(super) struct Formats(pub Vec<i16>);

impl Formats {
    /// Fails unless every code is 0 or 1, and the number of codes suits `count` values.
    pub fn check(&self, count: usize) -> Result<()> {
        if (self.0.len() > 1 && self.0.len() != count) || self.0.iter().any(|code| !matches!(code, 0 | 1)) {
            let message = format!("the format codes {:?} do not fit {count} values", self.0);
            return Err(SqlError::new(state::PROTOCOL_VIOLATION, message));
        }
        Ok(())
    }

    /// Whether the value at `index` is in binary format (code 1). A single code applies to all values.
    pub fn is_binary(&self, index: usize) -> bool {
        self.0.get(index).or(self.0.first()) == Some(&1)
    }

    /// The `RowDescription` message for columns that are sent in these formats.
    pub fn describe(&self, fields: &Fields) -> RowDescription {
        let fields = fields.iter().enumerate().map(|(index, (name, kind))| {
            let kind = kind.sent();
            let format = self.is_binary(index).into();
            // An array has a variable length, which is reported as -1.
            let length = if kind.element().is_some() { -1 } else { kind.info().length };
            // The two zeros say that the field has no source table or column. The -1 says that its type has no
            // modifier.
            FieldDescription::new(name.clone(), 0, 0, kind.oid(), length, -1, format)
        });
        RowDescription::new(fields.collect())
    }
}

pub(super) struct Cursor {
    pub fields: Fields,
    /// Why the rows may be incomplete.
    pub warnings: Vec<String>,
    rows: std::vec::IntoIter<Vec<Value>>,
    /// The memory reserved for the rows. It is released when the last row is sent.
    memory: Option<Reservation>,
    still_visible: Option<StillVisible>,
}

impl Cursor {
    /// Creates a cursor over a result, and gives each column a type that all of its values fit.
    pub fn new(result: ResultSet) -> Self {
        let ResultSet { columns, rows, memory, still_visible, warnings } = result;
        let fields = columns
            .into_iter()
            .enumerate()
            .map(|(index, (name, expected))| (name, values::column_type(expected, rows.iter().map(|row| &row[index]))));
        Self { fields: fields.collect(), warnings, rows: rows.into_iter(), memory, still_visible }
    }

    /// Fails if the user has lost a right since the query ran, because the remaining rows were filtered by the old
    /// rights.
    fn check_rights(&self) -> Result<()> {
        if self.is_exhausted() || self.still_visible.as_ref().is_none_or(|is_visible| is_visible.0()) {
            return Ok(());
        }
        Err(SqlError::new(state::INSUFFICIENT_PRIVILEGE, "you have lost rights since this query ran: run it again"))
    }

    pub fn is_exhausted(&self) -> bool {
        self.rows.len() == 0
    }

    /// Sends at most `limit` rows, and returns their number.
    pub async fn send(&mut self, wire: &mut Wire, limit: usize, formats: &Formats, zone: &TimeZone) -> Result<usize> {
        formats.check(self.fields.len())?;
        self.check_rights()?;
        let count = limit.min(self.rows.len());
        for row in self.rows.by_ref().take(count) {
            wire.put(DataRow::new(encode(&row, &self.fields, formats, zone)?[..].into(), row.len() as i16))?;
            wire.flush_if_full().await?;
        }
        if self.is_exhausted() {
            // Free the rows and their memory reservation now, although the cursor may stay open.
            (self.rows, self.memory) = Default::default();
        }
        Ok(count)
    }

    /// Sends all rows in the binary format of `COPY`, and returns their number.
    pub async fn copy(&mut self, wire: &mut Wire, zone: &TimeZone) -> Result<usize> {
        self.check_rights()?;
        let count = self.rows.len();
        let width = self.fields.len() as i16;
        // Format code 1 means binary.
        let formats = Formats(vec![1]);
        wire.put(CopyOutResponse::new(1, width, vec![1; self.fields.len()]))?;
        // Clients expect `COPY`'s header in the same message as the first row, so it is prepended to that message.
        let mut header = &b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0"[..];
        for row in std::mem::take(&mut self.rows) {
            let values = encode(&row, &self.fields, &formats, zone)?;
            wire.put(CopyData::new([std::mem::take(&mut header), &width.to_be_bytes(), &values].concat().into()))?;
            wire.flush_if_full().await?;
        }
        self.memory = None;
        // A column count of -1 ends the data.
        wire.put(CopyData::new([header, &(-1_i16).to_be_bytes()].concat().into()))?;
        wire.put(CopyDone::new()).map(|()| count)
    }
}

/// Encodes a row's values, each after its length. Fails if a value does not have the type that was described for its
/// column.
fn encode(row: &[Value], fields: &Fields, formats: &Formats, zone: &TimeZone) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    for (index, (value, (name, kind))) in row.iter().zip(fields).enumerate() {
        values::put(&mut data, value, *kind, formats.is_binary(index), zone).ok_or_else(|| {
            let described = kind.sent();
            let found = value.data_type();
            let message = format!("column \"{name}\" was described as {described} but has a value of type {found}");
            SqlError::new(state::DATATYPE_MISMATCH, message + ": give it one type with CAST")
        })?;
    }
    Ok(data)
}
