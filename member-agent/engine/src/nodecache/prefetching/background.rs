//! Runs prefetches in the background. A failure is harmless: a read retries.

use crate::engine::EngineError;
use crate::nodecache::state::Shared;

/// Runs a prefetch in the background, until the cache is stopped.
pub(in crate::nodecache) fn spawn(
    shared: &Shared,
    prefetch: impl Future<Output = Result<(), EngineError>> + Send + 'static,
) {
    let mut stopped = shared.stopped.subscribe();
    fluvial_runtime::spawn(async move {
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => {}
            ended = prefetch => if let Err(error) = ended {
                tracing::debug!(error = &error as &dyn std::error::Error, "prefetching failed");
            }
        }
    });
}
