//! Requests to the Hugging Face Hub: the token, redirects, rate limits and errors, as `huggingface_hub` handles them.
//!
//! Invariant: the token is sent only to the scheme, host and port of the endpoint, and not even there after a redirect
//! through another server.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, RANGE, USER_AGENT};
use http::{HeaderValue, Method, StatusCode};
use reqwest::redirect::Policy;
use tokio::time::Instant;
use url::Url;

use crate::access::location::Location;
use crate::backend::advice;
use crate::backend::transport::exchange::{Connection, Expected, Reply};
use crate::backend::transport::http::{REQUEST_LIMIT, client_of};
use crate::error::TransferError;

const DEFAULT_ENDPOINT: &str = "https://huggingface.co";
const MAX_REDIRECTS: usize = 10;
/// The longest wait for a rate limit. The Hugging Face Hub counts requests in windows of five minutes.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// The most bytes in a response of the API, and in a whole file from a server that ignores the requested range.
const MAX_WHOLE: u64 = 64 << 20;

/// The kind of response that a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Want {
    Json,
    Headers,
    /// A range of a file: its offset, and its length in bytes, which is at least 1.
    Range(u64, u64),
}

/// The response at the end of the redirects.
pub(super) struct Answer {
    pub(super) reply: Reply,
    pub(super) url: Url,
    /// The ETag by which the Hub identifies the file. A content server's ETag is different.
    pub(super) etag: Option<String>,
    pub(super) linked_size: Option<u64>,
}

pub(super) struct Client {
    pub(super) endpoint: Url,
    pub(super) connection: Connection,
    pub(super) name: String,
    /// `OWNER/NAME@REVISION`, for errors.
    repository: String,
    authorization: Option<HeaderValue>,
    /// When the rate limit allows requests again.
    not_before: Mutex<Option<Instant>>,
}

impl Client {
    /// Creates a client from the options `endpoint` and `token`. The endpoint defaults to `HF_ENDPOINT`, and then to
    /// huggingface.co. `repository` is the name to use in errors.
    pub(super) fn new(location: &Location, repository: String) -> Result<Self, TransferError> {
        let (endpoint_origin, endpoint) = match location.option("endpoint") {
            Some(endpoint) => ("option `endpoint`", Some(endpoint.to_owned())),
            None => ("the agent's variable HF_ENDPOINT", location.environment.get("HF_ENDPOINT")),
        };
        let endpoint = endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT);
        let endpoint = if endpoint.contains("://") { endpoint.to_owned() } else { format!("https://{endpoint}") };
        let is_plain_url = |url: &Url| is_http(url) && !url.authority().contains('@') && url.query().is_none();
        let endpoint = Url::parse(&endpoint).ok().filter(is_plain_url);
        let endpoint = endpoint
            .ok_or_else(|| location.bad(format!("{endpoint_origin} must be a URL such as {DEFAULT_ENDPOINT}")))?;
        let token = location.option("token").map(str::trim).filter(|token| !token.is_empty());
        let authorization = token.map(|token| HeaderValue::from_str(&format!("Bearer {token}"))).transpose();
        let mut authorization = authorization.map_err(|_| location.bad("option `token` must be one line of text"))?;
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        let connection = Connection::new(client_of(location, Policy::none())?, location.redacted(), &location.context);
        Ok(Self {
            endpoint,
            connection,
            name: location.redacted(),
            repository,
            authorization,
            not_before: Mutex::default(),
        })
    }

    pub(super) fn is_hub(&self, url: &Url) -> bool {
        url.origin() == self.endpoint.origin()
    }

    fn not_before(&self) -> MutexGuard<'_, Option<Instant>> {
        self.not_before.locked()
    }

    /// Makes one attempt at a request, and follows its redirects. Collects the file's ETag and size from the Hub's
    /// headers on the way.
    pub(super) async fn ask(
        &self,
        op: &'static str,
        path: &str,
        url: &Url,
        want: Want,
    ) -> Result<Answer, TransferError> {
        let mut url = url.clone();
        let mut is_at_hub = true;
        let mut etag = None;
        let mut linked_size = None;
        for _ in 0..MAX_REDIRECTS {
            is_at_hub &= self.is_hub(&url);
            let reply = self.send(op, path, &url, want, is_at_hub).await?;
            let hub_etag = if is_at_hub && reply.status.is_success() { reply.header("etag") } else { None };
            etag = etag.or_else(|| reply.header("x-linked-etag").or(hub_etag).map(str::to_owned));
            linked_size = linked_size.or_else(|| reply.header("x-linked-size")?.parse().ok());
            // A request for headers need not follow a redirect that already has the ETag and the size.
            let has_wanted_headers = want == Want::Headers && etag.is_some() && linked_size.is_some();
            if !reply.status.is_redirection() || has_wanted_headers {
                return Ok(Answer { reply, url, etag, linked_size });
            }
            url = self.follow(op, path, &url, reply.header("location").unwrap_or_default())?;
        }
        Err(self.connection.malformed(op, path, "too many redirects"))
    }

    /// Resolves `to`, the target of a redirect or link, against `from`. Fails unless the result is an HTTP(S) URL, and
    /// if it downgrades HTTPS to HTTP.
    pub(super) fn follow(&self, op: &'static str, path: &str, from: &Url, to: &str) -> Result<Url, TransferError> {
        let target = from.join(to).ok().filter(|to| is_http(to) && (to.scheme() == "https" || from.scheme() == "http"));
        target.ok_or_else(|| self.connection.malformed(op, path, "a link that is not a URL, or that gives up TLS"))
    }

    /// Sends one request without following redirects, after waiting for the rate limit. The token is included only if
    /// `is_at_hub`.
    async fn send(
        &self,
        op: &'static str,
        path: &str,
        url: &Url,
        want: Want,
        is_at_hub: bool,
    ) -> Result<Reply, TransferError> {
        let not_before = *self.not_before();
        if let Some(time) = not_before {
            tokio::time::sleep_until(time).await;
        }
        let mut request = http::Request::builder()
            .method(if want == Want::Headers { Method::HEAD } else { Method::GET })
            .uri(url.as_str())
            .header(ACCEPT_ENCODING, "identity")
            .header(USER_AGENT, concat!("fluvial/", env!("CARGO_PKG_VERSION")));
        if is_at_hub && let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let mut max_bytes = MAX_WHOLE;
        if let Want::Range(offset, length) = want {
            request = request.header(RANGE, format!("bytes={offset}-{}", offset.saturating_add(length - 1)));
            max_bytes = max_bytes.max(length);
        }
        let request = request.body(Bytes::new()).map_err(|_| self.connection.malformed(op, path, "an invalid link"))?;
        let reply = self.connection.transmit(op, path, request, REQUEST_LIMIT, Expected::AtMost(max_bytes)).await?;
        if reply.status.as_u16() < 400 || reply.status == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok(reply);
        }
        if let Some(wait) = wait_of(&reply) {
            tracing::info!(source = self.name, seconds = wait.as_secs(), "waiting for the rate limit of the Hub");
            *self.not_before() = Some(Instant::now() + wait);
        }
        Err(self.error(op, path, &reply, is_at_hub))
    }

    /// Converts an error response of the Hub or of its content server to a transfer error.
    fn error(&self, op: &'static str, path: &str, reply: &Reply, is_at_hub: bool) -> TransferError {
        let backend = self.name.clone();
        let path = path.to_owned();
        let status = reply.status.as_u16();
        let code = reply.header("x-error-code").unwrap_or_default();
        let message = reply.header("x-error-message").unwrap_or_default();
        let refused = |advice| {
            let code = if code.is_empty() { status.to_string() } else { code.to_owned() };
            TransferError::Refused { op, backend: self.name.clone(), path: self.repository.clone(), code, advice }
        };
        match (status, code) {
            (_, "GatedRepo") => refused(advice::GATED),
            (_, "RevisionNotFound") => TransferError::NotFound { op, backend, path: self.repository.clone() },
            (_, "EntryNotFound") => TransferError::NotFound { op, backend, path },
            (_, "RepoNotFound") => refused(advice::NO_REPOSITORY),
            // A signed link has expired, and the next attempt gets a new one.
            (400..=404 | 410, _) if !is_at_hub => {
                TransferError::Unreachable { op, backend, why: format!("the Hub's content server returned {status}") }
            }
            (401, _) if self.authorization.is_some() => {
                TransferError::CredentialsRefused { op, backend, code: "401: check the secret option `token`".into() }
            }
            // The Hub does not reveal to anonymous users whether a repository exists.
            (401, _) => refused(advice::NO_REPOSITORY),
            (403, _) => refused(advice::TOKEN_SCOPE),
            (404, _) => TransferError::NotFound { op, backend, path },
            (429, _) => TransferError::Server {
                op,
                backend,
                path,
                status,
                code: "(rate limit; a token has a higher one)".into(),
            },
            _ => TransferError::Server { op, backend, path, status, code: message.chars().take(200).collect() },
        }
    }
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

/// How long a busy server asks to wait: `RateLimit: "api";r=0;t=55` or `Retry-After: 55`.
fn wait_of(reply: &Reply) -> Option<Duration> {
    if !matches!(reply.status.as_u16(), 429 | 503) {
        return None;
    }
    let fields = || reply.header("ratelimit").unwrap_or_default().split([';', ',']).map(str::trim);
    let reset = fields().skip_while(|field| *field != "r=0").find_map(|field| field.strip_prefix("t="));
    let seconds = reset.or(reply.header("retry-after"))?;
    Some(Duration::from_secs(seconds.parse().ok()?).min(MAX_WAIT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_is_read_from_either_header_and_is_bounded() {
        for (name, value, seconds) in [
            ("ratelimit", "\"api\";r=0;t=55", Some(55)),
            ("ratelimit", "\"api\";r=7;t=55", None),
            ("retry-after", "86400", Some(300)),
            ("retry-after", "soon", None),
        ] {
            let headers = [(name.parse().unwrap(), value.parse().unwrap())].into_iter().collect();
            let reply = Reply { status: StatusCode::TOO_MANY_REQUESTS, headers, body: Bytes::new(), unread: None };
            assert_eq!(wait_of(&reply), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
