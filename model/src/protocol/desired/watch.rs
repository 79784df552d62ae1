//! ④ Work that watches for changes between scans and passes.

use fluvial_base::cache::DatasetKey;
use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;
use crate::protocol::watch::Pace;

/// Report changes for as long as this work is assigned. It writes no file.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WatchWork {
    pub dataset: DatasetKey,
    /// The last part of the assignment's id.
    pub request: String,
    pub task: WatchTask,
    pub sources: Vec<Endpoint>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<Endpoint>,
}

/// How an agent learns of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "task", rename_all = "lowercase")]
pub enum WatchTask {
    /// The agent receives the kernel's notifications about folders.
    Folders,
    /// The agent reads events from the SQS queues that the sources name.
    Queues,
    /// The agent lists the sources and mirrors periodically. `quiet_seconds` is how long they have been unchanged.
    Poll { pace: Pace, quiet_seconds: u64 },
}
