//! Decides whether an error concerns one file or a whole location.
//!
//! Stores have too many error codes to list. So any permanent error for a request about one object may concern only
//! that object, unless it is known to concern all of them. A copy finds out which by sending other requests to the same
//! store.

use fluvial_base::copies::file_report::FileReason;

use super::advice::{ARCHIVED_CODE, CUSTOMER_KEY, KMS, LOCKED, POLICY, REPLACING, UNPACKED};
use crate::error::TransferError;

impl TransferError {
    /// Why a file cannot be read, if this error of a read concerns only that file.
    pub fn unreadable_file(&self) -> Option<FileReason> {
        match self {
            Self::Refused { code, .. } if code == ARCHIVED_CODE => Some(FileReason::Archived),
            // These refusals concern one file, because each object may have its own key and encoding. Others, such as a
            // wrong clock or region, concern all files.
            Self::Refused { advice, .. } => {
                [KMS, CUSTOMER_KEY, UNPACKED].contains(advice).then_some(FileReason::Unreadable)
            }
            _ if self.is_transient() => None,
            Self::Denied { .. }
            | Self::Io { .. }
            | Self::BadEntry { .. }
            | Self::Unreadable { .. }
            | Self::Server { status: 400..=499, .. } => Some(FileReason::Unreadable),
            _ => None,
        }
    }

    /// Whether this write error is known to concern only one file: its name, its size, or an entry that is in its way.
    pub fn refuses_file(&self) -> bool {
        use nix::libc::{EFBIG, EILSEQ, EINVAL, EISDIR, ENAMETOOLONG, ENOTDIR, ENOTEMPTY};
        const CODES: [&str; 6] =
            ["KeyTooLong", "ObjectName", "ResourceName", "TooLarge", "AsDirectory", "ParentIsObject"];
        match self {
            Self::BadEntry { .. } | Self::NotSetAside { .. } => true,
            Self::Refused { code, advice, .. } => {
                ["NotADirectory", "DirectoryNotEmpty", "BlobArchived"].contains(&code.as_str())
                    || [LOCKED, REPLACING, UNPACKED].contains(advice)
            }
            Self::Server { status: 400..=499, code, .. } => CODES.iter().any(|part| code.contains(part)),
            Self::Io { source, .. } => {
                matches!(
                    source.raw_os_error(),
                    Some(EFBIG | EILSEQ | EINVAL | EISDIR | ENAMETOOLONG | ENOTDIR | ENOTEMPTY)
                )
            }
            _ => false,
        }
    }

    /// The name of the backend that returned this error, if the error is permanent and may concern only one file.
    pub fn backend_refusing_file(&self) -> Option<&str> {
        if self.is_transient() {
            return None;
        }
        match self {
            Self::Refused { backend, code, advice, .. } => {
                let may_concern_one_file = code == ARCHIVED_CODE || [POLICY, KMS, CUSTOMER_KEY].contains(advice);
                (may_concern_one_file || self.refuses_file()).then_some(backend.as_str())
            }
            // A redirect concerns the whole bucket, not one file.
            Self::Server { status: 300..=399, .. } => None,
            Self::Denied { backend, .. }
            | Self::ReadOnly { backend, .. }
            | Self::Server { backend, .. }
            | Self::BadEntry { backend, .. } => Some(backend),
            _ => None,
        }
    }

    /// For the error of a test of write access: whether it says only that the test file cannot be deleted.
    pub fn refuses_removal(&self) -> bool {
        matches!(
            self,
            Self::Denied { op: "remove", .. }
                | Self::Refused { op: "remove", .. }
                | Self::Server { op: "remove", status: 409, .. }
        )
    }
}
