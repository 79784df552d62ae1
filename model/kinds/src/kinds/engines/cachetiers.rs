//! ① The storage tiers of a CacheRuntime's workers and clients, and those that data is loaded into.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::engines::runtime::sum;
use crate::kinds::parts::embedded::Quantity;

/// The tier that data is loaded into.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LoadTier {
    /// Load into the cache's tiers.
    #[default]
    Disk,
    /// Load into the cache's tiers, and also into the machine's page cache.
    PageCache,
}

/// A component's storage tiers, fastest first.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CacheTiers {
    pub levels: Option<Vec<CacheTier>>,
}

impl CacheTiers {
    /// The total capacity of all tiers in bytes, summed over the quotas that are set and valid; `None` if there are
    /// none.
    pub fn bytes(&self) -> Option<u64> {
        let quotas = self.levels.iter().flatten().flat_map(|level| {
            let in_memory = level.process_memory.iter().map(|memory| &memory.quota);
            let in_pod = level.empty_dir.iter().map(|directory| &directory.quota);
            in_memory.chain(in_pod).chain(level.host_path.iter().flat_map(|path| &path.quotas))
        });
        quotas.map(Quantity::bytes).reduce(sum).flatten()
    }
}

/// One tier: memory of the process, a directory of the pod, or directories of the machine.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheTier {
    pub process_memory: Option<ProcessMemory>,
    pub empty_dir: Option<EmptyDir>,
    pub host_path: Option<HostPath>,
    /// The high watermark, at which eviction starts, such as `0.95`.
    pub high: Option<String>,
    /// The low watermark, at which eviction stops.
    pub low: Option<String>,
}

/// Memory of the process itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessMemory {
    pub quota: Quantity,
}

/// A directory that is deleted with its pod.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EmptyDir {
    pub quota: Quantity,
    /// `Memory`, or empty for the machine's disk.
    pub medium: Option<String>,
}

/// Host directories, each with a quota.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostPath {
    #[schemars(length(min = 1))]
    pub paths: Vec<String>,
    #[schemars(length(min = 1))]
    pub quotas: Vec<Quantity>,
    /// The Kubernetes `hostPath` type, such as `DirectoryOrCreate`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
}
