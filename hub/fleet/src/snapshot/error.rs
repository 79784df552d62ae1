//! Errors of saving, reading and restoring a snapshot.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use super::version;
use crate::error::RunError;

/// Why a snapshot cannot be read, or a hub cannot be restored from it.
#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error("reading the snapshot {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("writing to {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("this is not a snapshot of a Fluvial hub")]
    NotASnapshot,
    #[error(
        "the snapshot has format {found}, and this version of Fluvial reads formats up to {}: use the version that saved it, or a newer one",
        version::FORMAT
    )]
    Newer { found: u16 },
    #[error("the snapshot ends too early: it was not completely written or copied")]
    Truncated,
    #[error("the snapshot is damaged: {what}")]
    Damaged { what: String },
    #[error("the password is not the one used to save this snapshot")]
    Password,
    #[error("the password is empty")]
    NoPassword,
    #[error("deriving a key from the password: {reason}")]
    Derive { reason: String },
    #[error("{path} is not empty: a hub must be restored into its own directory")]
    Taken { path: PathBuf },
    #[error("creating the store")]
    Seed(#[from] fluvial_raft::SeedError),
    #[error("storing manifest blocks")]
    Blocks(#[from] crate::blocks::BlockError),
    #[error("setting up the hub")]
    Run(#[from] RunError),
}

impl SnapshotError {
    pub(super) fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into() }
    }

    /// Converts an I/O error. An early end of file becomes `Truncated`, and a wrapped `SnapshotError` is unwrapped. Any
    /// other error is converted by `read`.
    pub(super) fn from_io(error: io::Error, read: impl FnOnce(io::Error) -> Self) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return Self::Truncated;
        }
        error.downcast::<Self>().unwrap_or_else(read)
    }
}
