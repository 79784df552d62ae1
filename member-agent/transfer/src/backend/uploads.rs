//! Placeholders for multipart uploads whose id never reached the journal.
//!
//! The store chooses an upload's id, so a kill or a lost response can leave an upload that nobody knows about. The
//! journal therefore holds a placeholder until the id is known. Aborting the placeholder searches for the uploads of
//! that key.

/// Stands for an upload that may have been begun. Such an upload has no parts, which distinguishes it from an upload
/// that another writer is working on.
pub const UNRECORDED_UPLOAD: &str = "unrecorded";
/// Stands for the upload that a copy inside the store may have begun, and filled with parts.
pub const UNRECORDED_COPY: &str = "unrecorded-copy";
/// No store needs an upload to copy an object of up to this size (OSS, CopyObject).
pub const MAX_COPY_WITHOUT_PARTS: u64 = 1 << 30;
