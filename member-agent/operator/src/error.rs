//! ⑤ Errors of reconciling an object.

use fluvial_kinds::resource::DecodeError;
use thiserror::Error;

/// Why reconciling an object failed.
#[derive(Debug, Error)]
pub enum Error {
    #[error("{op}")]
    Api { op: &'static str, source: Box<kube::Error> },
    #[error("the Dataset cannot be read")]
    Decode(#[from] DecodeError),
    #[error("the object does not match its definition")]
    Json(#[from] serde_json::Error),
}

impl Error {
    pub(crate) fn api(op: &'static str) -> impl Fn(kube::Error) -> Self {
        move |source| Self::Api { op, source: Box::new(source) }
    }

    /// Checks the result of a write to the API server. A conflict or a missing object counts as success; any other
    /// error is labelled with the operation `op`.
    pub(crate) fn unless_stale<T>(written: kube::Result<T>, op: &'static str) -> Result<(), Self> {
        ignore_stale(written).map_err(Self::api(op))
    }

    /// A message for the user if the API server has refused the request permanently. `None` if a retry may succeed.
    pub(crate) fn refusal(&self) -> Option<String> {
        let Self::Api { op, source } = self else { return None };
        let kube::Error::Api(status) = &**source else { return None };
        [400, 403, 422].contains(&status.code).then(|| format!("cannot {op}: {}", status.message))
    }
}

/// Treats a write as successful if the object has changed, already exists or is gone.
pub(crate) fn ignore_stale<T>(written: kube::Result<T>) -> kube::Result<()> {
    match written {
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(()),
        written => written.map(drop),
    }
}
