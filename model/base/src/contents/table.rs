//! A table of a description, with its columns.

use serde::{Deserialize, Serialize};

use crate::helpers::defaults::is_default;

/// A table in a version: one file, or several files with the same columns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Table {
    /// The table's file, its directory, or a pattern such as `data/train-*.csv`. The path is unique within a version.
    pub path: String,
    /// The file format, such as `parquet`, `csv` or `delta`.
    pub format: String,
    /// The number of files. `None` if the log of a Delta or Iceberg table does not state it.
    pub files: Option<u64>,
    pub bytes: Option<u64>,
    pub rows: Option<u64>,
    /// `rows` was extrapolated from some of the files, or from their beginnings.
    pub rows_estimated: bool,
    /// The number of partitions, if the table has partition columns.
    pub partitions: Option<u64>,
    pub columns: Vec<Column>,
    /// The files that were read may have columns that `columns` lacks or misnames. `note` says why.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub columns_uncertain: bool,
    /// How many of `files` were not read, and are assumed to be like the others.
    pub unread_files: u64,
    /// A remark for users about the row count or the columns.
    pub note: String,
    /// A path that a reader such as pandas can load in one call: the table's directory if that holds nothing else, and
    /// otherwise the table's first file.
    pub load_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dialect: Option<Dialect>,
}

impl Table {
    /// Whether the table is described by its log, and not by its data files.
    pub fn has_log(&self) -> bool {
        matches!(self.format.as_str(), "delta" | "iceberg")
    }

    /// Marks the columns as uncertain, and adds the reason to the note.
    pub fn doubt_columns(&mut self, reason: &str) {
        self.columns_uncertain = true;
        self.add_note(reason);
    }

    pub fn add_note(&mut self, remark: &str) {
        if !self.note.is_empty() {
            self.note += "; ";
        }
        self.note += remark;
    }
}

/// A column of a table, or a tensor of a model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Column {
    pub name: String,
    #[serde(rename = "type")]
    pub data_type: String,
    /// Set if the table is partitioned by this column.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<PartitionRange>,
}

impl Column {
    pub fn new(name: impl Into<String>, data_type: impl Into<String>) -> Self {
        Self { name: name.into(), data_type: data_type.into(), partition: None }
    }
}

/// The lowest and the highest value of a partition column, if the paths or a Delta log show them and their order is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionRange {
    pub first: Option<String>,
    pub last: Option<String>,
}

/// How a text file is written. JSON has a dialect only if it is compressed or not UTF-8, and then no delimiter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Dialect {
    #[serde(skip_serializing_if = "is_default")]
    pub delimiter: char,
    /// The encoding by Python's name, unless it is UTF-8.
    pub encoding: Option<String>,
    /// The number of lines before the table.
    pub skipped_lines: u64,
    pub has_header: bool,
    /// The first row differs from those below it as names differ from values.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_contrast: bool,
    /// The rows end with a delimiter, and the header does not.
    pub has_trailing_delimiter: bool,
    /// Lines that begin with `#` stand between the rows.
    pub has_comments: bool,
    /// Quotation marks enclose nothing, and are part of the values.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unquoted: bool,
    /// Some lines have only delimiters. They do not count as rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_empty_rows: bool,
    /// Some bytes are not valid in the encoding.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_invalid_bytes: bool,
    /// Fields are enclosed in `'`, and not in `"`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_single_quotes: bool,
    /// The header has spaces around its names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_padded_names: bool,
    /// The header is written as a comment, as NumPy does it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_commented_header: bool,
    /// The compression that the file's first bytes show, by pandas' name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<String>,
}

impl Dialect {
    pub const fn is_delimited(&self) -> bool {
        self.delimiter != '\0'
    }
}
