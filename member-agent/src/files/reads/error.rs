//! The errors of a read, and their conversions to HTTP statuses and to problems for the hub.

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use http::StatusCode;

use crate::reconciler::report::WorkError;

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Invalid(String),
    /// The cache, the source or the hub failed.
    #[error("{}", .0.message)]
    Failed(Problem),
}

impl ReadError {
    /// The error for a transient failure, after which the client should retry.
    pub(super) fn unavailable(message: String) -> Self {
        Self::Failed(Problem { reason: Reason::Unreachable, message, retrying: true })
    }

    /// The error for a file that has changed at the source since the version was scanned.
    pub(super) fn changed(path: &RelativePath) -> Self {
        let message =
            format!("{:?} has changed at the source since the last scan: run `fluvial dataset rescan`", path.as_str());
        Self::Failed(Problem { reason: Reason::SourceChanged, message, retrying: false })
    }

    /// The error for contents with the wrong digest.
    pub(super) fn mismatch(path: &RelativePath) -> Self {
        let message = format!(
            "{:?} has changed at the source since the last scan, or a copy of it is damaged: run `fluvial dataset rescan` \
             or `fluvial verify --repair`",
            path.as_str()
        );
        Self::Failed(Problem { reason: Reason::SourceChanged, message, retrying: false })
    }

    /// The error for a range of a copy that has the wrong hash.
    pub(super) fn damaged(path: &RelativePath) -> Self {
        let message = format!(
            "a copy of {:?} does not have the bytes of this version: run `fluvial verify --repair`",
            path.as_str()
        );
        Self::Failed(Problem { reason: Reason::Corrupt, message, retrying: false })
    }

    pub(super) fn is_damage(&self) -> bool {
        matches!(self, Self::Failed(problem) if problem.reason == Reason::Corrupt)
    }

    /// Whether a retry may succeed without intervention.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Failed(problem) if problem.retrying)
    }

    /// The HTTP status. Clients retry after 503, so a failure that needs a user's action gets 409 instead.
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Failed(problem) if problem.retrying => StatusCode::SERVICE_UNAVAILABLE,
            Self::Failed(problem) if problem.reason == Reason::NoSuchVersion => StatusCode::NOT_FOUND,
            Self::Failed(problem) if problem.reason == Reason::VersionGone => StatusCode::GONE,
            Self::Failed(_) => StatusCode::CONFLICT,
        }
    }

    /// Converts the error to a `Problem` for the hub. The problem is never marked as being retried.
    pub(super) fn into_problem(self) -> Problem {
        let (reason, message) = match self {
            Self::Denied(message) => (Reason::AccessDenied, message),
            Self::NotFound(message) => (Reason::NotFound, message),
            Self::Invalid(message) => (Reason::Invalid, message),
            Self::Failed(problem) => return Problem { retrying: false, ..problem },
        };
        Problem { reason, message, retrying: false }
    }
}

impl<E: Into<WorkError>> From<E> for ReadError {
    fn from(error: E) -> Self {
        match error.into() {
            WorkError::Problem(problem) => Self::Failed(problem),
            WorkError::Cancelled => Self::unavailable("the agent is shutting down".to_owned()),
        }
    }
}
