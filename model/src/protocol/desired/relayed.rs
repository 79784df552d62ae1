//! ④ A version that a cache reads through the agent of another cluster.

use fluvial_base::manifest::hash::short_hash;
use serde::{Deserialize, Serialize};

use super::copies::Relay;
use crate::endpoint::Endpoint;

/// The prefix of every name in [`RelayedSources::connections`].
pub const SHARED_CONNECTIONS: &str = "caches-";

/// The reading end of a cache's relay. It has no options and no Secrets, since only the other agent opens the sources.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RelayedSources {
    pub relay: Relay,
    /// The name of the set of connections to use. Caches that read from the same cluster by the same network path share
    /// one set.
    pub connections: String,
    /// The name under which the other agent serves the sources.
    pub operation: String,
    pub sources: Vec<RelayedSource>,
}

/// One of the sources that a relay serves.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RelayedSource {
    /// The path at which the source appears in the dataset's tree; empty for the root.
    pub path: String,
    /// The scheme of the source's URI; empty for a cache.
    pub scheme: String,
    /// The source's name in messages.
    pub name: String,
}

/// A short hash of the servers and URIs of `sources`. It is their key in a cache's report on what it can reach
/// ([`fluvial_base::cache::CacheReport::reach`]).
pub fn place_id(sources: &[Endpoint]) -> String {
    let places: Vec<String> = sources.iter().map(|source| format!("{} {}", source.server(), source.uri)).collect();
    short_hash(&places.join("\0"), 16)
}

/// The id of the connectivity check for the buckets to which a cluster's pods write.
///
/// It differs from the ids of the checks for reading, because a reader can use a copy instead, but a writer needs
/// exactly these buckets.
pub fn write_probe_id(targets: &[Endpoint]) -> String {
    format!("writes-{}", place_id(targets))
}
