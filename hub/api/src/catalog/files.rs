//! ② The tables `files`, `directories`, `file_changes`, `copy_entries`, `tables`, `columns` and `skipped_paths`,
//! computed from manifest blocks (`docs/decisions/0039-file-index.md`).
//!
//! [`virtual_table`] connects the tables to SQLite, and [`plan`] picks the conditions that narrow a scan. [`scope`]
//! finds the datasets and versions; [`mod@search`], [`directories`] and [`changes`] walk their manifests, [`entries`]
//! reads the reports of their copies, and [`tables`] their descriptions. [`index`] tells a search which blocks it can
//! skip, and [`indexer`] keeps the index up to date. [`ranked`] searches for words, and finds datasets through [`words`].
//! [`found_gaps`] collects the datasets about which an answer may be incomplete, and [`gap`] words the warnings.
//!
//! Invariants: rows come from manifests, never from the index, so an index that lags or is missing makes a query slower
//! but not incomplete; a block that cannot be read is an error; a dataset that the caller may not see is treated as if
//! it did not exist.

mod changes;
mod directories;
mod entries;
mod found_gaps;
mod gap;
mod heads;
mod index;
mod index_batches;
mod index_error;
mod index_space;
mod index_writer;
mod indexer;
mod patterns;
mod plan;
mod ranked;
mod reading;
mod scope;
mod search;
mod tables;
mod virtual_table;
mod words;

use std::sync::Arc;

use rusqlite::Connection;

pub use self::index::FileIndex;
pub use self::indexer::run_indexer;
pub(super) use self::ranked::run as search;
pub(super) use self::reading::FileAccess;

/// Adds the tables to a connection.
pub(super) fn register(connection: &Connection, access: &Arc<FileAccess>) -> rusqlite::Result<()> {
    virtual_table::register::<search::Search>(connection, access)?;
    virtual_table::register::<directories::Directories>(connection, access)?;
    virtual_table::register::<entries::Entries>(connection, access)?;
    virtual_table::register::<tables::Tables>(connection, access)?;
    virtual_table::register::<tables::Columns>(connection, access)?;
    virtual_table::register::<tables::SkippedPaths>(connection, access)?;
    virtual_table::register::<changes::Changes>(connection, access)
}

#[cfg(test)]
mod tests;
