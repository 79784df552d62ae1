//! ④⑦ Converts store errors to gRPC statuses.

use fluvial_hub_core::objects::ObjectError;
use fluvial_raft::store::StoreError;
use tonic::Status;

pub(super) fn store_status(error: &StoreError) -> Status {
    match error {
        StoreError::Unavailable { .. } | StoreError::UnknownOutcome { .. } | StoreError::Compacted { .. } => {
            Status::unavailable(error.to_string())
        }
        _ => Status::internal(error.to_string()),
    }
}

pub(super) fn object_status(error: &ObjectError) -> Status {
    tracing::warn!(error = error as &dyn std::error::Error, "a session's read or write failed");
    Status::unavailable("the store did not answer: try again")
}
