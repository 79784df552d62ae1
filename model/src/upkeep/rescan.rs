//! When the sources of a dataset are listed again: for a changed spec, on request, because it is time, or because
//! somebody noticed that something changed.
//!
//! Invariants: a scan is named by what it is for, so that an older answer is never taken for a newer one; a change that
//! is noticed while the sources are listed has them listed once more, and never stops the listing that is under way.

use jiff::{SignedDuration, Timestamp};

use crate::field::{FieldErrors, Path};
use crate::kinds::{Dataset, DatasetStatus};

/// The annotation that asks for a new listing: whenever it gets another text, whatever that is.
pub const REQUESTED: &str = "fluvial.io/rescan-requested";
/// The annotation that has the sources listed again and again, such as `10m` or `1h 30m`.
pub const EVERY: &str = "fluvial.io/rescan-every";
/// The shortest time between two listings.
pub const SHORTEST: SignedDuration = SignedDuration::from_secs(5);
/// The longest.
pub const LONGEST: SignedDuration = SignedDuration::from_hours(366 * 24);
/// The condition of a dataset whose sources are polled because they were empty or missing.
pub const AWAITING_FILES: &str = "AwaitingFiles";

/// Checks the annotations of a dataset.
pub(crate) fn validate(dataset: &Dataset, errors: &mut FieldErrors) {
    let Some(text) = dataset.metadata.annotations.get(EVERY) else { return };
    if every(dataset).is_none() {
        let at = Path::root("metadata").key("annotations").key(EVERY);
        errors.invalid(&at, text, "must be a duration from 5s to 366 days, such as 10m or 1h 30m");
    }
}

/// The time between two listings, if there is one.
#[must_use]
pub fn every(dataset: &Dataset) -> Option<SignedDuration> {
    let every: SignedDuration = dataset.metadata.annotations.get(EVERY)?.trim().parse().ok()?;
    (SHORTEST..=LONGEST).contains(&every).then_some(every)
}

/// Why the sources are to be listed now, as the name of that scan; `None` if they are not.
#[must_use]
pub fn request(dataset: &Dataset, now: Timestamp) -> Option<String> {
    due(dataset).filter(|due| *due <= now)?;
    let since = dataset.status.as_ref().and_then(|status| status.scanned_time);
    let since = since.map(|time| time.to_string()).unwrap_or_default();
    Some(format!("{since}/{}", requested(dataset)))
}

/// From when on [`request`] says something, as long as the dataset stays as it is; `None` if it never will.
#[must_use]
pub fn due(dataset: &Dataset) -> Option<Timestamp> {
    const AT_ONCE: Option<Timestamp> = Some(Timestamp::MIN);
    let Some(status) = &dataset.status else { return AT_ONCE };
    let unknown = status.observed_generation != dataset.metadata.generation || status.root.is_none();
    if unknown || requested(dataset) != status.rescan_handled {
        return AT_ONCE;
    }
    let after = |rest: SignedDuration| status.scanned_time.and_then(|time| time.checked_add(rest).ok());
    [every(dataset).and_then(after), poll_interval(status).and_then(after), noticed(status)].into_iter().flatten().min()
}

/// When the dataset got the condition [`AWAITING_FILES`], if it has it.
pub(super) fn awaiting_files_since(status: &DatasetStatus) -> Option<Timestamp> {
    Some(status.conditions.iter().find(|condition| condition.kind == AWAITING_FILES)?.last_transition_time)
}

/// Each scan costs the hubs a few writes, so polling backs off: 5 s at first, 30 s after an hour, 5 min after ten.
fn poll_interval(status: &DatasetStatus) -> Option<SignedDuration> {
    let waited = status.scanned_time?.duration_since(awaiting_files_since(status)?);
    Some((waited / 120).clamp(SHORTEST, SignedDuration::from_mins(5)))
}

/// What asks for a listing now, empty if nothing ever did.
pub(crate) fn requested(dataset: &Dataset) -> String {
    dataset.metadata.annotations.get(REQUESTED).cloned().unwrap_or_default()
}

/// From when on a change is to be listed that was noticed and that the last listing may not have seen. Many changes come
/// together: between two listings that are made for them lies [`SHORTEST`].
fn noticed(status: &DatasetStatus) -> Option<Timestamp> {
    let rest_ends = || status.scanned_time.and_then(|time| time.checked_add(SHORTEST).ok());
    let due = if status.listing_changes.is_some() { None } else { rest_ends() };
    (status.source_changes > status.listed_changes).then(|| due.unwrap_or(Timestamp::MIN))
}

/// Counts a change at the sources, noticed now. Returns whether that is news: if not, a listing will begin after this
/// anyway.
pub fn notice(status: &mut DatasetStatus) -> bool {
    let seen = status.listing_changes.unwrap_or(status.listed_changes);
    let news = status.source_changes <= seen;
    if news {
        status.source_changes = seen.saturating_add(1);
    }
    news
}

/// A listing begins, unless one is under way.
pub(super) fn begin(status: &mut DatasetStatus) {
    status.listing_changes.get_or_insert(status.source_changes);
}

/// The listing that was under way has ended.
pub(super) fn end(status: &mut DatasetStatus) {
    if let Some(changes) = status.listing_changes.take() {
        status.listed_changes = changes;
    }
}
