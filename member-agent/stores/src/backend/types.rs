//! The values that backends exchange with their callers, and helpers for all backends.

use std::sync::Arc;

use fluvial_base::manifest::block::MAX_TARGET_BYTES;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};

use crate::error::TransferError;

/// A file's backend-specific version token: ETag and size, or size, times and inode.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tag(pub String);

impl Tag {
    /// Combines an object's tag with its upload time. Unlike an ETag, the result also changes when only the metadata is
    /// rewritten.
    pub fn revision(&self, uploaded_ns: i64) -> Self {
        Self(format!("{}@{uploaded_ns}", self.0))
    }

    /// Whether this tag ends with an object's upload time, as [`Self::revision`] appends it.
    pub fn is_revision(&self) -> bool {
        self.0.rsplit_once('@').is_some_and(|(_, time)| time.parse::<i64>().is_ok())
    }

    /// Whether this tag shows that the file's modification time is that of its last write, and so has not been set
    /// back.
    ///
    /// The time must equal the upload time in an object's tag, or the change time in a local file's tag.
    pub fn confirms_time(&self, File { size, mtime_ns, .. }: &File) -> bool {
        self.0.ends_with(&format!("@{mtime_ns}")) || self.0.starts_with(&format!("{size}-{mtime_ns}-{mtime_ns}-"))
    }

    /// Splits the `VERSION-SIZE` of an object store.
    pub(super) fn version_and_size(&self) -> Option<(&str, u64)> {
        let (version, size) = self.0.rsplit_once('-')?;
        Some((version, size.parse().ok()?))
    }
}

/// A callback that returns the current limit in bytes per second, or `None` for no limit.
pub type Rate = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

/// The result of writing a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The current version.
    pub tag: Tag,
    /// Whether the backend has compared the contents, or has confirmed their checksum and is known to reject
    /// mismatches. That makes a read-back unnecessary.
    pub checked: bool,
}

impl Written {
    pub(super) const fn checked(tag: Tag) -> Self {
        Self { tag, checked: true }
    }

    pub(super) const fn unchecked(tag: Tag) -> Self {
        Self { tag, checked: false }
    }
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
    /// All metadata of each entry, including its type, mode and modification time.
    Full,
    /// Paths, sizes and version tokens. Type and mode may be regular-file defaults, and the mtime may be the time at
    /// which the store last wrote the object.
    Tags,
}

/// The multipart constraints from [`StorageBackend::part_limits`](crate::backend::StorageBackend::part_limits).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartLimits {
    /// Smallest part in bytes, the last one excepted.
    pub smallest: u64,
    /// Largest number of parts.
    pub most: u64,
    /// Parts must be written one at a time, from the first. This is known once an upload has begun.
    pub in_order: bool,
}

/// The state of a copy target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetState {
    /// The target does not exist or is empty.
    Absent,
    /// Uncommitted data, or any data on a backend without a commit step.
    Partial,
    /// A committed tree.
    Visible,
}

/// The mode of an object without mode metadata.
pub(super) const DEFAULT_MODE: u32 = fluvial_base::copies::modes::FILE_MODE;

/// The entry of an object under the option `metadata=listing`. Its time is rounded down to seconds, because a listing
/// may be more exact than other responses.
pub(super) const fn listed_file(size: u64, uploaded_ns: i64) -> Entry {
    Entry::File(File { size, mtime_ns: uploaded_ns - uploaded_ns % 1_000_000_000, mode: DEFAULT_MODE, digest: None })
}

/// Returns the mode with which a file is written to a directory: without setuid and setgid, which are set only together
/// with the owner.
pub const fn written_mode(mode: u32) -> u32 {
    mode & !0o6000
}

/// Whether an object's tag has an ETag shaped like an MD5: of the contents, or of the parts, followed by their number.
pub fn is_md5_tag(tag: &Tag) -> bool {
    let Some((md5, numbers)) = tag.0.split_once('-') else { return false };
    // An ETag of only zeros is no MD5: gateways to file systems give it to every object.
    is_hex(md5, 32) && md5.contains(|c| c != '0') && numbers.splitn(2, '-').all(|number| number.parse::<u64>().is_ok())
}

pub(super) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The name prefix of the files and objects with which Fluvial tests a store. A number follows it.
pub const PROBE: &str = ".fluvial-probe-";
/// The reason for refusing to write a name that listings would leave out.
pub const RESERVED_NAME: &str = "Fluvial uses this name for its temporary files";

const OWNERS_TABLE: &str = ".fluvial-owners";

/// Returns the path of the object in which a copy in a bucket stores the owners of its files.
pub fn owners_table() -> RelativePath {
    RelativePath::parse(OWNERS_TABLE).expect("the constant is a valid name")
}

/// Whether a key below a prefix is the table of owners of another copy, which lies inside that prefix.
pub(super) fn is_inner_owners_table(key: &str) -> bool {
    key.rsplit_once('/').is_some_and(|(_, name)| name == OWNERS_TABLE)
}

/// Whether a key is one of Fluvial's own, which listings leave out: a test object, a table of file owners, or a file
/// that is being written through a mount.
pub(super) fn is_hidden(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or_default();
    name == OWNERS_TABLE
        || name.strip_prefix(TEMPORARY).is_some_and(|id| is_hex(id, 32))
        || key.trim_end_matches('/').rsplit_once(PROBE).is_some_and(|(_, id)| is_hex(id, 16))
}

/// The prefix of a file's name until it is complete.
pub(super) const TEMPORARY: &str = ".fluvial-tmp-";

/// Turns "not found" into `None`.
pub fn if_present<T>(result: Result<T, TransferError>) -> Result<Option<T>, TransferError> {
    match result {
        Err(TransferError::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Turns an error into `None` if the object is missing or changed, or if the store refuses the request. Callers then
/// fall back, as from a server-side copy to a transfer. Throttling stays an error.
pub(super) fn if_possible<T>(result: Result<T, TransferError>) -> Result<Option<T>, TransferError> {
    match result {
        Err(error) if error.is_throttled() => Err(error),
        Err(
            TransferError::NotFound { .. }
            | TransferError::Changed { .. }
            | TransferError::Denied { .. }
            | TransferError::Refused { .. }
            | TransferError::Server { status: 400..=499 | 501, .. },
        ) => Ok(None),
        result => result.map(Some),
    }
}

/// Checks that a manifest can hold the target of a link, wherever it points.
pub fn check_link_target(target: &str) -> Result<(), String> {
    if target.is_empty() || target.contains('\0') || target.len() > MAX_TARGET_BYTES {
        return Err(format!("the target of the link must have 1 to {MAX_TARGET_BYTES} bytes and no NUL"));
    }
    Ok(())
}

/// Checks lexically that a symlink stays inside the tree.
///
/// # Errors
/// The reason why a dataset cannot hold the link.
pub fn check_link(link: &RelativePath, target: &str) -> Result<(), String> {
    check_link_target(target)?;
    let outside = || format!("the link points outside the tree, to {target:?}");
    if target.starts_with('/') {
        return Err(format!("the link is absolute, so in a copy it points outside the tree, to {target:?}"));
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
