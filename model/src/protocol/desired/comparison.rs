//! ④ Passes that compare the sources with a version more thoroughly than a sync does.

use serde::{Deserialize, Serialize};

/// Marks a pass that only examines the sources. The pass does not open its target, which merely identifies the mirror
/// that was copied from these sources.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Comparison {
    /// The root of the version to compare the sources with. Without a root, their files are only counted.
    pub root: Option<String>,
}
