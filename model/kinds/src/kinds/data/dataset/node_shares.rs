//! ⑧ What each node of a Kubernetes cluster has cached of a Dataset.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The nodes that cache part of a Dataset's version, or fail to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeShares {
    /// How many nodes have some of the version.
    pub caching: u32,
    /// How many nodes have all of it.
    pub complete: u32,
    /// How many nodes fail to load or to read it.
    pub failing: u32,
    /// Up to 20 nodes: those that fail, and then the fullest.
    pub shares: Vec<NodeShare>,
    /// When these figures were written.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub updated_time: Option<Timestamp>,
}

/// One node's share of a version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeShare {
    pub node: String,
    pub cached: String,
    pub cached_percentage: String,
    /// Why the node fails, if it does.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}
