//! ① The paths that change notifications have named.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The notifications that count as one value of `sourceChanges`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ReportedChange {
    pub number: u64,
    /// Each changed path of the dataset begins with one of these.
    pub prefixes: Vec<String>,
    /// How often they were added to. The more often, the shorter new ones are.
    pub updates: u32,
}
