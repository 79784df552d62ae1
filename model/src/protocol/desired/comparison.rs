//! ④ Passes that compare the sources with a version more thoroughly than a sync does.

use serde::{Deserialize, Serialize};

/// A pass that examines the sources and does not open the target. The target only identifies the mirror that was copied
/// from these sources.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Comparison {
    /// The root of the version to compare the sources with. Without a root, their files are only counted.
    pub root: Option<String>,
}
