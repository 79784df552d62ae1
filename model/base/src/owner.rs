//! The user and group that a mount shows as the owner of a dataset's files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}
