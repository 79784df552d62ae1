//! Runs blocking work on the blocking pool or, in a simulation, inline in virtual time.

use tokio::task::JoinError;

/// Runs `work` on the blocking pool. Once started, it completes even if the caller stops waiting.
///
/// # Errors
/// If the work panics or the runtime shuts down.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    #[cfg(debug_assertions)]
    if crate::simulation::running() {
        return crate::tasks::spawn_simulated(work).await;
    }
    crate::spawn_blocking(work).await
}
