//! What users must know about how a file was read.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) type Caveats = BTreeSet<Caveat>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Caveat {
    NoHeader,
    DoubtfulHeader,
    SecondTable,
    UnevenRows,
    /// A row of only delimiters may be a row of nulls, or a spreadsheet's padding.
    EmptyRows,
    /// Holds Python's name for the encoding.
    GuessedEncoding(String),
    InvalidBytes,
    DoubtfulNames,
    OnlyFirstObjects,
    TooManyFields,
    Map,
    /// JSON objects span several lines, or share one.
    NotJsonLines,
    /// A `.json` file has a single object, which may be a document instead of a row.
    OneObject,
    /// That object has many records within it.
    NestedRecords,
    /// The one object of a file may be a table by columns, or have values as its keys.
    MayBeManyRows,
}

impl Caveat {
    /// Whether columns may be missing or misnamed.
    pub const fn affects_columns(&self) -> bool {
        !matches!(self, Self::UnevenRows | Self::EmptyRows | Self::GuessedEncoding(_) | Self::InvalidBytes)
            && !matches!(self, Self::NotJsonLines | Self::OneObject | Self::NestedRecords | Self::MayBeManyRows)
    }

    /// Whether the number of rows may be wrong, even if the whole file was read.
    pub const fn affects_rows(&self) -> bool {
        matches!(self, Self::NoHeader | Self::DoubtfulHeader | Self::SecondTable | Self::UnevenRows | Self::EmptyRows)
    }

    /// The words for a table's note.
    pub fn note(&self) -> String {
        let note = match self {
            Self::NoHeader => "no header was recognised",
            Self::DoubtfulHeader => "the header may be another line, or may not name all columns",
            Self::SecondTable => "another table seems to follow the first",
            Self::UnevenRows => "some lines do not fit the table",
            Self::EmptyRows => "empty rows are not counted",
            Self::GuessedEncoding(name) => return format!("the encoding {name} is a guess"),
            Self::InvalidBytes => "some bytes are not valid text",
            Self::DoubtfulNames => "names may be garbled",
            Self::OnlyFirstObjects => "later rows may have other fields",
            Self::TooManyFields => "some fields are too deep or too many to be named",
            Self::Map => "keys that look like data are not named",
            Self::NotJsonLines => "the objects are not written one to a line",
            Self::OneObject => "a file with one object counts as one row",
            Self::MayBeManyRows => "an object that counts as one row may hold several",
            Self::NestedRecords => "the records within a row are not counted",
        };
        note.to_owned()
    }
}
