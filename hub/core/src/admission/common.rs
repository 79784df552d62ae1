//! ① What all admission checks share: their error, and matching a kind.

use fluvial_api::field::FieldErrors;
use fluvial_api::resource::{DecodeError, KindInfo, Resource};
use fluvial_raft::StoreError;
use thiserror::Error;

use crate::objects::ObjectError;
use crate::status::{ApiError, Subject};

/// Why an object was not admitted.
#[derive(Debug, Error)]
pub enum AdmissionError {
    #[error("the object refers to an object that does not exist")]
    Invalid(FieldErrors),
    #[error("{message}")]
    Conflict { message: String },
    #[error("reading the referenced objects")]
    Objects(#[from] ObjectError),
    #[error("reading the referenced objects")]
    Store(#[from] StoreError),
    #[error("the object does not match its kind's schema")]
    Decode(#[from] DecodeError),
}

pub fn is<R: Resource>(info: &KindInfo) -> bool {
    info.group == R::INFO.group && info.plural == R::INFO.plural
}

pub fn refused(subject: Subject, error: AdmissionError) -> ApiError {
    match error {
        AdmissionError::Invalid(errors) => ApiError::Invalid { subject, errors },
        AdmissionError::Conflict { message } => ApiError::Conflict { subject, message },
        AdmissionError::Objects(error) => error.into(),
        AdmissionError::Store(error) => error.into(),
        AdmissionError::Decode(error) => ApiError::BadRequest(error.to_string()),
    }
}
