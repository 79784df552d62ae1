//! ④ What a pass of a follower (a sync that keeps running) knows about the changes at its source.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Follows {
    /// The dataset's `listedChanges` when the pass was assigned.
    pub listed_changes: u64,
    /// The prefixes of the paths that have changed since the last pass; empty for a full pass. An agent may list
    /// everything instead.
    pub prefixes: Vec<String>,
    /// All sources are watched folders, so the prefixes cover every change and the pass can replace a scan.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_watched: bool,
}

impl Follows {
    /// Whether the pass may have listed only a part of the source.
    pub fn is_partial(&self) -> bool {
        !self.prefixes.is_empty()
    }
}
