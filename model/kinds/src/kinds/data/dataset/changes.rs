//! ① The paths that change notifications have named.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The paths named by a batch of change notifications. Each batch increases the dataset's `sourceChanges` by one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ReportedChange {
    pub number: u64,
    /// Every changed path in the dataset begins with one of these prefixes.
    pub prefixes: Vec<String>,
    /// How often `prefixes` was extended. The more often that happens, the shorter the new prefixes are.
    pub updates: u32,
}
