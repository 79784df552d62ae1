//! ⑧ What syncs have written to a PersistentVolumeClaim. The agent's journal records that too, but is lost with the
//! agent's pod.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// A PersistentVolumeClaim that the dataset has been synced into. It does not count as a copy, because the application
/// that uses it may change its files.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncedClaim {
    pub cluster: String,
    pub uri: String,
    /// The manifest root of the files that the last finished pass left in the claim.
    pub root: Option<String>,
    /// The agent process that may have written more files to the claim since the last finished pass.
    pub writer: Option<String>,
    /// An agent process ended during a pass. Files that Fluvial does not seem to have written may then be left over
    /// from that pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_have_leftovers: bool,
}
