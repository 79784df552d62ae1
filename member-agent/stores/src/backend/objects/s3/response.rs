//! What the responses of S3 and OSS say about an object.

use crate::backend::Attributes;
use crate::backend::objects::checksum::parse_crc;
use crate::backend::objects::client::Client;
use crate::backend::objects::dialects::S3;
use crate::backend::objects::types::{Created, Object, unquoted};
use crate::backend::transport::exchange::Reply;
use crate::xml::element;

pub(super) const STANDARD: &str = "STANDARD";
/// The storage class whose objects may or may not be archived.
pub(super) const TIERING: &str = "INTELLIGENT_TIERING";
/// The text in the restore header of an object whose restore has finished.
pub(super) const RESTORED: &str = "ongoing-request=\"false\"";

fn crc_of(client: &Client, reply: &Reply) -> Option<u64> {
    let api = client.dialect.s3_api();
    (api.parse_crc)(reply.header(api.crc_header)?)
}

/// An object's storage class, unless it is the standard one.
pub(in crate::backend::objects) fn class_of(reply: &Reply) -> Option<String> {
    reply.header(S3.class).filter(|class| *class != STANDARD).map(str::to_owned)
}

/// The object that a response's headers describe, with its CRC, its encryption and the state of its restore.
pub(super) fn object(client: &Client, key: &str, reply: &Reply) -> Object {
    let header = |name: &str| reply.header(&format!("{}{name}", client.dialect.vendor));
    let object = Object::from_headers(key, reply, client.dialect);
    let restore = header("restore");
    let archive = reply.header("x-amz-archive-status").map(str::to_owned).or(object.archive);
    let is_restored = restore.is_some_and(|state| state.contains(RESTORED));
    let storage_class = class_of(reply).filter(|_| client.options.keeps_classes);
    Object {
        attributes: Attributes { storage_class, ..object.attributes },
        crc: crc_of(client, reply),
        has_tags: header("tagging-count").is_some_and(|count| count != "0"),
        has_opaque_etag: header("server-side-encryption").is_some_and(|kind| kind.contains("kms"))
            || header("server-side-encryption-customer-algorithm").is_some(),
        archive: if is_restored { None } else { archive },
        is_restoring: restore.is_some() && !is_restored,
        ..object
    }
}

/// The version and CRC of a new object, which a response may have in its headers or in its XML body.
pub(super) fn created(client: &Client, reply: &Reply) -> Created {
    let text = reply.text();
    let crc = crc_of(client, reply).or_else(|| parse_crc(&element(&text, "ChecksumCRC64NVME")?));
    Created { version: unquoted(&element(&text, "ETag").unwrap_or_else(|| reply.etag().into())), crc }
}
