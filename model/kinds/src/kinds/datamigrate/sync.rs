//! ①⑧ The settings and the status of syncs, verifications and cutovers.

use fluvial_base::file_report::Summary;
use fluvial_base::transfer::Traffic;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Keeps a sync going until it is cancelled or the dataset is cut over to its mirror.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Follow {
    /// The pause between full passes. By default five times as long as the last one took, at least 10 s, and doubling
    /// up to 10 min while they find nothing. A rescan ends it early. Notifications and watched folders cause passes in between.
    pub interval_seconds: Option<u32>,
}

/// How far behind its source a followed mirror is.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FollowStatus {
    /// When the last complete pass began: the mirror has every change from before.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub synced_time: Option<Timestamp>,
    /// The seconds since then, or since the operation was created, to within 10 s or a tenth. Watches and polls bound it.
    pub lag_seconds: u64,
    /// The passes that have ended, and how many of the last ones have failed.
    pub passes: u64,
    pub failures: u32,
    /// Identifies the edits and rescans that the last pass covers.
    pub seen: String,
    /// The dataset's `listedChanges` when that pass became due, and when the last complete one began.
    pub seen_changes: u64,
    pub copied_changes: Option<u64>,
    /// Until then, a pass lists only what notifications have named.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub full_pass_time: Option<Timestamp>,
    /// For each target that has recently lost files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removals: Vec<RecentRemovals>,
    /// Whether the folders among the sources are watched, or why not.
    pub watch: Option<String>,
    /// How far the reports of that watch have been read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub watch_cursor: String,
    /// What it has reported for the next pass.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_prefixes: Vec<String>,
    /// What it has reported for the pass that is due or running.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pass_prefixes: Vec<String>,
    /// Until then, its reports cause no full pass.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub rested_time: Option<Timestamp>,
    /// Full passes have found nothing since then.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub quiet_time: Option<Timestamp>,
    /// Reported changes were copied since the last full pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_notified: bool,
    pub polls: Option<Polls>,
    /// The lag for as long as a watch or polls report no change.
    pub lag_bound_seconds: Option<u64>,
    /// What the lag counts from since they have ceased to, if that is after `syncedTime`.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub lag_time: Option<Timestamp>,
}

/// The listings that agents make by themselves for a quiet follower. They report only when their hash changes.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Polls {
    /// The pass after which they began, how long it took, and how long nothing had changed by then.
    pub after_pass: u64,
    pub pass_seconds: u64,
    pub quiet_seconds: u64,
    /// Their hash when the last pass became due.
    pub fingerprint: Option<String>,
    /// A full pass has found the ends equal, and the hash is still the same.
    pub replace_passes: bool,
}

/// The files that a follower has recently removed from one mirror, less those that it has added since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RecentRemovals {
    pub storage: String,
    /// By the hour, oldest first.
    pub hours: Vec<Removed>,
    /// The limit has stopped the follower, so they count however old they become.
    pub stopped: bool,
}

/// The removals of the hour that began at `time`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Removed {
    #[schemars(with = "crate::schema::Time")]
    pub time: Timestamp,
    pub files: u64,
}

/// The result of checking one copy.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckedCopy {
    pub storage: String,
    pub uri: String,
    pub result: CheckResult,
    /// The files that were written again.
    pub repaired: u64,
    /// The sources that a repair was tried from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repaired_from: Vec<String>,
    /// Why it could not be checked, or repaired.
    pub message: Option<String>,
    pub report: Option<Summary>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CheckResult {
    #[default]
    NotChecked,
    Intact,
    Damaged,
}

/// A table that names its files by absolute paths.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RelocatedTable {
    /// Its directory in the dataset; `.` is the top.
    pub path: String,
    /// The URI of the metadata file to register, once that is written.
    pub metadata: Option<String>,
    /// The name of the metadata file that it is made from, which should be the one in the table's catalog.
    pub from: Option<String>,
    /// Why it cannot be relocated.
    pub problem: Option<String>,
}

/// What the controller remembers between the passes of an operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PassStatus {
    /// The passes that have ended, estimates and checks included.
    pub ended: u32,
    /// Whether `status.changes` is an estimate for the next pass.
    pub estimated: bool,
    /// What that pass would move.
    pub traffic: Option<Traffic>,
    /// When the current round over several targets began.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub round_time: Option<Timestamp>,
    /// Why the sources could not be listed, so that the next pass reads a copy.
    pub source_problem: Option<String>,
    /// The places that a pass has given up reading. The next reads another, if there is one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    #[schemars(with = "Option<crate::schema::Time>")]
    pub next_time: Option<Timestamp>,
    /// `takeOver` has been used, so it does not hold for later passes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub took_over: bool,
    /// When a cutover gives up.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub deadline: Option<Timestamp>,
    /// The result of a cutover that has switched, and waits for the scan of its new source.
    pub result: Option<String>,
    /// What the result of an undo says of the place and the version that it has left.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remark: String,
    /// It has relocated its tables since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relocated: bool,
}

impl PassStatus {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
