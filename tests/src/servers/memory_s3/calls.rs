//! Counts, throttles and answers requests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;

use super::bucket::{Bucket, Object, RESTORE};
use super::list;

const CHECKSUM: &str = "x-amz-checksum-crc64nvme";
const SMALLEST_PART: usize = 5 << 20;
const LARGEST_COPY: usize = 5 << 30;
/// A throttled store accepts a burst of as many requests as its rate allows in this time.
const BURST: Duration = Duration::from_millis(200);
const NO_UPLOAD: Refusal = (404, "NoSuchUpload");
const NOT_IMPLEMENTED: Refusal = (501, "NotImplemented");

/// A status and an error code.
type Refusal = (u16, &'static str);
type Reply = Result<(http::response::Builder, Bytes), Refusal>;

/// The numbers of S3 requests that the server has received, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Requests {
    pub list: u64,
    pub head: u64,
    pub get: u64,
    pub put: u64,
    /// Deletions, and the starts and ends of uploads.
    pub other: u64,
    /// The requests that were refused with `SlowDown`. The other counters leave them out.
    pub throttled: u64,
}

impl Requests {
    pub const fn total(&self) -> u64 {
        self.list + self.head + self.get + self.put + self.other + self.throttled
    }
}

struct Upload {
    metadata: Object,
    parts: BTreeMap<String, Object>,
}

#[derive(Default)]
pub(super) struct Store {
    buckets: BTreeMap<String, Bucket>,
    uploads: BTreeMap<String, Upload>,
    pub(super) requests: Requests,
    /// The limit of requests per second, if the store is throttled.
    pub(super) rate: Option<u32>,
    /// The time until which the requests admitted so far use up the rate limit.
    booked: Option<Instant>,
    pub(super) is_traced: bool,
    pub(super) allows_copies: bool,
}

impl Store {
    pub(super) fn bucket(&mut self, name: &str) -> &mut Bucket {
        self.buckets.entry(name.to_owned()).or_default()
    }

    pub(super) fn count_uploads(&self) -> usize {
        self.uploads.len()
    }

    pub(super) fn respond(&mut self, head: &Parts, body: Object) -> Response<Bytes> {
        let (response, body) = self.call(head, body).unwrap_or_else(|(status, code)| {
            (Response::builder().status(status), format!("<Error><Code>{code}</Code></Error>").into())
        });
        response.body(body).expect("the headers are valid")
    }

    fn admits(&mut self) -> bool {
        let (Some(rate), now) = (self.rate, Instant::now()) else { return true };
        let start = self.booked.map_or(now, |until| until.max(now));
        let admits = start <= now + BURST;
        if admits {
            self.booked = Some(start + Duration::from_secs(1) / rate);
        }
        admits
    }

    fn call(&mut self, head: &Parts, body: Object) -> Reply {
        let path = percent_decode_str(head.uri.path().trim_start_matches('/')).decode_utf8_lossy();
        let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
        let query = url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let query: BTreeMap<_, _> = query.into_owned().filter(|(name, _)| !name.starts_with("X-Amz-")).collect();
        if self.is_traced {
            let range = header(head, "range").unwrap_or_default();
            eprintln!("{:.3} {} {path} {query:?} {range}", Timestamp::now(), head.method);
        }
        if !self.admits() {
            self.requests.throttled += 1;
            return Err((503, "SlowDown"));
        }
        *match head.method {
            Method::GET if key.is_empty() => &mut self.requests.list,
            Method::GET => &mut self.requests.get,
            Method::HEAD => &mut self.requests.head,
            Method::PUT => &mut self.requests.put,
            _ => &mut self.requests.other,
        } += 1;
        let is_unknown = |name: &str| {
            ["acl", "lifecycle", "location", "object-lock", "tagging", "versioning", "versions"].contains(&name)
        };
        if query.keys().any(|name| is_unknown(name)) {
            return Err(NOT_IMPLEMENTED);
        }
        if head.headers.contains_key("x-amz-copy-source") {
            return self.copy(head, body, (bucket, key), query.get("uploadId").zip(query.get("partNumber")));
        }
        let empty = |status: u16| Ok((Response::builder().status(status), Bytes::new()));
        match (head.method.as_str(), key, query.get("uploadId")) {
            ("GET", "", _) if query.contains_key("uploads") => Err(NOT_IMPLEMENTED),
            ("GET", "", _) => xml("ListBucketResult", &list::page(self.bucket(bucket), &query)),
            ("HEAD" | "PUT", "", _) => empty(200),
            ("GET" | "HEAD", _, None) => read(head, self.bucket(bucket).get(key).ok_or((404, "NoSuchKey"))?),
            ("PUT", _, None) => write(head, body, key, &mut self.bucket(bucket).objects),
            ("DELETE", _, None) => {
                if head.headers.contains_key("if-match") {
                    check_if_match(head, self.bucket(bucket).get(key).ok_or((404, "NoSuchKey"))?)?;
                }
                self.bucket(bucket).objects.remove(key);
                empty(204)
            }
            ("POST", _, None) if query.contains_key("restore") => {
                let object = self.bucket(bucket).objects.get_mut(key).ok_or((404, "NoSuchKey"))?;
                if !object.is_archived() {
                    return empty(200);
                }
                let earlier = object.headers.insert(RESTORE, HeaderValue::from_static(r#"ongoing-request="true""#));
                if earlier.is_some() { Err((409, "RestoreAlreadyInProgress")) } else { empty(202) }
            }
            ("POST", _, None) if query.contains_key("uploads") => {
                let id = rand::random::<u64>().to_string();
                self.uploads.insert(id.clone(), Upload { metadata: body, parts: BTreeMap::new() });
                xml("InitiateMultipartUploadResult", &format!("<UploadId>{id}</UploadId>"))
            }
            ("PUT", _, Some(id)) => {
                let number = query.get("partNumber").ok_or((400, "InvalidArgument"))?;
                write(head, body, number, &mut self.uploads.get_mut(id).ok_or(NO_UPLOAD)?.parts)
            }
            // ListParts only tells whether the upload exists, and lists no parts.
            ("GET", _, Some(id)) => self.uploads.get(id).ok_or(NO_UPLOAD).and(xml("ListPartsResult", "")),
            ("DELETE", _, Some(id)) => self.uploads.remove(id).ok_or(NO_UPLOAD).and(empty(204)),
            ("POST", _, Some(id)) => {
                let object = complete(self.uploads.get(id).ok_or(NO_UPLOAD)?, &body)?;
                let etag = &object.etag;
                let checksum = verified(head, &object)?;
                let result = format!("<ETag>\"{etag}\"</ETag><ChecksumCRC64NVME>{checksum}</ChecksumCRC64NVME>");
                self.uploads.remove(id);
                self.bucket(bucket).objects.insert(key.to_owned(), object);
                xml("CompleteMultipartUploadResult", &result)
            }
            _ => Err(NOT_IMPLEMENTED),
        }
    }

    /// Answers a server-side copy. With `part`, an upload's id and a part number, it copies a range into that part.
    fn copy(&mut self, head: &Parts, body: Object, to: (&str, &str), part: Option<(&String, &String)>) -> Reply {
        let name = header(head, "x-amz-copy-source").filter(|_| self.allows_copies).ok_or(NOT_IMPLEMENTED)?;
        let name = percent_decode_str(name).decode_utf8_lossy();
        let (bucket, key) = name.split_once('/').ok_or((400, "InvalidArgument"))?;
        let mut copy = self.bucket(bucket).get(key).ok_or((404, "NoSuchKey"))?.clone();
        if header(head, "x-amz-copy-source-if-match").is_some_and(|etag| etag.trim_matches('"') != copy.etag) {
            return Err((412, "PreconditionFailed"));
        }
        if let Some(range) = header(head, "x-amz-copy-source-range") {
            copy = copy.slice(parse_range(range, copy.size()).ok_or((400, "InvalidArgument"))?);
        }
        if copy.size() > LARGEST_COPY {
            return Err((400, "InvalidRequest"));
        }
        if header(head, "x-amz-metadata-directive") == Some("REPLACE") {
            copy.headers = body.headers;
        }
        let result = format!("<ETag>\"{}\"</ETag>", copy.etag);
        let (objects, name, root) = match part {
            Some((id, number)) => {
                (&mut self.uploads.get_mut(id).ok_or(NO_UPLOAD)?.parts, number.as_str(), "CopyPartResult")
            }
            None => (&mut self.bucket(to.0).objects, to.1, "CopyObjectResult"),
        };
        objects.insert(name.to_owned(), copy);
        xml(root, &result)
    }
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

fn xml(root: &str, contents: &str) -> Reply {
    let document = format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{contents}</{root}>");
    Ok((Response::builder().header("content-type", "application/xml"), document.into()))
}

/// Returns the object's checksum. Fails with `BadDigest` if the request has a different one.
fn verified(head: &Parts, object: &Object) -> Result<String, Refusal> {
    let checksum = object.checksum();
    if header(head, CHECKSUM).is_none_or(|sent| sent == checksum) { Ok(checksum) } else { Err((400, "BadDigest")) }
}

fn write(head: &Parts, object: Object, name: &str, objects: &mut BTreeMap<String, Object>) -> Reply {
    let response = Response::builder().header("etag", format!("\"{}\"", object.etag));
    let response = response.header(CHECKSUM, verified(head, &object)?);
    objects.insert(name.to_owned(), object);
    Ok((response, Bytes::new()))
}

fn complete(upload: &Upload, request: &Object) -> Result<Object, Refusal> {
    let request = request.read(0..request.size());
    let part = |rest: &str| upload.parts.get(rest.split_once('<')?.0);
    let parts: Option<Vec<_>> = String::from_utf8_lossy(&request).split("<PartNumber>").skip(1).map(part).collect();
    let parts = parts.ok_or((400, "InvalidPart"))?;
    if parts.iter().rev().skip(1).any(|part| part.size() < SMALLEST_PART) {
        return Err((400, "EntityTooSmall"));
    }
    Ok(upload.metadata.with_parts(&parts))
}

fn check_if_match(head: &Parts, object: &Object) -> Result<(), Refusal> {
    let matches = header(head, "if-match").is_none_or(|etag| etag.trim_matches('"') == object.etag);
    if matches { Ok(()) } else { Err((412, "PreconditionFailed")) }
}

fn read(head: &Parts, object: &Object) -> Reply {
    if head.method == Method::GET && object.is_archived() {
        return Err((403, "InvalidObjectState"));
    }
    check_if_match(head, object)?;
    let mut response = Response::builder()
        .header("etag", format!("\"{}\"", object.etag))
        .header("last-modified", object.modified.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string());
    for (name, value) in &object.headers {
        response = response.header(name, value);
    }
    if !object.headers.contains_key("content-type") {
        response = response.header("content-type", "binary/octet-stream");
    }
    let size = object.size();
    let mut range = 0..size;
    if let Some(asked) = header(head, "range") {
        range = parse_range(asked, size).filter(|range| !range.is_empty()).ok_or((416, "InvalidRange"))?;
        response =
            response.status(206).header("content-range", format!("bytes {}-{}/{size}", range.start, range.end - 1));
    } else if head.headers.contains_key("x-amz-checksum-mode") {
        response = response.header(CHECKSUM, object.checksum());
    }
    let response = response.header("content-length", range.len());
    Ok((response, if head.method == Method::HEAD { Bytes::new() } else { object.read(range) }))
}

fn parse_range(text: &str, size: usize) -> Option<Range<usize>> {
    Some(match text.strip_prefix("bytes=")?.split_once('-')? {
        ("", length) => size.saturating_sub(length.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..size.min(last.parse::<usize>().ok()?.saturating_add(1)),
    })
}
