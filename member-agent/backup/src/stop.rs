//! A stop signal and first error shared by an operation's threads, since `rustic_core` continues after per-file errors.

use std::sync::{Arc, Mutex, PoisonError};

use fluvial_transfer::TransferError;
use rustic_core::{ErrorKind, RusticError};
use tokio_util::sync::CancellationToken;

use crate::BackupError;

/// The stop signal that the reading and the writing side of one operation share.
#[derive(Clone)]
pub(crate) struct Stop {
    cancel: CancellationToken,
    first: Arc<Mutex<Option<BackupError>>>,
}

impl Stop {
    pub(crate) fn new(cancel: CancellationToken) -> Self {
        Self { cancel, first: Arc::default() }
    }

    /// Stops the work. Only the first error is kept.
    pub(crate) fn fail(&self, error: BackupError) {
        self.first.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
    }

    /// Whether the work must end.
    pub(crate) fn stopped(&self) -> bool {
        self.cancel.is_cancelled() || self.first.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Takes the reason why the work stopped. Call this after all threads have ended.
    pub(crate) fn take(&self) -> Option<BackupError> {
        let first = self.first.lock().unwrap_or_else(PoisonError::into_inner).take();
        let cancelled =
            || self.cancel.is_cancelled().then_some(BackupError::Transfer(TransferError::Cancelled { op: "back up" }));
        first.or_else(cancelled)
    }

    /// Returns the recorded error, which is more precise than the library's, or else `result`.
    pub(crate) fn settle<T>(&self, result: Result<T, BackupError>) -> Result<T, BackupError> {
        match self.take() {
            Some(error) => Err(error),
            None => result,
        }
    }

    /// A placeholder error of the type that the library requires.
    pub(crate) fn placeholder_error() -> Box<RusticError> {
        RusticError::new(ErrorKind::Backend, "the operation has stopped; the reason is reported separately")
    }
}
