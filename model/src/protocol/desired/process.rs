//! ④ The assignment that runs a job or a script over datasets.

use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_kinds::kinds::operations::dataprocess::Processor;
use serde::{Deserialize, Serialize};

/// Run a job or a script over a dataset, once. Its log is kept for as long as this is assigned.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessWork {
    pub dataset: DatasetKey,
    /// The uid of the DataProcess.
    pub operation: String,
    /// The name of the DataProcess, for display.
    pub name: String,
    /// The dataset's mount point on the agent's machine; empty if the cluster runs pods, which use a volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// Additional datasets mounted on that machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<ProcessMount>,
    /// For pods: maps the name of each pinned PersistentVolumeClaim (`NAME` or `NAME@REF`) to the number of the version
    /// that it shows. The key of the job's own dataset is empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub versions: BTreeMap<String, u64>,
    /// For pods: maps the hub's name of each mounted dataset to its uid. The name alone is not enough, because in the
    /// cluster it may belong to a PersistentVolumeClaim with other data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub datasets: BTreeMap<String, String>,
    /// The path at which the process sees the dataset, or its `sub_path`.
    pub mount_path: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sub_path: String,
    pub processor: Box<Processor>,
    /// The number of retries after a failure.
    pub retries: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
    /// Stop the process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancel: bool,
    /// No administrator wrote the job, so a host hides the agent's own files from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confined: bool,
    /// With granted folders, a job on a host sees only those and the system's directories.
    #[serde(default, skip_serializing_if = "FolderAccess::is_unrestricted")]
    pub folder_access: FolderAccess,
    /// The folders to hide from the job in case they lie inside the system's directories: those of other namespaces,
    /// Storages and repositories.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden_folders: Vec<String>,
    /// The network of a confined job on a host.
    #[serde(default, skip_serializing_if = "JobNetwork::is_default")]
    pub network: JobNetwork,
    /// The job has already run in a pod, and must not be created again. The hub says so because an agent on Kubernetes
    /// loses its ledger when its own pod is replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_started: bool,
}

/// Which network a user's job on a host gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JobNetwork {
    /// Its own, from which it can connect to other machines.
    #[default]
    Own,
    /// Its own, from which it cannot connect to the ports of engines. The cluster has engines without authentication,
    /// which serve another namespace.
    OwnWithoutEngines,
    /// The host's, by a grant.
    Host,
}

impl JobNetwork {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A mounted dataset: its mount point, and the path at which a process sees all or part of it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessMount {
    pub directory: String,
    pub mount_path: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sub_path: String,
}
