//! ⑧ Why a Storage, a copy or a source cannot be read at present.

use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An outage of a Storage, a copy or a source. Until the outage ends, the affected location does not count as holding
/// the data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Outage {
    /// For a copy or a source: `Unreachable`, or `Missing` if a copy's Storage answers but has none of the copy's
    /// files. For a Storage: the cause of the failure, such as `AccessDenied` or `NoAgent`.
    pub reason: Reason,
    pub message: String,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub since: Timestamp,
}

impl Outage {
    pub fn unreachable(message: impl Into<String>, since: Timestamp) -> Self {
        Self { reason: Reason::Unreachable, message: message.into(), since }
    }

    pub fn is_missing(&self) -> bool {
        self.reason == Reason::Missing
    }
}
