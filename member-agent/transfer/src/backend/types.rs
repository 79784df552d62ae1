//! The values that backends exchange with their callers, and helpers for all backends.

use std::sync::Arc;

use fluvial_base::manifest::block::MAX_TARGET_BYTES;
use fluvial_base::manifest::{Entry, File, RelativePath};

use crate::TransferError;

/// A file's backend-specific version token: ETag and size, or size, times and inode.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tag(pub String);

impl Tag {
    /// Combines an object's tag with its upload time. Unlike an ETag, the result also changes when only the metadata is
    /// rewritten.
    pub(crate) fn revision(&self, uploaded_ns: i64) -> Self {
        Self(format!("{}@{uploaded_ns}", self.0))
    }

    /// Whether this is a [`Self::revision`].
    pub(crate) fn is_revision(&self) -> bool {
        self.0.rsplit_once('@').is_some_and(|(_, time)| time.parse::<i64>().is_ok())
    }

    /// Whether the file's modification time is the time at which the store itself recorded the last write: the upload
    /// time in an object's revision, or the change time in a local file's tag. No program has set such a time back.
    pub(crate) fn confirms_time(&self, File { size, mtime_ns, .. }: &File) -> bool {
        self.0.ends_with(&format!("@{mtime_ns}")) || self.0.starts_with(&format!("{size}-{mtime_ns}-{mtime_ns}-"))
    }

    /// Splits the `VERSION-SIZE` of an object store.
    pub(super) fn version_and_size(&self) -> Option<(&str, u64)> {
        let (version, size) = self.0.rsplit_once('-')?;
        Some((version, size.parse().ok()?))
    }
}

/// Bytes per second at this moment; `None` for no limit.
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
    /// Everything.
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
pub(super) const DEFAULT_MODE: u32 = fluvial_base::modes::FILE_MODE;

/// The entry of an object under the option `metadata=listing`. Its time is rounded down to seconds, because a listing
/// may be more exact than other responses.
pub(super) const fn listed_file(size: u64, uploaded_ns: i64) -> Entry {
    Entry::File(File { size, mtime_ns: uploaded_ns - uploaded_ns % 1_000_000_000, mode: DEFAULT_MODE, digest: None })
}

/// The mode that a file gets in a directory. Setuid and setgid come only together with its owner.
pub const fn written_mode(mode: u32) -> u32 {
    mode & !0o6000
}

/// Whether an object's tag has an ETag shaped like an MD5: of the contents, or of the parts, followed by their number.
pub fn is_md5_tag(tag: &Tag) -> bool {
    let Some((md5, numbers)) = tag.0.split_once('-') else { return false };
    // Gateways to file systems give every object an ETag of zeros.
    is_hex(md5, 32) && md5.contains(|c| c != '0') && numbers.splitn(2, '-').all(|number| number.parse::<u64>().is_ok())
}

pub(super) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The prefix of a probe's name, which is followed by a random number.
pub(crate) const PROBE: &str = ".fluvial-probe-";
/// The reason for refusing to write a name that listings would leave out.
pub const RESERVED_NAME: &str = "Fluvial uses this name for its temporary files";

const OWNERS_TABLE: &str = ".fluvial-owners";

/// The object in which a copy keeps the owners of its entries.
pub(crate) fn owners_table() -> RelativePath {
    RelativePath::parse(OWNERS_TABLE).expect("the constant is a valid name")
}

/// Whether a key below a prefix is the table of owners of another copy, which lies inside that prefix.
pub(super) fn is_inner_owners_table(key: &str) -> bool {
    key.rsplit_once('/').is_some_and(|(_, name)| name == OWNERS_TABLE)
}

/// Whether a key is that of a probe, of a table of owners or of a file that is being written through a mount. Listings
/// leave these out.
pub(super) fn is_hidden(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or_default();
    name == OWNERS_TABLE
        || name.strip_prefix(TEMPORARY).is_some_and(|id| is_hex(id, 32))
        || key.trim_end_matches('/').rsplit_once(PROBE).is_some_and(|(_, id)| is_hex(id, 16))
}

/// The prefix of a file's name until it is complete.
pub(super) const TEMPORARY: &str = ".fluvial-tmp-";

/// Turns "not found" into `None`.
pub(crate) fn if_present<T>(result: Result<T, TransferError>) -> Result<Option<T>, TransferError> {
    match result {
        Err(TransferError::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Turns the failure of a server-side copy into `None`, if transferring the file may still work.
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
