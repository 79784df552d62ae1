//! What one request to these routes may take of the hub: memory from its user's share of the budget, and time for
//! reading manifests.

use std::sync::Mutex;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::memory::{Account, OverBudget, Reservation};
use fluvial_hub_core::status::ApiError;
use tokio::time::Instant;

/// How long after its arrival a request may read manifests, unless it streams them.
const READING_TIME: Duration = Duration::from_secs(60);

/// The memory is released when the response has been built, or sent if its stream holds the request's state.
pub(crate) struct Allowance {
    pub memory: Account,
    kept: Mutex<Reservation>,
    deadline: Instant,
}

impl Allowance {
    pub(super) fn new(memory: Account) -> Self {
        let kept = Mutex::new(memory.empty("requests in progress"));
        Self { memory, kept, deadline: Instant::now() + READING_TIME }
    }

    /// Reserves `bytes` more until the request ends.
    pub(crate) fn keep(&self, bytes: usize) -> Result<(), OverBudget> {
        self.kept.locked().grow(bytes)
    }

    /// Fails once the time for reading is over.
    pub(crate) fn check_time(&self) -> Result<(), ApiError> {
        if Instant::now() < self.deadline {
            return Ok(());
        }
        Err(ApiError::Timeout {
            message: format!("the request was stopped after {READING_TIME:?} of reading manifests"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_reads_manifests_for_a_limited_time() {
        let allowance = Allowance::new(Account::default());
        allowance.check_time().unwrap();
        tokio::time::advance(READING_TIME).await;
        assert!(matches!(allowance.check_time(), Err(ApiError::Timeout { .. })));
    }
}
