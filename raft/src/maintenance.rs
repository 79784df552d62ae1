//! ② The background tasks that keep a node's files within their limits in bytes.
//!
//! Each node bounds its own log and snapshot. History and audit log are replicated state, so the leader proposes what
//! to remove from them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::store::Txn;
use fluvial_proto::v1;
use fluvial_proto::v1::command::Kind;
use openraft::async_runtime::watch::WatchReceiver as _;
use prost::Message as _;
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::catalog::machine::{self, Catalog};
use crate::catalog::retention::Retention;
use crate::catalog::{audit_log, query};
use crate::consensus::propose;
use crate::context::Inner;
use crate::log::LogStore;
use crate::space::Volume;
use crate::store::StoreError;
use crate::types::Command;

/// The pause between two rounds of maintenance while writes arrive. An idle store waits up to `IDLE_PAUSE` longer.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// The most bytes that one transaction purges from the log, so that it stays short.
const PURGE_BYTES: u64 = 32 << 20;

/// Waits for the next round of maintenance. It comes after a short pause if the last round left work (`has_work`) or if
/// `progress` changes, and otherwise after a longer one.
pub async fn next_round<T>(progress: &mut watch::Receiver<T>, has_work: bool) {
    tokio::time::sleep(BUSY_PAUSE).await;
    if !has_work {
        // An idle store has rounds too, because other files can fill its disk.
        let _ = tokio::time::timeout(IDLE_PAUSE, progress.changed()).await;
    }
}

/// Shrinks the catalog, takes snapshots and purges the log, until Raft stops.
pub async fn bound_files(inner: Arc<Inner>, log: LogStore, catalog: Arc<Mutex<Catalog>>) {
    let mut applied_entries = inner.shared.applied();
    let mut is_shrinking = false;
    let mut purge_target = 0;
    loop {
        next_round(&mut applied_entries, is_shrinking).await;

        // Shrink the catalog and measure the disk.
        let catalog = Arc::clone(&catalog);
        let health = Arc::clone(&inner.shared.health);
        let space = inner.space.clone();
        let tidy_result = blocking(move || (machine::lock(&catalog).tidy(&health), space.volume())).await;
        let Ok((has_more, volume)) = tidy_result else { return };
        is_shrinking = has_more;
        let Some(volume) = volume else { continue };
        let log_limit = volume.log_limit();
        log.set_limit(log_limit);

        // Take a snapshot if the log since the last one has reached its limit, or if that one is oversized or damaged.
        let snapshot_entries = inner.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index + 1);
        let has_new_entries = *applied_entries.borrow() > snapshot_entries;
        let is_snapshot_due = (has_new_entries && log.sizes(|sizes| sizes.bytes_from(snapshot_entries)) >= log_limit)
            || (!is_shrinking && has_oversized_snapshot(&volume))
            || inner.snapshots.is_damaged();
        if is_snapshot_due && volume.incoming == 0 && inner.snapshots.has_space(volume.catalog) {
            inner.snapshots.force();
            if inner.raft.trigger().snapshot().await.is_err() {
                return;
            }
        }

        // Purge entries that the snapshot covers, until the log is a quarter below its limit.
        // Request a purge only once the previous one is done. Raft postpones a purge while it sends those entries to a
        // follower, so a target that kept moving might never be reached.
        if log.cut_before() >= purge_target
            && log.cut_before() < snapshot_entries
            && let Some(index) = log.sizes(|sizes| {
                let excess = sizes.total().checked_sub(log_limit)?;
                sizes.freeing((excess + log_limit / 4).min(PURGE_BYTES))
            })
        {
            purge_target = snapshot_entries.min(index + 1);
            if inner.raft.trigger().purge_log(purge_target - 1).await.is_err() {
                return;
            }
        }
    }
}

/// Whether the snapshot is so much larger than the catalog that replacing it is worth the cost. That takes twice the
/// catalog's size, or only 1/64 more if the disk is nearly full.
fn has_oversized_snapshot(volume: &Volume) -> bool {
    // The difference must in any case exceed 512 KiB.
    let slack = if volume.room().is_low() { volume.catalog / 64 } else { volume.catalog };
    volume.snapshot > volume.catalog + slack.max(512 << 10)
}

/// Checks the snapshot that the node has started with. [`bound_files`] replaces a damaged one.
pub async fn verify_snapshot(inner: Arc<Inner>) {
    let snapshots = Arc::clone(&inner.snapshots);
    if let Err(error) = blocking(move || snapshots.verify()).await {
        tracing::warn!(%error, "the snapshot could not be checked");
    }
}

/// Keeps the history and the audit log of all nodes within their size limits, whenever this node leads. Never returns.
pub async fn bound_records(inner: Arc<Inner>) {
    let mut applied = inner.shared.applied();
    let mut retention = Retention::default();
    loop {
        next_round(&mut applied, false).await;
        if !inner.leadership.borrow().is_self {
            continue;
        }
        match remove_excess(&inner, std::mem::take(&mut retention)).await {
            Ok(updated) => retention = updated,
            Err(error) => {
                tracing::warn!(%error, "cannot remove old revisions and audit records; retrying");
                tokio::time::sleep(IDLE_PAUSE).await;
            }
        }
    }
}

/// Proposes one step of compacting the history and of pruning the audit log, where they exceed their limits. Returns
/// `retention` with its updated measurements.
async fn remove_excess(inner: &Inner, mut retention: Retention) -> Result<Retention, StoreError> {
    let space = inner.space.clone();
    let decision = inner.shared.read_blocking(move |db| {
        let mut commands = Vec::new();
        if let Some(revision) = retention.history_cut(db, &space).map_err(query::failed)? {
            commands.push(v1::Command { kind: Some(Kind::Compact(revision)), prune_audit: 0 });
        }
        if let Some(sequence) = retention.audit_cut(db, &space).map_err(query::failed)? {
            let checkpoint = audit_log::checkpoint_for(db, sequence).map_err(query::failed)?;
            let txn = Txn { audit: vec![checkpoint], ..Txn::default() };
            commands.push(v1::Command { kind: Some(Kind::Txn(txn.into())), prune_audit: sequence });
        }
        Ok((retention, commands))
    });
    let (retention, commands) = decision.await?;
    for command in commands {
        propose::propose(inner, Command(command.encode_to_vec().into())).await?;
    }
    Ok(retention)
}
