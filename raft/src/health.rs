//! ② Node health: disk errors and stalls.
//!
//! After a failed write the node stops immediately and permanently, because memory and disk may disagree.
//! [`FailureKind`] says how to recover. [`watch_stalls`] detects hung writes; otherwise a leader with a stalled disk
//! would keep its leadership without answering.
//!
//! Invariants: the first failure is kept; nothing is acknowledged after it.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// The interval between stall checks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The class of a failure, which determines how to recover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The disk is full. Nothing is partially written, and the node can be reopened once there is space.
    DiskFull,
    /// A write has blocked for [`Timings::disk`](crate::config::Timings). The node can be reopened once it returns.
    DiskStalled,
    /// Anything else, such as an I/O error or corruption. Reopening the node checks what is intact.
    Broken,
}

/// Why a node has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    pub kind: FailureKind,
    pub reason: String,
}

/// Classifies an error as `DiskFull` if any of its causes reports a full disk or quota, and otherwise as `Broken`.
pub fn kind_of(error: &(dyn Error + 'static)) -> FailureKind {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                return FailureKind::DiskFull;
            }
            // `io::Error::source` skips the wrapped error, so check that separately.
            if let Some(inner) = error.get_ref()
                && kind_of(inner) == FailureKind::DiskFull
            {
                return FailureKind::DiskFull;
            }
        }
        if let Some(error) = error.downcast_ref::<rusqlite::Error>()
            && error.sqlite_error_code() == Some(rusqlite::ErrorCode::DiskFull)
        {
            return FailureKind::DiskFull;
        }
        next = error.source();
    }
    FailureKind::Broken
}

/// Tracks a component that performs one disk write at a time.
#[derive(Debug, Default)]
pub struct Worker {
    /// A counter that is odd while a write is in progress.
    write_sequence: AtomicU64,
}

/// Marks a write as in progress until dropped.
pub struct WriteGuard<'a>(&'a Worker);

impl Worker {
    /// Marks the start of a write.
    pub fn begin(&self) -> WriteGuard<'_> {
        self.write_sequence.fetch_add(1, Ordering::Relaxed);
        WriteGuard(self)
    }

    /// The sequence number of the write that is in progress, if there is one.
    fn in_progress(&self) -> Option<u64> {
        Some(self.write_sequence.load(Ordering::Relaxed)).filter(|write_sequence| write_sequence % 2 == 1)
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.0.write_sequence.fetch_add(1, Ordering::Relaxed);
    }
}

/// The health of one node; its parts share it.
#[derive(Debug, Default)]
pub struct Health {
    failure: watch::Sender<Option<Failure>>,
    /// Tracks the disk writes of the log.
    pub log: Worker,
    /// Tracks the disk writes of the state machine.
    pub machine: Worker,
}

impl Health {
    /// Marks the node as failed. Only the first failure is kept.
    pub fn fail(&self, kind: FailureKind, reason: impl Into<String>) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                *failure = Some(Failure { kind, reason: reason.into() });
            }
            first
        });
    }

    /// Marks the node as failed because of an error during `what`.
    pub fn fail_with(&self, what: &str, error: &(dyn Error + 'static)) {
        let mut reason = format!("{what}: {}", chain(error));
        let kind = kind_of(error);
        if kind == FailureKind::DiskFull {
            reason += "; the disk has no room: the hub resumes by itself once there is some free space";
        }
        self.fail(kind, reason);
    }

    /// Why the node has stopped, if it has.
    pub fn failure(&self) -> Option<Failure> {
        self.failure.borrow().clone()
    }

    /// Subscribes to the failure state.
    pub fn failures(&self) -> watch::Receiver<Option<Failure>> {
        self.failure.subscribe()
    }

    /// Whether nothing is being written.
    pub fn is_idle(&self) -> bool {
        self.log.in_progress().is_none() && self.machine.in_progress().is_none()
    }
}

/// Marks the node as failed, and returns, when one disk write takes longer than `limit`.
///
/// Time is counted in checks, one per [`POLL_INTERVAL`], so a suspended process is not mistaken for a stalled disk.
pub async fn watch_stalls(health: Arc<Health>, limit: Duration) {
    let max_polls = u32::try_from(limit.as_millis() / POLL_INTERVAL.as_millis()).unwrap_or(u32::MAX).max(1);
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // For the log and the catalog: the write that the last check saw, and for how many checks it has been running.
    let mut observed_writes = [(None, 0_u32); 2];
    loop {
        ticks.tick().await;
        let workers = [("the log", &health.log), ("the catalog", &health.machine)];
        for ((worker_name, worker), (write_sequence, stalled_polls)) in workers.into_iter().zip(&mut observed_writes) {
            let current_write = worker.in_progress();
            *stalled_polls =
                if current_write.is_some() && current_write == *write_sequence { *stalled_polls + 1 } else { 0 };
            *write_sequence = current_write;
            if *stalled_polls >= max_polls {
                let reason = format!("the disk has stalled: a write of {worker_name} took more than {limit:?}");
                health.fail(FailureKind::DiskStalled, reason);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_full_is_detected_in_nested_errors() {
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        assert_eq!(kind_of(&full()), FailureKind::DiskFull);
        assert_eq!(kind_of(&io::Error::other(io::Error::other(full()))), FailureKind::DiskFull);
        let code = |code| rusqlite::Error::SqliteFailure(rusqlite::ffi::Error::new(code), None);
        assert_eq!(kind_of(&code(rusqlite::ffi::SQLITE_FULL)), FailureKind::DiskFull);
        assert_eq!(kind_of(&io::Error::other(code(rusqlite::ffi::SQLITE_FULL))), FailureKind::DiskFull);
        assert_eq!(kind_of(&code(rusqlite::ffi::SQLITE_IOERR_FSYNC)), FailureKind::Broken);
        assert_eq!(kind_of(&io::Error::other("no")), FailureKind::Broken);
    }

    #[test]
    fn the_first_failure_is_kept() {
        let health = Health::default();
        health.fail(FailureKind::DiskFull, "first");
        health.fail(FailureKind::Broken, "second");
        assert_eq!(health.failure().unwrap().reason, "first");
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_write_is_a_stall_but_many_short_writes_are_not() {
        let health = Arc::new(Health::default());
        let watching = tokio::spawn(watch_stalls(Arc::clone(&health), Duration::from_secs(5)));
        for _ in 0..100 {
            let _working = health.log.begin();
            tokio::time::sleep(Duration::from_millis(400)).await;
        }
        assert_eq!(health.failure(), None);
        assert!(health.is_idle());
        let working = health.machine.begin();
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(health.failure(), None);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(health.failure().unwrap().kind, FailureKind::DiskStalled);
        assert!(!health.is_idle());
        drop(working);
        assert!(health.is_idle());
        watching.await.unwrap();
    }
}
