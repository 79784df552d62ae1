//! ① EFCRuntime: Elastic File Client serves the dataset of the same name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::embedded::ResourceRequirements;
use super::runtime::{
    CleanCachePolicy, ImageVersion, MASTER_COLUMNS, NetworkMode, PodMetadata, RUNTIME, RuntimeStatus,
    SCALE_WITHOUT_SELECTOR, TieredStore,
};
use crate::field::FieldErrors;
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset served by EFC.
    EFCRuntime,
    EFCRuntimeSpec,
    RuntimeStatus
);

/// The engine's components and their shared settings.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EFCRuntimeSpec {
    pub master: Option<EFCComponent>,
    pub worker: Option<EFCComponent>,
    pub init_fuse: Option<EFCInitFuse>,
    pub fuse: Option<EFCFuse>,
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    /// How many workers there are.
    pub replicas: Option<i32>,
    pub os_advise: Option<EFCAdvice>,
    pub clean_cache_policy: Option<CleanCachePolicy>,
    pub pod_metadata: Option<PodMetadata>,
}

/// The master or the workers.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EFCComponent {
    #[schemars(range(min = 1))]
    pub replicas: Option<i32>,
    pub version: Option<ImageVersion>,
    pub properties: Option<BTreeMap<String, String>>,
    pub ports: Option<BTreeMap<String, i64>>,
    pub resources: Option<ResourceRequirements>,
    pub disabled: Option<bool>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub network_mode: Option<NetworkMode>,
    pub pod_metadata: Option<PodMetadata>,
}

/// What prepares a machine for the client.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EFCInitFuse {
    pub version: Option<ImageVersion>,
}

/// The FUSE pods that mount the dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EFCFuse {
    pub version: Option<ImageVersion>,
    pub properties: Option<BTreeMap<String, String>>,
    pub resources: Option<ResourceRequirements>,
    pub node_selector: Option<BTreeMap<String, String>>,
    /// `OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.
    pub clean_policy: Option<String>,
    pub network_mode: Option<NetworkMode>,
    pub pod_metadata: Option<PodMetadata>,
}

/// Whether the machine is tuned for the client.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EFCAdvice {
    pub os_version: Option<String>,
    pub enabled: Option<bool>,
}

impl Resource for EFCRuntime {
    const INFO: KindInfo = KindInfo {
        kind: "EFCRuntime",
        plural: "efcruntimes",
        singular: "efcruntime",
        short_names: &["efc"],
        columns: MASTER_COLUMNS,
        ..RUNTIME
    };
    const SCALE: Option<Scale> = Some(SCALE_WITHOUT_SELECTOR);

    common_methods!();

    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}
}
