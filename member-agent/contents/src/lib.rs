//! ⑤ Finds out what the files of a version contain, from their headers: its tables with their columns, and its README.
//! On request it also computes the digests that the version lacks.
//!
//! Reading order: [`mod@describe`] runs the steps. [`cache`] remembers each file's header, so that only changed files are
//! read. [`source`] reads within the budget, [`formats`] parses, and [`grouping`] makes tables of files. [`logs`] reads
//! the tables that have a log. [`mod@preview`] shows the first rows of one file.
//!
//! Invariants: descriptions and reasons for skipping a file never contain values from rows; a header is used only if its
//! file still has the size and time that the version records.
//!
//! Everything here blocks the thread.

mod cache;
mod describe;
mod digests;
mod error;
mod file_columns;
mod file_names;
mod formats;
mod grouping;
mod layout;
mod logs;
mod partition_ranges;
mod preview;
mod request;
mod source;

pub use self::describe::describe;
pub use self::digests::{Digested, add_digests};
pub use self::error::Error;
pub use self::preview::{Preview, preview};
pub use self::request::Request;
pub use self::source::{Budget, Sources};

#[cfg(test)]
mod tests;
