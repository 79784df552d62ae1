//! ⑧ Why a Storage, a copy or a source cannot be read at present.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A place that does not count until it is back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Absence {
    /// `Unreachable`, or `Missing` for a copy whose Storage answers and has none of its files. A Storage has the reason of its
    /// failure, such as `AccessDenied` or `NoAgent`.
    pub reason: String,
    pub message: String,
    #[schemars(with = "crate::schema::Time")]
    pub since: Timestamp,
}

impl Absence {
    pub const UNREACHABLE: &str = "Unreachable";
    pub const MISSING: &str = "Missing";

    #[must_use]
    pub fn unreachable(message: impl Into<String>, since: Timestamp) -> Self {
        Self { reason: Self::UNREACHABLE.to_owned(), message: message.into(), since }
    }

    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.reason == Self::MISSING
    }
}
