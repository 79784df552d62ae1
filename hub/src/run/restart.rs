//! Runs a hub until it is stopped, restarting it after transient disk failures.
//!
//! A hub whose disk is full or stalled disconnects its agents, stops serving, and reports why on `/readyz`. Once the
//! disk recovers, it restarts from the on-disk state. Any other failure ends the process with advice for the operator.
//!
//! Invariant: no in-memory state is reused after a disk failure.

use std::error::Error as _;
use std::future::Future;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_hub_fleet::error::RunError;
use fluvial_raft::free_bytes;
use fluvial_raft::health::{Failure, FailureKind, kind_of};
use fluvial_raft::store::Store as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{Hub, HubConfig, RunningHub};

/// Free space needed to restart after a full disk: the maximum size of the larger write-ahead log.
const MIN_FREE_BYTES: u64 = 16 << 20;
/// Poll interval for disk recovery.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum and maximum restart backoff. It doubles each time, so that an undersized disk is not refilled in a tight
/// loop.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Uptime after which the backoff resets.
const STABLE_UPTIME: Duration = Duration::from_secs(300);
/// Timeout for a graceful shutdown after a fatal failure.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the hub of `make_config` until `stop` completes, and restarts it after its disk was full or stalled.
/// `on_started` is called after each start.
///
/// # Errors
/// If the hub cannot start or fails fatally.
pub async fn run(
    make_config: impl Fn() -> HubConfig,
    stop: impl Future<Output = ()>,
    on_started: impl Fn(&RunningHub),
) -> Result<(), RunError> {
    let mut stop = pin!(stop);
    let data_dir = make_config().data_dir;
    let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
    let mut hub = Hub::start(make_config()).await?;
    loop {
        // Serve until the hub is stopped or fails.
        on_started(&hub);
        let started_at = Instant::now();
        let failure = tokio::select! {
            () = &mut stop => {
                hub.shutdown().await;
                return Ok(());
            }
            failure = hub.failed() => failure,
        };
        if started_at.elapsed() > STABLE_UPTIME {
            backoff.reset();
        }
        // Send the agents to other hubs immediately. The server stays up, so that `/readyz` can report the failure.
        hub.sessions.shutdown().await;
        if failure.kind == FailureKind::Broken {
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, hub.shutdown()).await;
            return Err(RunError::Stopped(failure));
        }

        // The failure is temporary, so wait for the disk to recover, and then restart.
        tokio::select! {
            () = &mut stop => {
                hub.shutdown().await;
                return Ok(());
            }
            () = wait_for_disk_recovery(&hub, &data_dir, failure.kind, backoff.next_delay()) => {}
        }
        hub.shutdown().await;
        tracing::info!(after = failure.reason, "the hub is restarting");
        // Keep trying to start while the disk is full again. Any other error is fatal.
        hub = loop {
            match Hub::start(make_config()).await {
                Ok(hub) => break hub,
                Err(error) if kind_of(&error) == FailureKind::DiskFull => {
                    let pause = backoff.next_delay();
                    tracing::warn!(error = error.source(), ?pause, "the hub cannot start: its disk has no room");
                    tokio::select! {
                        () = &mut stop => return Ok(()),
                        () = tokio::time::sleep(pause) => {}
                    }
                }
                Err(error) => return Err(error),
            }
        };
    }
}

/// Waits for `pause`, and then until the disk has recovered: a full disk must have free space again, and a stalled one
/// must have finished its pending operations.
async fn wait_for_disk_recovery(hub: &RunningHub, data_dir: &Path, kind: FailureKind, pause: Duration) {
    tokio::time::sleep(pause).await;
    loop {
        let has_recovered = match kind {
            FailureKind::DiskFull => free_bytes(data_dir).is_none_or(|free| free >= MIN_FREE_BYTES),
            FailureKind::DiskStalled | FailureKind::Broken => hub.store.disk_is_idle(),
        };
        if has_recovered {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl RunningHub {
    /// Waits until this hub has stopped because of its disk or its data.
    pub fn failed(&self) -> BoxFuture<'_, Failure> {
        async move {
            let mut failures = self.store.failures();
            loop {
                if let Some(failure) = self.store.failure() {
                    return failure;
                }
                tokio::select! {
                    // `changed` fails once the store has shut down. That disables this branch, since the store can no
                    // longer report a failure.
                    Ok(()) = failures.changed() => {}
                    reason = self.keys.refused() => return Failure { kind: FailureKind::Broken, reason },
                    reason = self.format.refused() => return Failure { kind: FailureKind::Broken, reason },
                }
            }
        }
        .boxed()
    }
}
