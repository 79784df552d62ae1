//! Records the sources, copies and caches of a dataset that its namespace has no grant for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A source, a copy or a cache outside the namespace's AccessGrants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct OutsidePlace {
    /// What holds the files: `source`, `home` (a copy), `mirror` (a copy that a sync updates) or `cache`.
    pub kind: String,
    pub cluster: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uri: String,
    /// For a copy: the space that it takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Which grant is missing.
    pub reason: String,
}
