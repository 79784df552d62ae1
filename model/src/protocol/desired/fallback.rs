//! ④ A place to read a version from when its sources fail.

use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;

/// An alternative source for a version. It is optional, so an agent skips a fallback that it cannot open.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Fallback {
    pub sources: Vec<Endpoint>,
    /// The files at this place may have changed since the version was recorded.
    pub may_change: bool,
    /// The place is a copy in a Storage, whose files may have other modification times than the manifest.
    pub is_copy: bool,
}
