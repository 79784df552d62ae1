//! What WebHDFS needs around OpenDAL: timeouts, retries, error mapping and key handling.

use std::time::Duration;

use fluvial_base::manifest::path::RelativePath;
use opendal::{ErrorKind, HttpTransporter, Metadata, Operator};
use opendal_http_transport_reqwest::ReqwestTransport;
use reqwest::redirect::Policy;

use super::http::{client_of, innermost};
use crate::access::location::Location;
use crate::error::TransferError;

/// Maximum length of a server message quoted in an error.
const MAX_QUOTED_MESSAGE: usize = 200;
/// The error message for names with leading or trailing whitespace.
const WHITE_SPACE: &str = "a name that begins or ends with white space is not allowed in this kind of store";

/// An OpenDAL store.
pub(crate) struct Dal {
    pub(crate) operator: Operator,
    /// The display name.
    pub(crate) name: String,
}

impl Dal {
    /// Creates a store with its own connection pool.
    pub(crate) fn new(operator: Operator, redirect: Policy, location: &Location) -> Result<Self, TransferError> {
        let transport = HttpTransporter::new(ReqwestTransport::new(client_of(location, redirect)?));
        let context = operator.base_context().clone().with_http_transport(transport);
        Ok(Self { operator: operator.with_context(context), name: location.redacted() })
    }

    /// Converts a path to an object key. Rejects leading or trailing whitespace, which OpenDAL would silently trim.
    pub(crate) fn key(&self, prefix: &str, path: &RelativePath) -> Result<String, TransferError> {
        let key = format!("{prefix}{path}");
        if key.trim() == key { Ok(key) } else { Err(self.bad_entry(path.as_str(), WHITE_SPACE)) }
    }

    /// Converts a listed `key` to a path. `below` is the key without the prefix.
    pub(crate) fn path(&self, key: &str, below: &str) -> Result<RelativePath, TransferError> {
        if key.trim() != key {
            return Err(self.bad_entry(below, WHITE_SPACE));
        }
        RelativePath::parse(below).map_err(|error| self.bad_entry(below, error.to_string()))
    }

    pub(crate) fn bad_entry(&self, name: &str, why: impl Into<String>) -> TransferError {
        TransferError::BadEntry { backend: self.name.clone(), name: name.escape_debug().to_string(), why: why.into() }
    }

    pub(crate) fn changed(&self, path: &RelativePath) -> TransferError {
        TransferError::Changed { backend: self.name.clone(), path: path.to_string() }
    }

    /// Converts an OpenDAL error of the operation `op` on `path` to a transfer error.
    pub(crate) fn failed(&self, op: &'static str, path: &str, error: &opendal::Error) -> TransferError {
        let backend = self.name.clone();
        let path = path.to_owned();
        let cause = std::error::Error::source(error).map(innermost);
        let mut why = cause.unwrap_or_else(|| error.message().to_owned());
        why.truncate(why.floor_char_boundary(MAX_QUOTED_MESSAGE));
        match error.kind() {
            ErrorKind::NotFound => TransferError::NotFound { op, backend, path },
            // The HDFS name node is on standby or not active yet, so a later attempt may succeed.
            _ if ["StandbyException", "RetriableException"].iter().any(|name| error.message().contains(name)) => {
                TransferError::Unreachable { op, backend, why }
            }
            ErrorKind::PermissionDenied => TransferError::Denied { op, backend, path, cause: String::new() },
            ErrorKind::ConditionNotMatch => TransferError::Changed { backend, path },
            ErrorKind::RateLimited => TransferError::Server { op, backend, path, status: 429, code: why },
            ErrorKind::ConfigInvalid => TransferError::BadLocation { uri: backend, why },
            // The error is transient. OpenDAL marks errors as persistent once its own retries are exhausted, but a
            // later attempt may still succeed.
            _ if error.is_temporary() || error.is_persistent() => TransferError::Unreachable { op, backend, why },
            // Any other error is permanent.
            kind => TransferError::Server { op, backend, path, status: 400, code: format!("{kind}: {why}") },
        }
    }

    /// Awaits a response with a timeout.
    pub(crate) async fn with_timeout<T>(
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
}

/// The store's last-modified time, in nanoseconds.
pub(crate) fn mtime_of(metadata: &Metadata) -> i64 {
    let time = metadata.last_modified().map(|time| time.into_inner().as_nanosecond());
    time.and_then(|time| i64::try_from(time).ok()).unwrap_or(0)
}
