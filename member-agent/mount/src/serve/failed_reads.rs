//! The latest read of a mount that has failed or is waiting. A reader sees only `EIO` or nothing, so the agent reports
//! the cause.

use std::time::Duration;

use fluvial_base::cache::FailedRead;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use tokio::time::Instant;

use super::Slot;

/// How long a failure is reported after it last occurred.
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);

impl Slot {
    /// Records a failed read in the mount's status. If a failure of the same kind is already recorded, only its expiry
    /// is extended, so a reader that fails on every file causes a single report.
    pub(super) fn record_failure(&self, problem: Problem) {
        let Some(root) = self.versions.borrow().last().map(|version| version.shown.root.to_string()) else { return };
        self.state.send_if_modified(|state| {
            state.failure_expires = Some(Instant::now() + FAILURE_LIFETIME);
            let is_alike = |known: &FailedRead| {
                known.root == root
                    && known.problem.reason == problem.reason
                    && known.problem.retrying == problem.retrying
            };
            if state.failed_read.as_ref().is_some_and(is_alike) {
                return false;
            }
            tracing::warn!(mount = self.source, "a read fails: {}", problem.message);
            state.failed_read = Some(FailedRead { root, problem });
            true
        });
    }

    /// Records why a reader is waiting or, with `None`, that it has got its data.
    pub(super) fn record_wait(&self, why: Option<String>) {
        match why {
            Some(message) => self.record_failure(Problem { reason: Reason::Unreachable, message, retrying: true }),
            None => self.forget_failure_if(|failed, _| failed.problem.retrying),
        }
    }

    /// Waits until the last failure has expired, and forgets it. If there is no failure, this never returns.
    pub(super) async fn expire_failure(&self) {
        let expires = self.state.borrow().failure_expires;
        let Some(expires) = expires else { return std::future::pending().await };
        tokio::time::sleep_until(expires).await;
        self.forget_failure_if(|_, expires| expires <= Instant::now());
    }

    /// Clears the recorded failure if `is_over` returns true for it and its expiry time.
    pub(super) fn forget_failure_if(&self, is_over: impl Fn(&FailedRead, Instant) -> bool) {
        self.state.send_if_modified(|state| {
            let known = state.failed_read.as_ref().zip(state.failure_expires);
            let is_forgotten = known.is_some_and(|(failed, expires)| is_over(failed, expires));
            if is_forgotten {
                state.failed_read = None;
                state.failure_expires = None;
            }
            is_forgotten
        });
    }
}
