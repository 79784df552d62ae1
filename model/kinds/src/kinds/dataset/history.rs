//! ⑧ A dataset's versions, and the references that name them.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::field::{FieldErrors, Path};
use crate::names::printable;

/// The fewest digits that are taken for the beginning of a root.
pub const MIN_ROOT_PREFIX: usize = 6;
const MAX_REFERENCE_BYTES: usize = 128;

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
    /// The jobs that wrote it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub made_by: Vec<Producer>,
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
    /// By the catalog, a copy or the sources have its bytes.
    pub readable: bool,
    /// Why its tags do not keep its bytes, or are not yet known to.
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

/// Why a reference names no version. The text continues a sentence that begins with the dataset.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UnknownVersion {
    #[error("has no version \"{}\": `fluvial dataset versions` lists the numbers, tags and roots", printable(.0))]
    NotFound(String),
    #[error("has no tag \"{}\": `fluvial dataset versions` lists its tags", printable(.0))]
    NoTag(String),
    #[error("has no version {0} any more: it had no tag, and has left the history")]
    Expired(u64),
    #[error("has several versions whose roots begin with {0}: give more digits")]
    Ambiguous(String),
}

/// The version with this number or tag, or with a root that begins so.
pub(super) fn resolve<'a>(versions: &'a [Version], reference: &str) -> Result<&'a Version, UnknownVersion> {
    // A root may begin with zeros, and a number does not.
    let number = reference.parse::<u64>().ok().filter(|_| !reference.starts_with(['0', '+']));
    let is_named = |it: &&Version| Some(it.number) == number || it.tags.iter().any(|tag| tag == reference);
    if let Some(version) = versions.iter().find(is_named) {
        return Ok(version);
    }
    if let Some(number) = number.filter(|number| versions.last().is_some_and(|last| *number < last.number)) {
        return Err(UnknownVersion::Expired(number));
    }
    let prefix = reference.to_ascii_lowercase();
    let has_prefix =
        |it: &&Version| prefix.len() >= MIN_ROOT_PREFIX && it.roots().any(|root| root.starts_with(&prefix));
    let mut found = versions.iter().filter(has_prefix);
    match (found.next(), found.next()) {
        (Some(version), None) => Ok(version),
        (Some(_), Some(_)) => Err(UnknownVersion::Ambiguous(prefix)),
        (None, _) => Err(UnknownVersion::NotFound(reference.to_owned())),
    }
}

/// Splits `NAME` or `NAME@REF`. After a bare `@` the reference is empty, and so invalid.
#[must_use]
pub fn split_reference(text: &str) -> (&str, Option<&str>) {
    text.split_once('@').map_or((text, None), |(name, reference)| (name, Some(reference)))
}

/// Why no version can have this name.
#[must_use]
pub fn reference_problem(reference: &str) -> Option<&'static str> {
    let is_valid = reference.len() <= MAX_REFERENCE_BYTES
        && reference.starts_with(|c: char| c.is_ascii_alphanumeric())
        && reference.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    (!is_valid).then_some("must be up to 128 letters, digits, '.', '_' and '-', and begin with a letter or digit")
}

/// Checks a spec's `version`, which may be empty.
pub fn validate_reference(reference: &str, at: &Path, errors: &mut FieldErrors) {
    if let Some(problem) = reference_problem(reference).filter(|_| !reference.is_empty()) {
        errors.invalid(at, reference, format!("a version's number, tag or root {problem}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_names_one_version_or_none() {
        let version = |number, root: &str| Version { number, root: root.into(), ..Version::default() };
        let versions = [
            Version { tags: vec!["v1".into()], aliases: vec!["0000039f".into()], ..version(1, "abcdef01") },
            version(3, "abcdef23"),
            version(4, "12345678"),
        ];
        let number = |reference| resolve(&versions, reference).map(|version| version.number);
        for (reference, expected) in [("3", 3), ("v1", 1), ("ABCDEF2", 3), ("000003", 1), ("123456", 4)] {
            assert_eq!(number(reference), Ok(expected), "{reference}");
        }
        assert_eq!(number("2"), Err(UnknownVersion::Expired(2)));
        assert_eq!(number("abcdef"), Err(UnknownVersion::Ambiguous("abcdef".into())));
        for unknown in ["", "0", "5", "+3", "v3", "V1", "12345", "latest"] {
            assert_eq!(number(unknown), Err(UnknownVersion::NotFound(unknown.into())));
        }
    }
}
