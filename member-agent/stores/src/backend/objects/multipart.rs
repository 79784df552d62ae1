//! The multipart uploads of S3, which OSS and the XML API of GCS follow.

use http::Method;
use quick_xml::escape::partial_escape;
use serde::Deserialize;

use super::checksum::{CRC_HEADER, Payload, Receipt, combined, parse_crc, show_crc};
use super::client::{Client, Request};
use super::types::Created;
use crate::backend::attributes::Attributes;
use crate::backend::transport::exchange::Reply;
use crate::backend::transport::http::COMPLETE_LIMIT;
use crate::backend::types::if_present;
use crate::backend::uploads::{UNRECORDED_COPY, UNRECORDED_UPLOAD};
use crate::error::TransferError;
use crate::xml::element;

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

/// Starts a multipart upload and returns its id. If a retry may have started a second upload, the key's other uploads
/// that have no parts are aborted.
pub(super) async fn begin(
    client: &Client,
    key: &str,
    attributes: &Attributes,
    with_crc: bool,
) -> Result<String, TransferError> {
    let mut request = client.request("write", Method::POST, key).flag("uploads");
    if with_crc {
        request = request
            .crc_header("x-amz-checksum-algorithm", "CRC64NVME")
            .crc_header("x-amz-checksum-type", "FULL_OBJECT");
    }
    let creation = request.create(attributes).await?;
    let upload_id = element(&creation.reply.text(), "UploadId").map(String::from).filter(|id| !id.is_empty());
    let upload_id = upload_id.ok_or_else(|| client.server_error("write", key, 200, "with no upload id"))?;
    if creation.may_be_repeated {
        abort_unrecorded(client, key, UNRECORDED_UPLOAD, Some(&upload_id)).await?;
    }
    Ok(upload_id)
}

/// The first page of an upload's parts.
async fn list_parts(client: &Client, key: &str, upload: &str) -> Result<Reply, TransferError> {
    let request = client.request("list parts", Method::GET, key).query("uploadId", upload);
    if client.dialect.uploads.lists_with_key { request.encrypted().send().await } else { request.send().await }
}

/// Whether an error says that the store does not know an upload's id. Status 400 can mean that too, because old
/// journals for GCS and OSS have ids that the store never issued.
fn is_unknown(client: &Client, error: &TransferError) -> bool {
    matches!(error, TransferError::NotFound { .. })
        || (client.dialect.uploads.has_unsure_listing && matches!(error, TransferError::Server { status: 400, .. }))
}

/// Whether the store still has a multipart upload, judging by a listing of its parts.
pub(super) async fn exists(client: &Client, key: &str, upload: &str) -> Result<bool, TransferError> {
    match list_parts(client, key, upload).await {
        Err(error) if is_unknown(client, &error) => Ok(false),
        // If parts may not be listed, assume that the upload exists; sending the next part will show whether it does.
        // On S3, `storage check` names the missing permission instead.
        Err(TransferError::Denied { .. } | TransferError::Server { status: 501, .. })
            if client.dialect.uploads.has_unsure_listing =>
        {
            Ok(true)
        }
        listed => listed.map(|_| true),
    }
}

/// Builds the request that uploads a part. `number` counts from 0, whereas the store counts from 1.
pub(super) fn part<'a>(client: &'a Client, key: &'a str, upload: &str, number: u64) -> Request<'a> {
    let request = client.request("write", Method::PUT, key).encrypted();
    request.query("partNumber", &(number + 1).to_string()).query("uploadId", upload)
}

pub(super) async fn put_part(
    client: &Client,
    key: &str,
    upload: &str,
    number: u32,
    payload: &Payload,
) -> Result<Created, TransferError> {
    let reply = part(client, key, upload, number.into()).payload(payload).send().await?;
    Ok(Created { version: reply.etag(), crc: reply.header(CRC_HEADER).and_then(parse_crc) })
}

/// Asks the store to join the parts into the object. On S3, the CRCs of the parts and of the whole object are sent too,
/// if every part has one.
pub(super) async fn complete(
    client: &Client,
    key: &str,
    upload: &str,
    parts: &[Receipt],
) -> Result<Reply, TransferError> {
    let mut request = client.request("complete", Method::POST, key).query("uploadId", upload).encrypted();
    let object_crc = if client.dialect.negotiates_crc { combined(client.dialect.crc, parts) } else { None };
    if let Some(object_crc) = object_crc {
        request = request.header(CRC_HEADER, show_crc(object_crc)).header("x-amz-checksum-type", "FULL_OBJECT");
    }
    let namespace = client.dialect.uploads.namespace;
    let mut body = format!("<CompleteMultipartUpload{namespace}>");
    for (number, part) in (1u32..).zip(parts) {
        let crc = object_crc
            .and(part.sum)
            .map(|(crc, _)| format!("<ChecksumCRC64NVME>{}</ChecksumCRC64NVME>", show_crc(crc)));
        let etag = partial_escape(part.name.as_str());
        let crc = crc.unwrap_or_default();
        body += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag>{crc}</Part>");
    }
    let request = request.header("content-type", "application/xml").body(body + "</CompleteMultipartUpload>");
    request.working(COMPLETE_LIMIT).send().await
}

/// Aborts the upload with this id. If the real id was never recorded, `upload` is a placeholder, and the key's uploads
/// are searched for instead.
pub(super) async fn abort(client: &Client, key: &str, upload: &str) -> Result<(), TransferError> {
    match upload {
        UNRECORDED_UPLOAD | UNRECORDED_COPY => abort_unrecorded(client, key, upload, None).await,
        _ => abort_upload(client, key, upload).await,
    }
}

async fn abort_upload(client: &Client, key: &str, upload: &str) -> Result<(), TransferError> {
    // Without an id, the request would delete the object.
    if upload.is_empty() {
        return Ok(());
    }
    match client.request("abort", Method::DELETE, key).query("uploadId", upload).send().await {
        Err(error) if is_unknown(client, &error) => Ok(()),
        done => done.map(drop),
    }
}

/// Searches for uploads of `key` whose ids were not recorded, and aborts them, except for `keep`. If the search is not
/// allowed, it only logs a warning.
///
/// For the placeholder `UNRECORDED_COPY`, all uploads are aborted. Otherwise only those without parts are.
async fn abort_unrecorded(
    client: &Client,
    key: &str,
    placeholder: &str,
    keep: Option<&str>,
) -> Result<(), TransferError> {
    let search = async {
        let request = client.request("list uploads", Method::GET, "").flag("uploads").query("prefix", key);
        // The key itself sorts first, so one page is enough.
        let listing: Listing = quick_xml::de::from_str(&request.send().await?.text()).unwrap_or_default();
        let ids = listing.upload.iter().filter(|upload| upload.key == key).map(|upload| upload.upload_id.as_str());
        for id in ids.filter(|id| !id.is_empty() && Some(*id) != keep).collect::<Vec<_>>() {
            let should_abort = placeholder == UNRECORDED_COPY
                || if_present(list_parts(client, key, id).await)?
                    .is_some_and(|parts| element(&parts.text(), "Part").is_none());
            if should_abort {
                abort_upload(client, key, id).await?;
            }
        }
        Ok::<_, TransferError>(())
    };
    match search.await {
        Err(error) if !error.is_transient() && !matches!(error, TransferError::CredentialsRefused { .. }) => {
            tracing::warn!(key, error = &error as &dyn std::error::Error, "an unfinished upload may remain");
            Ok(())
        }
        result => result,
    }
}
