//! When a dataset's sources are rescanned: after a spec change, on request, periodically, or after a change
//! notification.
//!
//! Invariants: each scan has a request ID, so a stale result is never mistaken for a new one; a change reported during
//! a scan causes one more scan and never interrupts the running one.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use crate::endpoint::mount_endpoints;
pub use crate::kinds::dataset::annotations::{EVERY, MAX_INTERVAL, MIN_INTERVAL, REQUESTED, every};
use crate::kinds::dataset::scanned;
use crate::kinds::{Cluster, ClusterState, Dataset, DatasetStatus};
use crate::meta::ConditionStatus;

/// How the value of [`REQUESTED`] begins when a DataLoad has set it.
pub const BY_LOAD: &str = "load ";
/// How it begins when the restore of a hub has set it.
pub const BY_HUB_RESTORE: &str = "restored-";
/// The condition of a dataset whose sources are polled because they were empty or missing.
pub const AWAITING_FILES: &str = "AwaitingFiles";

/// The request ID of the scan that is due now; `None` if none is due.
#[must_use]
pub fn request(dataset: &Dataset, now: Timestamp) -> Option<String> {
    due(dataset).filter(|due| *due <= now)?;
    let since = dataset.status.as_ref().and_then(|status| status.scanned_time);
    let since = since.map(|time| time.to_string()).unwrap_or_default();
    Some(format!("{since}/{}", requested(dataset)))
}

/// When [`request`] starts returning a scan if the dataset does not change; `None` if never.
#[must_use]
pub fn due(dataset: &Dataset) -> Option<Timestamp> {
    const IMMEDIATELY: Option<Timestamp> = Some(Timestamp::MIN);
    let Some(status) = &dataset.status else { return IMMEDIATELY };
    let unknown = status.observed_generation != dataset.metadata.generation || status.root.is_none();
    if unknown || requested(dataset) != status.rescan_handled {
        return IMMEDIATELY;
    }
    let after = |rest: SignedDuration| status.scanned_time.and_then(|time| time.checked_add(rest).ok());
    [every(&dataset.metadata).and_then(after), poll_interval(status).and_then(after), scan_due_for_change(status)]
        .into_iter()
        .flatten()
        .min()
}

/// When the dataset got the condition [`AWAITING_FILES`], if it has it.
pub(super) fn awaiting_files_since(status: &DatasetStatus) -> Option<Timestamp> {
    Some(status.conditions.iter().find(|condition| condition.kind == AWAITING_FILES)?.last_transition_time)
}

/// Each scan costs the hubs a few writes, so polling backs off: 5 s at first, 30 s after an hour, 5 min after ten.
fn poll_interval(status: &DatasetStatus) -> Option<SignedDuration> {
    let waited = status.scanned_time?.duration_since(awaiting_files_since(status)?);
    Some((waited / 120).clamp(MIN_INTERVAL, SignedDuration::from_mins(5)))
}

/// The value of the rescan annotation; empty if it is absent.
pub(crate) fn requested(dataset: &Dataset) -> String {
    dataset.metadata.annotations.get(REQUESTED).cloned().unwrap_or_default()
}

/// Whether a user has asked for a scan that has not finished yet.
pub(super) fn is_requested_by_user(dataset: &Dataset) -> bool {
    let request = requested(dataset);
    dataset.status.as_ref().is_some_and(|status| status.rescan_handled != request)
        && ![BY_LOAD, BY_HUB_RESTORE].iter().any(|prefix| request.starts_with(prefix))
}

/// When to scan for a reported change that the last scan may have missed. Changes come in bursts, so such scans are at
/// least [`MIN_INTERVAL`] apart.
fn scan_due_for_change(status: &DatasetStatus) -> Option<Timestamp> {
    let debounce_ends = || status.scanned_time.and_then(|time| time.checked_add(MIN_INTERVAL).ok());
    let due = if status.listing_changes.is_some() { None } else { debounce_ends() };
    has_pending_change(status).then(|| due.unwrap_or(Timestamp::MIN))
}

/// Whether a change was reported that no finished scan covers.
pub(super) fn has_pending_change(status: &DatasetStatus) -> bool {
    status.source_changes > status.listed_changes
}

/// Records a change at the sources. Returns `false` if a scan that will cover it is already pending.
pub fn record_change(status: &mut DatasetStatus) -> bool {
    let seen = status.listing_changes.unwrap_or(status.listed_changes);
    let news = status.source_changes <= seen;
    if news {
        status.source_changes = seen.saturating_add(1);
    }
    news
}

/// Why an operation must wait before it takes a home for the current version: a scan is about to show whether the sources
/// have changed since. If the sources cannot be scanned, the homes are the newest data that there is.
#[must_use]
pub fn awaited_scan(status: &DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    pending_scan(status, clusters).filter(|_| status.homes.iter().any(|home| status.is_current(home)))
}

/// What an operation would wait for if it needs the reported changes; `None` if there are none, or they cannot be scanned.
#[must_use]
pub fn pending_scan(status: &DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    let is_readable =
        status.conditions.iter().any(|it| it.kind == scanned::CONDITION && it.status == ConditionStatus::True);
    let is_engine_down = status.engines.iter().any(|engine| engine.source && !engine.ready);
    let scanner = clusters.get(status.source_cluster.as_ref()?).filter(|it| it.state() == ClusterState::Ready)?;
    (has_pending_change(status) && is_readable && !is_engine_down)
        .then(|| format!("waiting until {} has listed the changes to the dataset's sources", scanner.metadata.name))
}

/// Whether finding no files at the sources is a fault. The mount point of a volume that is not mounted is an empty
/// directory, and taking it for a version would replace good copies and backups.
#[must_use]
pub fn expects_files(dataset: &Dataset) -> bool {
    let has_files =
        |status: &DatasetStatus| status.files > 0 && status.observed_generation == dataset.metadata.generation;
    dataset.status.as_ref().is_some_and(has_files)
        && dataset.spec.access_modes.iter().all(|mode| mode == "ReadOnlyMany")
        && mount_endpoints(dataset).iter().any(|source| source.uri.is_local())
}

/// Records the start of a scan, unless one is running.
pub(super) fn begin(status: &mut DatasetStatus) {
    status.listing_changes.get_or_insert(status.source_changes);
}

/// Records the end of the running scan.
pub(super) fn end(status: &mut DatasetStatus) {
    if let Some(changes) = status.listing_changes.take() {
        status.listed_changes = changes;
    }
}
