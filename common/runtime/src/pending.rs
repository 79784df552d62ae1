//! Tracks the blocking calls of a future, which keep running when it is cancelled.

use std::time::Duration;

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

tokio::task_local! {
    static CALLS: TaskTracker;
}

/// The blocking calls that a future has started.
#[derive(Debug, Default)]
pub struct PendingCalls(TaskTracker);

impl PendingCalls {
    /// Tracks the blocking calls of `future`, but not those of the tasks that it spawns.
    pub fn track<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CALLS.scope(self.0.clone(), future)
    }

    /// Waits until all tracked calls have ended. Returns false if some are still running after `timeout`.
    pub async fn wait(&self, timeout: Duration) -> bool {
        self.0.close();
        tokio::time::timeout(timeout, self.0.wait()).await.is_ok()
    }
}

/// Returns a token that counts a blocking call as pending until it is dropped. `None` if no `PendingCalls` tracks the
/// current future.
pub(crate) fn guard() -> Option<TaskTrackerToken> {
    CALLS.try_with(TaskTracker::token).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_call_is_pending_until_it_ends() {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let calls = PendingCalls::default();
        calls.track(async { drop(crate::spawn_blocking(move || released.recv())) }).await;
        assert!(!calls.wait(Duration::from_millis(10)).await);
        drop(release);
        assert!(calls.wait(Duration::from_secs(30)).await);
    }
}
