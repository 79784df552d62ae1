//! Placeholders for multipart uploads whose id never reached the journal.
//!
//! The store chooses an upload's id, so a kill or a lost response can leave an upload that nobody knows about. The
//! journal therefore holds a placeholder until the id is known. Aborting the placeholder searches for the uploads of
//! that key.

/// The placeholder id of a multipart upload that may have begun before its real id was recorded. Such an upload has no
/// parts, unlike one that another writer is working on.
pub const UNRECORDED_UPLOAD: &str = "unrecorded";
/// The placeholder id of a multipart upload that a server-side copy may have begun. Such an upload may have parts.
pub const UNRECORDED_COPY: &str = "unrecorded-copy";
/// The largest object that every store can copy server-side without a multipart upload. The limit is that of OSS's
/// CopyObject.
pub const MAX_COPY_WITHOUT_PARTS: u64 = 1 << 30;
