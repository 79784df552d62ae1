//! ⑧ The hub's state for a copy's description. The description is a record in the Storage from which a fleet can adopt
//! the copy.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The state of a copy's description, which is the record in its Storage from which a fleet can adopt the copy.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DescriptionStatus {
    /// The last entry that was written, if the next entry can continue its series.
    pub written: Option<DescriptionEntry>,
    pub writing: Option<DescriptionWrite>,
    pub failure: Option<DescriptionFailure>,
    /// The number of the latest series of entries that was begun.
    pub series: u64,
    /// For an adopted copy: the time of the description that it was adopted from.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub adopted_from: Option<Timestamp>,
}

impl DescriptionStatus {
    /// When the current write times out, or when a failed write is retried.
    pub fn due(&self) -> Option<Timestamp> {
        self.writing
            .as_ref()
            .map(|write| write.deadline)
            .or(self.failure.as_ref().and_then(|failure| failure.retry_time))
    }
}

/// One entry of a description. Entries form a series: entry 0 has all manifest blocks, and each later entry has only
/// the new blocks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DescriptionEntry {
    /// A hash of the entry's contents.
    pub hash: String,
    /// A hash of the contents that all entries of the series have in common.
    pub basis: String,
    pub number: u32,
    /// The roots of the manifests that the entry describes, starting with the copy's own.
    pub roots: Vec<String>,
    #[schemars(with = "crate::decoding::schema::Time")]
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
    #[schemars(with = "crate::decoding::schema::Time")]
    pub deadline: Timestamp,
}

/// Why the last write failed.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DescriptionFailure {
    pub message: String,
    /// The number of failures since the last success.
    pub count: u32,
    /// A hash of the circumstances of the failed write. When they change, the write is retried immediately.
    pub attempt: String,
    /// When the write is retried. Unset once that time has passed.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub retry_time: Option<Timestamp>,
}
