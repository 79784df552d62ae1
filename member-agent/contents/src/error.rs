//! Why the work as a whole fails, and why one file is not read.

use fluvial_base::manifest::build::BuildError;
use fluvial_base::manifest::read::ReadError;
use fluvial_stores::error::TransferError;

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
    /// The file is damaged or too large, so another read is pointless until it changes. The reason never quotes the
    /// file's contents.
    Invalid(String),
    /// The source denied the read, or the file has changed there. A later attempt may succeed.
    Unavailable(String),
    OverBudget,
    /// The failure affects all files, so the whole work ends.
    Failed(Error),
}

impl Unread {
    pub fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }
}
