//! ① The answers of the routes that plan cutovers from lost or damaged sources.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// One page of the datasets whose sources are in a cluster or cloud.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostSources {
    pub items: Vec<LostSource>,
    /// The parameter `after` for the next page, if there is one.
    pub next: Option<String>,
}

/// A dataset that needs a new source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LostSource {
    pub namespace: String,
    pub dataset: String,
    /// The last version that the source is known to have had.
    pub last_known: u64,
    /// The copy that would become the new source; `None` if no copy can be read.
    pub successor: Option<Successor>,
}

/// The copy that would become a dataset's source, and its version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Successor {
    pub storage: String,
    pub version: u64,
    pub time: Timestamp,
}

/// What a dataset loses by going back to a version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Loss {
    /// The number of that version.
    pub version: u64,
    /// How many files were added or changed since.
    pub files: u64,
    /// Lines for the user, which name the first of these files.
    pub lines: Vec<String>,
}
