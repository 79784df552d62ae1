//! Shared code for OpenDAL backends: timeouts, retries, error mapping and key handling.

use std::time::Duration;

use fluvial_base::manifest::RelativePath;
use http::{Request, Response};
use opendal::{Buffer, ErrorKind, HttpBody, HttpTransport, HttpTransporter, Metadata, Operator};
use opendal_http_transport_reqwest::ReqwestTransport;
use reqwest::redirect::Policy;

use super::advice::{ARCHIVED, ARCHIVED_CODE};
use super::calls::Calls;
use super::http::{COMPLETE_LIMIT, body_limit, changes, client, innermost, retried};
use crate::TransferError;

/// Maximum length of a server message quoted in an error.
const MAX_QUOTED_MESSAGE: usize = 200;
/// The error message for names with leading or trailing whitespace.
const WHITE_SPACE: &str = "a name that begins or ends with white space is not allowed in this kind of store";
/// Error codes for rejected credentials, from Azure, OSS and both GCS APIs.
const REFUSED: [&str; 11] = [
    "AuthenticationFailed",
    "AuthorizationFailure",
    "InvalidAuthenticationInfo",
    "NoAuthenticationInformation",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "InvalidSecurityToken",
    "SecurityTokenExpired",
    "authError",
    "Invalid Credentials",
    "AuthenticationRequired",
];
/// Error codes for reading an archived object, from OSS and Azure.
const NOT_RESTORED: [&str; 3] = [ARCHIVED_CODE, "BlobArchived", "BlobBeingRehydrated"];
/// Error codes for a missing container or bucket.
const NO_BUCKET: [&str; 3] = ["ContainerNotFound", "NoSuchBucket", "The specified bucket does not exist"];

/// An OpenDAL store.
pub(super) struct Dal {
    pub(super) operator: Operator,
    /// The display name.
    pub(super) name: String,
    pub(super) calls: Calls,
}

/// A transport that runs mutating requests to completion even if the caller is dropped.
struct DetachedTransport {
    inner: HttpTransporter,
    calls: Calls,
}

impl HttpTransport for DetachedTransport {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        if !changes(request.method(), request.uri().query()) {
            return self.inner.fetch(request).await;
        }
        let (inner, limit) = (self.inner.clone(), body_limit(request.body().len() as u64).max(COMPLETE_LIMIT));
        let answer = self.calls.finish(async move { tokio::time::timeout(limit, inner.fetch(request)).await }).await;
        let none = |why| Err(opendal::Error::new(ErrorKind::Unexpected, why).set_temporary());
        answer.map_or_else(
            || none("the program is shutting down"),
            |answer| answer.unwrap_or_else(|_| none("no answer in time")),
        )
    }
}

/// Builds the named backend's transport, with its own connection pool.
///
/// # Errors
/// If the HTTP client cannot be built.
pub(super) fn transport(redirect: Policy, name: &str) -> Result<HttpTransporter, String> {
    let inner = HttpTransporter::new(ReqwestTransport::new(client(redirect)?));
    Ok(HttpTransporter::new(DetachedTransport { inner, calls: Calls::of(name) }))
}

impl Dal {
    /// Creates a store with its own connection pool.
    ///
    /// # Errors
    /// If the HTTP client cannot be built.
    pub(super) fn new(operator: Operator, redirect: Policy, name: String) -> Result<Self, String> {
        Ok(Self::over(operator, transport(redirect, &name)?, name))
    }

    /// Creates a store over the given transport.
    pub(super) fn over(operator: Operator, transport: HttpTransporter, name: String) -> Self {
        let context = operator.base_context().clone().with_http_transport(transport);
        Self { operator: operator.with_context(context), calls: Calls::of(&name), name }
    }

    /// Converts a path to an object key. Rejects leading or trailing whitespace, which OpenDAL would silently trim.
    pub(super) fn key(&self, prefix: &str, path: &RelativePath) -> Result<String, TransferError> {
        let key = format!("{prefix}{path}");
        if key.trim() == key { Ok(key) } else { Err(self.bad_entry(path.as_str(), WHITE_SPACE)) }
    }

    /// Converts a listed `key` to a path. `below` is the key without the prefix.
    pub(super) fn path(&self, key: &str, below: &str) -> Result<RelativePath, TransferError> {
        if key.trim() != key {
            return Err(self.bad_entry(below, WHITE_SPACE));
        }
        RelativePath::parse(below).map_err(|error| self.bad_entry(below, error.to_string()))
    }

    pub(super) fn bad_entry(&self, name: &str, why: impl Into<String>) -> TransferError {
        TransferError::BadEntry { backend: self.name.clone(), name: name.escape_debug().to_string(), why: why.into() }
    }

    pub(super) fn changed(&self, path: &RelativePath) -> TransferError {
        TransferError::Changed { backend: self.name.clone(), path: path.to_string() }
    }

    /// Maps an OpenDAL error.
    pub(super) fn failed(&self, op: &'static str, path: &str, error: &opendal::Error) -> TransferError {
        let (backend, path) = (self.name.clone(), path.to_owned());
        // Not-found messages include the object name, which could contain any of these codes.
        let refused = REFUSED.iter().find(|code| error.message().contains(**code));
        if let Some(code) = refused.filter(|_| error.kind() != ErrorKind::NotFound) {
            return TransferError::CredentialsRefused { op, backend, code: (*code).to_owned() };
        }
        if NO_BUCKET.iter().any(|code| error.message().contains(code)) {
            let info = self.operator.info();
            return TransferError::NoSuchBucket { op, bucket: info.name().to_owned(), endpoint: backend };
        }
        let cause = std::error::Error::source(error).map(innermost);
        let mut why = cause.unwrap_or_else(|| error.message().to_owned());
        why.truncate(why.floor_char_boundary(MAX_QUOTED_MESSAGE));
        match error.kind() {
            ErrorKind::NotFound => TransferError::NotFound { op, backend, path },
            _ if NOT_RESTORED.iter().any(|code| error.message().contains(code)) => {
                TransferError::Refused { op, backend, path, code: ARCHIVED_CODE.to_owned(), advice: ARCHIVED }
            }
            // A name node of HDFS that is not the active one, or not yet.
            _ if ["StandbyException", "RetriableException"].iter().any(|name| error.message().contains(name)) => {
                TransferError::Unreachable { op, backend, why }
            }
            ErrorKind::PermissionDenied => TransferError::Denied { op, backend, path },
            ErrorKind::ConditionNotMatch => TransferError::Changed { backend, path },
            ErrorKind::RateLimited => TransferError::Server { op, backend, path, status: 429, code: why },
            ErrorKind::ConfigInvalid => TransferError::BadLocation { uri: backend, why },
            // Transient. OpenDAL marks errors persistent once its own retries are exhausted, but a later attempt may
            // still succeed.
            _ if error.is_temporary() || error.is_persistent() => TransferError::Unreachable { op, backend, why },
            // Any other, permanent error.
            kind => TransferError::Server { op, backend, path, status: 400, code: format!("{kind}: {why}") },
        }
    }

    /// Awaits a response with a timeout.
    pub(super) async fn with_timeout<T>(
        &self,
        op: &'static str,
        limit: Duration,
        answer: impl Future<Output = T>,
    ) -> Result<T, TransferError> {
        tokio::time::timeout(limit, answer).await.map_err(|_| TransferError::Unreachable {
            op,
            backend: self.name.clone(),
            why: format!("no answer within {} s", limit.as_secs()),
        })
    }

    /// Sends a request with a timeout, retrying transient errors.
    pub(super) async fn request<T, F>(
        &self,
        op: &'static str,
        path: &str,
        limit: Duration,
        mut call: impl FnMut() -> F,
    ) -> Result<T, TransferError>
    where
        F: Future<Output = opendal::Result<T>>,
    {
        retried(|| {
            let call = self.with_timeout(op, limit, call());
            async move { call.await?.map_err(|error| self.failed(op, path, &error)) }
        })
        .await
    }
}

/// The store's last-modified time, in nanoseconds.
pub(super) fn mtime_of(metadata: &Metadata) -> i64 {
    let time = metadata.last_modified().map(|time| time.into_inner().as_nanosecond());
    time.and_then(|time| i64::try_from(time).ok()).unwrap_or(0)
}
