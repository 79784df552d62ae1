//! The parts of requests and responses that the transport writes and reads itself.

use bytes::Bytes;
use http::Response;
use http::header::{CONTENT_LENGTH, HeaderName};
use http::request::Parts;
use opendal::{Buffer, Error, ErrorKind, HttpBody, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::backend::attributes::Attributes;

/// The value is not quoted: it may hold a token.
fn invalid(what: &str) -> Error {
    Error::new(ErrorKind::Unexpected, format!("the request has an invalid {what}"))
}

pub(super) fn set_header(request: &mut Parts, name: &str, value: &str) -> Result<()> {
    let header: HeaderName = name.parse().map_err(|_| invalid(name))?;
    request.headers.insert(header, value.parse().map_err(|_| invalid(name))?);
    Ok(())
}

pub(super) fn has_query(request: &Parts, pair: &str) -> bool {
    request.uri.query().is_some_and(|query| query.split('&').any(|given| given == pair))
}

pub(super) fn add_query(request: &mut Parts, pair: &str) -> Result<()> {
    let separator = if request.uri.query().is_some() { '&' } else { '?' };
    request.uri = format!("{}{separator}{pair}", request.uri).parse().map_err(|_| invalid("URL"))?;
    Ok(())
}

/// Reads the body of a response and puts it back.
pub(super) async fn peek(response: &mut Response<HttpBody>) -> Result<Bytes> {
    let body = response.body_mut().to_buffer().await?.to_bytes();
    *response.body_mut() = HttpBody::new(futures::stream::iter([Ok(Buffer::from(body.clone()))]), None);
    Ok(body)
}

/// The field of a GCS object resource for a content header: `contentType` for `content-type`.
fn gcs_field(header: &str) -> String {
    let Some((first, second)) = header.split_once('-') else { return header.to_owned() };
    format!("{first}{}{}", second[..1].to_ascii_uppercase(), &second[1..])
}

pub(super) fn gcs_resource(attributes: &Attributes) -> String {
    let mut resource = json!({ "metadata": attributes.metadata });
    for (name, value) in attributes.content_headers() {
        resource[gcs_field(name)] = value.into();
    }
    resource.to_string()
}

/// OpenDAL parses the same resource, and reports one that is malformed.
pub(super) fn gcs_attributes(resource: &[u8]) -> Attributes {
    let resource: Value = serde_json::from_slice(resource).unwrap_or_default();
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let metadata = resource["metadata"].as_object().into_iter().flatten();
    let metadata = metadata.filter_map(|(name, value)| Some((name.clone(), text(value)?)));
    Attributes::collect(|name| text(&resource[gcs_field(name)]), metadata)
}

/// Turns a GCS upload of bare `data` into one that also holds the object's resource, and returns the new body.
pub(super) fn gcs_upload(request: &mut Parts, data: Buffer, attributes: &Attributes) -> Result<Buffer> {
    let uri = request.uri.to_string().replacen("uploadType=media", "uploadType=multipart", 1);
    request.uri = uri.parse().map_err(|_| invalid("URL"))?;
    let boundary = format!("{:032x}", rand::random::<u128>());
    let before = format!(
        "--{boundary}\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n{}\r\n--{boundary}\r\nContent-Type: {}\r\n\r\n",
        gcs_resource(attributes),
        attributes.content_type.as_deref().unwrap_or("application/octet-stream"),
    );
    let after = Bytes::from(format!("\r\n--{boundary}--\r\n"));
    let body: Buffer = std::iter::once(Bytes::from(before)).chain(data).chain([after]).collect();
    set_header(request, "content-type", &format!("multipart/related; boundary={boundary}"))?;
    request.headers.insert(CONTENT_LENGTH, body.len().into());
    Ok(body)
}

/// A page of a listing of Azure (`blobs`) or OSS (`contents`).
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    blobs: Blobs,
    contents: Vec<OssObject>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blobs {
    blob: Vec<Blob>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: BlobProperties,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BlobProperties {
    access_tier: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct OssObject {
    key: String,
    storage_class: String,
    restore_info: String,
}

/// The objects of a page that must be restored before they can be read. OpenDAL reports a page that is malformed.
pub(super) fn archived_keys(page: &[u8]) -> Vec<String> {
    let page = std::str::from_utf8(page).ok().filter(|page| page.contains("Archive<"));
    let page: Page = page.and_then(|page| quick_xml::de::from_str(page).ok()).unwrap_or_default();
    let blobs = page.blobs.blob.into_iter().filter(|blob| blob.properties.access_tier == "Archive");
    let objects = page.contents.into_iter().filter(|object| {
        object.storage_class.ends_with("Archive") && !object.restore_info.contains("ongoing-request=\"false\"")
    });
    blobs.map(|blob| blob.name).chain(objects.map(|object| object.key)).collect()
}
