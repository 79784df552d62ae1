//! A minimal S3 client with signing, timeouts, retries and typed errors.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::redirect::Policy;
use reqwest::{Method, StatusCode, header};
use rusty_s3::actions::list_objects_v2::ListObjectsV2Response;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload, ListObjectsV2, S3Action};
use rusty_s3::{Bucket, Credentials, UrlStyle};
use url::Url;

use super::checksum::{self, Header, Part, Sum};
use super::options;
use super::response::{advice, element, expected_region, in_s3_namespace};
use crate::TransferError;
use crate::backend::advice::POLICY;
use crate::backend::calls::Calls;
use crate::backend::http::{
    COMPLETE_LIMIT, REQUEST_LIMIT, Watchdog, body_limit, changes, client, innermost, retried, timed_out,
};
use crate::location::Location;

/// One bucket.
pub(super) struct Client {
    http: reqwest::Client,
    /// The bucket as it was configured.
    bucket: Arc<Bucket>,
    /// The bucket in the region that the store named instead.
    redirected: Mutex<Option<Arc<Bucket>>>,
    /// `None` for AWS's own, which follows from the region.
    fixed_endpoint: Option<Url>,
    style: UrlStyle,
    /// Sent with every request that creates an object.
    object_headers: Vec<Header>,
    requester_pays: bool,
    credentials: Option<Credentials>,
    endpoint: String,
    backend: String,
    calls: Calls,
}

/// Maximum buffer preallocation, since the announced length is untrusted.
const MAX_RESERVED: u64 = 64 << 20;
/// The validity period of a request signature.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);
/// Bytes that may sit in socket buffers, where their progress cannot be observed.
const MAX_BUFFERED: u64 = 2 << 20;
/// The longest XML: a page of 1,000 keys of 1,024 bytes, each byte escaped, takes about 4 MiB.
const MAX_XML: u64 = 16 << 20;

/// The characters that are not escaped in the name of a copy source.
const COPY_SOURCE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A successful response.
pub(super) struct Reply {
    pub(super) headers: header::HeaderMap,
    body: Bytes,
}

impl Reply {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    pub(super) fn etag(&self) -> String {
        self.header("etag").unwrap_or_default().to_owned()
    }

    /// The last-modified time, which has one-second resolution.
    pub(super) fn modified_ns(&self) -> Option<i64> {
        let time = jiff::fmt::rfc2822::parse(self.header("last-modified")?).ok()?;
        time.timestamp().as_second().checked_mul(1_000_000_000)
    }
}

/// A request description, re-signed for every attempt because signatures expire.
struct Request<'a> {
    op: &'static str,
    /// The path for error messages.
    path: &'a str,
    method: Method,
    headers: Vec<(&'a str, String)>,
    body: Bytes,
    /// How long it may go without progress.
    limit: Duration,
    /// The store sends 200 before it has done the work: only an ETag in the body means success.
    needs_etag: bool,
    /// The response size limit, so that a server cannot exhaust memory.
    most: u64,
}

impl<'a> Request<'a> {
    fn new(op: &'static str, path: &'a str, method: Method) -> Self {
        let (headers, body) = (Vec::new(), Bytes::new());
        Self { op, path, method, headers, body, limit: REQUEST_LIMIT, needs_etag: false, most: MAX_XML }
    }

    /// Sets the body and the signed headers.
    fn sending(self, headers: &[(&'a str, String)], body: Bytes) -> Self {
        Self { headers: headers.to_vec(), limit: body_limit(MAX_BUFFERED.min(body.len() as u64)), body, ..self }
    }

    /// Sets the size limit and timeout for a response of `bytes`.
    fn expecting(self, bytes: u64) -> Self {
        Self { most: bytes, ..self }
    }
}

/// Signs one try of a request.
struct Signer<'a> {
    bucket: &'a Bucket,
    headers: &'a [(&'a str, String)],
}

impl<'a> Signer<'a> {
    fn sign(&self, mut action: impl S3Action<'a>) -> Url {
        for (name, value) in self.headers.iter().filter(|(name, _)| name.starts_with("x-amz-")) {
            action.headers_mut().insert(*name, value.as_str());
        }
        action.sign(SIGNATURE_LIFETIME)
    }
}

/// A transport-level failure.
enum TransportError {
    /// Without the URL, which holds the signature.
    Http(reqwest::Error),
    TooLong,
    Stalled,
}

impl From<reqwest::Error> for TransportError {
    fn from(error: reqwest::Error) -> Self {
        Self::Http(error.without_url())
    }
}

/// Sends a request and reads the whole response, limited to `max` bytes on success.
async fn exchange(
    request: reqwest::RequestBuilder,
    max: u64,
    watchdog: &Watchdog,
) -> Result<(StatusCode, Reply), TransportError> {
    let mut response = request.send().await?;
    let (status, headers) = (response.status(), response.headers().clone());
    // Stream into one buffer; collecting frames first would double the memory.
    let max = if status.is_success() { max } else { MAX_XML };
    let expected = response.content_length().unwrap_or(0).min(MAX_RESERVED).min(max);
    let mut body = BytesMut::with_capacity(usize::try_from(expected).unwrap_or(0));
    while let Some(frame) = response.chunk().await? {
        if body.len() as u64 + frame.len() as u64 > max {
            return Err(TransportError::TooLong);
        }
        body.extend_from_slice(&frame);
        watchdog.progress();
    }
    Ok((status, Reply { headers, body: body.freeze() }))
}

impl Client {
    pub(super) fn new(location: &Location, bucket: &str, backend: String) -> Result<Self, TransferError> {
        let bad = |why: String| TransferError::BadLocation { uri: location.redacted(), why };
        let option = |key: &str| location.option(key).map(Cow::Borrowed);
        location.check_options().map_err(bad)?;
        let given = option("endpoint");
        let region = location.option("region").or_else(|| options::aws_region(location.option("endpoint")?));
        let region = region.unwrap_or("us-east-1").to_owned();
        let endpoint = match &given {
            Some(endpoint) if endpoint.contains("://") => endpoint.clone().into_owned(),
            Some(endpoint) => format!("https://{endpoint}"),
            None => options::aws_endpoint(&region),
        };
        let url = Url::parse(&endpoint).map_err(|error| bad(format!("option `endpoint` is not a URL: {error}")))?;
        let style = match option("enable_virtual_host_style").as_deref() {
            Some("true") => UrlStyle::VirtualHost,
            _ => UrlStyle::Path,
        };
        let credentials = match (option("access_key_id"), option("secret_access_key")) {
            (Some(key), Some(secret)) => Some(match option("session_token") {
                Some(token) => Credentials::new_with_token(key.into_owned(), secret.into_owned(), token.into_owned()),
                None => Credentials::new(key.into_owned(), secret.into_owned()),
            }),
            (None, None) => None,
            (Some(_), None) => return Err(bad("`access_key_id` is given without `secret_access_key`".to_owned())),
            (None, Some(_)) => return Err(bad("`secret_access_key` is given without `access_key_id`".to_owned())),
        };
        let shown = url.host_str().map_or_else(String::new, |host| match url.port() {
            Some(port) => format!("{}://{host}:{port}", url.scheme()),
            None => format!("{}://{host}", url.scheme()),
        });
        let is_aws = shown == options::aws_endpoint(&region) || shown == "https://s3.amazonaws.com";
        let fixed_endpoint = (!is_aws).then(|| url.clone());
        let bucket = Bucket::new(url, style, bucket.to_owned(), region).map_err(|error| bad(error.to_string()))?;
        let http = client(Policy::none()).map_err(bad)?;
        let calls = Calls::of(&backend);
        Ok(Self {
            http,
            bucket: Arc::new(bucket),
            redirected: Mutex::default(),
            fixed_endpoint,
            style,
            object_headers: options::object_headers(location).map_err(bad)?,
            requester_pays: location.flag("enable_request_payer")?,
            credentials,
            endpoint: shown,
            backend,
            calls,
        })
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// Sends a request until it succeeds, fails permanently, or runs out of attempts.
    async fn send(&self, request: Request<'_>, sign: impl Fn(&Signer<'_>) -> Url) -> Result<Reply, TransferError> {
        retried(|| self.send_once(&request, &sign)).await
    }

    /// One attempt; it is repeated at once if the store reports that the bucket is in another region.
    async fn send_once(
        &self,
        request: &Request<'_>,
        sign: &impl Fn(&Signer<'_>) -> Url,
    ) -> Result<Reply, TransferError> {
        let mut headers = request.headers.clone();
        headers.extend(self.requester_pays.then(|| ("x-amz-request-payer", "requester".to_owned())));
        let redirected = self.redirected.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let bucket = redirected.unwrap_or_else(|| self.bucket.clone());
        let url = sign(&Signer { bucket: &bucket, headers: &headers });
        let (mut status, mut reply) = self.transmit(request, &headers, url).await?;
        if matches!(status.as_u16(), 301 | 307 | 400)
            && let Some(bucket) = self.follow_region(&bucket, &reply)
        {
            let url = sign(&Signer { bucket: &bucket, headers: &headers });
            (status, reply) = self.transmit(request, &headers, url).await?;
        }
        if status.is_success() && request.needs_etag && element(&reply.text(), "ETag").is_none_or(str::is_empty) {
            status = StatusCode::INTERNAL_SERVER_ERROR;
        }
        if status.is_success() { Ok(reply) } else { Err(self.refused(request, status, &reply.text())) }
    }

    /// Switches to the region that an error names, if it is not the one that was `tried`.
    fn follow_region(&self, tried: &Bucket, reply: &Reply) -> Option<Arc<Bucket>> {
        let text = reply.text();
        let region =
            expected_region(reply.header("x-amz-bucket-region"), &text).filter(|named| *named != tried.region())?;
        let url = self.fixed_endpoint.clone().or_else(|| options::aws_endpoint(region).parse().ok())?;
        let bucket = Arc::new(Bucket::new(url, self.style, tried.name().to_owned(), region.to_owned()).ok()?);
        *self.redirected.lock().unwrap_or_else(PoisonError::into_inner) = Some(bucket.clone());
        Some(bucket)
    }

    async fn transmit(
        &self,
        request: &Request<'_>,
        headers: &[(&str, String)],
        url: Url,
    ) -> Result<(StatusCode, Reply), TransferError> {
        let Request { op, path, limit, most, .. } = *request;
        let (lasts, watchdog) = (changes(&request.method, url.query()), Watchdog::default());
        let mut builder = self.http.request(request.method.clone(), url);
        for (name, value) in headers {
            builder = builder.header(*name, value);
        }
        if request.method == Method::PUT || request.method == Method::POST {
            builder =
                builder.header(header::CONTENT_LENGTH, request.body.len()).body(watchdog.body(request.body.clone()));
        }
        let exchange = Box::pin(async move {
            tokio::select! {
                answer = exchange(builder, most, &watchdog) => answer,
                () = watchdog.stalled(limit) => Err(TransportError::Stalled),
            }
        });
        let done = if lasts { self.calls.finish(exchange).await } else { Some(exchange.await) };
        done.ok_or(TransferError::Cancelled { op })?.map_err(|broken| match broken {
            TransportError::TooLong => self.malformed(op, path, "too many bytes"),
            TransportError::Stalled => timed_out(op, &self.backend, limit),
            TransportError::Http(error) => {
                TransferError::Unreachable { op, backend: self.backend.clone(), why: innermost(&error) }
            }
        })
    }

    /// The headers of a request that creates an object.
    fn creating<'a>(&self, headers: &[(&'a str, String)]) -> Vec<(&'a str, String)> {
        [headers, &self.object_headers].concat()
    }

    /// Waits for abandoned in-flight requests.
    ///
    /// # Errors
    /// On timeout.
    pub(super) async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.calls.ended(&self.backend).await
    }

    /// Maps an error response.
    fn refused(&self, request: &Request<'_>, status: StatusCode, body: &str) -> TransferError {
        let (op, backend, path) = (request.op, self.backend.clone(), request.path.to_owned());
        let code = element(body, "Code").unwrap_or_default().to_owned();
        let is_busy = matches!(status.as_u16(), 429 | 500 | 502..) || code.contains("Throttl");
        if let Some(advice) = advice(&code, body).filter(|_| !is_busy) {
            return TransferError::Refused { op, backend, path, code, advice };
        }
        match (status.as_u16(), code.as_str()) {
            (_, "NoSuchBucket") => TransferError::NoSuchBucket {
                op,
                bucket: self.bucket.name().to_owned(),
                endpoint: self.endpoint.clone(),
            },
            (
                _,
                "InvalidAccessKeyId"
                | "SignatureDoesNotMatch"
                | "ExpiredToken"
                | "InvalidToken"
                | "InvalidTokenId"
                | "TokenRefreshRequired",
            )
            | (401, _) => TransferError::CredentialsRefused { op, backend, code },
            (_, "XMinioStorageFull" | "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded") | (507, _) => {
                TransferError::NoSpace { op, backend, path }
            }
            (_, "XMinioReadQuorum" | "XMinioWriteQuorum") if status.is_server_error() => {
                TransferError::Server { op, backend, path, status: status.as_u16(), code }
            }
            (400, code) if checksum::is_mismatch(code) => {
                TransferError::Damaged { op, backend, path, code: code.to_owned() }
            }
            (_, "RequestTimeout" | "IncompleteBody" | "OperationAborted" | "ConditionalRequestConflict") => {
                TransferError::Unreachable { op, backend, why: format!("status {} {code}", status.as_u16()) }
            }
            (400, _) if is_busy => TransferError::Server { op, backend, path, status: 429, code },
            (403, "" | "AccessDenied") => TransferError::Denied { op, backend, path },
            (403, _) => TransferError::Refused { op, backend, path, code, advice: POLICY },
            (404, _) => TransferError::NotFound { op, backend, path },
            (405, _) => TransferError::ReadOnly { op, backend, path },
            (412, _) => TransferError::Changed { backend, path },
            (408, _) => TransferError::Unreachable { op, backend, why: format!("status 408 {code}") },
            (status, _) => TransferError::Server { op, backend, path, status, code },
        }
    }

    fn malformed(&self, op: &'static str, path: &str, what: &str) -> TransferError {
        TransferError::Server {
            op,
            backend: self.backend.clone(),
            path: path.to_owned(),
            status: 200,
            code: format!("with {what}"),
        }
    }

    /// One page of keys.
    pub(super) async fn list(
        &self,
        prefix: &str,
        token: Option<String>,
        limit: Option<usize>,
    ) -> Result<ListObjectsV2Response, TransferError> {
        self.list_by(prefix, None, token, limit).await
    }

    async fn list_by(
        &self,
        prefix: &str,
        delimiter: Option<&str>,
        token: Option<String>,
        limit: Option<usize>,
    ) -> Result<ListObjectsV2Response, TransferError> {
        let reply = self
            .send(Request::new("list", "", Method::GET), |signer| {
                let mut action = signer.bucket.list_objects_v2(self.credentials());
                action.with_prefix(prefix);
                if let Some(delimiter) = delimiter {
                    action.with_delimiter(delimiter);
                }
                if let Some(token) = &token {
                    action.with_continuation_token(token.clone());
                }
                if let Some(limit) = limit {
                    action.with_max_keys(limit);
                }
                signer.sign(action)
            })
            .await?;
        let text =
            std::str::from_utf8(&reply.body).map_err(|_| self.malformed("list", "", "a list that is not UTF-8"))?;
        ListObjectsV2::parse_response(&in_s3_namespace(text, "ListBucketResult"))
            .map_err(|_| self.malformed("list", "", "a list that cannot be parsed"))
    }

    /// One page of one level: objects, and prefixes that end in `/`.
    pub(super) async fn list_level(
        &self,
        prefix: &str,
        token: Option<String>,
        limit: Option<usize>,
    ) -> Result<ListObjectsV2Response, TransferError> {
        self.list_by(prefix, Some("/"), token, limit).await
    }

    pub(super) async fn head(&self, key: &str, path: &str) -> Result<Reply, TransferError> {
        self.head_with(key, path, &[]).await
    }

    /// A HEAD request that also returns the stored checksum.
    pub(super) async fn head_with_sum(&self, key: &str, path: &str) -> Result<Reply, TransferError> {
        self.head_with(key, path, &[("x-amz-checksum-mode", "ENABLED".to_owned())]).await
    }

    async fn head_with(&self, key: &str, path: &str, headers: &[(&str, String)]) -> Result<Reply, TransferError> {
        let request = || Request::new("stat", path, Method::HEAD).sending(headers, Bytes::new());
        let sign = |signer: &Signer<'_>| signer.sign(signer.bucket.head_object(self.credentials(), key));
        match self.send(request(), sign).await {
            // A HEAD response has no body, but a GET response gives the reason: expired credentials, a skewed clock,
            // another region.
            Err(TransferError::Denied { .. } | TransferError::Server { status: 400, .. }) => {
                self.get(key, path, "", 0, 1).await?;
                self.send(request(), sign).await
            }
            reply => reply,
        }
    }

    /// Whether requests here reach the other's bucket as well: one endpoint and region, the same keys.
    pub(super) fn reaches(&self, other: &Self) -> bool {
        let keys = |client: &Self| {
            client.credentials.as_ref().map(|keys| {
                let token = keys.token().map(str::to_owned);
                (keys.key().to_owned(), keys.secret().to_owned(), token)
            })
        };
        self.endpoint == other.endpoint && self.bucket.region() == other.bucket.region() && keys(self) == keys(other)
    }

    pub(super) fn bucket_url(&self) -> &str {
        self.bucket.base_url().as_str()
    }

    pub(super) fn bucket_name(&self) -> &str {
        self.bucket.name()
    }

    /// Copies one object version server-side, keeping its metadata and computing a new checksum.
    pub(super) async fn copy(
        &self,
        key: &str,
        path: &str,
        source_bucket: &str,
        source_key: &str,
        etag: &str,
        size: u64,
    ) -> Result<(), TransferError> {
        let mut headers = checksum::upload_headers();
        headers.truncate(1);
        headers.push(("x-amz-copy-source-if-match", etag.to_owned()));
        self.copy_from(key, path, &format!("{source_bucket}/{source_key}"), size, headers).await
    }

    /// Copies an object within the bucket, optionally replacing its metadata.
    pub(super) async fn copy_within(
        &self,
        from: &str,
        to: &str,
        path: &str,
        size: u64,
        metadata: Option<Vec<(&str, String)>>,
    ) -> Result<(), TransferError> {
        let mut headers = Vec::new();
        if let Some(metadata) = metadata {
            headers.push(("x-amz-metadata-directive", "REPLACE".to_owned()));
            headers.extend(metadata);
        }
        self.copy_from(to, path, &format!("{}/{from}", self.bucket.name()), size, headers).await
    }

    async fn copy_from(
        &self,
        key: &str,
        path: &str,
        source: &str,
        size: u64,
        mut headers: Vec<(&str, String)>,
    ) -> Result<(), TransferError> {
        headers.push(("x-amz-copy-source", utf8_percent_encode(source, COPY_SOURCE).to_string()));
        let request = Request::new("copy", path, Method::PUT).sending(&self.creating(&headers), Bytes::new());
        // The store may be silent while it copies, at 1 MiB/s or more.
        let limit = COMPLETE_LIMIT.max(Duration::from_secs(size >> 20));
        self.send(Request { limit, needs_etag: true, ..request }, |signer| self.signed_put(signer, key)).await.map(drop)
    }

    /// Reads a whole object of at most `max` bytes with its headers. An ETag pins the version.
    pub(super) async fn get_whole(
        &self,
        key: &str,
        path: &str,
        etag: Option<&str>,
        max: u64,
    ) -> Result<(Reply, Bytes), TransferError> {
        let mut request = Request::new("read", path, Method::GET).expecting(max);
        request.headers.extend(etag.filter(|etag| !etag.is_empty()).map(|etag| ("if-match", etag.to_owned())));
        let sign = |signer: &Signer<'_>| signer.sign(signer.bucket.get_object(self.credentials(), key));
        let mut reply = self.send(request, sign).await?;
        let body = std::mem::take(&mut reply.body);
        Ok((reply, body))
    }

    /// An object's tags, as XML.
    pub(super) async fn tagging(&self, key: &str, path: &str) -> Result<Bytes, TransferError> {
        let sign = |signer: &Signer<'_>| {
            let mut action = signer.bucket.get_object(self.credentials(), key);
            action.query_mut().insert("tagging", "");
            signer.sign(action)
        };
        Ok(self.send(Request::new("read tags", path, Method::GET), sign).await?.body)
    }

    /// A range of an object; with an ETag, of exactly that version.
    pub(super) async fn get(
        &self,
        key: &str,
        path: &str,
        etag: &str,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let mut request = Request::new("read", path, Method::GET).expecting(length);
        request.headers.push(("range", format!("bytes={offset}-{}", offset.saturating_add(length).saturating_sub(1))));
        if !etag.is_empty() {
            request.headers.push(("if-match", etag.to_owned()));
        }
        let reply = self.send(request, |signer| signer.sign(signer.bucket.get_object(self.credentials(), key))).await;
        match reply {
            // A range past the end reads as empty, as for a file.
            Err(TransferError::Server { status: 416, .. }) => Ok(Bytes::new()),
            // A server that ignores ranges would give wrong bytes.
            Ok(reply) if offset > 0 && reply.header("content-range").is_none() => {
                Err(self.malformed("read", path, "the whole object instead of a range"))
            }
            Ok(reply) => Ok(reply.body),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn put(
        &self,
        key: &str,
        path: &str,
        headers: &[(&str, String)],
        body: Bytes,
    ) -> Result<Reply, TransferError> {
        let request = Request::new("write", path, Method::PUT).sending(&self.creating(headers), body);
        self.send(request, |signer| self.signed_put(signer, key)).await
    }

    /// Whether the store refuses bytes that do not have the declared checksum: some only echo the header
    /// unread. Written to `key` by one that does. A store that forbids the probe is not known to compare.
    pub(super) async fn refuses_wrong_sums(&self, key: &str) -> Result<bool, TransferError> {
        let body = Bytes::from_static(b"checksum mismatch");
        let headers = [(checksum::HEADER, Sum::of(b"other bytes").to_string())];
        let request = Request::new("probe", "", Method::PUT).sending(&self.creating(&headers), body);
        let sign = |signer: &Signer<'_>| self.signed_put(signer, key);
        let probe = || async {
            match self.send_once(&request, &sign).await {
                Err(TransferError::Damaged { .. }) => Ok(true),
                Ok(_) => self.delete(key, "").await.map(|()| false),
                Err(error) => Err(error),
            }
        };
        match retried(probe).await {
            Err(error) if !error.is_transient() => Ok(false),
            compares => compares,
        }
    }

    fn signed_put(&self, signer: &Signer<'_>, key: &str) -> Url {
        signer.sign(signer.bucket.put_object(self.credentials(), key))
    }

    pub(super) async fn delete(&self, key: &str, path: &str) -> Result<(), TransferError> {
        let request = Request::new("remove", path, Method::DELETE);
        let sent = self.send(request, |signer| signer.sign(signer.bucket.delete_object(self.credentials(), key))).await;
        match sent {
            Ok(_) | Err(TransferError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn begin(
        &self,
        key: &str,
        path: &str,
        headers: &[(&str, String)],
    ) -> Result<String, TransferError> {
        let request = Request::new("write", path, Method::POST).sending(&self.creating(headers), Bytes::new());
        let reply = self
            .send(request, |signer| signer.sign(signer.bucket.create_multipart_upload(self.credentials(), key)))
            .await?;
        let created =
            CreateMultipartUpload::parse_response(&in_s3_namespace(&reply.text(), "InitiateMultipartUploadResult"))
                .map_err(|_| self.malformed("write", path, "no upload id"))?;
        Ok(created.upload_id().to_owned())
    }

    /// Whether the upload exists: an error when it does not.
    pub(super) async fn has_upload(&self, key: &str, path: &str, upload: &str) -> Result<(), TransferError> {
        let request = Request::new("write", path, Method::GET);
        self.send(request, |signer| signer.sign(signer.bucket.list_parts(self.credentials(), key, upload)))
            .await
            .map(drop)
    }

    /// Writes one part (`number` from 0).
    pub(super) async fn put_part(
        &self,
        key: &str,
        path: &str,
        upload: &str,
        number: u32,
        headers: &[(&str, String)],
        body: Bytes,
    ) -> Result<Reply, TransferError> {
        let part = u16::try_from(number + 1).map_err(|_| self.malformed("write", path, "too many parts"))?;
        let request = Request::new("write", path, Method::PUT).sending(headers, body);
        self.send(request, |signer| signer.sign(signer.bucket.upload_part(self.credentials(), key, part, upload))).await
    }

    /// Completes an object and returns its ETag and, when the parts had checksums, the whole object's checksum as
    /// reported by the store.
    pub(super) async fn complete(
        &self,
        key: &str,
        path: &str,
        upload: &str,
        parts: &[Part],
        whole: Option<Sum>,
    ) -> Result<(String, Option<Sum>), TransferError> {
        let headers = whole.map(checksum::whole_headers).unwrap_or_default();
        let sign = |signer: &Signer<'_>| {
            signer.sign(signer.bucket.complete_multipart_upload(
                self.credentials(),
                key,
                upload,
                std::iter::empty::<&str>(),
            ))
        };
        let body = Bytes::from(checksum::parts_xml(parts, whole.is_some()));
        let request = Request::new("write", path, Method::POST).sending(&headers, body);
        let reply = self.send(Request { limit: COMPLETE_LIMIT, needs_etag: true, ..request }, sign).await?;
        let text = in_s3_namespace(&reply.text(), "CompleteMultipartUploadResult");
        let done = CompleteMultipartUploadResponse::parse(&text)
            .map_err(|_| self.malformed("write", path, "a result that cannot be parsed"))?;
        Ok((done.etag().to_owned(), element(&text, "ChecksumCRC64NVME").and_then(Sum::parse)))
    }

    pub(super) async fn abort(&self, key: &str, path: &str, upload: &str) -> Result<(), TransferError> {
        let request = Request::new("abort", path, Method::DELETE);
        self.send(request, |signer| signer.sign(signer.bucket.abort_multipart_upload(self.credentials(), key, upload)))
            .await
            .map(drop)
    }
}
