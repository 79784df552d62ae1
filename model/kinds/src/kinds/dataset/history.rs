//! ⑧ A dataset's versions, with their restore points and their lineage.

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One content that a dataset has had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Version {
    /// Counts from 1, and is never given to another content.
    pub number: u64,
    /// When it was first seen.
    #[schemars(with = "crate::schema::Time")]
    pub time: Timestamp,
    /// When it last stopped being the current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub replaced_time: Option<Timestamp>,
    /// The manifest that is read. The first copy replaces it by one with digests.
    pub root: String,
    /// The roots of its other manifests, which know more or fewer digests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// A short hash of its paths, sizes, times and modes.
    pub listing: String,
    /// Whether `root` has every file's digest.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub digested: bool,
    /// It was adopted from a Storage that does not keep it, so its files are not known.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_manifest: bool,
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
    pub cause: Cause,
    /// Part of its files' ETags: see `status.rewrites`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrites: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// A mount, Placement or job has pinned it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub in_use: bool,
    /// Set while the copies of a CopyRule keep its bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<RestorePoint>,
    /// The jobs that wrote it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub made_by: Vec<Producer>,
}

/// When the copies of a CopyRule had a version, and for how long they keep it afterwards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RestorePoint {
    /// When the first copy had it.
    #[schemars(with = "crate::schema::Time")]
    pub protected_time: Timestamp,
    /// When the copies moved on to another version.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub superseded_time: Option<Timestamp>,
    /// The rule's `keep`, which counts from then.
    pub keep_seconds: u32,
}

impl RestorePoint {
    /// When its time is over. That of the version which the copies have now has not begun.
    #[must_use]
    pub fn expiry(&self) -> Option<Timestamp> {
        let keep = SignedDuration::from_secs(self.keep_seconds.into());
        Some(self.superseded_time?.checked_add(keep).unwrap_or(Timestamp::MAX))
    }
}

/// [`Version::listing`] for the root of a manifest without digests.
#[must_use]
pub fn listing_hash(root: &str) -> String {
    root.chars().take(16).collect()
}

impl Version {
    /// Its root, then its aliases.
    pub fn roots(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.root).chain(&self.aliases).map(String::as_str)
    }

    #[must_use]
    pub fn has_root(&self, root: &str) -> bool {
        self.roots().any(|own| own == root)
    }
}

/// The files that a backup read before any scan had seen them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UnscannedBackup {
    /// The `listing` of the version that they will be.
    pub listing: String,
    /// The snapshot's root, which becomes an alias of that version.
    pub alias: String,
}

/// What first saw a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    #[default]
    Scan,
    Notification,
    Write,
    Job,
    Sync,
    Migration,
    Backup,
    Restore,
}

impl Cause {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scan => "scan",
            Self::Notification => "notification",
            Self::Write => "write",
            Self::Job => "job",
            Self::Sync => "sync",
            Self::Migration => "migration",
            Self::Backup => "backup",
            Self::Restore => "restore",
        }
    }
}

/// A DataProcess that wrote a version. The record outlives it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Producer {
    pub name: String,
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub creator: String,
    /// When it ended.
    #[schemars(with = "crate::schema::Time")]
    pub time: Timestamp,
    pub inputs: Vec<VersionId>,
}

/// A version of a dataset in the same namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VersionId {
    pub dataset: String,
    /// The dataset's uid: a later one of the same name has other versions.
    pub uid: String,
    pub version: u64,
    pub root: String,
}

impl std::fmt::Display for VersionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}@{}", self.dataset, self.version)
    }
}

/// A version as the route `versions` answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VersionInfo {
    #[serde(flatten)]
    pub version: Version,
    pub current: bool,
    /// It is current because of a rollback.
    pub held: bool,
    /// The Storages that have its bytes.
    pub kept_in: Vec<String>,
    /// For a restore point: when its time is over.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::Time>")]
    pub kept_until: Option<Timestamp>,
    /// By the catalog, a copy or the sources have its bytes.
    pub readable: bool,
    /// Why its tags do not keep its bytes, or are not yet known to; or that its files may have been corrupted since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The warning will be settled by an operation that is running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// The Storages whose claims lack its tags so far. A hub that is restored to an earlier time would not spare its bytes there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unclaimed_in: Vec<String>,
}

/// A job with the versions that it read and wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    #[serde(flatten)]
    pub job: Producer,
    pub outputs: Vec<VersionId>,
}

/// The answer of the route `lineage`. The nearest jobs come first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The version that was asked for; without one, the answer is for all.
    pub version: Option<u64>,
    pub upstream: Vec<Run>,
    pub downstream: Vec<Run>,
}

/// Keeps a version current, whatever the sources have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rollback {
    pub version: u64,
    #[schemars(with = "crate::schema::Time")]
    pub time: Timestamp,
}
