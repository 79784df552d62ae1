//! Hands changed paths to the task that reports them. Adding never waits, and memory is bounded.

use std::sync::Mutex;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::protocol::watch::Batches;
use tokio::sync::Notify;
use tokio::time::Instant;

/// During a flood of events, the reader checks for a batch at most this often.
const READ_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Inbox {
    batches: Mutex<Batches>,
    added: Notify,
    created: Instant,
}

impl Default for Inbox {
    fn default() -> Self {
        Self { batches: Mutex::default(), added: Notify::new(), created: Instant::now() }
    }
}

impl Inbox {
    /// Adds a changed path, and wakes the reader. See [`Batches::add`].
    pub(super) fn add(&self, path: String, is_unfinished: bool) {
        self.batches.locked().add(path, is_unfinished, self.created.elapsed());
        self.added.notify_one();
    }

    /// Counts a file that was created or removed. See [`Batches::count`].
    pub(super) fn count(&self, is_removed: bool) {
        self.batches.locked().count(is_removed, self.created.elapsed());
    }

    /// Waits for the next batch, and returns its prefixes. Dropping the future loses no paths.
    pub(crate) async fn next(&self) -> Vec<String> {
        loop {
            if let Some(batch) = self.batches.locked().take(self.created.elapsed()) {
                return batch;
            }
            tokio::time::sleep(READ_INTERVAL).await;
            let due = self.batches.locked().due();
            match due {
                Some(due) => _ = tokio::time::timeout_at(self.created + due, self.added.notified()).await,
                None => self.added.notified().await,
            }
        }
    }
}
