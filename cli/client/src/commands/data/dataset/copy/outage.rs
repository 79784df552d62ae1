//! Waits while a store, an agent or the hub is unavailable, or a cutover holds writes back.

use std::time::Duration;

use fluvial_base::backoff::Backoff;
use tokio::time::Instant;

use crate::client::Failure;
use crate::wait::WaitReason;

/// How long to retry during an outage. Mounts and the Python SDK wait equally long.
const PATIENCE: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Paces the attempts of one call.
pub(super) struct Outage {
    /// Set at the first failure.
    deadline: Option<Instant>,
    backoff: Backoff,
    reason: WaitReason,
}

impl Outage {
    pub(super) fn new() -> Self {
        Self { deadline: None, backoff: BACKOFF, reason: WaitReason::new() }
    }

    /// Pauses before the next attempt, and shows why. Returns `false` if the time is up.
    pub(super) async fn wait(&mut self, failure: &Failure) -> bool {
        if Instant::now() >= *self.deadline.get_or_insert_with(|| Instant::now() + PATIENCE) {
            return false;
        }
        self.reason.update(&failure.to_string());
        tokio::time::sleep(self.backoff.next_delay()).await;
        true
    }
}

/// Repeats a call for as long as it fails in a way that `is_repeatable` accepts.
pub(super) async fn patiently<T, F: Future<Output = Result<T, Failure>>>(
    is_repeatable: impl Fn(&Failure) -> bool,
    call: impl Fn() -> F,
) -> Result<T, Failure> {
    let mut outage = Outage::new();
    loop {
        match call().await {
            Err(failure) if is_repeatable(&failure) && outage.wait(&failure).await => {}
            result => return result,
        }
    }
}
