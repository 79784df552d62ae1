//! ①⑧ The settings and the status of syncs, verifications and cutovers.

use fluvial_base::copies::file_report::Summary;
use fluvial_base::copies::transfer::Traffic;
use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Keeps a sync going until it is cancelled or the dataset is cut over to its mirror.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Follow {
    /// The pause between full passes. By default it is five times the duration of the last pass and at least 10 s, and
    /// it doubles up to 10 min while passes find no changes. A rescan ends the pause early. Notifications and watched
    /// folders cause additional passes in between.
    pub interval_seconds: Option<u32>,
}

/// How far behind its source a followed mirror is.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FollowStatus {
    /// When the last complete pass began. The mirror has every change that was made before that time.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub synced_time: Option<Timestamp>,
    /// How far the mirror may be behind: the seconds since `syncedTime`, or else since the operation was created,
    /// accurate to 10 s or 10%. While watches or polls report no change, the lag does not grow.
    pub lag_seconds: u64,
    /// The number of passes that have ended.
    pub passes: u64,
    /// How many of the latest passes have failed in a row.
    pub failures: u32,
    /// Identifies the edits and rescans that the last pass covers.
    pub seen: String,
    /// The dataset's `listedChanges` when the last pass became due.
    pub seen_changes: u64,
    /// The dataset's `listedChanges` when the last complete pass began.
    pub copied_changes: Option<u64>,
    /// When the next full pass is due. Until then, passes list only the paths that notifications have named.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub full_pass_time: Option<Timestamp>,
    /// The recent removals, for each target that has any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removals: Vec<RecentRemovals>,
    /// Whether the source folders are watched for changes, and if not, why.
    pub watch: Option<String>,
    /// How far the reports of the folder watch have been read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub watch_cursor: String,
    /// The path prefixes that the folder watch has reported as changed, for the next pass.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_prefixes: Vec<String>,
    /// The path prefixes that the folder watch has reported as changed, for the pass that is due or running.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pass_prefixes: Vec<String>,
    /// Until this time, reports of the folder watch do not start a full pass.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub rested_time: Option<Timestamp>,
    /// The time since which full passes have found no changes.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub quiet_time: Option<Timestamp>,
    /// Whether changes that notifications reported have been copied since the last full pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_notified: bool,
    pub polls: Option<Polls>,
    /// The most that the mirror can be behind, in seconds, as long as a folder watch or the agents' polls report no
    /// change.
    pub lag_bound_seconds: Option<u64>,
    /// The time from which the lag is counted once folder watches or polls no longer bound it. It applies only if it is
    /// later than `syncedTime`.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub lag_time: Option<Timestamp>,
}

/// The periodic listings that agents make on their own while a follower's source does not change. An agent reports only
/// when the hash of its listing changes.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Polls {
    /// The number of the pass after which the polls began. `passSeconds` is the duration of that pass, and
    /// `quietSeconds` is how long nothing had changed by then.
    pub after_pass: u64,
    pub pass_seconds: u64,
    pub quiet_seconds: u64,
    /// The hash of the polls' listings when the last pass became due.
    pub fingerprint: Option<String>,
    /// Whether the polls replace passes, because a full pass found source and mirror equal and the hash has not changed
    /// since.
    pub replace_passes: bool,
}

/// The number of files that a follower has recently removed from one mirror, minus the files that it has added since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RecentRemovals {
    pub storage: String,
    /// The removals per hour, oldest first.
    pub hours: Vec<Removed>,
    /// The limit on deletions has stopped the follower, so these removals keep counting however old they become.
    pub stopped: bool,
}

/// The removals of the hour that began at `time`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Removed {
    #[schemars(with = "crate::decoding::schema::Time")]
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
    /// The number of files that were repaired.
    pub repaired: u64,
    /// The sources from which a repair was attempted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repaired_from: Vec<String>,
    /// Why the copy could not be checked or repaired.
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

impl CheckResult {
    /// The reason of an operation that ends with this result.
    pub const fn reason(self) -> Reason {
        match self {
            Self::NotChecked => Reason::NotChecked,
            Self::Intact => Reason::Verified,
            Self::Damaged => Reason::Damaged,
        }
    }
}

/// A table that names its files by absolute paths.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RelocatedTable {
    /// The table's directory in the dataset; `.` is the top directory.
    pub path: String,
    /// The URI of the new metadata file, once it is written. Register it in the table's catalog.
    pub metadata: Option<String>,
    /// The name of the metadata file from which the new file is made. It should be the file that the table's catalog
    /// currently names.
    pub from: Option<String>,
    /// Why the table cannot be relocated.
    pub problem: Option<String>,
}

/// Why the run that a dry run has planned would stop before it copies anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DryRunRefusal {
    /// The reason with which the real run would fail, such as `TooManyDeletions` or `OverBudget`.
    pub reason: Reason,
    pub message: String,
}

/// Selects the source of a copy, its target, both or neither.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Ends {
    pub source: bool,
    pub target: bool,
}

impl Ends {
    pub const fn is_empty(&self) -> bool {
        !self.source && !self.target
    }
}

/// The stores that the agent of another cluster could not reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PrivateStores {
    pub ends: Ends,
    pub errors: Vec<String>,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
}

/// What the controller remembers between the passes of an operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PassStatus {
    /// The number of passes that have ended, including estimates and checks.
    pub ended: u32,
    /// Whether `status.changes` is an estimate for the next pass.
    pub estimated: bool,
    /// The data that the next pass would move, according to that estimate.
    pub traffic: Option<Traffic>,
    /// When the current round over several targets began.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub round_time: Option<Timestamp>,
    /// Why the sources could not be listed. While this is set, the next pass reads a copy if that is allowed.
    pub source_problem: Option<String>,
    /// Why a cutover must not switch without `allowLeftOut`: tables or locks need the old source.
    pub needs_old_source: Option<DryRunRefusal>,
    /// The sources and copies that earlier passes failed to read. The next pass reads a different one, if there is any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
    /// The files that a cutover to an earlier version leaves out, because no copy has them.
    pub lost: Option<Box<Summary>>,
    /// The stores that an agent in another cluster could not reach. The next pass accesses each through the agent of
    /// the store's own cluster.
    pub private_stores: Option<PrivateStores>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub next_time: Option<Timestamp>,
    /// A pass has used `takeOver`, so the option does not apply to later passes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub took_over: bool,
    /// When a cutover gives up, or a sync stops waiting for the description of its copy.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub deadline: Option<Timestamp>,
    /// How long the last pass took to list and compare both ends, if the source is large.
    pub comparing_seconds: Option<u64>,
    /// The result message, while a cutover waits for the scan of its new source, or a sync for the description of its
    /// copy.
    pub result: Option<String>,
    /// For an undo: text that is added to the result message. It names changes that were not copied back or could not
    /// be counted, and says what happens to the mirror and the version that the dataset stops using. For a repair
    /// from an old source: the start of that message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remark: String,
    /// The cutover has relocated its tables after the switch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relocated: bool,
    /// Whether the cutover has added files to the dataset that were written to the copy during an earlier time as the
    /// source.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub took_back: bool,
}
