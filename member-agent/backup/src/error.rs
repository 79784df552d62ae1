//! Repository errors. Variants name the repository and suggest a fix.

use std::io;

use fluvial_stores::error::TransferError;
use rustic_core::{ErrorKind, RusticError};

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A storage backend failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// None of the repository's keys opens with the password.
    #[error("open repository {backend}: the password is wrong")]
    WrongPassword {
        /// The repository's location, without secrets.
        backend: String,
    },
    /// A new repository was to be created without a password.
    #[error(
        "create repository {backend}: the password is empty, so anyone who can read it could read the backups; give one"
    )]
    EmptyPassword {
        /// The repository's location, without secrets.
        backend: String,
    },
    /// No repository exists at the location.
    #[error(
        "open repository {backend}: there is none; mount its volume, or create it with `fluvial repository create`"
    )]
    NoRepository {
        /// The location where a repository was expected.
        backend: String,
    },
    /// A repository was to be created among other files.
    #[error("{backend} is no repository, and it is not empty (it has {example:?}): choose a new or empty place")]
    NotEmpty {
        /// The location, without secrets.
        backend: String,
        /// One of its entries.
        example: String,
    },
    /// The sources are empty, although they are expected to have files.
    #[error("{}", fluvial_base::reporting::problem::UNEXPECTEDLY_EMPTY)]
    SourceEmpty,
    /// Most of the listed files were gone when the backup read them. This is not retried, because a retry would save
    /// the remainder as if it were the whole dataset.
    #[error(
        "{vanished} of {listed} files left the source during the backup, so no snapshot was written; if that is \
         intended, back up again"
    )]
    SourceVanished {
        /// The number of listed files that were gone when the backup read them.
        vanished: u64,
        /// The number of files that the backup listed.
        listed: u64,
    },
    /// A repository that this release cannot use.
    #[error("open repository {backend}: unsupported format {version}; only 1 and 2 can be used")]
    Version {
        /// The repository's location, without secrets.
        backend: String,
        /// The repository's format version.
        version: u32,
    },
    /// Another process holds a conflicting lock.
    #[error("repository {backend} is locked by {holder}; if that process has ended, run `restic unlock`")]
    Locked {
        /// The repository's location, without secrets.
        backend: String,
        /// The process and host that hold the lock, and the lock's time.
        holder: String,
    },
    /// Somebody has removed our lock, so a prune may have deleted what the work relies on.
    #[error("repository {backend}: somebody removed the lock of this work, which must begin again")]
    LockLost {
        /// The repository's location, without secrets.
        backend: String,
    },
    /// The repository is corrupt.
    #[error("repository {backend} is damaged: {what}")]
    Damaged {
        /// The repository's location, without secrets.
        backend: String,
        /// A description of the damage.
        what: String,
    },
    /// No snapshot matches.
    #[error("repository {backend}: there is no snapshot {wanted}")]
    NoSnapshot {
        /// The repository's location, without secrets.
        backend: String,
        /// The requested snapshot: an id prefix or `latest`.
        wanted: String,
    },
    /// Several snapshots match the id prefix.
    #[error("repository {backend}: more than one snapshot begins with {wanted}; use a longer id prefix")]
    Ambiguous {
        /// The repository's location, without secrets.
        backend: String,
        /// The requested id prefix.
        wanted: String,
    },
    /// A requested path does not exist in the snapshot.
    #[error("{snapshot}: there is no {path:?} in it")]
    NoPath {
        /// The snapshot that was searched.
        snapshot: String,
        /// The requested path.
        path: String,
    },
    /// The repository cannot be used or decoded for another reason.
    #[error("{op}: repository {backend}: {message}")]
    Repository {
        /// The operation that failed.
        op: &'static str,
        /// The repository's location, without secrets.
        backend: String,
        /// The `rustic_core` error message.
        message: String,
    },
    /// Local file I/O failed.
    #[error("{op}: {file}")]
    File {
        /// The operation that failed.
        op: &'static str,
        /// The path of the local file.
        file: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl BackupError {
    /// Whether a retry may succeed without intervention.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Transfer(error) => error.is_transient(),
            Self::Locked { .. } | Self::LockLost { .. } => true,
            _ => false,
        }
    }

    /// Converts a `rustic_core` error, with a one-line message.
    pub(crate) fn library(op: &'static str, backend: &str, error: &RusticError) -> Self {
        let backend = backend.to_owned();
        if error.is_incorrect_password() {
            return Self::WrongPassword { backend };
        }
        let message = error.display_log();
        // `rustic_core` reveals an error's kind only in its message. The password was right, so a failure to decrypt
        // means that the data is damaged.
        if message.contains(&format!("related to {}", ErrorKind::Cryptography)) {
            // `backend` may name a snapshot too, so it cannot complete the command.
            let what = "stored data cannot be decrypted; `fluvial repository check` with --read-data lists the damage";
            return Self::Damaged { backend, what: what.to_owned() };
        }
        Self::Repository { op, backend, message }
    }

    pub(crate) fn file(op: &'static str, file: &std::path::Path, source: io::Error) -> Self {
        Self::File { op, file: file.display().to_string(), source }
    }
}
