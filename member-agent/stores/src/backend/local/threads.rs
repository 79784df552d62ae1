//! Runs blocking calls outside the runtime's worker threads: either each call on any blocking thread, or a series of
//! calls on the same one.

use std::cell::RefCell;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::directory::OpenDirectory;
use crate::backend::calls::joined;
use crate::error::TransferError;

const CANCELLED: TransferError = TransferError::Cancelled { op: "run a blocking call" };

tokio::task_local! {
    /// Set within [`on_one_thread`].
    static SERIES: Series;
}

/// The state that the blocking calls inside one `on_one_thread` share.
struct Series {
    /// Cancelled when the caller of [`on_one_thread`] is dropped.
    dropped: CancellationToken,
    directory: RefCell<OpenDirectory>,
}

/// Runs a call on a blocking thread, which is the current thread inside `on_one_thread`. Fails as cancelled if the
/// runtime shuts down, or if the caller of `on_one_thread` was dropped.
pub async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, TransferError> + Send + 'static,
) -> Result<T, TransferError> {
    match SERIES.try_with(|series| series.dropped.is_cancelled()) {
        Ok(false) => call(),
        Ok(true) => Err(CANCELLED),
        Err(_) => joined(fluvial_runtime::spawn_blocking(call)).await.unwrap_or(Err(CANCELLED)),
    }
}

/// Whether the caller is within [`on_one_thread`].
pub(super) fn has_own_thread() -> bool {
    SERIES.try_with(|_| ()).is_ok()
}

/// Calls `write` with the directory that the series keeps open. The caller must be within [`on_one_thread`].
pub(super) fn with_directory_of_series<T>(write: impl FnOnce(&mut OpenDirectory) -> T) -> T {
    SERIES.with(|series| write(&mut series.directory.borrow_mut()))
}

/// Runs `series` on one blocking thread, which also executes the [`blocking`] calls that `series` makes. No further
/// call begins once this future is dropped.
pub async fn on_one_thread<T: Send + 'static>(
    series: impl Future<Output = Result<T, TransferError>> + Send + 'static,
) -> Result<T, TransferError> {
    let runtime = Handle::current();
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let shared = Series { dropped: dropped.clone(), directory: RefCell::default() };
    let series = Box::pin(SERIES.scope(shared, dropped.run_until_cancelled_owned(series)));
    blocking(move || runtime.block_on(series).unwrap_or(Err(CANCELLED))).await
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_series_stays_on_its_thread_and_begins_no_call_once_it_is_dropped() {
        let (begin, begun) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let series = tokio::spawn(on_one_thread(async move {
            let own = thread::current().id();
            let first = move || {
                begin.send(thread::current().id() == own).unwrap();
                Ok(released.recv().is_ok())
            };
            blocking(first).await?;
            end.send(blocking(|| Ok(())).await).unwrap();
            Ok(())
        }));
        assert!(begun.await.unwrap());
        series.abort();
        series.await.unwrap_err();
        drop(release);
        assert!(matches!(ended.await.unwrap(), Err(TransferError::Cancelled { .. })));
    }
}
