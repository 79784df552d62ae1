//! The values that backends exchange with their callers, and helpers for all backends.

use fluvial_base::manifest::block::MAX_TARGET_BYTES;
use fluvial_base::manifest::{Entry, RelativePath};

use crate::TransferError;

/// A file's backend-specific version token: ETag and size, or size, times and inode.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tag(pub String);

/// The result of writing a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The current version.
    pub tag: Tag,
    /// Whether the backend confirmed the upload's checksum and is known to reject mismatches, which makes a read-back
    /// unnecessary.
    pub checked: bool,
}

/// One entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The relative path.
    pub path: RelativePath,
    /// The entry's metadata, without a digest.
    pub entry: Entry,
    /// The version token.
    pub tag: Tag,
}

/// How much metadata a listing must include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Everything.
    Full,
    /// Paths, sizes and version tokens. Type, mode and mtime may be regular-file defaults.
    Tags,
}

/// The multipart constraints from [`StorageBackend::part_limits`](crate::backend::StorageBackend::part_limits).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartLimits {
    /// Smallest part in bytes, the last one excepted.
    pub smallest: u64,
    /// Largest number of parts.
    pub most: u64,
    /// Parts must be written sequentially, once each.
    pub in_order: bool,
}

/// The state of a copy target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetState {
    /// Nothing.
    Absent,
    /// Uncommitted data, or any data on a backend without a commit step.
    Partial,
    /// A committed tree.
    Visible,
}

/// Turns "not found" into `None`.
pub(super) fn if_present<T>(result: Result<T, TransferError>) -> Result<Option<T>, TransferError> {
    match result {
        Err(TransferError::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Checks lexically that a symlink stays inside the tree.
///
/// # Errors
/// The reason why a dataset cannot hold the link.
pub fn check_link(link: &RelativePath, target: &str) -> Result<(), String> {
    if target.is_empty() || target.contains('\0') || target.len() > MAX_TARGET_BYTES {
        return Err(format!("the target of the link must have 1 to {MAX_TARGET_BYTES} bytes and no NUL"));
    }
    let outside = || format!("the link points outside the tree, to {target:?}");
    if target.starts_with('/') {
        return Err(outside());
    }
    let mut depth = link.depth() - 1;
    for component in target.split('/') {
        match component {
            "" | "." => {}
            ".." => depth = depth.checked_sub(1).ok_or_else(outside)?,
            _ => depth += 1,
        }
    }
    Ok(())
}
