//! Access to the files of the dataset that holds the tables, and the error for a table that cannot be relocated.

use bytes::Bytes;

/// The files of a dataset at its new location, addressed by relative path. Calls may block.
pub trait Files {
    fn exists(&self, path: &str) -> Result<bool, Error>;

    fn read(&self, path: &str) -> Result<Bytes, Error>;

    /// Writes a whole file durably, with the permissions of the file `like`. In a dry run, this does nothing.
    fn write(&self, path: &str, like: &str, data: Bytes) -> Result<(), Error>;

    /// Removes a file. Succeeds if the file does not exist.
    fn remove(&self, path: &str) -> Result<(), Error>;
}

/// Why a table cannot be relocated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

/// The result of parsing or encoding a file. The error lacks the file's name, which `in_file` adds.
pub(crate) type Parsed<T> = Result<T, Box<dyn std::error::Error>>;

/// Converts a parsing or encoding error to an [`Error`] that names the file `path`.
pub(crate) fn in_file<T>(path: &str, result: Parsed<T>) -> Result<T, Error> {
    result.map_err(|error| Error(format!("{path} cannot be parsed: {error}")))
}

/// Splits a path after its last slash.
pub(crate) fn split_name(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |at| at + 1))
}
