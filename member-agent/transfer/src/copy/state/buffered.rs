//! Data that has been read from the source and is not yet in the journal.
//!
//! Reading the data again would cost egress fees. It is therefore kept through an outage of the target, and a pass that
//! fails or is paused writes it out first.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::error::TransferError;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::copy::progress::Meter;

/// How long a cancelled or paused copy goes on writing what it has read.
pub const STOP_LIMIT: Duration = Duration::from_secs(5);
/// How long data waits in memory for a target that is down. After that the pass fails, so that other copies can run.
const OUTAGE_LIMIT: Duration = Duration::from_secs(120);
/// The pause before a write is repeated during an outage. Each attempt also has the backend's own retries.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns a clone of the error if it means that a server is temporarily unavailable, and `None` otherwise.
fn outage(error: &TransferError) -> Option<TransferError> {
    match error {
        TransferError::Unreachable { op, backend, why } => {
            Some(TransferError::Unreachable { op, backend: backend.clone(), why: why.clone() })
        }
        TransferError::Server { op, backend, path, status, code } if error.is_transient() && !error.lost_part() => {
            let backend = backend.clone();
            let path = path.clone();
            let code = code.clone();
            Some(TransferError::Server { op, backend, path, status: *status, code })
        }
        _ => None,
    }
}

/// Tracks the buffers that one run holds. Clones track the same buffers.
#[derive(Clone, Default)]
pub(crate) struct Buffered {
    held: TaskTracker,
    ending: CancellationToken,
    failed: CancellationToken,
    failure: Arc<Mutex<Option<TransferError>>>,
}

impl Buffered {
    /// Runs a read of the source. If the run begins to shut down, the read is cancelled and this future never
    /// completes, so that no new data is buffered.
    pub(crate) async fn read<T>(&self, read: impl Future<Output = T>) -> T {
        match self.ending.run_until_cancelled(read).await {
            Some(done) => done,
            None => std::future::pending().await,
        }
    }

    /// Waits until the run is ending.
    pub(crate) async fn ending(&self) {
        self.ending.cancelled().await;
    }

    /// Registers a buffer of unwritten data until the returned token is dropped. `drain` waits for all such tokens.
    pub(crate) fn hold(&self) -> TaskTrackerToken {
        self.held.token()
    }

    /// Ends all reads, and waits up to `limit` for the buffers to be written. The run must end afterwards.
    pub(crate) async fn drain(&self, limit: Duration) {
        self.ending.cancel();
        self.held.close();
        if timeout(limit, self.held.wait()).await.is_err() {
            tracing::debug!(buffers = self.held.len(), "dropping data that the target has not taken");
        }
    }

    /// Call this before returning an error that ends the run. If the error is an outage, it waits for the other buffers
    /// to be written, and then passes the error to `failure`.
    ///
    /// It does nothing for `None` or any other error. The caller must hold no buffer, or it would wait for itself.
    pub(crate) async fn before_failing(&self, error: Option<&TransferError>) {
        let Some(error) = error.and_then(outage) else { return };
        self.drain(OUTAGE_LIMIT).await;
        self.failure.locked().get_or_insert(error);
        self.failed.cancel();
    }

    /// Waits for the outage that `before_failing` has recorded, and returns it.
    ///
    /// The run itself may never return that error, because it can be stuck waiting for a stream that a cancelled read
    /// still holds.
    pub(crate) async fn failure(&self) -> Option<TransferError> {
        self.failed.cancelled().await;
        self.failure.locked().take()
    }
}

/// Runs `write`, and repeats it while the target is unavailable, for up to `OUTAGE_LIMIT`. The progress shows the
/// outage meanwhile.
pub(crate) async fn deliver<T, F>(meter: &Meter, write: impl Fn() -> F) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>>,
{
    let mut outage_start = None;
    loop {
        match write().await {
            Err(error)
                if outage(&error).is_some()
                    && outage_start.get_or_insert_with(Instant::now).elapsed() < OUTAGE_LIMIT =>
            {
                meter.outage(Some(chain(&error)));
                sleep(PAUSE).await;
            }
            result => {
                if outage_start.is_some() && result.is_ok() {
                    meter.outage(None);
                }
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn draining_waits_for_buffers_and_not_for_reads() {
        let second = Duration::from_secs(1);
        for (write, expected) in [(Duration::ZERO, Duration::ZERO), (second, second), (10 * STOP_LIMIT, STOP_LIMIT)] {
            let buffered = Buffered::default();
            let started = Instant::now();
            let buffer = buffered.hold();
            let run = async {
                sleep(write).await;
                drop(buffer);
                buffered.read(std::future::pending::<()>()).await;
            };
            tokio::select! {
                () = buffered.drain(STOP_LIMIT) => assert_eq!(started.elapsed(), expected),
                () = run => panic!("the read should never end"),
            }
        }
    }
}
