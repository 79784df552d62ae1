//! The additional calls of a tree whose entries have numeric owners.

use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;
use serde::{Deserialize, Serialize};

use super::groups::{GroupLookup, Groups};
use super::types::Tag;
use crate::error::TransferError;

/// The most paths in one call. Even the longest paths then fit into one message between agents.
pub const BATCH: usize = 250;

/// An entry's owner, with the other results of `lstat` that a copy needs to restore it. Copies in object stores keep
/// this as JSON, so the names of the fields must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub uid: u32,
    pub gid: u32,
    /// The permission bits, with the bits of the entry's type.
    pub mode: u32,
    pub mtime_ns: i64,
    /// The size of a regular file; otherwise 0.
    pub size: u64,
}

/// The ownership that an entry of a copy is to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerChange {
    pub path: RelativePath,
    /// The version of the file or link. It is ignored for a directory.
    pub tag: Tag,
    pub ownership: Ownership,
}

/// A tree whose owners can be read.
#[dyn_async]
pub trait Owners: Send + Sync {
    /// The ownership of each path; `None` for an entry that is gone or may not be looked up.
    async fn owners(&self, paths: &[RelativePath]) -> Result<Vec<Option<Ownership>>, TransferError>;

    /// Looks up groups, if the tree is a folder of this machine, whose numbers of groups are therefore valid here.
    fn group_lookup(&self) -> Option<GroupLookup> {
        None
    }

    /// Where written entries get their groups from, if the tree is a folder of this machine.
    fn groups(&self) -> Option<&Groups> {
        None
    }

    /// The calls that change owners, if the tree can be written.
    fn as_writable(&self) -> Option<&dyn SetOwners> {
        None
    }
}

/// A tree whose owners can be changed.
#[dyn_async]
pub trait SetOwners: Send + Sync {
    /// Gives entries their owners, modes and times, and checks that they have them. Returns the new tag of each entry,
    /// or `None` if somebody has changed or removed the entry, which is then left alone.
    async fn set_owners(&self, changes: &[OwnerChange]) -> Result<Vec<Option<Tag>>, TransferError>;
}
