//! Why the work as a whole fails, and why one file is not read.

use fluvial_base::manifest::{BuildError, ReadError};
use fluvial_transfer::TransferError;

/// A failure that ends the work. What was read until then stays in the cache.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error(transparent)]
    Manifest(#[from] ReadError),
    #[error(transparent)]
    Build(#[from] BuildError<TransferError>),
    #[error("use the cache of file headers")]
    Cache(#[from] rusqlite::Error),
    #[error("the work was cancelled")]
    Cancelled,
}

/// Why one file is not read.
#[derive(Debug)]
pub(crate) enum Unread {
    /// The file is damaged or too large, and stays so until it changes. The reason never quotes the file.
    Invalid(String),
    /// The source refuses the file or has changed it, which may be different at the next try.
    Unavailable(String),
    OverBudget,
    /// No other file can be read either.
    Failed(Error),
}

impl Unread {
    pub fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }
}
