//! Types for archived objects, and for the old object versions and settings of a bucket.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The value of the option `storage_class` that preserves each object's class: an S3 store then reports the class on
/// reading, and sets it on writing.
pub const CLASS_OF_SOURCE: &str = "as-at-source";

/// How fast a store restores archived objects. Faster costs more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RestoreTier {
    Bulk,
    Standard,
    Expedited,
}

/// The settings and old object versions of a bucket, which are never copied. A field is absent if the store did not
/// report it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketSettings {
    /// Whether versioning is on, or once was.
    pub versioning: Option<bool>,
    pub old_versions: Option<u64>,
    pub old_version_bytes: u64,
    /// Whether the bucket has more old versions than `old_versions` has counted.
    pub more_versions: bool,
    pub object_lock: Option<bool>,
    pub lifecycle_rules: Option<u64>,
}

/// The state of the archived objects that a pass has to restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restores {
    /// The number of objects that the store is restoring, and (`pending_bytes`) their size.
    pub pending: u64,
    pub pending_bytes: u64,
    /// The number of objects that have become readable since they were listed.
    pub readable: u64,
    /// The number of objects whose restore will be requested in a later batch.
    pub queued: u64,
}
