//! ⑧ What the hub knows of a copy's description, the record in its Storage from which a fleet can adopt it.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The state of a copy's description.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DescriptionStatus {
    /// The last entry that was written, if the next can follow it.
    pub written: Option<DescriptionEntry>,
    pub writing: Option<DescriptionWrite>,
    pub failure: Option<DescriptionFailure>,
    /// The highest series that was begun.
    pub series: u64,
    /// For an adopted copy: the time of the description that it was adopted from.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub adopted_from: Option<Timestamp>,
}

impl DescriptionStatus {
    /// When a write is given up, or a failed one is tried again.
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        self.writing.as_ref().map(|write| write.deadline).or(self.failure.as_ref().and_then(|it| it.retry_time))
    }
}

/// One entry of a series. Entry 0 has all manifest blocks, and each later one those that are new.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DescriptionEntry {
    /// A hash of what it says.
    pub hash: String,
    /// A hash of what all entries of its series have in common.
    pub basis: String,
    pub number: u32,
    /// The manifests that it describes, the copy's own first.
    pub roots: Vec<String>,
    #[schemars(with = "crate::schema::Time")]
    pub time: Timestamp,
}

/// An entry that an agent is writing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DescriptionWrite {
    pub entry: DescriptionEntry,
    pub cluster: String,
    /// The id of the assignment.
    pub assignment: String,
    #[schemars(with = "crate::schema::Time")]
    pub deadline: Timestamp,
}

/// Why the last write failed.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DescriptionFailure {
    pub message: String,
    /// Failures since the last success.
    pub count: u32,
    /// A hash of its circumstances. When they change, the write is tried again at once.
    pub attempt: String,
    /// Unset once that time has passed.
    #[schemars(with = "Option<crate::schema::Time>")]
    pub retry_time: Option<Timestamp>,
}
