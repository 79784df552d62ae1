//! ① JuiceFSRuntime: JuiceFS serves the dataset of the same name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{ContainerPort, EnvVar, PersistentVolumeClaim, ResourceRequirements, Volume, VolumeMount};
use super::runtime::{
    ImageVersion, InitUsers, Management, NetworkMode, PodMetadata, RUNTIME, RunAs, RuntimeStatus, SCALE, TieredStore,
    WORKER_COLUMNS,
};
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset served by JuiceFS.
    JuiceFSRuntime,
    JuiceFSRuntimeSpec,
    RuntimeStatus
);

/// The engine's components and their shared settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JuiceFSRuntimeSpec {
    pub juicefs_version: Option<ImageVersion>,
    pub init_users: Option<InitUsers>,
    pub master: Option<JuiceFSComponent>,
    pub worker: Option<JuiceFSComponent>,
    pub job_worker: Option<JuiceFSComponent>,
    pub fuse: Option<JuiceFSFuse>,
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    pub configs: Option<Vec<String>>,
    /// How many workers there are.
    pub replicas: Option<i32>,
    pub run_as: Option<RunAs>,
    pub disable_prometheus: Option<bool>,
    pub volumes: Option<Vec<Volume>>,
    /// Templates for each worker's own PVCs.
    pub volume_claim_templates: Option<Vec<PersistentVolumeClaim>>,
    pub pod_metadata: Option<PodMetadata>,
    pub management: Option<Management>,
}

/// The master, the workers or the job worker.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JuiceFSComponent {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub ports: Option<Vec<ContainerPort>>,
    pub resources: Option<ResourceRequirements>,
    pub options: Option<BTreeMap<String, String>>,
    pub env: Option<Vec<EnvVar>>,
    pub enabled: Option<bool>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub pod_metadata: Option<PodMetadata>,
    pub network_mode: Option<NetworkMode>,
}

/// The FUSE pods that mount the dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JuiceFSFuse {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub env: Option<Vec<EnvVar>>,
    pub resources: Option<ResourceRequirements>,
    /// Options of `juicefs mount`.
    pub options: Option<BTreeMap<String, String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    /// `OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.
    pub clean_policy: Option<String>,
    pub pod_metadata: Option<PodMetadata>,
    pub network_mode: Option<NetworkMode>,
}

impl Resource for JuiceFSRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "JuiceFSRuntime",
        plural: "juicefsruntimes",
        singular: "juicefsruntime",
        short_names: &["juicefs"],
        columns: WORKER_COLUMNS,
        ..RUNTIME
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
