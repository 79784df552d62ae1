//! ④ The ledger's assignments, position and errors.

use std::collections::BTreeMap;
use std::{fmt, io};

use fluvial_model::protocol::desired::Work;
use serde::{Deserialize, Serialize};

/// Why the ledger cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("open ledger: another agent runs on {dir}")]
    Locked { dir: String },
    #[error("{op} {file}")]
    File {
        op: &'static str,
        file: String,
        #[source]
        source: io::Error,
    },
    #[error("{op}: ledger database")]
    Database {
        op: &'static str,
        #[source]
        source: rusqlite::Error,
    },
    #[error("{op}: cannot parse the ledger entry for {id:?}; if ledger.db is damaged, delete it")]
    Content {
        op: &'static str,
        id: String,
        #[source]
        source: serde_json::Error,
    },
    #[error(
        "the data directory has format {found}, and this version of Fluvial reads formats up to {}: use the version \
         that wrote it, or a newer one",
        super::migrations::FORMAT
    )]
    Newer { found: u32 },
    #[error("{op}: the agent is shutting down")]
    Ending { op: &'static str },
}

/// Secret values, by [`fluvial_model::protocol::desired::Endpoint::secret_id`]. `Debug` prints only the ids.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secrets(pub BTreeMap<String, String>);

impl Secrets {
    /// The id that marks lost values. It cannot collide with a real id, because those contain slashes.
    const LOST: &str = "in memory";

    /// Returns the placeholder that is written to disk in place of secret values that are kept only in memory.
    pub(super) fn lost() -> Self {
        Self([(Self::LOST.to_owned(), String::new())].into())
    }

    /// Whether the values were lost with the memory of an earlier process, and have not been sent again yet.
    pub fn are_lost(&self) -> bool {
        self.0.contains_key(Self::LOST)
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// A piece of work, as the hub assigned it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// [`Work::id`].
    pub id: String,
    /// Increases with every change to the assignment.
    pub generation: u64,
    /// What to do.
    pub work: Work,
    /// Credentials for the work's storage backends.
    pub secrets: Secrets,
    /// Unassigned, with cleanup still pending.
    pub unassigned: bool,
}

/// The agent's position in the hub's assignment stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The hub's epoch, or 0 if unknown.
    pub epoch: u64,
    /// The revision within the epoch.
    pub cursor: u64,
}
