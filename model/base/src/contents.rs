//! ⑦ What the files of a version contain: its tables with their columns, and its README.
//!
//! An agent makes this description from the files' headers, and it is stored as [text in
//! blocks](crate::manifest::text). [`files`] has the columns of each file, [`changes`] compares two versions by them,
//! and [`loading`] writes a line of Python for a description.
//!
//! Invariant: a description contains no values from the rows of a table. The values of partition columns come from
//! paths, or from the entries for files in a Delta log.

pub mod changes;
pub mod files;
pub mod loading;
mod table;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::files::FileColumns;
pub use self::table::{Column, Dialect, PartitionRange, Table};
use crate::helpers::defaults::is_default;
use crate::helpers::text::count;
use crate::manifest::build::BuildError;
use crate::manifest::hash::{BlockHash, Root};
use crate::manifest::read::ReadError;
use crate::manifest::text::{TextWriter, pieces};
use crate::memory::OverBudget;

/// The longest description that a hub decodes. Agents stay well below it.
const MAX_BYTES: usize = 8 << 20;
/// The memory that each byte of a stored description takes once it is decoded and turned into rows or searchable texts.
const MEMORY_PER_BYTE: usize = 12;

/// The generation of the code that has made a description. A new description has the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Edition(pub u32);

impl Edition {
    /// Raise this when earlier descriptions turn out to be wrong. They are then marked as uncertain, the agents forget
    /// the headers that they have read, and the version at each dataset's sources is described again.
    pub const CURRENT: Self = Self(1);

    /// The edition of a description that names none.
    const fn first() -> Self {
        Self(0)
    }
}

impl Default for Edition {
    fn default() -> Self {
        Self::CURRENT
    }
}

/// The description of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Contents {
    #[serde(default = "Edition::first")]
    pub edition: Edition,
    /// The tables, ordered by path.
    pub tables: Vec<Table>,
    /// The number of tables for which the description had no room.
    pub omitted_tables: u64,
    pub readme: Option<Readme>,
    /// The first few files that seem to hold a table or the README, but could not be read. The first few omitted tables
    /// follow them.
    pub skipped: Vec<Skipped>,
    /// The number of files that could not be read, including those that `skipped` omits. Omitted tables do not count.
    pub skipped_files: u64,
    /// The columns of each file. Only the hubs use them, and leave them out of their answers.
    #[serde(skip_serializing_if = "FileColumns::is_empty")]
    pub files: FileColumns,
}

/// What a description leaves out. A question about the version's columns may have a longer answer than it gives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Gaps {
    /// Tables for which the description had no room.
    #[serde(skip_serializing_if = "is_default")]
    pub omitted_tables: u64,
    /// Files that are damaged, beyond a limit, or in a format that is not read.
    #[serde(skip_serializing_if = "is_default")]
    pub skipped_files: u64,
    /// Files that the budget did not reach, and that are assumed to be like their neighbours.
    #[serde(skip_serializing_if = "is_default")]
    pub unread_files: u64,
    /// Tables whose columns may be missing or misnamed.
    #[serde(skip_serializing_if = "is_default")]
    pub uncertain_tables: u64,
    /// The description has only the beginning of the README.
    #[serde(skip_serializing_if = "is_default")]
    pub readme_truncated: bool,
}

impl Gaps {
    /// Whether the files may have a column that the description lacks.
    pub fn hide_columns(&self) -> bool {
        Self { readme_truncated: false, ..*self } != Self::default()
    }

    /// Says why columns may be missing. Empty if none are.
    pub fn summary(&self) -> String {
        let gaps = [
            (self.omitted_tables, "table", "tables", "left out for lack of room"),
            (self.skipped_files, "file", "files", "skipped"),
            (self.unread_files, "file", "files", "left out of the sample"),
            (self.uncertain_tables, "table", "tables", "with uncertain columns"),
        ];
        let present = gaps.into_iter().filter(|(number, ..)| *number > 0);
        Vec::from_iter(present.map(|(number, one, many, what)| format!("{} {what}", count(number, one, many))))
            .join(", ")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Readme {
    pub path: String,
    pub text: String,
    /// The file is longer than `text`.
    pub truncated: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Skipped {
    pub path: String,
    pub reason: String,
}

/// Why a stored description cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ContentsError {
    #[error(transparent)]
    Blocks(#[from] ReadError),
    #[error("the description is longer than {MAX_BYTES} bytes")]
    TooLong,
    #[error("the description is not valid")]
    Invalid(#[from] serde_json::Error),
    #[error(transparent)]
    Memory(#[from] OverBudget),
}

impl Contents {
    pub fn gaps(&self) -> Gaps {
        Gaps {
            omitted_tables: self.omitted_tables,
            skipped_files: self.skipped_files,
            unread_files: self.tables.iter().map(|table| table.unread_files).sum(),
            uncertain_tables: self.tables.iter().filter(|table| table.columns_uncertain).count() as u64,
            readme_truncated: self.readme.as_ref().is_some_and(|readme| readme.truncated),
        }
    }

    /// How many skipped files and omitted tables `skipped` has no room for.
    pub const fn unnamed_paths(&self) -> u64 {
        self.skipped_files.saturating_add(self.omitted_tables).saturating_sub(self.skipped.len() as u64)
    }

    /// Stores the description in blocks, which go to `sink`.
    pub fn write<E: std::error::Error + 'static>(
        &self,
        sink: impl FnMut(BlockHash, Vec<u8>) -> Result<(), E>,
    ) -> Result<Root, BuildError<E>> {
        let mut text = TextWriter::new(sink);
        text.push(&serde_json::to_string(self).expect("a description has only text, numbers and lists"))?;
        text.finish()
    }

    /// Reads the description stored under `root`. `get` fetches a block by its hash, and `reserve` is asked for
    /// each further amount of memory before it is used.
    ///
    /// The tables of an earlier [`Edition`] are marked as uncertain.
    pub fn read(
        root: Root,
        get: impl Fn(&BlockHash) -> Option<Bytes>,
        mut reserve: impl FnMut(usize) -> Result<(), OverBudget>,
    ) -> Result<Self, ContentsError> {
        let mut text = String::new();
        for piece in pieces(root, get) {
            let piece = piece?;
            reserve(MEMORY_PER_BYTE * piece.len())?;
            text += &piece;
            if text.len() > MAX_BYTES {
                return Err(ContentsError::TooLong);
            }
        }
        let mut contents: Self = serde_json::from_str(&text)?;
        // A search repeats a column's name for each field of its type, once as it is and once normalized.
        let columns = contents.tables.iter().flat_map(|table| &table.columns);
        reserve(columns.map(|column| 2 * column.name.len() * column.data_type.matches(':').count()).sum())?;
        if contents.edition < Edition::CURRENT {
            for table in &mut contents.tables {
                table.doubt_columns("an earlier release described it, and may have missed columns");
                table.rows_estimated |= table.rows.is_some() && table.dialect.is_some();
            }
        }
        Ok(contents)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::convert::Infallible;

    use super::*;
    use crate::manifest::build::empty_tree;

    // Promise: catalog/earlier-releases
    #[test]
    fn a_description_by_an_earlier_release_opens_but_is_not_trusted() {
        let mut blocks = HashMap::new();
        let mut text = TextWriter::new(|hash, block: Vec<u8>| {
            blocks.insert(hash, Bytes::from(block));
            Ok::<_, Infallible>(())
        });
        let table =
            r#"{"path":"t.tsv","rows":200,"columns":[{"name":"a","type":"string"}],"dialect":{"delimiter":"|"}}"#;
        text.push(&format!(r#"{{"tables":[{table}],"omittedTables":0,"skipped":[],"skippedFiles":0}}"#)).unwrap();
        let root = text.finish().unwrap();

        let old = Contents::read(root, |hash| blocks.get(hash).cloned(), |_| Ok(())).unwrap();
        assert_eq!(old.tables[0].columns, [Column::new("a", "string")]);
        assert!(old.tables[0].rows_estimated);
        assert_eq!(old.gaps().uncertain_tables, 1);
        let (files, _) = empty_tree();
        let comparison = changes::between(Some((files, &old)), (files, &Contents::default()), |_| None);
        assert_eq!((comparison.changes.len(), comparison.gaps.len()), (0, 1));
    }
}
