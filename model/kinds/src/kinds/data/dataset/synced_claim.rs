//! ⑧ What syncs have written to a PersistentVolumeClaim. The agent's journal knows that too, but ends with the agent's pod.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A claim that the dataset has been synced into. It is no copy, since its application goes on to change it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncedClaim {
    pub cluster: String,
    pub uri: String,
    /// The manifest of the files that the last finished pass has left in the claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The agent's process that may have written further files since then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writer: Option<String>,
    /// Such a process has ended, so files that look foreign may be those of an unfinished pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_have_leftovers: bool,
}
