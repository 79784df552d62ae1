//! ④ The grace period after a restore: agents keep their data until the restored hub has caught up.
//!
//! A snapshot is older than the agents' state: it lacks newer datasets and versions, and agents must not delete data
//! because of that. While `/system/recovery` exists, the `Welcome` tells agents from an earlier epoch to leave their
//! caches and mounts untouched. Meanwhile sources are rescanned, reports arrive, and users recreate objects made since
//! the snapshot.
//!
//! The period starts when the restored hub first leads, and ends after the configured duration or at an administrator's
//! request. Agents then resync and drop whatever is no longer assigned.
//!
//! Invariant: only a restore starts a recovery.

use std::time::Duration;

use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_raft::store::{Consistency, StoreError};
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Store key of the recovery state, as JSON of [`Recovery`].
pub const RECOVERY_KEY: &str = "/system/recovery";
/// Poll interval for the end of the recovery.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A recovery in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    /// Length of the grace period.
    pub settle_seconds: u64,
    /// When the grace period ends. Unset until the restored hub first becomes the leader.
    #[serde(default)]
    pub until: Option<Timestamp>,
}

/// The next step of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Begin(Recovery),
    Wait,
    End,
}

/// Decides the next step: start the grace period if it has no end time yet, end it once that time has come, and
/// otherwise wait.
fn step(recovery: &Recovery, now: Timestamp) -> Step {
    match recovery.until {
        Some(until) if until <= now => Step::End,
        Some(_) => Step::Wait,
        None => {
            let settle = i64::try_from(recovery.settle_seconds).unwrap_or(i64::MAX);
            // On overflow, the recovery lasts until it is ended manually.
            let until = now.checked_add(SignedDuration::from_secs(settle)).unwrap_or(Timestamp::MAX);
            Step::Begin(Recovery { until: Some(until), ..recovery.clone() })
        }
    }
}

/// The recovery in progress, and its revision.
///
/// # Errors
/// If the store is unavailable or the record is corrupt.
pub async fn in_progress(objects: &Objects) -> Result<Option<(Recovery, fluvial_base::store::Revision)>, StoreError> {
    let Some(stored) = objects.store.get(RECOVERY_KEY, Consistency::Linearizable).await? else { return Ok(None) };
    let recovery = serde_json::from_slice(&stored.value)
        .map_err(|_| StoreError::Corrupt { what: format!("{RECOVERY_KEY} holds an invalid recovery record") })?;
    Ok(Some((recovery, stored.mod_revision)))
}

/// Ends the recovery. Returns whether a recovery was in progress.
pub async fn end(objects: &Objects) -> Result<bool, StoreError> {
    while let Some((_, revision)) = in_progress(objects).await? {
        if let TxnOutcome::Committed { .. } = objects.store.txn(Txn::delete(RECOVERY_KEY, revision)).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates the channel that shows sessions whether the hub is recovering from a restore. It starts as true, so that
/// agents delete nothing before the store has been read.
pub fn channel() -> (watch::Sender<bool>, watch::Receiver<bool>) {
    watch::channel(true)
}

/// Polls the store until no recovery is in progress, and then sets `recovering` to false. On the leader, also starts
/// and ends the grace period.
pub fn follow(objects: Objects, clock: SharedClock, recovering: watch::Sender<bool>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            match reconcile_once(&objects, &clock).await {
                Ok(true) => {}
                Ok(false) => {
                    recovering.send_replace(false);
                    return;
                }
                Err(error) => tracing::debug!(%error, "failed to read the recovery state"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

/// On the leader, starts or ends the grace period when that is due. Returns whether the store still showed a recovery.
async fn reconcile_once(objects: &Objects, clock: &SharedClock) -> Result<bool, StoreError> {
    let Some((recovery, revision)) = in_progress(objects).await? else { return Ok(false) };
    if !objects.store.leadership().borrow().is_self {
        return Ok(true);
    }
    match step(&recovery, clock.now()) {
        Step::Wait => {}
        Step::Begin(started) => {
            let value =
                serde_json::to_vec(&started).map_err(|error| StoreError::Malformed { reason: error.to_string() })?;
            objects.store.txn(Txn::replace(RECOVERY_KEY, revision, value)).await?;
            tracing::warn!(until = ?started.until, "restored from a snapshot: agents keep their caches and mounts");
        }
        Step::End => {
            objects.store.txn(Txn::delete(RECOVERY_KEY, revision)).await?;
            tracing::warn!("the recovery is over: agents drop work that is no longer assigned");
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_starts_on_leadership_and_lasts_the_configured_time() {
        let at = |seconds: i64| Timestamp::from_second(1_800_000_000 + seconds).unwrap();
        let restored = Recovery { settle_seconds: 60, until: None };
        let started = Recovery { until: Some(at(60)), ..restored.clone() };
        assert_eq!(step(&restored, at(0)), Step::Begin(started.clone()));
        assert_eq!(step(&started, at(59)), Step::Wait);
        assert_eq!(step(&started, at(60)), Step::End);
        let endless = Recovery { settle_seconds: u64::MAX, until: None };
        let until_ended = Recovery { until: Some(Timestamp::MAX), ..endless.clone() };
        assert_eq!(step(&endless, at(0)), Step::Begin(until_ended));
    }
}
