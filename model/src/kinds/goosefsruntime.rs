//! ① GooseFSRuntime: GooseFS serves the dataset of the same name. Fluid had it until 1.0.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::ResourceRequirements;
use super::runtime::{
    CachedData, CleanCachePolicy, GATEWAY_COLUMNS, ImageVersion, InitUsers, RUNTIME, RunAs, RuntimeStatus, SCALE,
    TieredStore,
};
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset served by GooseFS.
    GooseFSRuntime,
    GooseFSRuntimeSpec,
    RuntimeStatus
);

/// The engine's components and their shared settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GooseFSRuntimeSpec {
    pub goosefs_version: Option<ImageVersion>,
    pub master: Option<GooseFSComponent>,
    pub job_master: Option<GooseFSComponent>,
    pub worker: Option<GooseFSComponent>,
    pub job_worker: Option<GooseFSComponent>,
    pub api_gateway: Option<GooseFSComponent>,
    pub init_users: Option<InitUsers>,
    pub fuse: Option<GooseFSFuse>,
    /// Engine properties for all components.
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
    pub clean_cache_policy: Option<CleanCachePolicy>,
}

/// A master, a worker, one of their job servers, or the gateway.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GooseFSComponent {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub jvm_options: Option<Vec<String>>,
    pub properties: Option<BTreeMap<String, String>>,
    pub ports: Option<BTreeMap<String, i64>>,
    pub resources: Option<ResourceRequirements>,
    pub env: Option<BTreeMap<String, String>>,
    pub enabled: Option<bool>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub annotations: Option<BTreeMap<String, String>>,
}

/// The FUSE pods that mount the dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GooseFSFuse {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    pub jvm_options: Option<Vec<String>>,
    pub properties: Option<BTreeMap<String, String>>,
    pub env: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub args: Option<Vec<String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    /// `OnRuntimeDeleted` (default) or `OnDemand`.
    pub clean_policy: Option<String>,
    pub annotations: Option<BTreeMap<String, String>>,
}

impl Resource for GooseFSRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "GooseFSRuntime",
        plural: "goosefsruntimes",
        singular: "goosefsruntime",
        short_names: &["goose"],
        columns: GATEWAY_COLUMNS,
        ..RUNTIME
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
