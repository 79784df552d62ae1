//! ④ A version that a cache keeps even when the dataset's current version changes.

use serde::{Deserialize, Serialize};

use super::fallback::Fallback;
use super::relayed::RelayedSources;
use crate::endpoint::Endpoint;

/// A version that a cache keeps in addition to the current one. If it is the same as the current version, the entry
/// only adds references and further sources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PinnedVersion {
    pub number: u64,
    pub root: String,
    /// Other manifest roots that identify the same version. They are needed because a mount keeps the root with which
    /// it started.
    pub aliases: Vec<String>,
    /// The numbers, tags and roots by which pods may mount the version.
    pub references: Vec<String>,
    /// The endpoints from which the version is read; empty if the cluster reaches none.
    pub sources: Vec<Endpoint>,
    /// The relay through which the version is read instead of `sources`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relayed: Option<Box<RelayedSources>>,
    /// The relay to another cluster's cache, which is asked before `sources` because it costs less.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cheaper_cache: Option<Box<RelayedSources>>,
    /// The files in `sources` may have changed since the version was recorded.
    pub sources_may_change: bool,
    /// The files are read from a copy, whose ranges are checked before they are served.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reads_copy: bool,
    /// The places to read from if `sources` fail, nearest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fallbacks: Vec<Fallback>,
    /// The agent reads through the cluster's nodes, and does not receive the sources.
    pub through_nodes: bool,
    /// The paths to cache. If the list is empty, the whole version is cached.
    pub paths: Vec<String>,
    pub on_demand: bool,
    /// Nothing asks for the version any more, so no new PersistentVolumeClaims are created for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
}
