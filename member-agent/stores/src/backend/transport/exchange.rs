//! Sends one request to an object store and reads its response, within limits of time and size.

use std::borrow::Cow;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, StatusCode};

use super::http::{Watchdog, changes, innermost, timed_out};
use crate::access::context::TransferContext;
use crate::backend::calls::Calls;
use crate::error::TransferError;

/// Maximum buffer preallocation, since the announced length is untrusted.
const MAX_RESERVED: u64 = 64 << 20;
/// How many bytes of a request may sit in socket buffers, where their progress cannot be observed.
pub(crate) const MAX_BUFFERED: u64 = 2 << 20;
/// The longest error response.
const MAX_ERROR: u64 = 16 << 20;
const TOO_LONG: &str = "too many bytes";

/// What the body of a successful response may be.
#[derive(Clone, Copy)]
pub(crate) enum Expected {
    /// At most this many bytes, which are read into memory.
    AtMost(u64),
    /// A range of this length. A response that announces exactly this range is left unread for the caller to stream,
    /// and any other response is treated as with `AtMost`.
    Stream(u64),
}

/// A response of any status.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The response whose body is still to be read, after [`Expected::Stream`]. `body` is then empty.
    pub(crate) unread: Option<Box<reqwest::Response>>,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    pub(crate) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    pub(crate) fn etag(&self) -> String {
        self.header("etag").unwrap_or_default().to_owned()
    }

    /// The last-modified time, which has one-second resolution.
    pub(crate) fn modified_ns(&self) -> Option<i64> {
        self.time_in("last-modified")?.as_second().checked_mul(1_000_000_000)
    }

    fn time_in(&self, header: &str) -> Option<jiff::Timestamp> {
        jiff::fmt::rfc2822::parse(self.header(header)?).ok().map(|time| time.timestamp())
    }
}

/// Whether a response was cut off at its size limit.
pub(crate) fn is_too_long(error: &TransferError) -> bool {
    matches!(error, TransferError::Server { status: 200, code, .. } if code.ends_with(TOO_LONG))
}

/// A transport-level failure.
enum TransportError {
    /// The error has no URL, because the URL may hold a token.
    Http(reqwest::Error),
    TooLong,
    Stalled,
}

impl From<reqwest::Error> for TransportError {
    fn from(error: reqwest::Error) -> Self {
        Self::Http(error.without_url())
    }
}

/// Sends the requests of one backend to its store.
pub(crate) struct Connection {
    http: reqwest::Client,
    backend: String,
    calls: Calls,
}

impl Connection {
    pub(crate) fn new(http: reqwest::Client, backend: String, context: &TransferContext) -> Self {
        Self { http, calls: Calls::of(&backend, context), backend }
    }

    /// Sends a signed request. It fails after `limit` without progress, or if a successful response is longer than
    /// expected. A request that changes the store runs to its end even if the caller is dropped.
    pub(crate) async fn transmit(
        &self,
        op: &'static str,
        path: &str,
        mut request: http::Request<Bytes>,
        limit: Duration,
        expected: Expected,
    ) -> Result<Reply, TransferError> {
        crate::access::metadata_services::check(request.uri().host().unwrap_or_default())
            .map_err(|why| TransferError::BadLocation { uri: self.backend.clone(), why: why.to_owned() })?;
        let changes_store = changes(request.method(), request.uri().query());
        let watchdog = Watchdog::default();
        if [Method::PUT, Method::POST].contains(request.method()) {
            let length = request.body().len();
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let http = self.http.clone();
        let request = request.map(|body| watchdog.body(body));
        let watched_exchange = Box::pin(async move {
            tokio::select! {
                answer = exchange(&http, request, expected, &watchdog) => answer,
                () = watchdog.stalled(limit) => Err(TransportError::Stalled),
            }
        });
        let outcome =
            if changes_store { self.calls.finish(watched_exchange).await } else { Some(watched_exchange.await) };
        outcome.ok_or(TransferError::Cancelled { op })?.map_err(|failure| match failure {
            TransportError::TooLong => self.malformed(op, path, TOO_LONG),
            TransportError::Stalled => timed_out(op, &self.backend, limit),
            TransportError::Http(error) => {
                TransferError::Unreachable { op, backend: self.backend.clone(), why: innermost(&error) }
            }
        })
    }

    /// The error for a malformed response with a success status. `what` describes the defect.
    pub(crate) fn malformed(&self, op: &'static str, path: &str, what: &str) -> TransferError {
        let backend = self.backend.clone();
        let path = path.to_owned();
        TransferError::Server { op, backend, path, status: 200, code: format!("with {what}") }
    }

    /// Waits for abandoned in-flight requests.
    pub(crate) async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.calls.ended(&self.backend).await
    }
}

/// Sends a request and reads its response within the size limit, reporting progress to the watchdog.
async fn exchange(
    http: &reqwest::Client,
    request: http::Request<reqwest::Body>,
    expected: Expected,
    watchdog: &Watchdog,
) -> Result<Reply, TransportError> {
    let mut response = http.execute(request.try_into()?).await?;
    let status = response.status();
    let headers = std::mem::take(response.headers_mut());
    if let Expected::Stream(length) = expected
        && status == StatusCode::PARTIAL_CONTENT
        && response.content_length() == Some(length)
    {
        return Ok(Reply { status, headers, body: Bytes::new(), unread: Some(Box::new(response)) });
    }
    let (Expected::AtMost(expected_bytes) | Expected::Stream(expected_bytes)) = expected;
    let max_bytes = if status.is_success() { expected_bytes } else { MAX_ERROR };
    // Read into one buffer; collecting frames first would double the memory.
    let reserved_bytes = response.content_length().unwrap_or(0).min(MAX_RESERVED).min(max_bytes);
    let mut body = BytesMut::with_capacity(usize::try_from(reserved_bytes).unwrap_or(0));
    while let Some(frame) = response.chunk().await? {
        if body.len() as u64 + frame.len() as u64 > max_bytes {
            return Err(TransportError::TooLong);
        }
        body.extend_from_slice(&frame);
        watchdog.progress();
    }
    Ok(Reply { status, headers, body: body.freeze(), unread: None })
}
