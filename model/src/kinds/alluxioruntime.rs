//! ① AlluxioRuntime: Alluxio serves the dataset of the same name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{LocalObjectReference, ResourceRequirements, Volume, VolumeMount};
use super::runtime::{
    CachedData, GATEWAY_COLUMNS, ImageVersion, InitUsers, Management, NetworkMode, PodMetadata, RUNTIME, RunAs,
    RuntimeStatus, SCALE, TieredStore,
};
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset served by Alluxio.
    AlluxioRuntime,
    AlluxioRuntimeSpec,
    RuntimeStatus
);

/// The Alluxio components and their shared settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AlluxioRuntimeSpec {
    pub alluxio_version: Option<ImageVersion>,
    pub master: Option<AlluxioComponent>,
    pub job_master: Option<AlluxioComponent>,
    pub worker: Option<AlluxioComponent>,
    pub job_worker: Option<AlluxioComponent>,
    pub api_gateway: Option<AlluxioComponent>,
    pub init_users: Option<InitUsers>,
    pub fuse: Option<AlluxioFuse>,
    /// Alluxio properties for all components.
    pub properties: Option<BTreeMap<String, String>>,
    pub jvm_options: Option<Vec<String>>,
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    pub data: Option<CachedData>,
    /// How many workers there are.
    pub replicas: Option<i32>,
    pub run_as: Option<RunAs>,
    pub disable_prometheus: Option<bool>,
    /// The ConfigMap with Hadoop's configuration.
    pub hadoop_config: Option<String>,
    pub volumes: Option<Vec<Volume>>,
    pub pod_metadata: Option<PodMetadata>,
    pub management: Option<Management>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
}

/// A master, a worker, one of their job servers, or the gateway.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AlluxioComponent {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub jvm_options: Option<Vec<String>>,
    pub properties: Option<BTreeMap<String, String>>,
    pub ports: Option<BTreeMap<String, i64>>,
    pub resources: Option<ResourceRequirements>,
    pub env: Option<BTreeMap<String, String>>,
    pub enabled: Option<bool>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub network_mode: Option<NetworkMode>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub pod_metadata: Option<PodMetadata>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
}

/// The FUSE pods that mount the dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AlluxioFuse {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub jvm_options: Option<Vec<String>>,
    pub properties: Option<BTreeMap<String, String>>,
    pub env: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub args: Option<Vec<String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    /// `OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.
    pub clean_policy: Option<String>,
    pub network_mode: Option<NetworkMode>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub pod_metadata: Option<PodMetadata>,
}

impl Resource for AlluxioRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "AlluxioRuntime",
        plural: "alluxioruntimes",
        singular: "alluxioruntime",
        short_names: &["alluxio"],
        columns: GATEWAY_COLUMNS,
        ..RUNTIME
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
