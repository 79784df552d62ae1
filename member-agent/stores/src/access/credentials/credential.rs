//! What a source of credentials gives, and how it fails. Nothing that holds a secret implements `Debug`.

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use reqsign_core::time::Timestamp;
use serde_json::Value;

use crate::error::TransferError;

/// An access key of AWS or Alibaba Cloud.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Keys {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

impl Keys {
    /// Looks up the key id, the secret and the session token by their `names`. An id without a secret, or the reverse,
    /// is an error.
    pub(super) fn find(names: [&str; 3], get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        match names.map(get) {
            [Some(id), Some(secret), token] => {
                Ok(Some(Self { id, secret, token: token.filter(|token| !token.is_empty()) }))
            }
            [None, None, _] => Ok(None),
            [Some(_), None, _] => Err(format!("`{}` is given without `{}`", names[0], names[1])),
            [None, Some(_), _] => Err(format!("`{}` is given without `{}`", names[1], names[0])),
        }
    }
}

/// The secret with which a request is signed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Secret {
    Keys(Keys),
    /// An OAuth 2 access token.
    Bearer(String),
    /// The key of an Azure storage account.
    SharedKey {
        account: String,
        key: String,
    },
    /// A shared access signature of Azure, as a query string.
    Sas(String),
}

/// A secret and its expiry time.
pub(super) struct Credential {
    pub(super) secret: Secret,
    pub(super) expires: Option<SystemTime>,
}

impl Credential {
    pub(super) fn new(secret: Secret, expires: Option<Timestamp>) -> Self {
        Self { secret, expires: expires.map(Timestamp::as_system_time) }
    }

    /// Reads an OAuth 2 token response. Azure writes numbers as strings, and may give only `expires_on`.
    pub(super) fn from_oauth(answer: &Value) -> Result<Self, Failure> {
        let token = answer["access_token"].as_str().ok_or_else(|| Failure::malformed("`access_token`"))?;
        let after = |start: SystemTime, field: &str| {
            let seconds = answer[field].as_u64().or_else(|| answer[field].as_str()?.parse().ok())?;
            start.checked_add(Duration::from_secs(seconds))
        };
        let ends = [after(SystemTime::now(), "expires_in"), after(SystemTime::UNIX_EPOCH, "expires_on")];
        Ok(Self { secret: Secret::Bearer(token.to_owned()), expires: ends.into_iter().flatten().min() })
    }

    pub(super) fn into_keys(self) -> Result<Keys, Failure> {
        if let Secret::Keys(keys) = self.secret { Ok(keys) } else { Err(Failure::malformed("access key")) }
    }
}

/// What a failure means for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The location's options are wrong.
    Invalid,
    /// Somebody has to change the credentials or the agent's settings.
    Refused,
    /// The service answered with an error that may be temporary.
    Transient,
    /// The service did not answer.
    Unanswered,
}

/// Why there is no credential. The text never quotes a secret, a file or a program's output.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) kind: Kind,
    pub(super) why: String,
}

impl Failure {
    pub(super) fn invalid(why: impl Into<String>) -> Self {
        Self { kind: Kind::Invalid, why: why.into() }
    }

    pub(super) fn refused(why: impl Into<String>) -> Self {
        Self { kind: Kind::Refused, why: why.into() }
    }

    pub(super) fn transient(why: impl Into<String>) -> Self {
        Self { kind: Kind::Transient, why: why.into() }
    }

    /// A transient failure for a response that lacks a valid value for `missing`.
    pub(super) fn malformed(missing: &str) -> Self {
        Self::transient(format!("the answer has no valid {missing}"))
    }

    /// Prefixes the message with the name of the source that failed.
    pub(super) fn of(self, source: impl Display) -> Self {
        Self { why: format!("{source}: {}", self.why), ..self }
    }

    pub(super) fn into_error(self, op: &'static str, backend: &str) -> TransferError {
        let backend = backend.to_owned();
        let why = self.why;
        match self.kind {
            Kind::Invalid => TransferError::BadLocation { uri: backend, why },
            Kind::Refused => TransferError::CredentialsRefused { op, backend, code: why },
            Kind::Transient | Kind::Unanswered => TransferError::Unreachable { op, backend, why },
        }
    }
}
