//! Placeholders for multipart uploads whose id never reached the journal.
//!
//! A store makes the id, so a kill or a lost response can leave an upload that nobody knows. The journal therefore holds
//! a placeholder until the id is known, and aborting the placeholder searches the uploads of that one key.

/// Stands for an upload that may have been begun. It has no parts, unlike one that another writer is working on.
pub const UNRECORDED_UPLOAD: &str = "unrecorded";
/// Stands for the upload that a copy inside the store may have begun, and filled with parts.
pub const UNRECORDED_COPY: &str = "unrecorded-copy";
/// No store needs an upload to copy an object of up to this size (OSS, CopyObject).
pub const MAX_COPY_WITHOUT_PARTS: u64 = 1 << 30;
