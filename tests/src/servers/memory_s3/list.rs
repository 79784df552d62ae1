//! One page of ListObjects or ListObjectsV2.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::bucket::Bucket;

const PAGE: usize = 1000;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// The contents of a `ListBucketResult`.
pub(super) fn page(bucket: &Bucket, query: &BTreeMap<String, String>) -> String {
    let given = |name: &str| query.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let prefix = given("prefix").unwrap_or_default();
    let is_encoded = given("encoding-type").is_some();
    let shown = |key: &str| match is_encoded {
        true => utf8_percent_encode(key, ENCODED).to_string(),
        false => key.replace('&', "&amp;").replace('<', "&lt;"),
    };
    let delimiter = given("delimiter");
    let common_prefix = |key: &str| {
        let (delimiter, rest) = delimiter.zip(key.strip_prefix(prefix))?;
        Some(format!("{prefix}{}{delimiter}", rest.split_once(delimiter)?.0))
    };
    // The first possible key after `key`. If `key` lies under a common prefix, all keys with that prefix are skipped,
    // so that the prefix is not listed twice.
    let after = |key: &str| common_prefix(key).map_or(format!("{key}\0"), |common| format!("{common}{}", char::MAX));
    let token = given("continuation-token").and_then(|token| String::from_utf8(hex::decode(token).ok()?).ok());
    let first = token.as_deref().or(given("start-after")).or(given("marker")).map(after).unwrap_or_default();
    let most = given("max-keys").and_then(|most| most.parse().ok()).unwrap_or(PAGE).min(PAGE);

    let mut objects = bucket.starting_at(prefix.max(&first));
    let mut xml = String::new();
    let mut prefixes = String::new();
    let mut last = String::new();
    let mut count = 0;
    // Generated objects all have the same XML fields apart from the key, so the text is reused.
    let mut described = None;
    let mut description = String::new();
    let is_truncated = loop {
        let Some((key, object)) = objects.next().filter(|(key, _)| key.starts_with(prefix)) else { break false };
        if count == most {
            break true;
        }
        count += 1;
        if let Some(common) = common_prefix(&key) {
            prefixes.extend(["<CommonPrefixes><Prefix>", &shown(&common), "</Prefix></CommonPrefixes>"]);
            objects = bucket.starting_at(&after(&common));
            last = common;
            continue;
        }
        if !described.replace(object).is_some_and(|before| std::ptr::eq(before, object)) {
            description = format!(
                "<LastModified>{:.3}</LastModified><ETag>&quot;{}&quot;</ETag><Size>{}</Size>\
                 <StorageClass>{}</StorageClass>",
                object.modified,
                object.etag,
                object.size(),
                object.class()
            );
        }
        xml.extend(["<Contents><Key>", &shown(&key), "</Key>", &description, "</Contents>"]);
        last = key;
    };
    let next = match (is_truncated, given("list-type")) {
        (false, _) => String::new(),
        (true, Some(_)) => format!("<NextContinuationToken>{}</NextContinuationToken>", hex::encode(last)),
        (true, None) => format!("<NextMarker>{}</NextMarker>", shown(&last)),
    };
    let encoding = if is_encoded { "<EncodingType>url</EncodingType>" } else { "" };
    format!(
        "<Prefix>{}</Prefix><KeyCount>{count}</KeyCount><MaxKeys>{most}</MaxKeys>{encoding}\
         <IsTruncated>{is_truncated}</IsTruncated>{next}{xml}{prefixes}",
        shown(prefix)
    )
}
