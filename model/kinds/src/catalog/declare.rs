//! ② Declares a table: each column once, with its name, type, description and value.

use std::collections::BTreeMap;

use fluvial_base::table::Cell;
use jiff::Timestamp;
use serde::Serialize;

use crate::meta::{ObjectMeta, shown_annotations};

/// Defines the constant that describes a table, and the function that makes one of its rows. A column is
/// `name: Type "Description." = value;`, and `, or "SELECT …"` after the value is its lookup. A value of another type
/// does not compile.
macro_rules! table {
    (
        $table:ident = $name:literal, $about:literal,
        rows: [$($rows:expr),+ $(,)?],
        indexes: [$([$($indexed:ident),+]),* $(,)?],
        fn $row:ident($($parameter:ident: $type:ty),+) {
            $($column:ident: $kind:ident $description:literal = $value:expr $(, or $lookup:literal)?;)+
        }
    ) => {
        pub(super) const $table: fluvial_base::table::Table = fluvial_base::table::Table {
            name: $name,
            description: $about,
            rows: &[$($rows),+],
            columns: &[$($crate::catalog::declare::declared!($column, $kind, $description $(, $lookup)?)),+],
            indexes: &[$(&[$(stringify!($indexed)),+]),*],
            stored: true,
        };

        fn $row($($parameter: $type),+) -> fluvial_base::table::Row {
            fluvial_base::table::Row { table: $name, cells: vec![$($crate::catalog::declare::cell!($kind, $value)),+] }
        }
    };
}

/// Like `table!`, for a table about datasets whose rows are computed on demand instead of being stored.
macro_rules! computed_table {
    (
        $table:ident = $name:literal, $about:literal,
        |$row:ident: &$type:ty| { $($column:ident: $kind:ident $description:literal = $value:expr;)+ }
    ) => {
        #[doc = $about]
        pub const $table: fluvial_base::table::Table = fluvial_base::table::Table {
            name: $name,
            description: $about,
            rows: &[fluvial_base::table::Rows::DATASET],
            columns: &[$($crate::catalog::declare::declared!($column, $kind, $description)),+],
            indexes: &[],
            stored: false,
        };

        impl fluvial_base::table::ComputedRow for $type {
            fn cell(&self, column: usize) -> fluvial_base::table::Cell {
                const CELLS: &[fn(&$type) -> fluvial_base::table::Cell] =
                    &[$(|$row| $crate::catalog::declare::cell!($kind, $value)),+];
                CELLS.get(column).map_or(fluvial_base::table::Cell::Null, |cell| cell(self))
            }
        }
    };
}

macro_rules! declared {
    ($name:ident, $kind:ident, $description:literal $(, $lookup:literal)?) => {
        fluvial_base::table::Column {
            name: stringify!($name),
            kind: fluvial_base::table::ColumnType::$kind,
            description: $description,
            lookup: concat!("" $(, $lookup)?),
        }
    };
}

macro_rules! cell {
    ($kind:ident, $value:expr) => {
        $crate::catalog::declare::Value::<$crate::catalog::declare::$kind>::cell($value)
    };
}

pub(super) use {cell, computed_table, declared, table};

pub(super) enum Text {}
pub(super) enum Integer {}
pub(super) enum Real {}
pub(super) enum Time {}

/// A Rust value that can be stored in a column of the SQL type `T`.
pub(super) trait Value<T> {
    fn cell(self) -> Cell;
}

impl<T, V: Value<T>> Value<T> for Option<V> {
    fn cell(self) -> Cell {
        self.map_or(Cell::Null, V::cell)
    }
}

macro_rules! values {
    ($kind:ident: $($type:ty),+ => |$value:ident| $cell:expr) => {
        $(impl Value<$kind> for $type {
            fn cell(self) -> Cell {
                let $value = self;
                $cell
            }
        })+
    };
}

values!(Text: String => |text| Cell::Text(text));
values!(Text: &str, &String => |text| Cell::Text(text.to_owned()));
values!(Integer: bool, i32, u32 => |number| Cell::Integer(number.into()));
values!(Integer: i64 => |number| Cell::Integer(number));
// SQL integers are signed, so a larger value is capped at `i64::MAX`.
values!(Integer: u64 => |number| Cell::Integer(i64::try_from(number).unwrap_or(i64::MAX)));
values!(Real: f64 => |number| Cell::Real(number.to_bits()));
values!(Time: Timestamp => |time| Cell::Text(time.to_string()));

pub(super) fn json(value: &impl Serialize) -> Option<String> {
    serde_json::to_string(value).ok()
}

pub(super) fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// The annotations that may be shown, as a JSON object.
pub(super) fn annotations(meta: &ObjectMeta) -> Option<String> {
    json(&shown_annotations(meta).collect::<BTreeMap<_, _>>())
}
