//! The options that pass unchanged from a user to the copy engine.
//!
//! A DataMigrate's spec, a pass and the engine's job each carry one [`CopyOptions`] whole, so a new option is declared
//! only here. Code that must decide about every option destructures the struct without `..`, and so stops compiling
//! when an option is added.
//!
//! Invariant: an option's default is the behaviour without it, and is not serialized.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::copies::archive::RestoreTier;

/// How the files are copied. In JSON, these fields appear directly in `spec`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CopyOptions {
    /// With mode `sync` or `cutover`: let the store copy the objects that its own checksums can verify. Such objects
    /// get no digests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub server_side: bool,
    /// With mode `sync` or `cutover`, between S3 stores: keep each object's storage class, retention date and legal
    /// hold. Locks are set once the whole copy is verified.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_locks: bool,
    /// With mode `sync`, or a claim as the target: keep numeric owners, setuid and setgid, and the times of directories
    /// and links. In a folder or a claim, an administrator must allow this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_owners: bool,
    /// Ask the source's store to restore archived objects at this speed, wait for them, and copy them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_archived: Option<RestoreTier>,
}

impl CopyOptions {
    /// Keeps only the options that apply to a new copy, and resets those that apply only to a mirror.
    #[must_use]
    pub fn for_new_copy(self) -> Self {
        let Self { restore_archived, server_side: _, keep_locks: _, keep_owners: _ } = self;
        Self { restore_archived, ..Self::default() }
    }

    /// Whether the copy preserves object locks or owners, which a version's manifest does not record.
    ///
    /// Such a copy must read from the sources themselves, and may have work to do although no file has changed.
    pub const fn keeps_more_than_version(self) -> bool {
        let Self { keep_locks, keep_owners, server_side: _, restore_archived: _ } = self;
        keep_locks || keep_owners
    }
}
