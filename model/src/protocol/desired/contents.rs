//! ④ Work that reads the files of a version at the dataset's sources, for the catalog.

use fluvial_base::cache::DatasetKey;
use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;

/// Describe the tables of a version, or compute its missing digests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContentsWork {
    pub dataset: DatasetKey,
    pub task: ContentsTask,
    /// The root of the version's manifest.
    pub root: String,
    pub sources: Vec<Endpoint>,
    /// The request ID. With a new value, the files that could not be read are tried again.
    pub request: String,
    /// A hash of the sources' locations and of the version's `rewrites` counter. The agent reuses its cached result for
    /// a file with the same size and time only while this hash stays the same.
    pub basis: String,
    /// The version has a description of an earlier edition, and nobody waits for the new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_renewal: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContentsTask {
    Describe,
    Digests,
}
