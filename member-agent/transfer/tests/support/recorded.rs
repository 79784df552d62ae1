//! An in-memory object store over HTTP/1.1, for stores that have no emulator.
//!
//! It is a fake that follows their API references, including the documented errors. Unknown requests get 501, so none
//! goes unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Mutex;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::helpers::poison::Locked as _;
use md5::{Digest as _, Md5};

/// The only bucket.
pub const BUCKET: &str = "bucket-1";
/// Listing page size, small enough that every tree spans several pages.
const PAGE: usize = 20;

/// A request, read whole.
pub struct Request {
    pub method: String,
    /// The undecoded path, without the query.
    pub raw_path: String,
    /// Decoded query parameters in order. Those without `=` have no value.
    pub query: Vec<(String, Option<String>)>,
    /// Headers by lower-case name.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Request {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns the query parameter `name`: `None` if it is absent, and an empty string if it has no value.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(key, _)| key == name)?;
        Some(found.1.as_deref().unwrap_or_default())
    }

    pub fn path(&self) -> String {
        decoded(&self.raw_path)
    }

    /// Reads a new object's metadata from the request headers. Headers of user metadata start with the prefix `before`.
    pub fn metadata(&self, before: &str) -> Metadata {
        let named = self.headers.iter().filter_map(|(name, value)| Some((name.strip_prefix(before)?, value)));
        let content = CONTENT_HEADERS.iter().filter_map(|(name, _)| Some((*name, self.headers.get(*name)?.clone())));
        Metadata {
            user: named.map(|(name, value)| (name.to_owned(), value.clone())).collect(),
            content: content.collect(),
            tags: url::form_urlencoded::parse(self.header("x-oss-tagging").as_bytes()).into_owned().collect(),
            key_sha256: self.header("x-goog-encryption-key-sha256").to_owned(),
        }
    }

    /// Parses the `Range` header for an object of `length` bytes. `Err` means unsatisfiable.
    pub fn range(&self, length: usize) -> Result<Option<Range<usize>>, ()> {
        let Some(range) = self.header("range").strip_prefix("bytes=") else { return Ok(None) };
        let (from, to) = range.split_once('-').unwrap();
        let from: usize = from.parse().unwrap();
        let to: usize = to.parse().unwrap();
        if from >= length { Err(()) } else { Ok(Some(from..(to + 1).min(length))) }
    }
}

pub struct Answer {
    /// The status code and reason phrase.
    pub status: String,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn new(status: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { status: status.to_owned(), headers: Vec::new(), body: body.into() }
    }

    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// A full or partial content response.
    pub fn bytes(data: &[u8], range: Option<Range<usize>>) -> Self {
        match range {
            None => Self::new("200 OK", data),
            Some(range) => {
                let response = format!("bytes {}-{}/{}", range.start, range.end - 1, data.len());
                Self::new("206 Partial Content", &data[range]).with("content-range", response)
            }
        }
    }
}

/// The content headers, with their names in the JSON API of GCS.
pub const CONTENT_HEADERS: [(&str, &str); 5] = [
    ("content-type", "contentType"),
    ("content-encoding", "contentEncoding"),
    ("cache-control", "cacheControl"),
    ("content-disposition", "contentDisposition"),
    ("content-language", "contentLanguage"),
];

#[derive(Clone, Default)]
pub struct Metadata {
    pub user: BTreeMap<String, String>,
    pub content: BTreeMap<&'static str, String>,
    pub tags: BTreeMap<String, String>,
    /// The hash of the customer's key that encrypts the object; empty without one.
    pub key_sha256: String,
}

#[derive(Clone)]
pub struct Object {
    pub data: Vec<u8>,
    pub metadata: Metadata,
    /// The object's ETag, which depends only on its contents.
    pub etag: String,
    pub generation: u64,
}

/// An in-flight multipart upload.
struct Upload {
    key: String,
    metadata: Metadata,
    parts: BTreeMap<u32, Vec<u8>>,
}

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<String, Object>,
    /// The folders of a bucket with a hierarchical namespace, each with a final slash.
    pub folders: Option<BTreeSet<String>>,
    uploads: BTreeMap<String, Upload>,
    /// A write counter, for generations and upload ids.
    written: u64,
}

/// Why an upload cannot be completed.
enum Incomplete {
    NoSuchUpload,
    /// A part is missing or does not match.
    InvalidPart,
    /// A part that is not the last one is smaller than parts must be.
    EntityTooSmall,
}

/// How OSS and GCS differ in their S3-style multipart APIs.
pub struct MultipartDialect {
    /// The header prefix for user metadata.
    pub metadata: &'static str,
    /// Minimum size of all parts but the last.
    pub smallest: usize,
    /// The error code for a body that does not match its `Content-MD5`.
    pub wrong_md5: &'static str,
    pub error: fn(&str, &str) -> Answer,
    /// Builds the completion response.
    pub completed: fn(&Object) -> Answer,
}

/// Escapes text for XML.
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;").replace('\'', "&apos;")
}

pub fn etag(data: &[u8]) -> String {
    blake3::hash(data).to_hex()[..32].to_uppercase()
}

/// Whether the base64 checksum `given` differs from the MD5 of `data`. An empty `given` means that there is none to
/// check.
pub fn is_wrong_md5(given: &str, data: &[u8]) -> bool {
    !given.is_empty() && given != BASE64_STANDARD.encode(Md5::digest(data))
}

impl Contents {
    pub fn unfinished_uploads(&self) -> usize {
        self.uploads.len()
    }

    pub fn put(&mut self, key: &str, data: Vec<u8>, metadata: Metadata) -> &Object {
        let etag = etag(&data);
        self.store(key, data, metadata, etag)
    }

    fn store(&mut self, key: &str, data: Vec<u8>, metadata: Metadata, etag: String) -> &Object {
        self.written += 1;
        let object = Object { data, metadata, etag, generation: 1_700_000_000_000_000 + self.written };
        if let Some(folders) = &mut self.folders {
            folders.extend(key.match_indices('/').map(|(at, _)| key[..=at].to_owned()));
        }
        self.objects.insert(key.to_owned(), object);
        &self.objects[key]
    }

    /// Starts a multipart upload and returns its id.
    fn begin(&mut self, key: &str, metadata: Metadata) -> String {
        self.written += 1;
        let id = format!("upload+{}/=", self.written);
        self.uploads.insert(id.clone(), Upload { key: key.to_owned(), metadata, parts: BTreeMap::new() });
        id
    }

    /// Stores a part of a multipart upload and returns its ETag, or `None` if there is no such upload.
    fn part(&mut self, id: &str, key: &str, number: u32, data: Vec<u8>) -> Option<String> {
        let upload = self.uploads.get_mut(id).filter(|upload| upload.key == key)?;
        let etag = etag(&data);
        upload.parts.insert(number, data);
        Some(etag)
    }

    /// Completes a multipart upload from the XML part list in `body`.
    fn complete(&mut self, id: &str, key: &str, body: &[u8], smallest: usize) -> Result<&Object, Incomplete> {
        let upload = self.uploads.get(id).filter(|upload| upload.key == key).ok_or(Incomplete::NoSuchUpload)?;
        let body = String::from_utf8_lossy(body);
        let named: Vec<(u32, String)> = body
            .split("<Part>")
            .skip(1)
            .map(|part| {
                let of = |tag: &str| part.split_once(&format!("<{tag}>")).unwrap().1.split('<').next().unwrap();
                (of("PartNumber").parse().unwrap(), of("ETag").replace("&quot;", "").replace('"', ""))
            })
            .collect();
        let mut data = Vec::new();
        for (at, (number, tag)) in named.iter().enumerate() {
            let part = upload.parts.get(number).filter(|part| etag(part) == *tag).ok_or(Incomplete::InvalidPart)?;
            if named.get(at + 1).is_some_and(|next| next.0 <= *number) {
                return Err(Incomplete::InvalidPart);
            }
            if at + 1 < named.len() && part.len() < smallest {
                return Err(Incomplete::EntityTooSmall);
            }
            data.extend_from_slice(part);
        }
        let upload = self.uploads.remove(id).ok_or(Incomplete::NoSuchUpload)?;
        let tag = format!("{}-{}", etag(&data), named.len());
        Ok(self.store(key, data, upload.metadata, tag))
    }

    /// Handles a multipart request or one with a wrong checksum, and returns `None` for any other.
    pub fn in_parts(&mut self, store: &MultipartDialect, key: &str, request: &Request) -> Option<Answer> {
        let no_upload = || (store.error)("404 Not Found", "NoSuchUpload");
        let upload = request.parameter("uploadId");
        let number = request.parameter("partNumber");
        let known = upload.and_then(|id| self.uploads.get(id));
        let key_sha256 = request.header("x-goog-encryption-key-sha256");
        let answer = match (request.method.as_str(), upload, number) {
            _ if is_wrong_md5(request.header("content-md5"), &request.body) => {
                (store.error)("400 Bad Request", store.wrong_md5)
            }
            ("PUT", ..) if known.is_some_and(|upload| upload.metadata.key_sha256 != key_sha256) => {
                (store.error)("400 Bad Request", "CustomerEncryptionKeyIsIncorrect")
            }
            ("GET", None, None) if key.is_empty() && request.parameter("uploads").is_some() => {
                let prefix = request.parameter("prefix").unwrap_or_default();
                let uploads = self.uploads.iter().filter(|(_, upload)| upload.key.starts_with(prefix));
                let uploads: String = uploads
                    .map(|(id, upload)| {
                        format!("<Upload><Key>{}</Key><UploadId>{id}</UploadId></Upload>", escaped(&upload.key))
                    })
                    .collect();
                Answer::new("200 OK", format!("<ListMultipartUploadsResult>{uploads}</ListMultipartUploadsResult>"))
            }
            ("GET", Some(_), None) => known.map_or_else(no_upload, |upload| {
                let part = |number| format!("<Part><PartNumber>{number}</PartNumber></Part>");
                let parts: String = upload.parts.keys().map(part).collect();
                Answer::new("200 OK", format!("<ListPartsResult>{parts}</ListPartsResult>"))
            }),
            ("POST", None, None) if request.parameter("uploads").is_some() => {
                let id = self.begin(key, request.metadata(store.metadata));
                let body = format!(
                    "<InitiateMultipartUploadResult><Bucket>{BUCKET}</Bucket><Key>{}</Key><UploadId>{id}</UploadId>\
                     </InitiateMultipartUploadResult>",
                    escaped(key)
                );
                Answer::new("200 OK", body)
            }
            ("PUT", Some(id), Some(number)) => {
                match self.part(id, key, number.parse().unwrap(), request.body.clone()) {
                    Some(etag) => Answer::new("200 OK", "").with("etag", format!("\"{etag}\"")),
                    None => no_upload(),
                }
            }
            ("POST", Some(id), None) => match self.complete(id, key, &request.body, store.smallest) {
                Ok(object) => (store.completed)(object),
                Err(Incomplete::NoSuchUpload) => no_upload(),
                Err(Incomplete::InvalidPart) => (store.error)("400 Bad Request", "InvalidPart"),
                Err(Incomplete::EntityTooSmall) => (store.error)("400 Bad Request", "EntityTooSmall"),
            },
            ("DELETE", Some(id), None) => match self.uploads.remove(id) {
                Some(_) => Answer::new("204 No Content", ""),
                None => no_upload(),
            },
            _ => return None,
        };
        Some(answer)
    }

    /// Returns one page of the objects whose keys start with `prefix`, are at least `first` and are greater than
    /// `behind`. Also returns the continuation token if more objects follow.
    pub fn page(&self, prefix: &str, first: &str, behind: &str) -> (Vec<(&String, &Object)>, Option<String>) {
        let mut all = self
            .objects
            .iter()
            .filter(|(key, _)| key.starts_with(prefix) && key.as_str() >= first && key.as_str() > behind);
        let page: Vec<_> = all.by_ref().take(PAGE).collect();
        let next = all.next().and(page.last()).map(|(key, _)| (*key).clone());
        (page, next)
    }
}

/// Serves for as long as the process lives; returns the port.
pub fn serve<S: Send + Sync + 'static>(store: S, answer: fn(&S, &Request) -> Answer) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let store = std::sync::Arc::new(store);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let store = store.clone();
            std::thread::spawn(move || {
                let mut reader = BufReader::new(stream.try_clone().unwrap());
                while let Some(request) = read(&mut reader) {
                    let response = answer(&store, &request);
                    if write(&stream, &request, response).is_none() || request.header("connection") == "close" {
                        return;
                    }
                }
            });
        }
    });
    port
}

/// Locks the contents, ignoring poisoning.
pub fn lock(contents: &Mutex<Contents>) -> std::sync::MutexGuard<'_, Contents> {
    contents.locked()
}

fn read(reader: &mut BufReader<TcpStream>) -> Option<Request> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
    let mut words = line.split(' ');
    let method = words.next()?.to_owned();
    let target = words.next()?.to_owned();
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
        let Some((name, value)) = line.split_once(':') else { break };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let (raw_path, query) = target.split_once('?').unwrap_or((&target, ""));
    let query = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| match pair.split_once('=') {
        Some((key, value)) => (decoded(key), Some(decoded(value))),
        None => (decoded(pair), None),
    });
    Some(Request { method, raw_path: raw_path.to_owned(), query: query.collect(), headers, body })
}

fn write(mut stream: &TcpStream, request: &Request, answer: Answer) -> Option<()> {
    let head: String = answer.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let length = answer.body.len();
    // Without this header, the client would send its next request on a connection that is being closed.
    let close = if request.header("connection") == "close" { "connection: close\r\n" } else { "" };
    let head = format!("HTTP/1.1 {}\r\n{head}{close}content-length: {length}\r\n\r\n", answer.status);
    stream.write_all(head.as_bytes()).ok()?;
    if request.method != "HEAD" {
        stream.write_all(&answer.body).ok()?;
    }
    Some(())
}

pub fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().unwrap().into_owned()
}
