//! ① VineyardRuntime: Vineyard holds objects in memory for the programs of the dataset of the same name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{ResourceRequirements, Volume, VolumeMount};
use super::runtime::{GATEWAY_COLUMNS, NetworkMode, PodMetadata, RUNTIME, RuntimeStatus, SCALE, TieredStore};
use super::source::EncryptOption;
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset of objects in memory, served by Vineyard.
    VineyardRuntime,
    VineyardRuntimeSpec,
    RuntimeStatus
);

/// The Vineyard components and their shared settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VineyardRuntimeSpec {
    pub master: Option<VineyardMaster>,
    pub worker: Option<VineyardWorker>,
    /// How many workers there are.
    pub replicas: Option<i32>,
    pub fuse: Option<VineyardSocket>,
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    pub disable_prometheus: Option<bool>,
    pub pod_metadata: Option<PodMetadata>,
    pub volumes: Option<Vec<Volume>>,
}

/// The etcd that stores object metadata.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VineyardMaster {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub ports: Option<BTreeMap<String, i64>>,
    pub env: Option<BTreeMap<String, String>>,
    pub options: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub pod_metadata: Option<PodMetadata>,
    pub network_mode: Option<NetworkMode>,
    /// An existing external etcd.
    pub endpoint: Option<ExternalEndpoint>,
}

/// The servers that hold the objects.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VineyardWorker {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub ports: Option<BTreeMap<String, i64>>,
    pub env: Option<BTreeMap<String, String>>,
    pub options: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub pod_metadata: Option<PodMetadata>,
    pub network_mode: Option<NetworkMode>,
}

/// Exposes the node-local server's socket to applications; there is no file system.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VineyardSocket {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub env: Option<BTreeMap<String, String>>,
    /// `OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.
    pub clean_policy: Option<String>,
    pub resources: Option<ResourceRequirements>,
    pub network_mode: Option<NetworkMode>,
    pub pod_metadata: Option<PodMetadata>,
    pub options: Option<BTreeMap<String, String>>,
}

/// The endpoint of an external etcd.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ExternalEndpoint {
    pub uri: Option<String>,
    pub encrypt_options: Option<Vec<EncryptOption>>,
    pub options: Option<BTreeMap<String, String>>,
}

impl Resource for VineyardRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "VineyardRuntime",
        plural: "vineyardruntimes",
        singular: "vineyardruntime",
        short_names: &["v6d"],
        columns: GATEWAY_COLUMNS,
        ..RUNTIME
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
