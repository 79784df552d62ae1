//! Saves a whole hub to one file, and restores a new hub from it.
//!
//! Reading order: [`mod@format`] defines and encrypts the file; [`key`] derives the key from a password; [`save`]
//! writes it from a running hub; [`restore()`] builds a data directory from it. The grace period after a restore is in
//! [`crate::recovery`].
//!
//! Invariants: a snapshot is the store at one revision; only metadata such as its [`format::Header`] is readable
//! without the password; an incomplete file is never restored.
//!
//! Deliberately absent: scheduling and storage of snapshots.

pub mod format;
pub mod key;
pub mod restore;
pub mod save;

pub use format::{Contents, Footer, Header, inspect};
pub use restore::{RestoreOptions, RestoreReport, restore};

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::error::RunError;

/// Why a snapshot cannot be read, or a hub cannot be made from it.
#[derive(Debug, Error)]
pub enum SnapshotError {
    #[error("reading the snapshot {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("writing to {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("this is not a snapshot of a Fluvial hub")]
    NotASnapshot,
    #[error(
        "the snapshot has format {found}, and this version of Fluvial reads formats up to {}: use the version that saved it, or a newer one",
        format::FORMAT
    )]
    Newer { found: u16 },
    #[error("the snapshot ends too early: it was not completely written or copied")]
    Truncated,
    #[error("the snapshot is damaged: {what}")]
    Damaged { what: String },
    #[error("the password is not the one that this snapshot was saved with")]
    Password,
    #[error("the password is empty")]
    NoPassword,
    #[error("deriving a key from the password: {reason}")]
    Derive { reason: String },
    #[error("there is already something in {path}: a hub must be restored into its own directory")]
    Taken { path: PathBuf },
    #[error("making the store")]
    Seed(#[from] fluvial_raft::SeedError),
    #[error("storing manifest blocks")]
    Blocks(#[from] crate::blocks::BlockError),
    #[error("setting up the hub")]
    Run(#[from] RunError),
}

impl SnapshotError {
    fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into() }
    }

    /// Converts an I/O error, unwrapping a `SnapshotError` that our readers put inside it.
    fn from_io(error: io::Error, read: impl FnOnce(io::Error) -> Self) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return Self::Truncated;
        }
        error.downcast::<Self>().unwrap_or_else(read)
    }
}
