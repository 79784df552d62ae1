//! Finds multipart uploads whose id never reached the journal, in the XML API that S3, GCS and OSS share.
//!
//! A store makes the id, so a kill or a lost response can leave an upload that nobody knows. The journal therefore holds
//! a placeholder until the id is known, and aborting the placeholder searches the uploads of that one key.

use async_trait::async_trait;
use serde::Deserialize;

use super::types::if_present;
use crate::TransferError;

/// Stands for an upload that may have been begun. It has no parts, unlike one that another writer is working on.
pub const UNRECORDED_UPLOAD: &str = "unrecorded";
/// Stands for the upload that a copy inside the store may have begun, and filled with parts.
pub const UNRECORDED_COPY: &str = "unrecorded-copy";
/// No store needs an upload to copy an object of up to this size (OSS, CopyObject).
pub const MAX_COPY_WITHOUT_PARTS: u64 = 1 << 30;

pub(super) fn is_placeholder(upload: &str) -> bool {
    [UNRECORDED_UPLOAD, UNRECORDED_COPY].contains(&upload)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Listing {
    upload: Vec<Upload>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Upload {
    key: String,
    upload_id: String,
}

/// The requests about a bucket's unfinished uploads.
#[async_trait]
pub(super) trait Uploads: Sync {
    /// The first page of `ListMultipartUploads` with `key` as the prefix. The key itself sorts first.
    async fn list_uploads(&self, key: &str) -> Result<String, TransferError>;

    /// The first page of `ListParts`.
    async fn list_parts(&self, key: &str, upload: &str) -> Result<String, TransferError>;

    async fn abort_upload(&self, key: &str, upload: &str) -> Result<(), TransferError>;
}

/// Aborts the uploads of `key` that a placeholder stands for, except the one to `keep`. A store or a policy that does not
/// allow the search fails no copy.
pub(super) async fn abort_unrecorded(
    store: &dyn Uploads,
    key: &str,
    placeholder: &str,
    keep: Option<&str>,
) -> Result<(), TransferError> {
    let search = async {
        let listing: Listing = quick_xml::de::from_str(&store.list_uploads(key).await?).unwrap_or_default();
        let ids = listing.upload.iter().filter(|upload| upload.key == key).map(|upload| upload.upload_id.as_str());
        for id in ids.filter(|id| !id.is_empty() && Some(*id) != keep).collect::<Vec<_>>() {
            if placeholder == UNRECORDED_COPY
                || if_present(store.list_parts(key, id).await)?.is_some_and(|parts| !parts.contains("<Part>"))
            {
                if_present(store.abort_upload(key, id).await)?;
            }
        }
        Ok::<_, TransferError>(())
    };
    match search.await {
        Err(error) if !error.is_transient() && !matches!(error, TransferError::CredentialsRefused { .. }) => {
            tracing::warn!(key, error = &error as &dyn std::error::Error, "an unfinished upload may remain");
            Ok(())
        }
        done => done,
    }
}
