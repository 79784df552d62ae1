//! ⑧ What the CopyRules of a dataset, and the drains of its Storages, have decided and are doing.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The copies that the hub keeps by itself.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Protection {
    pub rules: Vec<RuleState>,
    /// The version that all copies are brought to. A later one is taken on once one of them has it.
    pub version: u64,
    /// The version before it, unless a user has accepted this one with a sync or a cutover.
    pub previous: u64,
    /// The number of its files.
    pub files: u64,
    pub peak: Option<Peak>,
    /// Set while the copies do not follow a change that looks like damage: what it is, and how to accept it or to go back.
    pub alarm: Option<String>,
    /// The value of `scansAnswered` from which a new rule can be met.
    pub awaited_scan: u64,
    /// The latest operation for each Storage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<CopyTask>,
    /// Why a copy in a Storage that is being drained has not left yet.
    pub drain_problem: Option<String>,
    /// That will not change without a user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drain_stalled: bool,
    /// When the sources are listed next.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub scan_time: Option<Timestamp>,
    /// When a delay ends or a verification is due.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub next_time: Option<Timestamp>,
}

/// The most files that the copies have had lately, and since when they have fewer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Peak {
    pub files: u64,
    #[schemars(with = "crate::schema::Time")]
    pub time: Timestamp,
}

/// One rule's part.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RuleState {
    /// The name of the CopyRule; empty for a drain of a dataset without one.
    pub rule: String,
    /// The rule's uid and generation, as `UID/GENERATION`.
    pub observed: String,
    pub wanted: u32,
    /// The Storages that have its copies, or are to get them.
    pub storages: Vec<String>,
    /// Why it is not met.
    pub problem: Option<String>,
    /// That will not change without a user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
}

/// The work on the copy in one Storage.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CopyTask {
    pub storage: String,
    /// The name of its latest DataMigrate.
    pub operation: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    /// It syncs from the sources, or has failed to. No other copy does so meanwhile.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_source: bool,
    /// The operations since the copy was last complete, without retries.
    pub runs: u32,
    /// How many operations in a row have failed, and the reason and message of the last.
    pub failures: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The dataset's version then. Another ends the back-off.
    pub failed_version: u64,
    #[schemars(with = "Option<crate::schema::Time>")]
    pub retry_time: Option<Timestamp>,
}

impl Protection {
    /// Whether a CopyRule has chosen this Storage.
    #[must_use]
    pub fn has_chosen(&self, storage: &str) -> bool {
        self.rules.iter().any(|state| !state.rule.is_empty() && state.storages.iter().any(|name| name == storage))
    }

    /// The most copies that a CopyRule asks for.
    #[must_use]
    pub fn wanted(&self) -> Option<u32> {
        self.rules.iter().filter(|state| !state.rule.is_empty()).map(|state| state.wanted).max()
    }
}
