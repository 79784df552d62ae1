//! ① ThinRuntime: any FUSE client serves the dataset of the same name, as a ThinRuntimeProfile describes it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{
    ContainerPort, EnvVar, Lifecycle, LocalObjectReference, Probe, ResourceRequirements, Volume, VolumeMount,
};
use super::runtime::{AGE, Management, NetworkMode, PodMetadata, RUNTIME, RunAs, RuntimeStatus, TieredStore};
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, common_methods, object};

object!(
    /// A dataset served by any FUSE client.
    ThinRuntime,
    ThinRuntimeSpec,
    RuntimeStatus
);

/// Overrides of the profile's settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ThinRuntimeSpec {
    /// The ThinRuntimeProfile. Without one, the dataset is a reference to another dataset.
    pub profile_name: Option<String>,
    pub worker: Option<ThinWorker>,
    pub fuse: Option<ThinFuse>,
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    /// How many workers there are.
    pub replicas: Option<i32>,
    pub run_as: Option<RunAs>,
    pub disable_prometheus: Option<bool>,
    pub volumes: Option<Vec<Volume>>,
    pub management: Option<Management>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
}

/// The workers of a client that has some.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ThinWorker {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub ports: Option<Vec<ContainerPort>>,
    pub resources: Option<ResourceRequirements>,
    pub env: Option<Vec<EnvVar>>,
    /// Workers run only if this is set.
    pub enabled: Option<bool>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub liveness_probe: Option<Probe>,
    pub readiness_probe: Option<Probe>,
    pub network_mode: Option<NetworkMode>,
}

/// The pods that mount the client.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ThinFuse {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub ports: Option<Vec<ContainerPort>>,
    pub env: Option<Vec<EnvVar>>,
    pub command: Option<Vec<String>>,
    pub args: Option<Vec<String>>,
    /// Options passed to the client in `MOUNT_OPTIONS` and its configuration.
    pub options: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub node_selector: Option<BTreeMap<String, String>>,
    /// `OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.
    pub clean_policy: Option<String>,
    pub network_mode: Option<NetworkMode>,
    pub liveness_probe: Option<Probe>,
    pub readiness_probe: Option<Probe>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    /// Only `preStop` is carried out.
    pub lifecycle: Option<Lifecycle>,
    pub pod_metadata: Option<PodMetadata>,
}

impl Resource for ThinRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "ThinRuntime",
        plural: "thinruntimes",
        singular: "thinruntime",
        categories: &[],
        columns: &[AGE],
        ..RUNTIME
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
