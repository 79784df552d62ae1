//! ④ A version that a cache holds whatever becomes of its dataset.

use serde::{Deserialize, Serialize};

use super::fallback::Fallback;
use crate::endpoint::Endpoint;

/// With the root of its cache assignment it only adds names, and sources to fall back on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PinnedVersion {
    pub number: u64,
    pub root: String,
    /// Its other roots: a mount keeps the one that it started with.
    pub aliases: Vec<String>,
    /// The numbers, tags and roots by which pods may mount it.
    pub references: Vec<String>,
    /// Empty if the cluster reaches none.
    pub sources: Vec<Endpoint>,
    /// Nothing guarantees that the files there are this version's.
    pub sources_may_change: bool,
    /// Where its bytes are read if `sources` fail, the nearest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fallbacks: Vec<Fallback>,
    /// The agent reads through the cluster's nodes, and is not told the sources.
    pub through_nodes: bool,
    /// Paths to hold; all if empty.
    pub paths: Vec<String>,
    pub on_demand: bool,
}
