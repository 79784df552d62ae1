//! ⑦ A failure that an agent reports and an operation shows in its status.

use serde::{Deserialize, Serialize};

/// Why a piece of work cannot be done, as far as the agent can tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// One word that programs can branch on: `NotFound`, `AccessDenied`, `ReadOnly`, `NoSpace`, `Unreachable`,
    /// `SourceChanged`, `Corrupt`, `Unsupported`, `Invalid`, `Internal`, `WrongPassword`, `Locked`.
    pub reason: String,
    pub message: String,
    /// Whether the agent retries automatically.
    pub retrying: bool,
}

impl Problem {
    /// The reason when a source no longer has the version that was asked for.
    pub const SOURCE_CHANGED: &str = "SourceChanged";
}
