//! Signs, sends and retries the requests to one bucket.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::copies::modes::FILE_MODE;
use fluvial_base::copies::own_names;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::{DIRECTORY_MODE, File};
use http::request::Parts;
use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use super::checksum::{CRC_HEADER, Payload, show_crc};
use super::dialects::Dialect;
use super::errors::{Failed, may_refuse_crc, names_storage_class, refusal_of_tags};
use super::options::{Header, Options};
use super::route::Route;
use super::types::{MTIME, Object, is_archive, show_seconds};
use crate::backend::advice::UNPACKED;
use crate::backend::attributes::{AttributeSupport, Attributes};
use crate::backend::checksum_probe::ChecksumProbes;
use crate::backend::download::Download;
use crate::backend::transport::exchange::{Connection, Expected, MAX_BUFFERED, Reply, is_too_long};
use crate::backend::transport::http::{DOT_SEGMENT, REQUEST_LIMIT, body_limit, has_dot_segment, retried};
use crate::error::TransferError;
use crate::xml::element;

/// How often one attempt may change its route: once for the region, and once for the addressing style.
const MAX_CORRECTIONS: u32 = 2;
/// The default limit on the size of a response. It fits the longest listing: 5,000 blobs with 8 KiB of metadata each.
const MAX_DOCUMENT: u64 = 64 << 20;
/// The longest document with the tags of an object.
const MAX_TAGGING: u64 = 64 << 10;
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATHS: &AsciiSet = &UNRESERVED.remove(b'/');

/// Escapes a value of a query, or one segment of a path.
pub(super) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, UNRESERVED).to_string()
}

pub(super) fn encoded_path(key: &str) -> String {
    utf8_percent_encode(key, IN_PATHS).to_string()
}

/// Sends the requests for one prefix of a bucket, and remembers what the store turns out to support.
pub(super) struct Client {
    pub(super) dialect: &'static Dialect,
    /// The display name.
    pub(super) name: String,
    pub(super) bucket: String,
    /// The route as it was configured.
    pub(super) route: Arc<Route>,
    /// The route in use: the configured one, or the one that the store asked for instead.
    pub(super) current: Mutex<Arc<Route>>,
    /// Whether the endpoint is a custom domain of the bucket. Requests are then signed with the bucket in the host
    /// name, but sent without it.
    pub(super) has_custom_domain: bool,
    /// The key prefix. It is empty or ends with `/`.
    pub(super) prefix: String,
    pub(super) options: Options,
    /// Whether uploads carry a CRC in place of an MD5: on S3, until the store refuses one.
    pub(super) sends_crc: AtomicBool,
    /// Set once the store has answered a listing in the format of ListObjects version 1.
    pub(super) lists_by_markers: AtomicBool,
    /// Whether listings ask for the objects' metadata, which MinIO supports. It is on during a scan, until the store
    /// refuses it.
    pub(super) lists_metadata: AtomicBool,
    /// Set once the store has refused a conditional write because the ETag in the condition was quoted.
    pub(super) refuses_quoted_etags: AtomicBool,
    /// Whether the answer to a HEAD may lack the number of tags although the object has some. It is set until the store
    /// has given that number, or has shown that it has no tags.
    pub(super) may_omit_tag_count: AtomicBool,
    pub(super) support: AttributeSupport,
    pub(super) connection: Connection,
    pub(super) checksum_probes: Arc<ChecksumProbes>,
}

impl Client {
    /// A request to the URL of an object.
    pub(super) fn request<'a>(&'a self, op: &'static str, method: Method, key: &'a str) -> Request<'a> {
        Request {
            client: self,
            op,
            path: self.below(key),
            method,
            url: format!("/{}", utf8_percent_encode(key, IN_PATHS)),
            headers: Vec::new(),
            body: Bytes::new(),
            limit: REQUEST_LIMIT,
            expected: Expected::AtMost(MAX_DOCUMENT),
            crc_headers: Vec::new(),
            payload: None,
            expects_damage: false,
            needs_result: false,
        }
    }

    pub(super) fn sends_crc(&self) -> bool {
        self.sends_crc.load(Ordering::Relaxed)
    }

    /// Returns the attributes to write: the part of `attributes` that the store accepts, plus the mode and time of
    /// `file` as metadata.
    pub(super) fn stored(&self, file: &File, attributes: &Attributes) -> Attributes {
        let mut stored = self.support.kept(attributes);
        // If the source object has no mode, its copy must not get one. A later download would otherwise take the
        // default for a real mode. An empty object may be a directory marker, whose default mode is that of a
        // directory.
        let is_default_mode = file.mode == FILE_MODE || (file.size == 0 && file.mode == DIRECTORY_MODE);
        let source_has_no_mode = is_default_mode && attributes.has_mode.0 == Some(false);
        // A second record of the mode would be outdated as soon as the other tool changes its own.
        let is_recorded =
            [false, file.size == 0].into_iter().any(|is_marker| stored.foreign_mode(is_marker) == Some(file.mode));
        let mode = if source_has_no_mode || is_recorded { "none".to_owned() } else { format!("{:o}", file.mode) };
        stored.metadata.insert(self.dialect.mode.to_owned(), mode);
        stored.metadata.insert(MTIME.to_owned(), show_seconds(file.mtime_ns));
        stored
    }

    /// Returns an object's attributes, and fetches its tags if it has or may have any. A refusal to show known tags is
    /// noted in the result, and is not an error.
    pub(super) async fn attributes_of(&self, object: &Object) -> Result<Attributes, TransferError> {
        let mut attributes = object.attributes.clone();
        attributes.has_mode.0 = Some(object.permissions().is_some());
        if object.has_tags {
            match self.request("read tags", Method::GET, &object.key).flag(self.dialect.tagging).send().await {
                Ok(reply) => attributes.read_tags(Ok(&reply.body)),
                Err(TransferError::Refused { code, .. }) => attributes.read_tags(Err(&code)),
                Err(error) => match refusal_of_tags(&error) {
                    Some(code) => attributes.read_tags(Err(code)),
                    None => return Err(error),
                },
            }
        } else if object.may_have_tags && self.may_omit_tag_count.load(Ordering::Relaxed) {
            attributes.tags = Box::pin(self.uncounted_tags(&object.key)).await?;
        }
        Ok(attributes)
    }

    /// Reads the tags of an object for which the store gave no tag count. The object may well have no tags, so a
    /// refusal is not reported as lost metadata.
    async fn uncounted_tags(&self, key: &str) -> Result<BTreeMap<String, String>, TransferError> {
        let mut attributes = Attributes::default();
        let request = self.request("read tags", Method::GET, key).flag(self.dialect.tagging);
        match request.expecting(MAX_TAGGING).send().await {
            Ok(reply) => attributes.read_tags(Ok(&reply.body)),
            Err(TransferError::Server { status: 501, .. }) => self.may_omit_tag_count.store(false, Ordering::Relaxed),
            Err(error) if error.backend_refusing_file().is_some() => {}
            Err(error) => return Err(error),
        }
        Ok(attributes.tags)
    }

    /// Builds the error for a gzipped object that the store decompresses for every reader, so that its stored bytes
    /// cannot be read.
    fn unpacked(&self, path: &str) -> TransferError {
        let backend = self.name.clone();
        let path = path.to_owned();
        TransferError::Refused {
            op: "read",
            backend,
            path,
            code: "Content-Encoding: gzip".to_owned(),
            advice: UNPACKED,
        }
    }

    pub(super) fn not_found(&self, op: &'static str, path: &str) -> TransferError {
        TransferError::NotFound { op, backend: self.name.clone(), path: path.to_owned() }
    }

    /// A key without the location's prefix.
    pub(super) fn below<'a>(&self, key: &'a str) -> &'a str {
        key.strip_prefix(&self.prefix).unwrap_or(key)
    }

    pub(super) fn bad_entry(&self, name: &str, why: impl Into<String>) -> TransferError {
        TransferError::BadEntry { backend: self.name.clone(), name: name.escape_debug().to_string(), why: why.into() }
    }

    pub(super) fn server_error(&self, op: &'static str, key: &str, status: u16, code: &str) -> TransferError {
        let backend = self.name.clone();
        let path = self.below(key).to_owned();
        TransferError::Server { op, backend, path, status, code: code.to_owned() }
    }

    /// The error for an upload that the store has dropped, as lifecycle rules do. The file has to be sent again.
    pub(super) fn lost_upload(&self, key: &str) -> TransferError {
        self.server_error("write", key, 404, "NoSuchUpload")
    }
}

/// The result of [`Request::create`].
pub(super) struct Creation {
    pub(super) reply: Reply,
    /// Whether the request may have taken effect more than once.
    pub(super) may_be_repeated: bool,
}

/// The description of a request, which is signed anew for every attempt.
#[derive(Clone)]
pub(super) struct Request<'a> {
    client: &'a Client,
    op: &'static str,
    /// The path for error messages.
    path: &'a str,
    method: Method,
    /// The URL, which is relative to the bucket's URL if it begins with a slash.
    url: String,
    headers: Vec<Header>,
    /// The headers that are sent only if [`Client::sends_crc()`].
    crc_headers: Vec<Header>,
    /// The payload, whose MD5 is sent if no CRC is. A bucket with Object Lock requires one of the two.
    payload: Option<&'a Payload>,
    body: Bytes,
    /// How long the request may go without progress.
    limit: Duration,
    expected: Expected,
    expects_damage: bool,
    needs_result: bool,
}

impl<'a> Request<'a> {
    /// Sends the request to another URL than the object's.
    pub(super) fn at(self, url: String) -> Self {
        Self { url, ..self }
    }

    /// Appends `text` to the query string, without escaping it.
    pub(super) fn flag(mut self, text: &str) -> Self {
        self.url.push(if self.url.contains('?') { '&' } else { '?' });
        self.url.push_str(text);
        self
    }

    /// Adds a parameter, unless its value is empty.
    pub(super) fn query(self, name: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.flag(&format!("{name}={}", encoded(value))) }
    }

    pub(super) fn header(mut self, name: impl Into<Cow<'static, str>>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    pub(super) fn if_match(self, etag: Option<&str>) -> Self {
        match etag {
            Some(etag) => self.header("if-match", format!("\"{etag}\"")),
            None => self,
        }
    }

    pub(super) fn headers(mut self, headers: &[Header]) -> Self {
        self.headers.extend_from_slice(headers);
        self
    }

    /// Adds a header that is sent only while the store accepts CRCs. Does nothing for a dialect that does not negotiate
    /// them.
    pub(super) fn crc_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        if self.client.dialect.negotiates_crc {
            self.crc_headers.push((name.into(), value.into()));
        }
        self
    }

    /// Adds the headers with the customer's encryption key, if one is configured.
    pub(super) fn encrypted(self) -> Self {
        let client = self.client;
        self.headers(&client.options.customer_key)
    }

    /// Adds the headers that the options ask for on new objects. Only the user's files go into an archive class,
    /// because links, directories, probes and Fluvial's records must stay readable.
    pub(super) fn creating(self, is_file: bool) -> Self {
        self.creating_in(None, is_file)
    }

    /// Adds the storage class and the other headers for a new object. `own_class`, the class of the source object,
    /// overrides the configured one if the location keeps storage classes.
    fn creating_in(mut self, own_class: Option<&str>, is_file: bool) -> Self {
        let Client { options, dialect, prefix, .. } = self.client;
        let is_file = is_file && !self.path.ends_with('/');
        let kept_class = if options.keeps_classes { own_class } else { None };
        // An archive class applies only to the user's files, because Fluvial must be able to read its own records.
        if let Some(class) = kept_class.or(options.storage_class.as_deref())
            && (!is_archive(class) || (is_file && !own_names::has_prefix(prefix) && !own_names::has_prefix(self.path)))
        {
            self = self.header(dialect.class, class);
        }
        self.headers(&options.creating).encrypted()
    }

    /// Sets the body, and a time limit that depends on its size.
    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        let body = body.into();
        Self { limit: body_limit(MAX_BUFFERED.min(body.len() as u64)), body, ..self }
    }

    /// Sets the body to the payload's data, and arranges for its CRC or MD5 to be sent.
    pub(super) fn payload(mut self, payload: &'a Payload) -> Self {
        if let Some(crc) = payload.crc {
            self = self.crc_header(CRC_HEADER, show_crc(crc));
        }
        Self { payload: Some(payload), ..self }.body(payload.data.clone()).probing(payload.is_probe)
    }

    /// Sets the body to a short text, and adds its MD5 as a header.
    pub(super) fn document(self, text: String) -> Self {
        let payload = Payload::of(text.into(), None);
        self.header("content-md5", payload.content_md5()).body(payload.data)
    }

    /// Marks a request whose checksum is wrong on purpose, so that its rejection is not retried.
    pub(super) fn probing(self, expects_damage: bool) -> Self {
        Self { expects_damage, ..self }
    }

    /// Sets how long the request may go without progress.
    pub(super) fn waiting(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Marks a request for which the store sends status 200 before it has finished, so that only the body shows
    /// success. The store may stay silent for `limit`.
    pub(super) fn working(self, limit: Duration) -> Self {
        Self { limit, needs_result: true, ..self }
    }

    /// Sets the most bytes that the response's body may have.
    pub(super) fn expecting(self, most: u64) -> Self {
        Self { expected: Expected::AtMost(most), ..self }
    }

    /// Sends the request until it succeeds, fails permanently, or runs out of attempts.
    pub(super) async fn send(&self) -> Result<Reply, TransferError> {
        Box::pin(self.send_noting(&AtomicBool::new(false))).await
    }

    /// Sends the request with retries, and once more without its CRC if the store may have refused that. Sets
    /// `is_unsure` if an attempt that failed may have taken effect.
    async fn send_noting(&self, is_unsure: &AtomicBool) -> Result<Reply, TransferError> {
        let attempt = |with_crc: bool| async move {
            match Box::pin(self.send_once(with_crc)).await {
                // The expected rejection is wrapped in `Ok`, so that it is not retried.
                Err(error @ TransferError::Damaged { .. }) if self.expects_damage => Ok(Err(error)),
                result => {
                    is_unsure.fetch_or(result.as_ref().is_err_and(TransferError::is_transient), Ordering::Relaxed);
                    result.map(Ok)
                }
            }
        };
        // A test with a wrong CRC always sends it, even if other requests no longer do.
        let with_crc = !self.crc_headers.is_empty() && (self.expects_damage || self.client.sends_crc());
        match retried(|| attempt(with_crc)).await {
            Err(error) if with_crc && !self.expects_damage && may_refuse_crc(&error) => {}
            result => return result?,
        }
        // Blame the CRC only if the same request succeeds without it.
        let reply = retried(|| attempt(false)).await??;
        if self.client.sends_crc.swap(false, Ordering::Relaxed) {
            let backend = &self.client.name;
            tracing::info!(backend, "the store does not accept checksums: verifying writes by reading them back");
        }
        Ok(reply)
    }

    /// Sends a request that creates an object with `attributes`. If the store may have refused the object's own storage
    /// class or its tags, sends the request again without either, and then without both. An attribute is blamed only if
    /// the request succeeds without it.
    pub(super) async fn create(self, attributes: &Attributes) -> Result<Creation, TransferError> {
        let support = &self.client.support;
        let own_class = attributes.storage_class.as_deref().filter(|_| self.client.options.keeps_classes);
        let is_unsure = AtomicBool::new(false);
        let mut class = own_class;
        let mut tags_refusal_code: Option<String> = None;
        let mut store_lacks_class = false;
        loop {
            let mut request = self.clone().creating_in(class, attributes.metadata.contains_key(MTIME));
            let mut attribute_headers = attributes.to_headers(&support.limits.headers);
            attribute_headers.retain(|(name, _)| tags_refusal_code.is_none() || name != support.limits.headers.tags);
            request.headers.extend(attribute_headers.into_iter().map(|(name, value)| (name.into(), value)));
            let error = match request.send_noting(&is_unsure).await {
                Ok(reply) => {
                    // Remember what had to be left out, so that later writes omit it from the start.
                    if let (Some(refused_class), None) = (own_class, class) {
                        support.class_refused(refused_class);
                    }
                    if let Some(code) = &tags_refusal_code {
                        support.tags_refused(attributes, code);
                    }
                    return Ok(Creation { reply, may_be_repeated: is_unsure.into_inner() });
                }
                Err(error) => error,
            };
            store_lacks_class |= names_storage_class(&error);
            match refusal_of_tags(&error) {
                // The error may be about the class or the tags, so try without the class first.
                refusal if class.is_some() && (store_lacks_class || refusal.is_some()) => class = None,
                // Then try without the tags, and with the class again unless the store is known to lack it.
                Some(code) if !attributes.tags.is_empty() && tags_refusal_code.is_none() => {
                    tags_refusal_code = Some(code.to_owned());
                    class = own_class.filter(|_| !store_lacks_class);
                }
                _ => return Err(error),
            }
        }
    }

    /// Sends a GET or HEAD for an object exactly as it is stored. Through the S3 API, R2 and GCS unpack a gzipped
    /// object unless the request accepts gzip, and R2 compresses other objects if it does. So gzip is accepted only in
    /// a second request, if the first answer looks unpacked.
    pub(super) async fn read(&self) -> Result<Reply, TransferError> {
        if self.client.dialect.limits.unpacks_compressed_types {
            // For this store the first request accepts gzip already, so a second request would not help.
            return match self.send().await {
                Ok(reply) if is_transcoded(&reply) => Err(self.client.unpacked(self.path)),
                Err(error) if is_too_long(&error) => Err(self.client.unpacked(self.path)),
                result => result,
            };
        }
        // Keep a suspect reply as the fallback. There is none if the reply was longer than expected.
        let first_reply = match self.send().await {
            Ok(reply) if self.client.dialect.may_unpack && may_be_unpacked(&self.method, &reply) => Some(reply),
            Err(error) if self.client.dialect.may_unpack && is_too_long(&error) => None,
            result => return result,
        };
        match self.clone().header("accept-encoding", "gzip").send().await {
            // A response that the server compressed on the fly has no content length.
            Ok(reply) if reply.header("content-encoding").and(reply.header("content-length")).is_some() => Ok(reply),
            Err(error) if !is_too_long(&error) => Err(error),
            _ => first_reply.ok_or_else(|| self.client.unpacked(self.path)),
        }
    }

    /// Reads `length` bytes from `offset`, or fewer at the end of the object. `length` must not be 0.
    pub(super) async fn range(self, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        let reply = self.expecting(length).send_range(offset, length).await?;
        Ok(reply.map(|reply| reply.body).unwrap_or_default())
    }

    /// Begins to read a range that is not empty, and returns the response with the size of the whole object. `None` if
    /// the response does not state it.
    pub(super) async fn range_and_size(self, offset: u64, length: u64) -> Result<Option<(Reply, u64)>, TransferError> {
        let reply = (Self { expected: Expected::Stream(length), ..self }).send_range(offset, length).await?;
        Ok(reply.and_then(|reply| {
            let size = reply.header("content-range")?.rsplit_once('/')?.1.parse::<u64>().ok()?;
            Some((reply, size))
        }))
    }

    /// Begins to read a range that is not empty. The download has no bytes unless the store offers the whole range.
    pub(super) async fn download(self, offset: u64, length: u64) -> Result<Download, TransferError> {
        let reply = (Self { expected: Expected::Stream(length), ..self }).send_range(offset, length).await?;
        Ok(reply.map(|reply| Download::of_reply(reply, length)).unwrap_or_default())
    }

    /// Asks for a range. Returns `None` if the range begins after the end of the object.
    async fn send_range(self, offset: u64, length: u64) -> Result<Option<Reply>, TransferError> {
        let last = offset.saturating_add(length - 1).min(i64::MAX.cast_unsigned());
        let request = self.header("range", format!("bytes={offset}-{last}"));
        let start = format!("bytes {offset}-");
        match request.read().await {
            Ok(reply) if reply.header("content-range").map_or(offset == 0, |range| range.starts_with(&start)) => {
                Ok(Some(reply))
            }
            Ok(_) => Err(request.malformed("another range")),
            Err(TransferError::Server { status: 416, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Parses the response as an XML document with this root element. Any other document is an error, so that it is not
    /// mistaken for an empty listing.
    pub(super) async fn xml<T: DeserializeOwned>(&self, root: &str) -> Result<T, TransferError> {
        let reply = self.send().await?;
        let text = Some(reply.text()).filter(|text| text.contains(&format!("<{root}")));
        let parsed = text.and_then(|text| quick_xml::de::from_str(text.trim_start_matches('\u{feff}')).ok());
        parsed.ok_or_else(|| self.malformed("XML that cannot be parsed"))
    }

    pub(super) async fn json<T: DeserializeOwned>(&self) -> Result<T, TransferError> {
        serde_json::from_slice(&self.send().await?.body).map_err(|_| self.malformed("JSON that cannot be parsed"))
    }

    pub(super) fn malformed(&self, what: &str) -> TransferError {
        self.client.connection.malformed(self.op, self.path, what)
    }

    /// Makes one attempt. The request is repeated immediately if the store asks for another route or refuses a
    /// renewable credential.
    pub(super) async fn send_once(&self, with_crc: bool) -> Result<Reply, TransferError> {
        let Self { client, op, path, .. } = *self;
        let current_route = || client.current.locked();
        let bucket = &client.bucket;
        let endpoint = &client.route.account.endpoint;
        let dialect = client.dialect;
        let mut corrections = 0;
        let mut may_renew = true;
        let has_dot_segments = self.url.split('?').take(1).any(has_dot_segment);
        // S3 decodes a key's slashes before it checks the signature. Some other stores check the path as it was sent.
        let mut signs_escaped_path = false;
        loop {
            // Build, sign and send the request.
            let route = current_route().clone();
            let mut parts = self.parts(&route.url, with_crc)?;
            if signs_escaped_path {
                self.escape_slashes(&mut parts)?;
            }
            let used_credential = route.account.signer.sign(op, &mut parts).await?;
            if client.has_custom_domain {
                parts.uri = self.parts(endpoint, with_crc)?.uri;
            }
            if has_dot_segments && (client.has_custom_domain || !signs_escaped_path) {
                self.escape_slashes(&mut parts)?;
            }
            let request = http::Request::from_parts(parts, self.body.clone());
            let mut reply = client.connection.transmit(op, path, request, self.limit, self.expected).await?;
            if reply.status.is_success() {
                if !self.needs_result || is_finished(&reply.text(), dialect) {
                    return Ok(reply);
                }
                // The store sent 200 early and then failed, so treat it as a server error.
                reply.status = StatusCode::INTERNAL_SERVER_ERROR;
            }

            // Repeat the request with the region or addressing style that the store asks for.
            if dialect.redirects
                && corrections < MAX_CORRECTIONS
                && let Some(corrected_route) = route.corrected(bucket, &reply)
            {
                *current_route() = Arc::new(corrected_route);
                corrections += 1;
                continue;
            }
            // The store may have checked the signature against the escaped path, so sign that path instead.
            if has_dot_segments && !signs_escaped_path && reply.status == StatusCode::FORBIDDEN {
                signs_escaped_path = true;
                continue;
            }
            let is_head = self.method == Method::HEAD;
            let error = Failed { op, backend: &client.name, bucket, endpoint, path, dialect, is_head }.with(&reply);
            if has_dot_segments
                && matches!(&error, TransferError::CredentialsRefused { code, .. } if code == "SignatureDoesNotMatch")
            {
                // The store or a proxy has normalized the path, which says nothing about the credentials.
                return Err(client.bad_entry(path, DOT_SEGMENT));
            }
            // Repeat the request once if its credential was refused and can be renewed.
            let is_refused = matches!(error, TransferError::CredentialsRefused { .. });
            let will_renew =
                is_refused && std::mem::take(&mut may_renew) && route.account.signer.refused(&used_credential);
            if !will_renew {
                return Err(error);
            }
        }
    }

    /// Escapes the slashes of a key with `.` or `..` as a component, which the HTTP client would otherwise resolve.
    fn escape_slashes(&self, parts: &mut Parts) -> Result<(), TransferError> {
        let plain = self.url.split('?').next().unwrap_or_default();
        let uri = parts.uri.to_string();
        let (before_query, query) = uri.split_at(uri.find('?').unwrap_or(uri.len()));
        let key = plain.strip_prefix('/').map(|key| key.replace('/', "%2F")).filter(|key| !has_dot_segment(key));
        let escaped = before_query.strip_suffix(plain).zip(key).map(|(bucket, key)| format!("{bucket}/{key}{query}"));
        parts.uri =
            escaped.and_then(|uri| uri.parse().ok()).ok_or_else(|| self.client.bad_entry(self.path, DOT_SEGMENT))?;
        Ok(())
    }

    /// Builds the unsigned method, URL and headers of one attempt. The payload's checksum is its CRC if `with_crc` is
    /// set, and otherwise its MD5.
    fn parts(&self, bucket_url: &str, with_crc: bool) -> Result<Parts, TransferError> {
        let url = if self.url.starts_with('/') {
            [bucket_url, &self.url].concat()
        } else if let Some(project) = &self.client.options.user_project {
            // The JSON API of GCS takes the billing project as a query parameter.
            self.clone().query("userProject", project).url
        } else {
            self.url.clone()
        };
        let mut builder = http::Request::builder().method(self.method.clone()).uri(url);
        let crc_headers: &[Header] = if with_crc { &self.crc_headers } else { &[] };
        for (name, value) in self.headers.iter().chain(&self.client.options.always).chain(crc_headers) {
            builder = builder.header(&**name, value);
        }
        if !with_crc && let Some(payload) = self.payload {
            builder = builder.header("content-md5", payload.content_md5());
        }
        if matches!(self.method, Method::PUT | Method::POST) {
            builder = builder.header("content-length", self.body.len());
        }
        let invalid = |error| self.client.bad_entry(self.path, format!("no request can be made for it: {error}"));
        Ok(builder.body(()).map_err(invalid)?.into_parts().0)
    }
}

/// Whether the XML body that follows an early status 200 reports success: it has an ETag, or else it has no error code
/// and is complete.
///
/// S3's body may be cut off, and Ceph's may lack the ETag.
fn is_finished(xml: &str, dialect: &Dialect) -> bool {
    element(xml, "ETag").is_some_and(|etag| !etag.is_empty())
        || (element(xml, "Code").is_none()
            && (!dialect.has_partial_results || element(xml, "CompleteMultipartUploadResult").is_some()))
}

/// Whether GCS says that it has decompressed the object.
fn is_transcoded(reply: &Reply) -> bool {
    reply.header("content-encoding").is_none() && reply.header("x-goog-stored-content-encoding") == Some("gzip")
}

/// Whether the headers suggest that the store has removed an object's content encoding.
fn may_be_unpacked(method: &Method, reply: &Reply) -> bool {
    reply.header("content-encoding").is_none()
        && (is_transcoded(reply)
            || reply.header("etag").is_some_and(|etag| etag.starts_with("W/"))
            || (method == Method::HEAD && reply.header("content-length").is_none()))
}
