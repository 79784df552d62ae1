//! ④ Work that looks out for changes between scans and passes.

use fluvial_base::cache::DatasetKey;
use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;
use crate::watch::Pace;

/// Report changes for as long as this is assigned. It writes no file.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WatchWork {
    pub dataset: DatasetKey,
    /// The end of its id.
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
    /// From the kernel.
    Folders,
    /// From the SQS queues that the sources name.
    Queues,
    /// From listings of the sources and mirrors, which have been the same for `quiet_seconds`.
    Poll { pace: Pace, quiet_seconds: u64 },
}
