//! When a dataset's sources are rescanned: after a spec change, on request, periodically, or after a change
//! notification.
//!
//! Invariants: each scan has a request ID, so a stale result is never mistaken for a new one; a change reported during
//! a scan causes one more scan and never interrupts the running one.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::changes;
pub use super::changes::{record_change, record_paths};
use crate::endpoint::mount_endpoints;
pub use crate::kinds::dataset::annotations::{EVERY, MAX_INTERVAL, MIN_INTERVAL, REQUESTED, every};
use crate::kinds::dataset::history::Cause;
use crate::kinds::dataset::scanned;
use crate::kinds::operation::{OperationStatus, RequestedScan};
use crate::kinds::{Cluster, ClusterState, Dataset, DatasetStatus};
use crate::meta::Condition;

/// How the value of [`REQUESTED`] begins when a DataLoad has set it.
pub const BY_LOAD: &str = "load ";
/// How it begins when the restore of a hub has set it.
pub const BY_HUB_RESTORE: &str = "restored-";
/// The condition of a dataset whose sources are polled because they were empty or missing.
pub const AWAITING_FILES: &str = "AwaitingFiles";
/// Notifications can be lost, so scans of their keys alone are followed by a full one this long after the last.
const FULL_SCAN_INTERVAL: SignedDuration = SignedDuration::from_hours(24);
/// How long an operation that has not started may rely on its scan.
const SCAN_VALIDITY: SignedDuration = SignedDuration::from_mins(10);

/// The request ID of the scan that is due now; `None` if none is due.
#[must_use]
pub fn request(dataset: &Dataset, now: Timestamp) -> Option<String> {
    due(dataset).filter(|due| *due <= now)?;
    let since = dataset.status.as_ref().and_then(|status| status.scanned_time);
    let since = since.map(|time| time.to_string()).unwrap_or_default();
    let by_operations = dataset.status.as_ref().map(|status| status.scans_requested).filter(|count| *count > 0);
    Some(format!(
        "{since}/{}{}",
        requested(dataset),
        by_operations.map(|count| format!("/{count}")).unwrap_or_default()
    ))
}

/// When [`request`] starts returning a scan if the dataset does not change; `None` if never.
#[must_use]
pub fn due(dataset: &Dataset) -> Option<Timestamp> {
    full_scan_due(dataset).into_iter().chain(dataset.status.as_ref().and_then(scan_due_for_change)).min()
}

/// When a scan is due for another reason than a reported change.
fn full_scan_due(dataset: &Dataset) -> Option<Timestamp> {
    const IMMEDIATELY: Option<Timestamp> = Some(Timestamp::MIN);
    let Some(status) = &dataset.status else { return IMMEDIATELY };
    let unknown = status.observed_generation != dataset.metadata.generation || status.root.is_none();
    // A scan that an operation asked for and that failed is polled like any other.
    let is_asked_for = status.scans_requested > status.scans_answered
        || (status.scans_requested > 0 && status.listing_changes.is_some());
    if unknown || is_asked_for || requested(dataset) != status.rescan_handled {
        return IMMEDIATELY;
    }
    let last = status.full_scan_time.or(status.scanned_time)?;
    let intervals =
        [every(&dataset.metadata), poll_interval(status), status.full_scan_time.map(|_| FULL_SCAN_INTERVAL)];
    let periodic = intervals.into_iter().flatten().min().and_then(|interval| last.checked_add(interval).ok());
    let by_rule = status.protection.as_ref().and_then(|protection| protection.scan_time).filter(|time| *time > last);
    periodic.into_iter().chain(by_rule).min()
}

/// For a scan that has begun in `status` and is due only to notifications: the root of the last one, and the prefixes of the
/// changed paths.
pub(super) fn partial(dataset: &Dataset, status: &DatasetStatus, now: Timestamp) -> Option<(String, Vec<String>)> {
    let prefixes = changes::prefixes(status, status.listed_changes, status.listing_changes?);
    let is_partial = !prefixes.is_empty() && status.is_scanned() && full_scan_due(dataset).is_none_or(|due| due > now);
    status.scanned_root.clone().zip(is_partial.then_some(prefixes))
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
pub(crate) fn has_pending_change(status: &DatasetStatus) -> bool {
    status.source_changes > status.listed_changes
}

/// [`record_change`] without the pause between scans. Returns the `listed_changes` that will cover it.
pub(crate) fn request_soon(status: &mut DatasetStatus) -> u64 {
    record_change(status);
    status.scans_requested += u64::from(status.listing_changes.is_none());
    status.source_changes
}

/// Why the sources cannot be scanned at present.
pub(crate) fn problem(status: &DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    let failure = || scanned_condition(status).filter(|_| !status.is_scanned()).map(|it| it.message.clone());
    scanner(status, clusters).err().or_else(failure)
}

/// Has the sources scanned for an operation that might otherwise take an old copy for the current version. Returns why it
/// waits. If the sources cannot be scanned, the copies are the newest data that there is, and the operation's remark says so.
pub fn scan_first(
    operation: &mut OperationStatus,
    status: &mut DatasetStatus,
    clusters: &BTreeMap<String, Cluster>,
    now: Timestamp,
) -> Option<String> {
    // An operation may have been queued for hours since.
    operation.scan.take_if(|scan| scan.answered_time.is_some_and(|time| now.duration_since(time) > SCAN_VALIDITY));
    let scanner = scanner(status, clusters).map(str::to_owned);
    let scan = operation.scan.get_or_insert_with(|| {
        status.scans_requested += u64::from(scanner.is_ok());
        RequestedScan { number: status.scans_requested, ..RequestedScan::default() }
    });
    if scan.answered_time.is_some() {
        return None;
    }
    let problem = match scanner {
        Ok(scanner) if status.scans_answered < scan.number => {
            return Some(format!("waiting until {scanner} has listed the dataset's sources"));
        }
        Ok(_) => scanned_condition(status).filter(|_| !status.is_scanned()).map(|it| it.message.clone()),
        Err(why) => Some(why),
    };
    (scan.answered_time, scan.remark) = (Some(now), Some(version_remark(status, problem.as_deref())));
    None
}

/// Says which version an operation has taken from a copy, and when the sources had it.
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
        status.homes.iter().filter(|home| Some(&home.root) == status.root.as_ref()).map(|home| home.verified_time).min()
    };
    // Sources that are unexpectedly empty are still scanned, but have not had this version since.
    let scanned = status.scanned_time.filter(|_| status.is_scanned() || awaiting_files_since(status).is_none());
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
    if let Some(never) =
        scanned_condition(status).filter(|it| [scanned::NO_MOUNTS, scanned::UNSUPPORTED].contains(&&*it.reason))
    {
        return Err(never.message.clone());
    }
    let name = status.source_cluster.as_deref().ok_or("no cluster has ever listed them")?;
    match clusters.get(name).map(Cluster::state) {
        Some(ClusterState::Ready | ClusterState::Suspect) => Ok(name),
        _ => Err(format!("cluster {name} is not connected")),
    }
}

/// What an operation would wait for if it needs the reported changes; `None` if there are none, or they cannot be scanned.
#[must_use]
pub fn pending_scan(status: &DatasetStatus, clusters: &BTreeMap<String, Cluster>) -> Option<String> {
    let scanner = scanner(status, clusters).ok().filter(|_| has_pending_change(status) && status.is_scanned())?;
    Some(format!("waiting until {scanner} has listed the changes to the dataset's sources"))
}

/// Why a pass waits for a scan that is under way, whose older listing would otherwise count as the newer one.
pub(crate) fn running_scan(dataset: &Dataset, clusters: &BTreeMap<String, Cluster>, now: Timestamp) -> Option<String> {
    let status = dataset.status.as_ref().filter(|status| status.is_scanned() && status.listing_changes.is_some())?;
    let scanner = request(dataset, now).and(scanner(status, clusters).ok())?;
    Some(format!("waiting until {scanner} has listed the dataset's sources"))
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

/// Why the running scan was started.
pub(super) fn cause(dataset: &Dataset) -> Cause {
    if !dataset.status.as_ref().is_some_and(has_pending_change) {
        Cause::Scan
    } else if dataset.spec.access_modes.iter().all(|mode| mode == "ReadOnlyMany") {
        Cause::Notification
    } else {
        Cause::Write
    }
}

/// Has reported changes scanned without waiting for more. Returns whether the status changed.
pub fn expedite(status: &mut DatasetStatus) -> bool {
    let is_waiting = has_pending_change(status) && status.listing_changes.is_none();
    if is_waiting {
        begin(status);
    }
    is_waiting
}

/// Why the last scan failed, if it did.
#[must_use]
pub fn failure(status: &DatasetStatus) -> Option<&str> {
    scanned_condition(status).filter(|it| it.reason == scanned::SOURCE_UNREADABLE).map(|it| it.message.as_str())
}

/// Records the start of a scan, unless one is running.
pub(super) fn begin(status: &mut DatasetStatus) {
    status.listing_changes.get_or_insert(status.source_changes);
}

/// Records the end of the running scan.
pub(super) fn end(status: &mut DatasetStatus) {
    status.scans_answered = status.scans_requested;
    if let Some(changes) = status.listing_changes.take() {
        status.listed_changes = changes;
    }
}
