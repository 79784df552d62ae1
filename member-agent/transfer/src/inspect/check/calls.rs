//! The calls that a check tries, and the permission that each needs in each cloud.

use fluvial_base::storage::backends::{self, Permissions};

/// A capability of a store that the check tries. Each has one line in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    List,
    Write,
    Read,
    Replace,
    Delete,
    UploadParts,
    ResumeUpload,
    AbortUpload,
    FindUploads,
    Checksums,
    CopyInStore,
    Metadata,
    WriteTags,
    ReadTags,
}

/// The common prefix of Azure's data actions on blobs.
const BLOBS: &str = "Microsoft.Storage/storageAccounts/blobServices/containers/blobs";

/// All calls in the order of the report, each with its name and the permission that it needs in S3, GCS, Azure and OSS.
#[rustfmt::skip]
pub(super) const CALLS: &[(Call, &str, [&str; 4])] = &[
    (Call::List, "list", ["ListBucket", "objects.list", "read", "ListObjects"]),
    (Call::Write, "write", ["PutObject", "objects.create", "write", "PutObject"]),
    (Call::Read, "read", ["GetObject", "objects.get", "read", "GetObject"]),
    (Call::Replace, "replace", ["PutObject", "objects.delete", "write", "PutObject"]),
    (Call::Delete, "delete", ["DeleteObject", "objects.delete", "delete", "DeleteObject"]),
    (Call::UploadParts, "upload-parts", ["PutObject", "multipartUploads.create", "write", "PutObject"]),
    (Call::ResumeUpload, "resume-upload", ["ListMultipartUploadParts", "multipartUploads.listParts", "read", "ListParts"]),
    (Call::AbortUpload, "abort-upload", ["AbortMultipartUpload", "multipartUploads.abort", "delete", "AbortMultipartUpload"]),
    (Call::FindUploads, "find-uploads", ["ListBucketMultipartUploads", "multipartUploads.list", "read", "ListMultipartUploads"]),
    (Call::Checksums, "checksums", ["PutObject", "objects.create", "write", "PutObject"]),
    (Call::CopyInStore, "copy-in-store", ["PutObject", "objects.create", "write", "PutObject"]),
    (Call::Metadata, "metadata", ["GetObject", "objects.get", "read", "GetObject"]),
    (Call::WriteTags, "write-tags", ["PutObjectTagging", "objects.create", "tags/write", "PutObjectTagging"]),
    (Call::ReadTags, "read-tags", ["GetObjectTagging", "objects.get", "tags/read", "GetObjectTagging"]),
];

impl Call {
    /// What Fluvial does if this call is not allowed; `None` if copies cannot work without it.
    pub(super) const fn fallback(self) -> Option<&'static str> {
        match self {
            Self::FindUploads => Some("uploads are known only from the journal"),
            Self::Checksums => Some("copies are verified by reading them back"),
            Self::CopyInStore => Some("renamed files pass through the agent"),
            Self::Metadata => Some("content types and user metadata are not kept"),
            Self::WriteTags | Self::ReadTags => Some("tags are not copied"),
            _ => None,
        }
    }
}

/// Picks from a row of [`CALLS`] the permission for the cloud with this URI `scheme`, and returns its full name.
/// Returns `None` if the scheme is not that of an object store.
pub(super) fn permission(scheme: &str, [s3, gcs, azure, oss]: [&str; 4]) -> Option<String> {
    Some(match backends::store(scheme)?.permissions {
        Permissions::S3 => format!("s3:{s3}"),
        Permissions::LikeS3 => format!("the equivalent of s3:{s3}"),
        Permissions::Google => format!("storage.{gcs}"),
        Permissions::Azure => format!("{BLOBS}/{azure}"),
        Permissions::Alibaba => format!("oss:{oss}"),
    })
}
