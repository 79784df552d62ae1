//! ⑧ The state of the work that reads a dataset's files after a scan: describing its tables, and computing digests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ContentsState {
    /// The version whose tables are being read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub describing: Option<u64>,
    /// The last rescan request of a user for which the tables have been read, as the value of
    /// `fluvial.io/rescan-requested`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rescan_handled: String,
    /// Why the tables cannot be read at present.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// The last handled value of the annotation `fluvial.io/digests-requested`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digests_handled: String,
    /// Why the digests cannot be computed at present or, once the request is handled, why some files have none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digests_problem: String,
}

impl ContentsState {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
