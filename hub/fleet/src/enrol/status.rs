//! The gRPC status of a join that failed through no fault of its caller.

use tonic::Status;

/// Returns a generic `Unavailable` status and only logs the cause, which an unauthenticated caller must not see.
pub(super) fn unavailable(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Status {
    let error: Box<dyn std::error::Error + Send + Sync> = error.into();
    tracing::warn!(error = &*error as &dyn std::error::Error, "failed to process a join request");
    Status::unavailable("the store did not answer: try again")
}
