//! Tracks the blocking calls of a future, which keep running when it is cancelled.

use std::time::Duration;

use tokio::sync::watch;

tokio::task_local! {
    /// Has one receiver for each blocking call that is still running.
    static CALLS: watch::Sender<()>;
}

/// The blocking calls that a future has started.
#[derive(Debug, Default)]
pub struct PendingCalls(watch::Sender<()>);

impl PendingCalls {
    /// Tracks the blocking calls of `future`, but not those of the tasks that it spawns.
    pub fn track<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CALLS.scope(self.0.clone(), future)
    }

    /// Waits until all have ended. Returns false if some are still running after `timeout`.
    pub async fn wait(&self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.0.closed()).await.is_ok()
    }
}

/// Counts a call as pending until the guard is dropped, if the current future is tracked.
pub(crate) fn guard() -> Option<watch::Receiver<()>> {
    CALLS.try_with(watch::Sender::subscribe).ok()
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
