//! When a dataset's sources are rescanned: after a spec change, on request, periodically, or after a change
//! notification.
//!
//! Invariants: each scan has a request ID, so a stale result is never mistaken for a new one; a change reported during
//! a scan causes one more scan and never interrupts the running one.

use std::collections::BTreeMap;

pub use fluvial_kinds::kinds::data::dataset::annotations::{EVERY, MAX_INTERVAL, MIN_INTERVAL, REQUESTED, every};
use fluvial_kinds::kinds::data::dataset::history::Cause;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, ScanPhase, scanned};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::parts::operation::{OperationStatus, RequestedScan};
use fluvial_kinds::meta::Condition;
use jiff::{SignedDuration, Timestamp};

use super::changes;
pub use super::changes::{record_change, record_paths};
use crate::endpoint::mount_endpoints;

/// The prefix of the value of [`REQUESTED`] when a DataLoad has set the annotation.
pub const BY_LOAD: &str = "load ";
/// The prefix of the value of [`REQUESTED`] when a hub restore has set the annotation.
pub const BY_HUB_RESTORE: &str = "restored-";
/// The prefix of the value of [`REQUESTED`] when a command needs the current version, for example to tag it.
pub const BY_READER: &str = "read ";
/// The condition of a dataset whose sources are polled because they were empty or missing.
pub const AWAITING_FILES: &str = "AwaitingFiles";
/// Notifications can be lost. So after scans that listed only the notified paths, a full scan is due this long after
/// the last full scan.
const FULL_SCAN_INTERVAL: SignedDuration = SignedDuration::from_hours(24);
/// How long the scan for an operation stays valid while the operation has not started.
const SCAN_VALIDITY: SignedDuration = SignedDuration::from_mins(10);

/// The request ID of the scan that is due now; `None` if none is due.
///
/// The ID joins the time of the last scan, the rescan annotation and the number of requested scans, so each new scan
/// has a new one.
pub fn request(dataset: &Dataset, now: Timestamp) -> Option<String> {
    if due(dataset)? > now {
        return None;
    }
    let since = dataset.status.as_ref().and_then(|status| status.scanned_time);
    let since = since.map(|time| time.to_string()).unwrap_or_default();
    let by_operations = dataset.status.as_ref().map(|status| status.scan.scans_requested).filter(|count| *count > 0);
    Some(format!(
        "{since}/{}{}",
        requested(dataset),
        by_operations.map(|count| format!("/{count}")).unwrap_or_default()
    ))
}

/// When [`request`] starts returning a scan if the dataset does not change; `None` if never.
pub fn due(dataset: &Dataset) -> Option<Timestamp> {
    full_scan_due(dataset).into_iter().chain(dataset.status.as_ref().and_then(scan_due_for_change)).min()
}

/// Resets the times that lie in the future to `now`. A clock that was ahead has recorded them, and they would postpone
/// scans and verifications.
pub(super) fn forget_future_times(status: &mut DatasetStatus, now: Timestamp) {
    const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);
    let verified = status.homes.iter_mut().map(|copy| &mut copy.keeping.verified_time);
    for time in [&mut status.scanned_time, &mut status.scan.full_scan_time].into_iter().chain(verified).flatten() {
        if time.duration_since(now) > MAX_CLOCK_SKEW {
            *time = now;
        }
    }
}

/// When a scan is due for a reason other than a reported change.
fn full_scan_due(dataset: &Dataset) -> Option<Timestamp> {
    const IMMEDIATELY: Option<Timestamp> = Some(Timestamp::MIN);
    let Some(status) = &dataset.status else { return IMMEDIATELY };
    let lacks_current_version = status.observed_generation != dataset.metadata.generation || status.root.is_none();
    // A requested scan that has failed is still running, and stays due until it succeeds.
    let is_asked_for = status.scan.has_open_request() || (status.scan.scans_requested > 0 && status.scan.is_running());
    if lacks_current_version || is_asked_for || requested(dataset) != status.scan.rescan_handled {
        return IMMEDIATELY;
    }

    // Otherwise the scan is due after the shortest interval that applies, or when a CopyRule has scheduled it.
    let last_scan_time = status.scan.full_scan_time.or(status.scanned_time)?;
    let intervals =
        [every(&dataset.metadata), poll_interval(status), status.scan.full_scan_time.map(|_| FULL_SCAN_INTERVAL)];
    let periodic_time =
        intervals.into_iter().flatten().min().and_then(|interval| last_scan_time.checked_add(interval).ok());
    let rule_time =
        status.protection.as_ref().and_then(|protection| protection.scan_time).filter(|time| *time > last_scan_time);
    periodic_time.into_iter().chain(rule_time).min()
}

/// Decides whether the scan that has begun in `status` may be partial, because only reported changes made it due. If
/// so, returns the root of the last scan and the prefixes of the changed paths.
pub(super) fn partial(dataset: &Dataset, status: &DatasetStatus, now: Timestamp) -> Option<(String, Vec<String>)> {
    let prefixes = changes::prefixes(status, status.scan.listed_changes, status.scan.listing_changes?);
    let is_partial = !prefixes.is_empty() && status.is_scanned() && full_scan_due(dataset).is_none_or(|due| due > now);
    if !is_partial {
        return None;
    }
    Some((status.scanned_root.clone()?, prefixes))
}

/// When the dataset got the condition [`AWAITING_FILES`], if it has it.
pub(super) fn awaiting_files_since(status: &DatasetStatus) -> Option<Timestamp> {
    Some(status.conditions.iter().find(|condition| condition.kind == AWAITING_FILES)?.last_transition_time)
}

/// The interval at which empty or missing sources are polled. Each scan costs the hubs a few writes, so the interval
/// grows: 5 s at first, 30 s after one hour, and 5 min after ten hours.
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
    dataset.status.as_ref().is_some_and(|status| is_requested_by_user_of(dataset, status))
}

/// Whether a user has asked for a scan that has not finished yet, judged by `status` instead of the dataset's stored
/// status.
pub(super) fn is_requested_by_user_of(dataset: &Dataset, status: &DatasetStatus) -> bool {
    let request = requested(dataset);
    status.scan.rescan_handled != request && ![BY_LOAD, BY_HUB_RESTORE].iter().any(|prefix| request.starts_with(prefix))
}

/// Whether a value of [`REQUESTED`] comes from a user's explicit rescan, and not from a load, a hub restore or a
/// command that needs the current version.
pub(super) fn is_by_user(request: &str) -> bool {
    ![BY_LOAD, BY_HUB_RESTORE, BY_READER].iter().any(|prefix| request.starts_with(prefix))
}

/// Whether the scan may accept a source that is now empty or on another file system. Only a user's explicit rescan
/// allows that, because a user who merely tags or compares a version has not looked at the source.
pub(super) fn accepts_any_source(dataset: &Dataset) -> bool {
    is_requested_by_user(dataset) && is_by_user(&requested(dataset))
}

/// When to scan for a reported change that the last scan may have missed. Changes come in bursts, so such scans are at
/// least [`MIN_INTERVAL`] apart.
fn scan_due_for_change(status: &DatasetStatus) -> Option<Timestamp> {
    if !status.scan.has_pending_change() {
        return None;
    }
    let debounce_ends = status.scanned_time.and_then(|time| time.checked_add(MIN_INTERVAL).ok());
    match status.scan.phase() {
        ScanPhase::Running => Some(Timestamp::MIN),
        _ => Some(debounce_ends.unwrap_or(Timestamp::MIN)),
    }
}

/// Records a change anywhere at the sources, and requests a scan without the usual pause between scans. Returns the
/// value that `listed_changes` will have once a scan covers the change.
pub fn request_soon(status: &mut DatasetStatus) -> u64 {
    record_change(status);
    if !status.scan.is_running() {
        status.scan.request();
    }
    status.scan.source_changes
}

/// Why the sources cannot be scanned at present.
pub(crate) fn problem(status: &DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    scanner(status, clusters).err().or_else(|| not_scanned_message(status))
}

/// The message of the `Scanned` condition, unless the last scan has succeeded.
fn not_scanned_message(status: &DatasetStatus) -> Option<String> {
    if status.is_scanned() {
        return None;
    }
    scanned_condition(status).map(|condition| condition.message.clone())
}

/// Requests a scan before an operation starts, so that the operation does not mistake an outdated copy for the current
/// version. Returns a message while the operation must wait for the scan.
///
/// If the sources cannot be scanned, the operation goes ahead with the copies, and its remark says so.
pub fn scan_first(
    operation: &mut OperationStatus,
    status: &mut DatasetStatus,
    clusters: &BTreeMap<String, Cluster>,
    now: Timestamp,
) -> Option<String> {
    // An old scan is discarded, because the operation may have been queued for hours since it ran.
    operation.scan.take_if(|scan| scan.answered_time.is_some_and(|time| now.duration_since(time) > SCAN_VALIDITY));
    let scanner = scanner(status, clusters).map(str::to_owned);
    let scan = operation.scan.get_or_insert_with(|| {
        let number = if scanner.is_ok() { status.scan.request() } else { status.scan.scans_requested };
        RequestedScan { number, ..RequestedScan::default() }
    });
    if scan.answered_time.is_some() {
        return None;
    }
    let problem = match scanner {
        Ok(scanner) if !status.scan.has_answered(scan.number) => {
            return Some(format!("waiting until {scanner} has listed the dataset's sources"));
        }
        Ok(_) => not_scanned_message(status),
        Err(why) => Some(why),
    };
    scan.answered_time = Some(now);
    scan.remark = Some(version_remark(status, problem.as_deref()));
    None
}

/// A remark for an operation's status that says which version it uses, and when the sources last had that version.
/// `problem` is the reason why the sources could not be listed, if any.
pub(crate) fn version_remark(status: &DatasetStatus, problem: Option<&str>) -> String {
    let root: String = status.root.iter().flat_map(|root| root.chars().take(12)).collect();
    let time = version_time(status);
    match problem {
        None => format!("the sources had version {root} at {time}"),
        Some(why) => format!("took version {root} of {time}, because the sources could not be listed ({why})"),
    }
}

/// When the sources last had the current version.
pub(crate) fn version_time(status: &DatasetStatus) -> String {
    let copied = || {
        status.homes.iter().filter(|copy| Some(&copy.root) == status.root.as_ref()).map(|copy| copy.verified_time).min()
    };
    // Sources that are unexpectedly empty are still scanned, but the time of such a scan says nothing about this
    // version.
    let is_unexpectedly_empty = !status.is_scanned() && awaiting_files_since(status).is_some();
    let scanned = if is_unexpectedly_empty { None } else { status.scanned_time };
    scanned.or_else(copied).map_or_else(|| "an unknown time".to_owned(), |time| format!("{time:.0}"))
}

fn scanned_condition(status: &DatasetStatus) -> Option<&Condition> {
    status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION)
}

/// When the first scan listed the sources, if it is still reading the metadata of their objects.
pub(crate) fn reading_metadata_since(dataset: &Dataset) -> Option<Timestamp> {
    let condition = scanned_condition(dataset.status.as_ref()?)?;
    (condition.reason == scanned::READING_METADATA && condition.observed_generation == dataset.metadata.generation)
        .then_some(condition.last_transition_time)
}

/// The cluster that would scan the sources now, or why none would.
fn scanner<'a>(status: &'a DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Result<&'a str, String> {
    if let Some(engine) = status.engines.iter().find(|engine| engine.source && !engine.ready) {
        return Err(format!("{} is not ready", engine.name));
    }
    if let Some(unscannable) = scanned_condition(status)
        .filter(|condition| [scanned::NO_MOUNTS, scanned::UNSUPPORTED].contains(&&*condition.reason))
    {
        return Err(unscannable.message.clone());
    }
    let name = status
        .source_cluster
        .as_deref()
        .ok_or("no cluster has ever listed them; `fluvial dataset rescan` asks for that")?;
    match clusters.get(name).map(Cluster::state) {
        Some(ClusterState::Ready | ClusterState::Suspect) => Ok(name),
        _ => Err(crate::routing::route::absence(name, clusters)),
    }
}

/// The message for an operation that waits until the reported changes are scanned. `None` if no change is pending, or
/// the sources cannot be scanned.
pub fn pending_scan(status: &DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    if !status.scan.has_pending_change() || !status.is_scanned() {
        return None;
    }
    let scanner = scanner(status, clusters).ok()?;
    Some(format!("waiting until {scanner} has listed the changes to the dataset's sources"))
}

/// Returns a waiting message if a sync's pass must wait for a running scan, and `None` if it may start.
///
/// If the pass went ahead, the scan's older listing would be recorded after the pass's newer one.
pub(crate) fn running_scan(dataset: &Dataset, clusters: &BTreeMap<String, Cluster>, now: Timestamp) -> Option<String> {
    let status = dataset.status.as_ref().filter(|status| status.is_scanned() && status.scan.is_running())?;
    let scanner = request(dataset, now).and(scanner(status, clusters).ok())?;
    Some(format!("waiting until {scanner} has listed the dataset's sources"))
}

/// Whether it is a fault to find no files at the sources. That is so for a read-only dataset with a local source that
/// had files before.
///
/// The mount point of an unmounted volume is an empty directory, and recording that as a version would replace good
/// copies and backups.
pub fn expects_files(dataset: &Dataset) -> bool {
    let has_files =
        |status: &DatasetStatus| status.files > 0 && status.observed_generation == dataset.metadata.generation;
    dataset.status.as_ref().is_some_and(has_files)
        && dataset.spec.access_modes.iter().all(|mode| mode == "ReadOnlyMany")
        && mount_endpoints(dataset).iter().any(|source| source.uri.is_local())
}

/// Why the running scan was started. A reported change is attributed to a notification if the dataset is read-only, and
/// otherwise to a write through a mount.
pub(super) fn cause(dataset: &Dataset) -> Cause {
    if !dataset.status.as_ref().is_some_and(|status| status.scan.has_pending_change()) {
        Cause::Scan
    } else if dataset.spec.access_modes.iter().all(|mode| mode == "ReadOnlyMany") {
        Cause::Notification
    } else {
        Cause::Write
    }
}

/// Starts the scan for reported changes immediately, without waiting for further changes. Returns whether the status
/// changed.
pub fn expedite(status: &mut DatasetStatus) -> bool {
    let is_waiting = status.scan.has_pending_change() && !status.scan.is_running();
    if is_waiting {
        status.scan.begin();
    }
    is_waiting
}

/// Why the last scan failed, if it did.
pub fn failure(status: &DatasetStatus) -> Option<&str> {
    scanned_condition(status)
        .filter(|condition| condition.reason == scanned::SOURCE_UNREADABLE)
        .map(|condition| condition.message.as_str())
}

/// How a dataset's current version relates to its sources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Freshness {
    /// Another scan would not help: the dataset is rolled back, has no sources, or has no version yet.
    Fixed,
    /// The last scan that a user requested has ended.
    Scanned,
    Scanning,
    /// The sources cannot be scanned, for this reason.
    Unknown(String),
}

/// How the current version relates to the sources. A command that tags or compares this version uses the result to
/// decide whether to wait for a scan.
pub fn freshness(dataset: &Dataset) -> Freshness {
    let Some(status) = &dataset.status else { return Freshness::Fixed };
    let blocking_condition = scanned_condition(status)
        .filter(|condition| [scanned::NO_MOUNTS, scanned::UNSUPPORTED].contains(&&*condition.reason));
    if status.root.is_none() || status.rollback.is_some() || dataset.sources().is_empty() {
        Freshness::Fixed
    } else if let Some(condition) = blocking_condition {
        Freshness::Unknown(condition.message.clone())
    } else if let Some(why) = status.source_problem() {
        // The failure is older than an open request, and the sources may be back.
        if status.scan.has_open_request() {
            return Freshness::Scanning;
        }
        Freshness::Unknown(why.to_owned())
    } else if status.observed_generation == dataset.metadata.generation
        && status.scan.rescan_handled == requested(dataset)
    {
        Freshness::Scanned
    } else {
        Freshness::Scanning
    }
}
