//! A fake Google Cloud Storage, following the JSON API reference and, for multipart uploads, the XML API reference.
//!
//! `fake-gcs-server` and `gcp-storage-emulator` support neither XML multipart uploads nor conditional reads.

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::Location;
use serde_json::{Value, json};

use super::recorded::{
    Answer, BUCKET, CONTENT_HEADERS, Contents, Metadata, MultipartDialect, Object, Request, is_wrong_md5, lock, serve,
};

/// The accepted bearer token.
pub const TOKEN: &str = "ya29.hidden-token";
const IN_PARTS: MultipartDialect = MultipartDialect {
    metadata: "x-goog-meta-",
    smallest: 5 << 20,
    wrong_md5: "BadDigest",
    error: xml_error,
    // The XML API's response to a completed upload has an ETag that differs from the one in the JSON API.
    completed: |object| {
        Answer::new("200 OK", "<CompleteMultipartUploadResult/>").with("etag", format!("\"{}\"", object.etag))
    },
};

/// A server with one bucket, until the process ends.
pub struct Gcs {
    pub port: u16,
    pub contents: Arc<Mutex<Contents>>,
    context: TransferContext,
}

impl Gcs {
    pub fn start() -> Self {
        Self::accepting(|token| token == TOKEN)
    }

    /// Starts a fake GCS server that accepts the bearer tokens for which `valid` returns true.
    pub fn accepting(valid: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        let contents = Arc::<Mutex<Contents>>::default();
        let port = serve((contents.clone(), valid), |(contents, valid), request| answer(contents, valid, request));
        Self { port, contents, context: TransferContext::default() }
    }

    pub fn location_at(&self, port: u16, prefix: &str) -> Location {
        let mut location = self.unsigned(port, prefix);
        location.secrets.insert("token".into(), TOKEN.into());
        location
    }

    pub fn unsigned(&self, port: u16, prefix: &str) -> Location {
        let mut location = Location::new(format!("gs://{BUCKET}/{prefix}"));
        location.context = self.context.clone();
        location.options.insert("endpoint".into(), format!("http://127.0.0.1:{port}"));
        location
    }
}

fn json_error(status: &str, reason: &str, message: &str) -> Answer {
    let code: u32 = status[..3].parse().unwrap();
    let error = json!({ "domain": "global", "reason": reason, "message": message });
    let body = json!({ "error": { "code": code, "message": message, "errors": [error] } });
    Answer::new(status, body.to_string()).with("content-type", "application/json")
}

fn xml_error(status: &str, code: &str) -> Answer {
    Answer::new(
        status,
        format!("<?xml version='1.0'?><Error><Code>{code}</Code><Message>{code} it is.</Message></Error>"),
    )
}

fn resource(key: &str, object: &Object) -> Value {
    let mut resource = json!({
        "kind": "storage#object",
        "name": key,
        "bucket": BUCKET,
        "size": object.data.len().to_string(),
        "generation": object.generation.to_string(),
        "metageneration": "1",
        "etag": format!("CJ{}=", object.generation),
        "crc32c": BASE64_STANDARD.encode(crc_fast::crc32_iscsi(&object.data).to_be_bytes()),
        "contentType": "application/octet-stream",
        "updated": "2023-11-14T22:13:20.123Z",
        "metadata": object.metadata.user,
    });
    for (header, field) in CONTENT_HEADERS {
        if let Some(value) = object.metadata.content.get(header) {
            resource[field] = value.as_str().into();
        }
    }
    resource
}

fn metadata_of(resource: &Value, request: &Request) -> Metadata {
    let user = resource["metadata"].as_object().into_iter().flatten();
    let user = user.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()));
    let content =
        CONTENT_HEADERS.iter().filter_map(|(name, field)| Some((*name, resource[field].as_str()?.to_owned())));
    Metadata { user: user.collect(), content: content.collect(), ..request.metadata("") }
}

fn rewrite(contents: &mut Contents, from: &str, to: &str, request: &Request) -> Answer {
    let Some(source) = contents.objects.get(from).cloned() else { return no_object(from) };
    if request.parameter("ifSourceGenerationMatch").is_some_and(|wanted| wanted != source.generation.to_string()) {
        return json_error("412 Precondition Failed", "conditionNotMet", "The source has another generation.");
    }
    if request.header("x-goog-copy-source-encryption-key-sha256") != source.metadata.key_sha256 {
        return wrong_key();
    }
    // A rewrite of a large object takes two calls, as a real GCS copy between locations can.
    if source.data.len() > 1 << 20 && request.parameter("rewriteToken") != Some("half/way") {
        return Answer::new("200 OK", json!({ "done": false, "rewriteToken": "half/way" }).to_string());
    }
    let metadata = serde_json::from_slice(&request.body).map_or(source.metadata, |new| metadata_of(&new, request));
    let new = resource(to, contents.put(to, source.data, metadata));
    Answer::new("200 OK", json!({ "done": true, "totalBytesRewritten": new["size"], "resource": new }).to_string())
}

fn answer(contents: &Mutex<Contents>, valid: &dyn Fn(&str) -> bool, request: &Request) -> Answer {
    let path = &request.raw_path;
    let json_api = path.starts_with("/storage/v1/") || path.starts_with("/upload/storage/v1/");
    if !request.header("authorization").strip_prefix("Bearer ").is_some_and(valid) {
        return if json_api {
            json_error("401 Unauthorized", "authError", "Invalid Credentials")
        } else {
            xml_error("401 Unauthorized", "AuthenticationRequired")
        };
    }
    let mut contents = lock(contents);
    if !json_api {
        return in_parts(&mut contents, request);
    }
    if let Some(name) = path.strip_prefix(&format!("/storage/v1/b/{BUCKET}/folders")) {
        return folder(&mut contents, &super::recorded::decoded(name.trim_start_matches('/')), request);
    }
    let (bucket, key) = path.split_once("/b/").unwrap().1.split_once("/o").unwrap();
    if bucket != BUCKET {
        return json_error("404 Not Found", "notFound", "The specified bucket does not exist.");
    }
    let key = super::recorded::decoded(key.trim_start_matches('/'));
    match request.method.as_str() {
        "POST" if path.starts_with("/upload/") => insert(&mut contents, request),
        "POST" if let Some((from, to)) = key.split_once(&format!("/rewriteTo/b/{BUCKET}/o/")) => {
            rewrite(&mut contents, from, to, request)
        }
        "GET" if key.is_empty() => list(&contents, request),
        "DELETE" => match contents.objects.remove(&key) {
            Some(_) => Answer::new("204 No Content", ""),
            None => no_object(&key),
        },
        "GET" => match contents.objects.get(&key) {
            None => no_object(&key),
            Some(object) => get(&key, object, request),
        },
        _ => json_error("501 Not Implemented", "notImplemented", "not known here"),
    }
}

/// Handles the GCS JSON API's requests to list and delete folders, which only hierarchical buckets support.
fn folder(contents: &mut Contents, name: &str, request: &Request) -> Answer {
    let Some(folders) = &mut contents.folders else {
        return json_error("409 Conflict", "conflict", "The bucket does not support hierarchical namespace.");
    };
    if request.method == "GET" {
        let below = folders.iter().filter(|name| name.starts_with(request.parameter("prefix").unwrap_or_default()));
        let items: Vec<_> = below.map(|name| json!({ "name": name })).collect();
        return Answer::new("200 OK", json!({ "items": items }).to_string());
    }
    if folders.iter().chain(contents.objects.keys()).any(|other| other != name && other.starts_with(name)) {
        return json_error("409 Conflict", "conflict", "The folder you tried to delete is not empty.");
    }
    folders.remove(name);
    Answer::new("204 No Content", "")
}

/// Returns GCS's error for a request that lacks the object's customer-supplied encryption key.
fn wrong_key() -> Answer {
    json_error("400 Bad Request", "resourceIsEncryptedWithCustomerEncryptionKey", "The object has another key.")
}

fn no_object(key: &str) -> Answer {
    json_error("404 Not Found", "notFound", &format!("No such object: {BUCKET}/{key}"))
}

fn get(key: &str, object: &Object, request: &Request) -> Answer {
    let wanted = request.parameter("ifGenerationMatch");
    if wanted.is_some_and(|wanted| wanted != object.generation.to_string()) {
        let message = "At least one of the pre-conditions you specified did not hold.";
        return json_error("412 Precondition Failed", "conditionNotMet", message);
    }
    if request.parameter("alt") != Some("media") {
        return Answer::new("200 OK", resource(key, object).to_string());
    }
    if request.header("x-goog-encryption-key-sha256") != object.metadata.key_sha256 {
        return wrong_key();
    }
    // An object whose encoding and content type are both gzip is never served as it is stored: GCS decompresses it and
    // ignores ranges. See "Transcoding of gzip-compressed files" in its documentation.
    let content = |name| object.metadata.content.get(name).map_or("", String::as_str);
    if content("content-encoding") == "gzip"
        && content("content-type") == "application/gzip"
        && content("cache-control") != "no-transform"
    {
        return Answer::new("200 OK", "unpacked").with("x-goog-stored-content-encoding", "gzip");
    }
    // Every object is treated as if it had been uploaded with `Content-Encoding: gzip`.
    if request.header("accept-encoding") != "gzip" {
        return Answer::new("200 OK", "the whole object, decompressed");
    }
    match request.range(object.data.len()) {
        Ok(range) => Answer::bytes(&object.data, range)
            .with("content-encoding", "gzip")
            .with("x-goog-generation", object.generation.to_string()),
        Err(()) => json_error("416 Requested range not satisfiable", "requestedRangeNotSatisfiable", "beyond the end"),
    }
}

fn insert(contents: &mut Contents, request: &Request) -> Answer {
    let key = request.parameter("name").unwrap().to_owned();
    if key.len() > 1024 || key.contains(['\r', '\n']) {
        return json_error("400 Bad Request", "invalid", "The name is not allowed.");
    }
    let (described, data) = match request.parameter("uploadType") {
        Some("media") => (Value::Null, request.body.clone()),
        Some("multipart") => related(request),
        _ => return json_error("501 Not Implemented", "notImplemented", "not known here"),
    };
    if is_wrong_md5(described["md5Hash"].as_str().unwrap_or_default(), &data) {
        return json_error("400 Bad Request", "invalid", "Provided MD5 hash doesn't match calculated MD5 hash.");
    }
    let object = contents.put(&key, data, metadata_of(&described, request));
    Answer::new("200 OK", resource(&key, object).to_string())
}

/// Splits a `multipart/related` upload into the object's JSON metadata and its data.
fn related(request: &Request) -> (Value, Vec<u8>) {
    let kind = request.header("content-type");
    assert!(kind.starts_with("multipart/related"), "{kind}");
    let boundary = format!("--{}", kind.split_once("boundary=").unwrap().1.trim_matches('"'));
    let at = |needle: &[u8], from: usize| {
        request.body[from..].windows(needle.len()).position(|window| window == needle).unwrap() + from
    };
    let description = at(b"\r\n\r\n", 0) + 4;
    let second = at(boundary.as_bytes(), description);
    let data = at(b"\r\n\r\n", second) + 4;
    // For an empty part, the headers and the boundary share a line break.
    let end = request.body.len() - format!("\r\n{boundary}--\r\n").len();
    assert!(request.body[end..].starts_with(format!("\r\n{boundary}--").as_bytes()));
    let data = data.min(end);
    (serde_json::from_slice(&request.body[description..second - 2]).unwrap(), request.body[data..end].to_vec())
}

fn list(contents: &Contents, request: &Request) -> Answer {
    let parameter = |name| request.parameter(name).unwrap_or_default();
    let (page, next) = contents.page(parameter("prefix"), parameter("startOffset"), parameter("pageToken"));
    let items: Vec<Value> = page.iter().map(|(key, object)| resource(key, object)).collect();
    let mut body = json!({ "kind": "storage#objects" });
    // GCS omits `items` when it is empty.
    if !items.is_empty() {
        body["items"] = items.into();
    }
    if let Some(next) = next {
        body["nextPageToken"] = next.into();
    }
    Answer::new("200 OK", body.to_string())
}

/// Handles a request to the XML API at `/BUCKET/KEY`, which GCS uses for multipart uploads.
fn in_parts(contents: &mut Contents, request: &Request) -> Answer {
    let path = request.path();
    let Some((BUCKET, key)) = path[1..].split_once('/') else { return xml_error("404 Not Found", "NoSuchBucket") };
    let unknown = || xml_error("501 Not Implemented", "NotImplemented");
    contents.in_parts(&IN_PARTS, key, request).unwrap_or_else(unknown)
}
