//! Waits while a store, an agent or the hub is unavailable, or a cutover holds writes back.

use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use tokio::time::Instant;

use crate::client::Failure;
use crate::wait::WaitReason;

/// How long to retry during an outage. Mounts and the Python SDK wait equally long.
const PATIENCE: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The retry state of one call during an outage: how long to pause, and when to give up.
pub(super) struct Outage {
    /// When to stop retrying: `PATIENCE` after the first failure. `None` until then.
    deadline: Option<Instant>,
    backoff: Backoff,
    reason: WaitReason,
}

impl Outage {
    pub(super) fn new() -> Self {
        Self { deadline: None, backoff: BACKOFF, reason: WaitReason::new() }
    }

    /// Shows `failure` as the reason for waiting, pauses, and returns `true` to request another attempt. Returns
    /// `false` without a pause once the outage has lasted for `PATIENCE`.
    pub(super) async fn wait(&mut self, failure: &Failure) -> bool {
        if Instant::now() >= *self.deadline.get_or_insert_with(|| Instant::now() + PATIENCE) {
            return false;
        }
        self.reason.update(&failure.to_string());
        tokio::time::sleep(self.backoff.next_delay()).await;
        true
    }
}

/// Makes `call`, and retries it with growing pauses while it fails in a way that `is_repeatable` accepts. Gives up
/// after `PATIENCE`.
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
