//! What a bucket has besides readable objects: archived ones, old versions and settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How fast a store restores archived objects. Faster costs more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RestoreTier {
    Bulk,
    Standard,
    Expedited,
}

/// What no copy takes along. A field is absent if the store did not tell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketSettings {
    /// Whether versioning is on, or once was.
    pub versioning: Option<bool>,
    pub old_versions: Option<u64>,
    pub old_version_bytes: u64,
    /// Not all old versions were counted.
    pub more_versions: bool,
    pub object_lock: Option<bool>,
    pub lifecycle_rules: Option<u64>,
}

/// What a pass has found of the archived objects that it was to restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restores {
    /// Those that the store is restoring, and their size.
    pub pending: u64,
    pub pending_bytes: u64,
    /// Those that have become readable since they were listed.
    pub readable: u64,
    /// Those that are left to a later batch.
    pub queued: u64,
}
