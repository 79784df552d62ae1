//! ④ Passes that look more closely at the sources than a sync does.

use serde::{Deserialize, Serialize};

/// A pass that lists the sources, and does not open the target. That only names the mirror which was copied from them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Comparison {
    /// The version to compare them with. Without one their files are only counted.
    pub root: Option<String>,
}
