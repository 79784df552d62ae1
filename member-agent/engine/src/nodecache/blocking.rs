//! Runs the cache's blocking calls outside the async runtime's worker threads.

use crate::engine::EngineError;

/// Runs a call on a blocking thread. Runtime shutdown is reported as a stopped engine.
pub(super) async fn blocking<T: Send + 'static>(
    op: &'static str,
    call: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    match fluvial_runtime::spawn_blocking(call).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(EngineError::Stopped { op }),
    }
}
