//! A stop signal and first error shared by an operation's threads. `rustic_core` would hide the errors of its backend.

use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_stores::error::TransferError;
use rustic_core::{ErrorKind, RusticError};
use tokio_util::sync::CancellationToken;

use crate::BackupError;

pub(crate) const CANCELLED: TransferError = TransferError::Cancelled { op: "back up" };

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
        self.first.locked().get_or_insert(error);
    }

    /// Whether the work must end.
    pub(crate) fn stopped(&self) -> bool {
        self.cancel.is_cancelled() || self.first.locked().is_some()
    }

    /// Fails with a cancellation if the work must end. The actual reason stays recorded for [`Self::take`].
    pub(crate) fn check(&self) -> Result<(), TransferError> {
        if self.stopped() { Err(CANCELLED) } else { Ok(()) }
    }

    pub(crate) async fn unless_cancelled<T>(
        &self,
        work: impl Future<Output = Result<T, TransferError>>,
    ) -> Result<T, TransferError> {
        self.cancel.run_until_cancelled(work).await.unwrap_or(Err(CANCELLED))
    }

    /// Takes the reason why the work stopped. Call this after all threads have ended.
    pub(crate) fn take(&self) -> Option<BackupError> {
        let first = self.first.locked().take();
        first.or_else(|| self.cancel.is_cancelled().then_some(CANCELLED.into()))
    }

    /// Takes and returns the recorded error or cancellation if there is one, even if `result` is `Ok`, and otherwise
    /// returns `result`. The recorded error is more precise than the one from `rustic_core`.
    pub(crate) fn settle<T>(&self, result: Result<T, BackupError>) -> Result<T, BackupError> {
        match self.take() {
            Some(error) => Err(error),
            None => result,
        }
    }

    /// The error that the backend returns to `rustic_core` in place of the real one, which is recorded in `Stop`.
    pub(crate) fn placeholder_error() -> Box<RusticError> {
        RusticError::new(ErrorKind::Backend, "the operation has stopped; the reason is reported separately")
    }
}
