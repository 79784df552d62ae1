//! ④ A place to read a version from when its sources fail.

use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;

/// No work depends on it: an agent leaves out one that it cannot open.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Fallback {
    pub sources: Vec<Endpoint>,
    /// Nothing guarantees that the files there are this version's.
    pub may_change: bool,
    /// It is a copy in a Storage, whose files may have their own modification times.
    pub is_copy: bool,
}
