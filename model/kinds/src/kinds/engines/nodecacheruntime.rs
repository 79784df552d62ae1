//! ① NodeCacheRuntime: the native engine serves the dataset of the same name on a Kubernetes cluster.
//!
//! It sets only the cache's nodes, media and size, and is optional: a dataset works without any runtime.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::names::FLUVIAL_GROUP;
use crate::kinds::engines::runtime::{ImageVersion, PodMetadata, RuntimeStatus, SCALE, TieredStore, WORKER_COLUMNS};
use crate::kinds::parts::embedded::{LocalObjectReference, ResourceRequirements, Toleration};
use crate::resource::{KindInfo, Resource, Scale, common_methods, object};

object!(
    /// A dataset served by the native engine.
    NodeCacheRuntime,
    NodeCacheRuntimeSpec,
    RuntimeStatus
);

/// The cache and its readers.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeCacheRuntimeSpec {
    pub version: Option<ImageVersion>,
    /// Where each node keeps its part of the cache.
    #[serde(rename = "tieredstore")]
    pub tiered_store: Option<TieredStore>,
    /// How many nodes hold the cache.
    #[schemars(range(min = 0))]
    pub replicas: Option<i32>,
    /// The pods that hold the cache.
    pub worker: Option<NodeCachePods>,
    /// The FUSE pods that mount the dataset.
    pub fuse: Option<NodeCachePods>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
}

/// Scheduling and resources of the pods.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeCachePods {
    pub resources: Option<ResourceRequirements>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub tolerations: Option<Vec<Toleration>>,
    pub pod_metadata: Option<PodMetadata>,
}

impl Resource for NodeCacheRuntime {
    const INFO: KindInfo = KindInfo {
        group: FLUVIAL_GROUP,
        kind: "NodeCacheRuntime",
        plural: "nodecacheruntimes",
        singular: "nodecacheruntime",
        short_names: &["nodecache"],
        categories: &["fluvial"],
        columns: WORKER_COLUMNS,
        ..KindInfo::FLUID
    };
    const SCALE: Option<Scale> = Some(SCALE);

    common_methods!();
}
