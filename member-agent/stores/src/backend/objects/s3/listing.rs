//! The listings of S3 and OSS. Compatible stores use any namespace, and some only version 1 of ListObjects.

use std::sync::atomic::Ordering;

use http::Method;
use percent_encoding::percent_decode_str;
use quick_xml::events::Event;

use super::response::{RESTORED, STANDARD, TIERING};
use crate::backend::key_ranges::KeyRange;
use crate::backend::objects::client::{Client, Request};
use crate::backend::objects::dialects::S3;
use crate::backend::objects::types::{
    Object, Page, has_retrieval_fee, is_archive, nanoseconds, parse_seconds, unquoted,
};
use crate::error::TransferError;
use crate::xml::{decode, element};

/// A separator for page tokens that no key in XML can contain. It prefixes a token of ListObjects version 1, and
/// separates the key from the version id in a token for old versions.
const MARKER: char = '\0';
const OPTIONAL_ATTRIBUTES: &str = "x-amz-optional-object-attributes";

/// Whether the store is AWS itself, whose listings can include the restore state of objects. That saves a HEAD request
/// for each archived object.
pub(in crate::backend::objects) fn shows_restores(client: &Client) -> bool {
    let host = client.route.account.endpoint.trim_end_matches('/');
    client.dialect.s3_api().hides_restores && host.trim_end_matches(".cn").ends_with(".amazonaws.com")
}

#[derive(Default)]
struct Listing {
    /// The listed objects. A common prefix appears as a directory.
    objects: Vec<Object>,
    is_truncated: Option<bool>,
    token: String,
    marker: String,
    version_marker: String,
}

/// Parses a listing, or returns `None` if the document is incomplete. From a listing of versions it takes only the old
/// versions. It does not use serde, because scans spend most of their time here and keys must keep their white space.
fn parse(xml: &str, root_element: &str) -> Option<Listing> {
    let xml = xml.trim_start_matches('\u{feff}');
    let mut reader = quick_xml::Reader::from_str(xml);
    let mut listing = Listing::default();
    let mut object = Object::default();
    let mut is_current_version = false;
    let mut is_restored = false;
    let mut is_encoded = false;
    loop {
        // Advance to the next start tag, and finish the current object on the way if its element ends.
        let start = match reader.read_event().ok()? {
            Event::Start(start) => start,
            Event::End(end) if end.local_name().into_inner() == root_element => break,
            Event::Empty(empty) if empty.local_name().into_inner() == root_element => break,
            // Each field is read below together with its end tag, so any other end tag closes an object's element.
            Event::End(_) if object.key.is_empty() => return None,
            Event::End(_) => {
                if is_restored {
                    object.archive = None;
                }
                let finished_object = std::mem::take(&mut object);
                if !is_current_version {
                    listing.objects.push(finished_object);
                }
                continue;
            }
            Event::Eof => return None,
            _ => continue,
        };

        // The elements that contain fields are entered. Any other element is a field, and is read as a whole.
        let name = start.local_name().into_inner();
        if name == root_element || matches!(name, "Contents" | "CommonPrefixes" | "Version") {
            object.is_directory = name == "CommonPrefixes";
            is_current_version = false;
            is_restored = false;
            continue;
        }
        let span = reader.read_to_end(start.name()).ok()?;
        let raw_text = xml.get(span.start as usize..span.end as usize)?;
        if name == "UserMetadata" {
            describe(&mut object, raw_text);
            continue;
        }

        // Decode the field's text, and store it in the current object or in the listing.
        let text = decode(raw_text)?;
        if name == "StorageClass" && !text.eq_ignore_ascii_case(STANDARD) {
            object.listed_class = Some(text.to_string());
        }
        match name {
            "Key" => object.key = text.into_owned(),
            "Prefix" if object.is_directory => object.key = text.into_owned(),
            "ETag" => object.version = unquoted(&text),
            "Size" => object.size = text.trim().parse().ok()?,
            "LastModified" => object.modified_ns = nanoseconds(&text),
            "StorageClass" if is_archive(&text) || text == TIERING => object.archive = Some(text.into_owned()),
            "StorageClass" => object.has_retrieval_fee = has_retrieval_fee(&text),
            "RestoreStatus" => {
                is_restored = element(raw_text, "IsRestoreInProgress").is_some_and(|running| running == "false")
            }
            "RestoreInfo" => is_restored = text.contains(RESTORED),
            "VersionId" => object.version_id = text.into_owned(),
            // Only a listing of versions has this field.
            "IsLatest" => is_current_version = text == "true",
            "IsTruncated" => listing.is_truncated = Some(!matches!(text.trim(), "false" | "0")),
            "NextContinuationToken" => listing.token = text.into_owned(),
            "NextMarker" | "NextKeyMarker" => listing.marker = text.into_owned(),
            "NextVersionIdMarker" => listing.version_marker = text.into_owned(),
            "EncodingType" => is_encoded = text == "url",
            _ => {}
        }
    }
    // Keys are decoded last, because `EncodingType` may come after them in the document.
    for Object { key, .. } in listing.objects.iter_mut().filter(|object| is_encoded && object.key.contains(['+', '%']))
    {
        // AWS and MinIO write a space as `+`.
        if let Ok(decoded) = percent_decode_str(&key.replace('+', " ")).decode_utf8() {
            *key = decoded.into_owned();
        }
    }
    Some(listing)
}

/// Reads Fluvial's metadata from the `UserMetadata` element of a MinIO listing. An object that is encrypted with a
/// customer's key is skipped, because only a request shows whether the key is right.
fn describe(object: &mut Object, elements: &str) {
    let lowercase = elements.to_ascii_lowercase();
    if lowercase.contains("<x-amz-server-side-encryption-customer") {
        return;
    }
    object.describe(&S3, |name| {
        let tag = format!("<x-amz-meta-{name}>");
        let value = &elements[lowercase.find(&tag)? + tag.len()..];
        Some(value[..value.find('<')?].to_owned())
    });
    // An object without a valid `mtime` gets its upload time. That is rounded down to seconds, so that it equals the
    // time from a HEAD, which has no milliseconds.
    object.mtime = object.mtime.take().filter(|text| parse_seconds(text).is_some());
    object.mtime.get_or_insert_with(|| object.modified_ns.div_euclid(1_000_000_000).to_string());
}

async fn fetch(request: &Request<'_>, root: &str) -> Result<Listing, TransferError> {
    let reply = request.send().await?;
    let listing = str::from_utf8(&reply.body).ok().and_then(|xml| parse(xml, root));
    listing.ok_or_else(|| request.malformed("a list that cannot be parsed"))
}

/// Lists one page of keys, or of one directory level if there is a `delimiter`. A page may be empty although more
/// follow.
pub(in crate::backend::objects) async fn page(
    client: &Client,
    KeyRange { prefix, after, token }: &KeyRange,
    delimiter: &str,
    max_keys: usize,
) -> Result<Page, TransferError> {
    let api = client.dialect.s3_api();
    let marker = if token.is_empty() { Some(after.as_str()) } else { token.strip_prefix(MARKER) };
    // The request is repeated if its answer shows that the store lacks a feature. The client remembers that for later
    // pages.
    loop {
        // Build the request: version 1 of ListObjects takes a marker, and version 2 a continuation token.
        let marker = if client.lists_by_markers.load(Ordering::Relaxed) { marker } else { None };
        let request = client.request("list", Method::GET, "");
        let request = match marker {
            // No encoding is requested here, because OBS would then ignore the marker.
            Some(marker) => request.query("marker", marker),
            None => request
                .query("continuation-token", token)
                .query("encoding-type", if api.encodes_listings { "url" } else { "" })
                .flag("list-type=2")
                .query("start-after", if token.is_empty() { after } else { "" }),
        };
        let request =
            request.query("delimiter", delimiter).query("max-keys", &max_keys.to_string()).query("prefix", prefix);
        // A policy's condition on `s3:prefix` may match an empty prefix, but not a missing one.
        let request = if prefix.is_empty() && api.encodes_listings { request.flag("prefix=") } else { request };
        let request =
            if shows_restores(client) { request.header(OPTIONAL_ATTRIBUTES, "RestoreStatus") } else { request };
        let asks_metadata = client.lists_metadata.load(Ordering::Relaxed);
        let request = if asks_metadata { request.flag("metadata=true") } else { request };
        let listing = match fetch(&request, "ListBucketResult").await {
            // Some stores refuse the unknown query `metadata=true` instead of ignoring it, so repeat without it.
            Err(TransferError::Server { status: 200 | 400 | 405 | 501, .. }) if asks_metadata => {
                client.lists_metadata.store(false, Ordering::Relaxed);
                continue;
            }
            listing => listing?,
        };
        let no_token_error = || request.malformed("a truncated list and no token");

        // Work out the token of the next page, which is empty after the last one.
        let next_token = match listing.is_truncated {
            Some(false) => String::new(),
            // S3 names the next marker only in listings with a delimiter. Otherwise the last key is the marker.
            Some(true) if marker.is_some() => {
                let last_key = || listing.objects.iter().map(|object| &object.key).max();
                let next_marker = Some(&listing.marker).filter(|marker| !marker.is_empty()).or_else(last_key);
                format!("{MARKER}{}", next_marker.ok_or_else(no_token_error)?)
            }
            // The store may know only the first version of the listing API, which pages by markers.
            Some(true) if listing.token.is_empty() => {
                if !token.is_empty() || !api.may_list_by_markers {
                    return Err(no_token_error());
                }
                client.lists_by_markers.store(true, Ordering::Relaxed);
                continue;
            }
            _ => listing.token,
        };
        // A store that ignores the token would otherwise be listed for ever.
        if !next_token.is_empty() && next_token == *token {
            return Err(request.malformed("the same page again"));
        }
        return Ok(Page { objects: listing.objects, next: next_token });
    }
}

/// Lists one page of the noncurrent versions below the prefix. The token holds the key marker and the version marker.
pub(in crate::backend::objects) async fn old_versions(client: &Client, token: &str) -> Result<Page, TransferError> {
    let (key, version) = token.split_once(MARKER).unwrap_or_default();
    let request = client.request("list versions", Method::GET, "").flag("versions&max-keys=1000");
    let request = request.query("key-marker", key).query("prefix", &client.prefix).query("version-id-marker", version);
    let Listing { objects, is_truncated, marker, version_marker, .. } = fetch(&request, "ListVersionsResult").await?;
    let next = if is_truncated == Some(true) { format!("{marker}{MARKER}{version_marker}") } else { String::new() };
    Ok(Page { objects, next })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_shows_restores_and_classes_with_a_fee() {
        let status = |is_running| {
            format!("<RestoreStatus><IsRestoreInProgress>{is_running}</IsRestoreInProgress></RestoreStatus>")
        };
        for (class, more, is_archived, has_fee) in [
            ("STANDARD", String::new(), false, false),
            ("GLACIER_IR", String::new(), false, true),
            ("GLACIER", String::new(), true, false),
            ("GLACIER", status(true), true, false),
            ("GLACIER", status(false), false, false),
        ] {
            let xml = format!("<L><Contents><Key>k</Key><StorageClass>{class}</StorageClass>{more}</Contents></L>");
            let object = &parse(&xml, "L").unwrap().objects[0];
            assert_eq!((object.archive.is_some(), object.has_retrieval_fee), (is_archived, has_fee), "{xml}");
        }
    }

    #[test]
    fn minios_listing_describes_an_object_as_a_head_request_would() {
        let listed = |metadata: &str| {
            let xml = format!(
                "<L><Contents><Key>k</Key><LastModified>1970-01-01T00:00:07.250Z</LastModified>{metadata}</Contents></L>"
            );
            let object = parse(&xml, "L").unwrap().objects.remove(0);
            object.is_described.then(|| (object.file().mtime_ns, object.file().mode, object.is_file()))
        };
        let with = |name: &str, value: &str| listed(&format!("<UserMetadata><{name}>{value}</{name}></UserMetadata>"));
        assert_eq!(listed(""), None);
        assert_eq!(with("X-Amz-Meta-A&B", "&lt;x-amz-meta-mtime&gt;1"), Some((7_000_000_000, 0o644, true)));
        assert_eq!(with("X-Amz-Meta-Mtime", "2.5"), Some((2_500_000_000, 0o644, true)));
        assert_eq!(with("X-Amz-Meta-Mtime", "yesterday"), Some((7_000_000_000, 0o644, true)));
        assert_eq!(with("X-Amz-Meta-Fluvial-Mode", "755"), Some((7_000_000_000, 0o755, true)));
        assert_eq!(with("X-Amz-Meta-Fluvial-Kind", "symlink"), Some((7_000_000_000, 0o644, false)));
        assert_eq!(with("X-Amz-Server-Side-Encryption-Customer-Algorithm", "AES256"), None);
    }

    #[test]
    fn keys_stay_exact_and_no_part_of_a_document_is_a_listing() {
        let xml = "<L><Prefix>p</Prefix><Contents><Key> a+%2B&amp; </Key><Owner><ID>1</ID></Owner></Contents>\
            <CommonPrefixes><Prefix><![CDATA[b&/]]></Prefix></CommonPrefixes><EncodingType>url</EncodingType></L>";
        let keys: Vec<_> =
            parse(xml, "L").unwrap().objects.into_iter().map(|object| (object.key, object.is_directory)).collect();
        assert_eq!(keys, [(" a +& ".to_owned(), false), ("b&/".to_owned(), true)]);
        assert!((0..xml.len()).all(|end| parse(&xml[..end], "L").is_none()) && parse(xml, "Other").is_none());
    }
}
