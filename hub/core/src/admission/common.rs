//! ① What all admission checks share: where an object comes from, their result and error, and matching a kind.

use fluvial_base::store::{Compare, Op, Revision};
use fluvial_kinds::binding::DatasetUids;
use fluvial_kinds::field::FieldErrors;
use fluvial_kinds::kinds::Namespace;
use fluvial_kinds::resource::{DecodeError, KindInfo, Resource};
use fluvial_raft::StoreError;
use thiserror::Error;

use crate::objects::ObjectError;
use crate::status::{ApiError, Subject};

/// Where an object comes from. `parent` has the datasets that the creating operation is bound to.
#[derive(Debug, Clone, Copy)]
pub enum Origin<'a> {
    /// The REST API. It has applied the defaults and validated the object, since its checks of the caller's rights need both.
    Request { references: References, namespace: CachedNamespace, is_administrator: bool },
    /// The API server of the member cluster with this name.
    Cluster(&'a str),
    /// A step of a flow.
    Step { references: References, parent: &'a DatasetUids },
    /// A run of a recurring operation.
    Run { parent: &'a DatasetUids },
    /// The migration to one of several targets.
    Part { parent: &'a DatasetUids },
}

/// Whether the objects that a new one refers to must exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum References {
    Required,
    /// It waits for those that do not.
    Awaited,
}

/// What the caller already knows of the namespace, which saves reading it.
#[derive(Debug, Clone, Copy, Default)]
pub struct CachedNamespace {
    /// The revision at which it was not terminating.
    pub active_at: Option<Revision>,
    pub has_no_quota: bool,
}

impl<'a> Origin<'a> {
    /// `None` for runs and parts: they queue behind other migrations, and report a missing object in their own status.
    pub(super) const fn references(self) -> Option<References> {
        match self {
            Self::Request { references, .. } | Self::Step { references, .. } => Some(references),
            Self::Cluster(_) => Some(References::Required),
            Self::Run { .. } | Self::Part { .. } => None,
        }
    }

    pub(super) const fn inherited(self) -> Option<&'a DatasetUids> {
        match self {
            Self::Step { parent, .. } | Self::Run { parent } | Self::Part { parent } => Some(parent),
            Self::Request { .. } | Self::Cluster(_) => None,
        }
    }
}

/// Preconditions and additional writes for the transaction that stores the object.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Admitted {
    pub compares: Vec<Compare>,
    pub ops: Vec<Op>,
    /// The references of an operation or a Storage that do not exist yet.
    pub missing: Vec<String>,
}

/// Why an object was not admitted.
#[derive(Debug, Error)]
pub enum AdmissionError {
    #[error("{}", .0.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(FieldErrors),
    /// A rule forbids it.
    #[error("{message}")]
    Forbidden { message: String },
    #[error("there is no namespace {0}")]
    NoNamespace(String),
    /// Another object is in the way for now.
    #[error("{message}")]
    Conflict { message: String },
    #[error("{message}")]
    OverQuota { message: String },
    #[error("reading the referenced objects")]
    Objects(#[from] ObjectError),
    #[error("reading the referenced objects")]
    Store(#[from] StoreError),
    #[error("the object does not match its kind's schema")]
    Decode(#[from] DecodeError),
}

impl AdmissionError {
    /// Whether waiting does not help, so that the object is not to be offered again.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Invalid(_) | Self::Forbidden { .. } | Self::NoNamespace(_) | Self::Decode(_) => true,
            Self::Conflict { .. } | Self::OverQuota { .. } | Self::Objects(_) | Self::Store(_) => false,
        }
    }
}

pub fn is<R: Resource>(info: &KindInfo) -> bool {
    info.group == R::INFO.group && info.plural == R::INFO.plural
}

pub fn refused(subject: Subject, error: AdmissionError) -> ApiError {
    match error {
        AdmissionError::Invalid(errors) => ApiError::Invalid { subject, errors },
        AdmissionError::Forbidden { message } | AdmissionError::OverQuota { message } => {
            ApiError::Forbidden { subject: Some(subject), message }
        }
        AdmissionError::NoNamespace(name) => ApiError::NotFound(Subject::new(&Namespace::INFO, &name)),
        AdmissionError::Conflict { message } => ApiError::Conflict { subject, message },
        AdmissionError::Objects(error) => error.into(),
        AdmissionError::Store(error) => error.into(),
        AdmissionError::Decode(error) => ApiError::BadRequest(error.to_string()),
    }
}
