//! ① CacheRuntime: any cache engine serves the dataset of the same name, as a CacheRuntimeClass describes it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{
    EnvVar, LocalObjectReference, NodeAffinity, Quantity, ResourceRequirements, Toleration, Volume, VolumeMount,
};
use super::runtime::{AGE, ImageVersion, PodMetadata, RUNTIME, RuntimePhase, sum};
use crate::field::{FieldErrors, Path};
use crate::meta::Condition;
use crate::resource::{KindInfo, PrinterColumn, Resource, common_methods, object};

object!(
    /// A dataset served by any cache engine.
    CacheRuntime,
    CacheRuntimeSpec,
    CacheRuntimeStatus
);

/// Overrides of the class's settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheRuntimeSpec {
    /// The CacheRuntimeClass.
    pub runtime_class_name: String,
    pub master: Option<CacheMaster>,
    pub worker: Option<CacheWorker>,
    pub client: Option<CacheClient>,
    /// Engine options for all components.
    pub options: Option<BTreeMap<String, String>>,
    pub pod_metadata: Option<PodMetadata>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub volumes: Option<Vec<Volume>>,
}

/// Declares an engine component: the common fields, then its own. (`flatten` would keep serde from reporting unknown
/// fields.)
macro_rules! component {
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $field:ident: $kind:ty,)* }) => {
        $(#[$doc])*
        #[skip_serializing_none]
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            pub disabled: Option<bool>,
            pub runtime_version: Option<ImageVersion>,
            pub options: Option<BTreeMap<String, String>>,
            pub pod_metadata: Option<PodMetadata>,
            pub resources: Option<ResourceRequirements>,
            pub env: Option<Vec<EnvVar>>,
            pub volume_mounts: Option<Vec<VolumeMount>>,
            pub args: Option<Vec<String>>,
            pub node_selector: Option<BTreeMap<String, String>>,
            pub tolerations: Option<Vec<Toleration>>,
            $($(#[$attribute])* pub $field: $kind,)*
        }
    };
}

component! {
    /// The component that tracks where data is.
    CacheMaster {
        #[schemars(range(min = 0), extend("x-fluvial-default" = 1))]
        replicas: Option<i32>,
    }
}

component! {
    /// The component that stores data.
    CacheWorker {
        #[schemars(range(min = 0), extend("x-fluvial-default" = 1))]
        replicas: Option<i32>,
        tiered_store: Option<CacheTiers>,
    }
}

component! {
    /// The component that exposes data to applications.
    CacheClient {
        tiered_store: Option<CacheTiers>,
        #[schemars(extend("x-fluvial-default" = "OnRuntimeDeleted"))]
        clean_policy: Option<ClientCleanPolicy>,
    }
}

/// When clients are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClientCleanPolicy {
    OnRuntimeDeleted,
    OnDemand,
}

/// A component's storage tiers, fastest first.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CacheTiers {
    pub levels: Option<Vec<CacheTier>>,
}

impl CacheTiers {
    /// The total capacity of all tiers; `None` if no quota is set.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        let quotas = self.levels.iter().flatten().flat_map(|level| {
            let one = level.process_memory.iter().map(|memory| &memory.quota);
            let other = level.empty_dir.iter().map(|directory| &directory.quota);
            one.chain(other).chain(level.host_path.iter().flat_map(|path| &path.quotas))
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
    /// `Memory`, or the machine's disk.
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

/// The observed state of the engine.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheRuntimeStatus {
    pub value_file: Option<String>,
    pub setup_duration: Option<String>,
    pub conditions: Option<Vec<Condition>>,
    /// The workers' label selector, as a string.
    pub selector: Option<String>,
    /// The nodes that hold cached data, for pods that read it.
    pub cache_affinity: Option<NodeAffinity>,
    pub master: Option<CacheComponentStatus>,
    pub worker: Option<CacheComponentStatus>,
    pub client: Option<CacheComponentStatus>,
    #[schemars(with = "Option<crate::schema::Time>")]
    pub mount_time: Option<Timestamp>,
}

/// The status of an engine component.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheComponentStatus {
    pub phase: RuntimePhase,
    pub reason: Option<String>,
    pub message: Option<String>,
    pub ready_replicas: Option<i32>,
    pub current_replicas: Option<i32>,
    pub desired_replicas: Option<i32>,
    pub unavailable_replicas: Option<i32>,
    pub available_replicas: Option<i32>,
}

impl Resource for CacheRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "CacheRuntime",
        plural: "cacheruntimes",
        singular: "cacheruntime",
        columns: &[
            AGE,
            // Fluid's column of this name points at a field that does not exist.
            PrinterColumn { name: "Status", kind: "string", pointer: "/status/worker/phase", priority: 0 },
        ],
        ..RUNTIME
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        if self.spec.runtime_class_name.is_empty() {
            errors.required(&Path::root("spec").key("runtimeClassName"), "the name of a CacheRuntimeClass");
        }
    }
}
