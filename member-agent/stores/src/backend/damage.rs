//! Distinguishes an object that its store cannot read from a store that cannot be reached.
//!
//! A store that finds damage on its own disks answers with a server error, or cuts the response off, as it does during
//! an outage.

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;

use super::Reader;
use crate::access::location::Access;
use crate::error::TransferError;

/// Whether an error is one that damage at the store would cause: a broken response or a server error, but not
/// throttling.
fn may_be_damage(error: &TransferError) -> bool {
    matches!(error, TransferError::Unreachable { .. } | TransferError::Server { status: 500.., .. })
        && error.is_transient()
        && !error.is_throttled()
}

/// Runs a read of the file at `path`. If it fails twice like in an outage while the store is up, the file is damaged,
/// and the error becomes [`TransferError::Unreadable`].
///
/// `others` returns other files of the store. If there are any, the store counts as up only if it serves one of them.
pub async fn read_or_blame_file<T, F>(
    backend: &dyn Reader,
    path: &RelativePath,
    others: impl FnOnce() -> Vec<RelativePath> + Send,
    read: impl Fn() -> F + Send + Sync,
) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>> + Send,
{
    let first = match read().await {
        Err(error) if may_be_damage(&error) => error,
        done => return done,
    };
    Box::pin(blame_after(first, backend, path, &others(), read)).await
}

/// Retries a read that failed with `first`, as part of [`read_or_blame_file`]. Returns `Unreadable` if it fails again
/// although the store is up before and after the retry.
pub async fn blame_after<T, F>(
    first: TransferError,
    backend: &dyn Reader,
    path: &RelativePath,
    others: &[RelativePath],
    read: impl Fn() -> F + Send + Sync,
) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>> + Send,
{
    if !Box::pin(is_store_up(backend, others)).await {
        return Err(first);
    }
    let second = match read().await {
        Err(error) if may_be_damage(&error) => error,
        done => return done,
    };
    if !Box::pin(is_store_up(backend, others)).await {
        return Err(second);
    }
    Err(TransferError::Unreadable { backend: backend.name().to_owned(), path: path.to_string(), why: chain(&second) })
}

/// Whether the store is up: it passes a read probe, and serves a byte of one of the `others` if there are any.
async fn is_store_up(backend: &dyn Reader, others: &[RelativePath]) -> bool {
    if backend.probe(Access::Read).await.is_err() {
        return false;
    }
    for other in others {
        if backend.read(other, None, 0, 1).await.is_ok() {
            return true;
        }
    }
    others.is_empty()
}
