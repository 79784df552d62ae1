//! ⑦ An agent's report on a job.

use std::collections::BTreeMap;

use fluvial_base::reporting::problem::Problem;
use serde::{Deserialize, Serialize};

/// The phase of a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessPhase {
    /// The process cannot start yet.
    #[default]
    Waiting,
    Running,
    /// The process exited successfully.
    Done,
    Failed,
    /// The process was stopped on request.
    Stopped,
}

/// The state of a process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessReport {
    pub phase: ProcessPhase,
    /// What the process waits for, or how it ended.
    pub message: String,
    /// The process's output for later steps; at most [`MAX_RESULT_BYTES`] bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub result: String,
    pub problem: Option<Problem>,
    /// Maps the directory of each mount to the reason why it could not read a file. Set when a process on a host ends.
    ///
    /// The mounts report this too, but their reports may reach the hub later than this one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreadable: BTreeMap<String, String>,
}

/// The largest size of a job's result. It equals the limit of a container's termination message in Kubernetes.
pub const MAX_RESULT_BYTES: u64 = 4096;
