//! ⑧ The state of a dataset's scan, and its transitions.
//!
//! ```text
//!        count_change          begin             finish
//! Idle ──────────────→ Changed ─────→ Running ──────────→ Idle, or Changed if a change was counted meanwhile
//!   └────────────────→ Requested ───────↗ ↺ fail
//!        request
//! ```
//!
//! The state is stored as counters, so that whoever reports a change or requests a scan can later tell whether a
//! finished scan covers it. A scan can also begin from `Idle`, because the spec has changed, a user has asked, or an
//! interval has passed.

use fluvial_base::helpers::defaults::is_default;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::changes::ReportedChange;

/// What a dataset's scan is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanPhase {
    /// The last scan covers all reported changes and all requests.
    Idle,
    /// A change was reported after the last scan began.
    Changed,
    /// An operation waits for a scan that has not begun.
    Requested,
    /// A scan has begun and has not succeeded yet. A failed scan stays in this phase while it is retried.
    Running,
}

/// The fields of a dataset's status that say whether a scan is due.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ScanState {
    /// The last handled value of the annotation `fluvial.io/rescan-requested`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rescan_handled: String,
    /// The current scan requests of the clusters that cache the dataset. They are recorded so that each is counted only
    /// once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reader_requests: Vec<String>,
    /// Counts change notifications from the sources. Several between two scans may count as one.
    #[serde(skip_serializing_if = "is_default")]
    pub source_changes: u64,
    /// The value of `sourceChanges` when the running scan started.
    pub listing_changes: Option<u64>,
    /// The value of `sourceChanges` when the last scan started. Later changes may be missing from it.
    #[serde(skip_serializing_if = "is_default")]
    pub listed_changes: u64,
    /// The paths of the latest counted changes. A change without an entry here may be anywhere in the sources.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reported_changes: Vec<ReportedChange>,
    /// How far the notifications from the sources' queues have been counted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub queue_cursor: String,
    /// When the sources were last listed in full. Set only if later scans have listed just the reported changes.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub full_scan_time: Option<Timestamp>,
    /// Counts the scans that operations have asked for.
    #[serde(skip_serializing_if = "is_default")]
    pub scans_requested: u64,
    /// The value of `scansRequested` when a scan last succeeded or failed.
    #[serde(skip_serializing_if = "is_default")]
    pub scans_answered: u64,
}

impl ScanState {
    pub const fn phase(&self) -> ScanPhase {
        if self.is_running() {
            ScanPhase::Running
        } else if self.has_open_request() {
            ScanPhase::Requested
        } else if self.has_pending_change() {
            ScanPhase::Changed
        } else {
            ScanPhase::Idle
        }
    }

    pub const fn is_running(&self) -> bool {
        self.listing_changes.is_some()
    }

    /// Whether a change was reported that no finished scan covers.
    pub const fn has_pending_change(&self) -> bool {
        self.source_changes > self.listed_changes
    }

    /// Whether an operation has requested a scan, and no scan has succeeded or failed since.
    pub const fn has_open_request(&self) -> bool {
        self.scans_requested > self.scans_answered
    }

    /// Whether a scan has succeeded or failed since [`Self::request`] returned this number.
    pub const fn has_answered(&self, request: u64) -> bool {
        self.scans_answered >= request
    }

    /// Counts a change at the sources, unless a scan that will cover it is already due. Returns whether it was counted.
    pub fn count_change(&mut self) -> bool {
        // The running scan, or else the last one, covers the changes up to this number. A higher count already makes
        // another scan due.
        let covered = self.listing_changes.unwrap_or(self.listed_changes);
        let is_new = self.source_changes <= covered;
        if is_new {
            self.source_changes = covered.saturating_add(1);
        }
        is_new
    }

    /// Asks for a scan on behalf of an operation, and returns the number of the request.
    pub const fn request(&mut self) -> u64 {
        self.scans_requested += 1;
        self.scans_requested
    }

    /// Marks a scan as running, and records which counted changes it will cover. Does nothing if one is running
    /// already.
    pub fn begin(&mut self) {
        self.listing_changes.get_or_insert(self.source_changes);
    }

    /// Records that no cluster could scan the sources. Operations stop waiting, and the reported changes stay pending.
    pub const fn fail(&mut self) {
        self.scans_answered = self.scans_requested;
    }

    /// Ends the running scan. `annotation` is the value of `fluvial.io/rescan-requested` that the scan has handled.
    pub fn finish(&mut self, annotation: String) {
        self.rescan_handled = annotation;
        self.scans_answered = self.scans_requested;
        if let Some(changes) = self.listing_changes.take() {
            self.listed_changes = changes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ScanPhase::{Changed, Idle, Requested, Running};
    use super::*;
    use crate::kinds::data::dataset::DatasetStatus;

    type Transition = fn(&mut ScanState);
    const CHANGE: Transition = |scan| _ = scan.count_change();
    const REQUEST: Transition = |scan| _ = scan.request();
    const BEGIN: Transition = ScanState::begin;
    const FAIL: Transition = ScanState::fail;
    const FINISH: Transition = |scan| scan.finish(String::new());

    fn after(transitions: &[Transition]) -> ScanState {
        let mut scan = ScanState::default();
        transitions.iter().for_each(|transition| transition(&mut scan));
        scan
    }

    #[test]
    fn transitions_follow_the_table() {
        // The columns: idle, changed, requested, running, and running with a change that the scan may have missed.
        let starts: [&[Transition]; 5] = [&[], &[CHANGE], &[REQUEST], &[CHANGE, REQUEST, BEGIN], &[BEGIN, CHANGE]];
        assert_eq!(starts.map(|start| after(start).phase()), [Idle, Changed, Requested, Running, Running]);
        for (name, transition, expected) in [
            ("count_change", CHANGE, [Changed, Changed, Requested, Running, Running]),
            ("request", REQUEST, [Requested, Requested, Requested, Running, Running]),
            ("begin", BEGIN, [Running; 5]),
            ("fail", FAIL, [Idle, Changed, Idle, Running, Running]),
            ("finish", FINISH, [Idle, Changed, Idle, Idle, Changed]),
        ] {
            assert_eq!(starts.map(|start| after(&[start, &[transition]].concat()).phase()), expected, "{name}");
        }
    }

    #[test]
    fn changes_count_once_between_scans_and_survive_a_failure() {
        assert_eq!(after(&[CHANGE, CHANGE, BEGIN, CHANGE, CHANGE]).source_changes, 2);
        let failed = after(&[CHANGE, REQUEST, BEGIN, FAIL]);
        assert!(failed.has_pending_change() && failed.has_answered(1) && !failed.has_answered(2));
    }

    #[test]
    fn the_counters_are_stored_at_the_top_of_the_status() {
        let stored =
            serde_json::json!({ "sourceChanges": 3, "listingChanges": 2, "listedChanges": 1, "scansRequested": 4 });
        let status: DatasetStatus = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&status.scan).unwrap(), stored);
        assert_eq!(serde_json::to_value(&status).unwrap()["listingChanges"], 2);
    }
}
