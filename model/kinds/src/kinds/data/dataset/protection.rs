//! ⑧ What the CopyRules of a dataset, and the drains of its Storages, have decided and are doing.

use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The state of the copies that the hub maintains automatically, for CopyRules and drains.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Protection {
    pub rules: Vec<RuleState>,
    /// The version to which all copies are updated. A later version is accepted once one of the copies has it.
    pub version: u64,
    /// The version that the copies had before `version`. It is 0 if a user has accepted `version` by running a sync or
    /// a cutover.
    pub previous: u64,
    /// The number of files in `version`.
    pub files: u64,
    pub peak: Option<Peak>,
    /// Set while the copies do not follow a change at the source because it looks like damage. It describes the change,
    /// and how to accept it or go back.
    pub alarm: Option<String>,
    /// Names the files that changed too fast for the last sync from the sources to copy them.
    pub busy_files: Option<String>,
    /// The number of the scan that a new rule waits for. The rule counts as met only after the dataset's
    /// `scansAnswered` has reached this value.
    pub awaited_scan: u64,
    /// The latest operation for each Storage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<CopyTask>,
    /// Why a copy has not yet been moved out of a Storage that is being drained.
    pub drain_problem: Option<String>,
    /// The drain cannot continue until a user acts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drain_stalled: bool,
    /// The rules and drains that seem unable to continue without a user's action. They count as stalled once that has
    /// lasted a few seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked: Vec<Blocked>,
    /// When the sources are listed next.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub scan_time: Option<Timestamp>,
    /// When a delay ends or a verification is due.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub next_time: Option<Timestamp>,
}

/// Since when a rule or a drain has been unable to continue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Blocked {
    /// The uid and generation of the CopyRule or of the Storage, as `UID/GENERATION`.
    pub observed: String,
    /// The name of the Storage that is being drained; empty for a rule.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage: String,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
}

/// The highest number of files that the copies have had recently, and the time since which they have had fewer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Peak {
    pub files: u64,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
}

/// The state of one CopyRule for this dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RuleState {
    /// The name of the CopyRule; empty for a drain of a dataset that has no rule.
    pub rule: String,
    /// The rule's uid and generation, as `UID/GENERATION`.
    pub observed: String,
    pub wanted: u32,
    /// The Storages that the rule has chosen for its copies.
    pub storages: Vec<String>,
    /// Why the rule is not met.
    pub problem: Option<String>,
    /// The rule cannot be met until a user acts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
}

/// The work on the copy in one Storage.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CopyTask {
    pub storage: String,
    /// The name of the latest DataMigrate for this copy.
    pub operation: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    /// This copy is syncing from the sources, or has failed to. Meanwhile no other copy syncs from the sources.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_source: bool,
    /// The number of operations since the copy was last complete, not counting retries.
    pub runs: u32,
    /// How many operations in a row have failed. `reason` and `message` describe the last failure.
    pub failures: u32,
    #[serde(skip_serializing_if = "Reason::is_unset")]
    pub reason: Reason,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The dataset's version at the last failure. A new version ends the back-off.
    pub failed_version: u64,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub retry_time: Option<Timestamp>,
}

impl Protection {
    /// Whether a CopyRule has chosen this Storage for a copy. Drains, which have no rule name, do not count.
    pub fn has_chosen(&self, storage: &str) -> bool {
        self.rules.iter().any(|state| !state.rule.is_empty() && state.storages.iter().any(|name| name == storage))
    }

    /// The highest number of copies that any CopyRule asks for; `None` if the dataset has no rule.
    pub fn wanted(&self) -> Option<u32> {
        self.rules.iter().filter(|state| !state.rule.is_empty()).map(|state| state.wanted).max()
    }
}
