//! ① JindoRuntime: JindoCache serves the dataset of the same name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::{LocalObjectReference, ResourceRequirements, Toleration, Volume, VolumeMount};
use super::runtime::{
    CleanCachePolicy, ClientMetrics, ImageVersion, MASTER_COLUMNS, NetworkMode, PodMetadata, RUNTIME, RunAs,
    RuntimeStatus, SCALE_WITHOUT_SELECTOR, TieredStore,
};
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset served by JindoCache.
    JindoRuntime,
    JindoRuntimeSpec,
    RuntimeStatus
);

/// The engine's components and their shared settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JindoRuntimeSpec {
    pub jindo_version: Option<ImageVersion>,
    pub master: Option<JindoComponent>,
    pub worker: Option<JindoComponent>,
    pub fuse: Option<JindoFuse>,
    /// Engine properties for all components.
    pub properties: Option<BTreeMap<String, String>>,
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    /// How many workers there are.
    pub replicas: Option<i32>,
    pub run_as: Option<RunAs>,
    pub user: Option<String>,
    /// The ConfigMap with Hadoop's configuration.
    pub hadoop_config: Option<String>,
    /// The Secret with the credentials for the sources.
    pub secret: Option<String>,
    /// Former name of `podMetadata.labels`.
    pub labels: Option<BTreeMap<String, String>>,
    pub pod_metadata: Option<PodMetadata>,
    pub log_config: Option<BTreeMap<String, String>>,
    #[serde(rename = "networkmode")]
    pub network_mode: Option<NetworkMode>,
    pub clean_cache_policy: Option<CleanCachePolicy>,
    pub volumes: Option<Vec<Volume>>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
}

/// The master or the workers.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JindoComponent {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub properties: Option<BTreeMap<String, String>>,
    pub ports: Option<BTreeMap<String, i64>>,
    pub resources: Option<ResourceRequirements>,
    pub env: Option<BTreeMap<String, String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub tolerations: Option<Vec<Toleration>>,
    /// Former name of `podMetadata.labels`.
    pub labels: Option<BTreeMap<String, String>>,
    pub pod_metadata: Option<PodMetadata>,
    pub disabled: Option<bool>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
}

/// The FUSE pods that mount the dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JindoFuse {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub properties: Option<BTreeMap<String, String>>,
    pub env: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub args: Option<Vec<String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub tolerations: Option<Vec<Toleration>>,
    /// Former name of `podMetadata.labels`.
    pub labels: Option<BTreeMap<String, String>>,
    pub pod_metadata: Option<PodMetadata>,
    /// `OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.
    pub clean_policy: Option<String>,
    pub disabled: Option<bool>,
    pub log_config: Option<BTreeMap<String, String>>,
    pub metrics: Option<ClientMetrics>,
}

impl Resource for JindoRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "JindoRuntime",
        plural: "jindoruntimes",
        singular: "jindoruntime",
        short_names: &["jindo"],
        columns: MASTER_COLUMNS,
        ..RUNTIME
    };
    const SCALE: Option<Scale> = Some(SCALE_WITHOUT_SELECTOR);

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
