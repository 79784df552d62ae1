//! Debounced write notifications.

use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// Notify after this long without writes.
const QUIET: Duration = Duration::from_secs(2);
/// Maximum notification delay under continuous writes.
const LATEST: Duration = Duration::from_secs(10);

/// Debounces write events.
#[derive(Debug, Default)]
pub struct WriteNotifier {
    wrote: Notify,
}

impl WriteNotifier {
    /// Records that something was written through the mount.
    pub fn record_write(&self) {
        self.wrote.notify_one();
    }

    /// Waits for a write, and then until writes have paused for `QUIET`, but at most for `LATEST`.
    pub async fn next(&self) {
        self.wrote.notified().await;
        let latest = Instant::now() + LATEST;
        while Instant::now() < latest {
            let quiet = QUIET.min(latest.saturating_duration_since(Instant::now()));
            if timeout(quiet, self.wrote.notified()).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_are_debounced_with_a_maximum_delay() {
        let write_notifier = Arc::new(WriteNotifier::default());
        let started = Instant::now();
        write_notifier.record_write();
        write_notifier.next().await;
        assert_eq!(started.elapsed(), QUIET);
        assert!(timeout(LATEST * 2, write_notifier.next()).await.is_err(), "nothing more to report");

        let writer = tokio::spawn({
            let write_notifier = write_notifier.clone();
            async move {
                loop {
                    write_notifier.record_write();
                    tokio::time::sleep(QUIET / 2).await;
                }
            }
        });
        let started = Instant::now();
        for _ in 0..3 {
            write_notifier.next().await;
        }
        assert!((LATEST * 3..LATEST * 3 + QUIET).contains(&started.elapsed()), "{:?}", started.elapsed());
        writer.abort();
    }
}
