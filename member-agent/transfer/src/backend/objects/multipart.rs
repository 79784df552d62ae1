//! Multipart uploads in the XML APIs of GCS and OSS, which both follow S3's.

use async_trait::async_trait;
use http::Method;
use quick_xml::escape::partial_escape;

use super::checksum::Payload;
use super::client::{Client, Request};
use crate::TransferError;
use crate::backend::attributes::Attributes;
use crate::backend::exchange::{Reply, element};
use crate::backend::http::COMPLETE_LIMIT;
use crate::backend::uploads::{UNRECORDED_UPLOAD, Uploads, abort_unrecorded, is_placeholder};

/// Of the two stores, only GCS takes a customer's key.
const KEY_HEADERS: &str = "x-goog-";

pub(super) async fn begin(client: &Client, key: &str, attributes: &Attributes) -> Result<String, TransferError> {
    let request = client.request("write", Method::POST, key).flag("uploads").encrypted(KEY_HEADERS, client);
    let (reply, was_repeated) = request.create(attributes).await?;
    let upload = element(&reply.text(), "UploadId").filter(|id| !id.is_empty()).map(str::to_owned);
    let upload = upload.ok_or_else(|| client.server_error("write", key, 200, "with no upload id"))?;
    if was_repeated {
        abort_unrecorded(client, key, UNRECORDED_UPLOAD, Some(&upload)).await?;
    }
    Ok(upload)
}

pub(super) async fn exists(client: &Client, key: &str, upload: &str) -> Result<bool, TransferError> {
    match client.list_parts(key, upload).await {
        // Without the right to ask, the next part will tell.
        Ok(_) | Err(TransferError::Denied { .. } | TransferError::Server { status: 501, .. }) => Ok(true),
        Err(TransferError::NotFound { .. } | TransferError::Server { status: 400, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The request for a part, counted from 0.
pub(super) fn part<'a>(client: &'a Client, key: &'a str, upload: &str, number: u32) -> Request<'a> {
    client.request("write", Method::PUT, key).query("partNumber", &(number + 1).to_string()).query("uploadId", upload)
}

pub(super) async fn put_part(
    client: &Client,
    key: &str,
    upload: &str,
    number: u32,
    payload: &Payload,
) -> Result<String, TransferError> {
    Ok(part(client, key, upload, number).encrypted(KEY_HEADERS, client).payload(payload).send().await?.etag())
}

pub(super) async fn complete(
    client: &Client,
    key: &str,
    upload: &str,
    etags: Vec<&str>,
) -> Result<Reply, TransferError> {
    let mut body = "<CompleteMultipartUpload>".to_owned();
    for (number, etag) in (1u32..).zip(etags) {
        body += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", partial_escape(etag));
    }
    let request = client.request("complete", Method::POST, key).query("uploadId", upload);
    let request = request.encrypted(KEY_HEADERS, client).header("content-type", "application/xml");
    let reply = request.body(body + "</CompleteMultipartUpload>").waiting(COMPLETE_LIMIT).send().await?;
    // The status may be sent before the work is done.
    if let Some(code) = element(&reply.text(), "Code") {
        return Err(client.server_error("complete", key, 500, code));
    }
    Ok(reply)
}

pub(super) async fn abort(client: &Client, key: &str, upload: &str) -> Result<(), TransferError> {
    if is_placeholder(upload) {
        return abort_unrecorded(client, key, upload, None).await;
    }
    match client.abort_upload(key, upload).await {
        // A journal of an earlier release has ids that the store never issued.
        Err(TransferError::NotFound { .. } | TransferError::Server { status: 400, .. }) => Ok(()),
        done => done,
    }
}

#[async_trait]
impl Uploads for Client {
    async fn list_uploads(&self, key: &str) -> Result<String, TransferError> {
        let request = self.request("list uploads", Method::GET, "").flag("uploads").query("prefix", key);
        Ok(request.send().await?.text().into_owned())
    }

    async fn list_parts(&self, key: &str, upload: &str) -> Result<String, TransferError> {
        let request = self.request("list parts", Method::GET, key).query("uploadId", upload);
        Ok(request.send().await?.text().into_owned())
    }

    async fn abort_upload(&self, key: &str, upload: &str) -> Result<(), TransferError> {
        self.request("give up", Method::DELETE, key).query("uploadId", upload).send().await.map(drop)
    }
}
