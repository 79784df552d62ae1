//! ⑧ Copies that have left the catalog while their files stayed, because their Storage was deleted or their directory
//! belongs to another dataset or fleet.

use fluvial_base::reporting::reason::Reason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A copy that Fluvial no longer tracks, and whose files it has not removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UntrackedCopy {
    pub uri: String,
    /// Why the copy was dropped: `StorageDeleted`, or `InUse` if its directory belongs to another dataset or fleet.
    pub reason: Reason,
    pub message: String,
}
