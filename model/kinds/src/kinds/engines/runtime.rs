//! ① What the runtimes have in common: images, tiers, users, pods' labels, the status of masters, workers and FUSE
//! pods.
//!
//! A runtime says how a cluster's engine serves the dataset of the same name. Every field except its name is optional.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::parts::embedded::{NodeAffinity, Quantity, VolumeSource};
use crate::kinds::parts::source::Mount;
use crate::meta::Condition;
use crate::resource::{AGE, PrinterColumn, Scale};

/// A container image.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageVersion {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
}

/// Labels and annotations of pods.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PodMetadata {
    pub labels: Option<BTreeMap<String, String>>,
    pub annotations: Option<BTreeMap<String, String>>,
}

/// The user that runs a process or owns files. All fields are required, but incomplete stored values are still read.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["uid", "gid", "user", "group"]))]
pub struct RunAs {
    pub uid: Option<i64>,
    pub gid: Option<i64>,
    pub user: Option<String>,
    pub group: Option<String>,
}

/// Where cached data is kept, the fastest tier first.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TieredStore {
    pub levels: Option<Vec<TierLevel>>,
}

impl TieredStore {
    /// The total capacity of all tiers in bytes; `None` if no quota is set. A tier's `quota` takes precedence over its
    /// `quotaList`.
    pub fn bytes(&self) -> Option<u64> {
        let capacity = |level: &TierLevel| match (&level.quota, &level.quota_list) {
            (Some(quota), _) => quota.bytes(),
            (None, Some(list)) => {
                list.split(',').map(|quota| Quantity::Text(quota.trim().to_owned()).bytes()).reduce(sum).flatten()
            }
            (None, None) => None,
        };
        self.levels.iter().flatten().map(capacity).reduce(sum).flatten()
    }
}

/// Adds two optional sizes, saturating. A missing one is skipped, so the result is `None` only if both are missing.
pub(crate) fn sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(u64::saturating_add)
}

/// One tier of a cache.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TierLevel {
    #[serde(rename = "mediumtype")]
    pub medium_type: Medium,
    #[schemars(extend("x-fluvial-default" = "hostPath"))]
    pub volume_type: Option<TierVolume>,
    /// The tier's volume source, if a host path is not enough.
    pub volume_source: Option<VolumeSource>,
    /// Directories, joined by commas.
    #[schemars(length(min = 1))]
    pub path: Option<String>,
    /// The total capacity, split evenly across the directories.
    pub quota: Option<Quantity>,
    /// The capacity of each directory, comma-separated.
    pub quota_list: Option<String>,
    /// The high watermark, at which eviction starts, such as `0.95`.
    pub high: Option<String>,
    /// The low watermark, at which eviction stops.
    pub low: Option<String>,
}

/// A tier's storage medium.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum Medium {
    Mem,
    Ssd,
    Hdd,
}

/// Whether a tier outlives its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TierVolume {
    HostPath,
    EmptyDir,
}

/// The readiness of a runtime component.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RuntimePhase {
    #[default]
    #[serde(rename = "")]
    None,
    NotReady,
    PartialReady,
    Ready,
}

/// The observed state of a runtime's masters, workers and FUSE pods.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RuntimeStatus {
    pub value_file: Option<String>,
    pub master_phase: Option<RuntimePhase>,
    pub master_reason: Option<String>,
    pub worker_phase: Option<RuntimePhase>,
    pub worker_reason: Option<String>,
    pub fuse_phase: Option<RuntimePhase>,
    pub fuse_reason: Option<String>,
    pub desired_master_number_scheduled: Option<i32>,
    pub current_master_number_scheduled: Option<i32>,
    pub master_number_ready: Option<i32>,
    pub desired_worker_number_scheduled: Option<i32>,
    pub current_worker_number_scheduled: Option<i32>,
    pub worker_number_ready: Option<i32>,
    pub worker_number_available: Option<i32>,
    pub worker_number_unavailable: Option<i32>,
    pub desired_fuse_number_scheduled: Option<i32>,
    pub current_fuse_number_scheduled: Option<i32>,
    pub fuse_number_ready: Option<i32>,
    pub fuse_number_available: Option<i32>,
    pub fuse_number_unavailable: Option<i32>,
    pub setup_duration: Option<String>,
    pub conditions: Option<Vec<Condition>>,
    /// Human-readable statistics: `cached`, `cachedPercentage`, `cacheHitRatio` and more.
    pub cache_states: Option<BTreeMap<String, String>>,
    /// The workers' label selector, for autoscalers.
    pub selector: Option<String>,
    pub api_gateway: Option<ApiGatewayStatus>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub mount_time: Option<Timestamp>,
    pub mounts: Option<Vec<Mount>>,
    /// The nodes that hold cached data, for pods that read it.
    pub cache_affinity: Option<NodeAffinity>,
}

/// The endpoint of an engine's API gateway.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApiGatewayStatus {
    pub endpoint: Option<String>,
}

/// The `scale` subresource of a runtime, which sets the number of its workers. Autoscalers find their pods by
/// `selector`.
pub(crate) const SCALE: Scale = Scale {
    wanted: "/spec/replicas",
    present: "/status/currentWorkerNumberScheduled",
    selector: Some("/status/selector"),
};

/// Scaling without a selector. Autoscalers that use pod metrics do not work with it.
pub(crate) const SCALE_WITHOUT_SELECTOR: Scale = Scale { selector: None, ..SCALE };

/// A column that only wide output shows.
const fn wide(name: &'static str, kind: &'static str, pointer: &'static str) -> PrinterColumn {
    PrinterColumn { name, kind, pointer, priority: 10 }
}

/// A column that shows a component's phase in the default output.
const fn phase(name: &'static str, pointer: &'static str) -> PrinterColumn {
    PrinterColumn { name, kind: "string", pointer, priority: 0 }
}

const READY_MASTERS: PrinterColumn = wide("Ready Masters", "integer", "/status/masterNumberReady");
const DESIRED_MASTERS: PrinterColumn = wide("Desired Masters", "integer", "/status/desiredMasterNumberScheduled");
const MASTER_PHASE: PrinterColumn = phase("Master Phase", "/status/masterPhase");
const READY_WORKERS: PrinterColumn = wide("Ready Workers", "integer", "/status/workerNumberReady");
const DESIRED_WORKERS: PrinterColumn = wide("Desired Workers", "integer", "/status/desiredWorkerNumberScheduled");
const WORKER_PHASE: PrinterColumn = phase("Worker Phase", "/status/workerPhase");
const READY_FUSES: PrinterColumn = wide("Ready Fuses", "integer", "/status/fuseNumberReady");
const DESIRED_FUSES: PrinterColumn = wide("Desired Fuses", "integer", "/status/desiredFuseNumberScheduled");
const FUSE_PHASE: PrinterColumn = phase("Fuse Phase", "/status/fusePhase");
const API_GATEWAY: PrinterColumn = wide("API Gateway", "string", "/status/apiGateway/endpoint");

/// Columns for runtimes with only workers and FUSE pods.
pub(crate) const WORKER_COLUMNS: &[PrinterColumn] =
    &[READY_WORKERS, DESIRED_WORKERS, WORKER_PHASE, READY_FUSES, DESIRED_FUSES, FUSE_PHASE, AGE];

/// Columns for runtimes that also have masters.
pub(crate) const MASTER_COLUMNS: &[PrinterColumn] = &[
    READY_MASTERS,
    DESIRED_MASTERS,
    MASTER_PHASE,
    READY_WORKERS,
    DESIRED_WORKERS,
    WORKER_PHASE,
    READY_FUSES,
    DESIRED_FUSES,
    FUSE_PHASE,
    AGE,
];

/// Columns for runtimes that also have an API gateway.
pub(crate) const GATEWAY_COLUMNS: &[PrinterColumn] = &[
    READY_MASTERS,
    DESIRED_MASTERS,
    MASTER_PHASE,
    READY_WORKERS,
    DESIRED_WORKERS,
    WORKER_PHASE,
    READY_FUSES,
    DESIRED_FUSES,
    FUSE_PHASE,
    API_GATEWAY,
    AGE,
];
