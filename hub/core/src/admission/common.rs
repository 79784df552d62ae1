//! ① What all admission checks share: the origin of an object, the result and error types, and a test for an object's
//! kind.

use fluvial_base::store::{Compare, Op, Revision};
use fluvial_kinds::decoding::field::FieldErrors;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::resource::{DecodeError, KindInfo, Resource};
use fluvial_kinds::tenancy::binding::DatasetUids;
use fluvial_raft::NoSpace;
use fluvial_raft::store::StoreError;
use thiserror::Error;

use crate::objects::ObjectError;
use crate::status::{ApiError, Subject};

/// Where an object comes from. `parent` holds the uids of the datasets that the creating operation is bound to.
#[derive(Debug, Clone, Copy)]
pub enum Origin<'a> {
    /// The REST API. The API has already applied the defaults and validated the object, because it needs both steps to
    /// check the caller's rights.
    Request { references: References, namespace: CachedNamespace, is_administrator: bool },
    /// The API server of the member cluster with this name.
    Cluster(&'a str),
    /// A step of a flow.
    Step { references: References, parent: &'a DatasetUids },
    /// A run of a recurring operation.
    Run { parent: &'a DatasetUids },
    /// One part of a migration with several targets: the migration to a single target.
    Part { parent: &'a DatasetUids },
}

/// Whether the objects that a new object refers to must already exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum References {
    Required,
    /// The new object is admitted, and waits for the referenced objects that are missing.
    Awaited,
}

/// What the caller has cached about the namespace, so that admission need not read it.
#[derive(Debug, Clone, Copy, Default)]
pub struct CachedNamespace {
    /// The namespace's revision, if the cache shows that the namespace is not terminating.
    pub active_at: Option<Revision>,
    pub has_no_quota: bool,
}

impl<'a> Origin<'a> {
    /// Whether the objects that an object from this origin refers to must exist. Returns `None` for the runs of a
    /// schedule and the parts of a migration, whose references are not checked.
    ///
    /// Those queue behind other migrations, and report a missing object in their own status.
    pub(super) const fn references(self) -> Option<References> {
        match self {
            Self::Request { references, .. } | Self::Step { references, .. } => Some(references),
            Self::Cluster(_) => Some(References::Required),
            Self::Run { .. } | Self::Part { .. } => None,
        }
    }

    /// The dataset uids that a step, run or part inherits from the operation that creates it.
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
    /// One message for each referenced object that does not exist yet.
    pub missing: Vec<String>,
}

/// Why an object was not admitted.
#[derive(Debug, Error)]
pub enum AdmissionError {
    #[error("{}", .0.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(FieldErrors),
    /// A rule forbids the write.
    #[error("{message}")]
    Forbidden { message: String },
    /// The object uses a cluster, Storage, repository or folder that no administrator has granted or shared.
    #[error("{message}")]
    NotGranted { message: String },
    #[error("there is no namespace {0}")]
    NoNamespace(String),
    /// The object conflicts with another object, such as a running migration. A later attempt may succeed.
    #[error("{message}")]
    Conflict { message: String },
    #[error("{message}")]
    OverQuota { message: String },
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error("reading the referenced objects")]
    Objects(#[from] ObjectError),
    #[error("reading the referenced objects")]
    Store(#[from] StoreError),
    #[error("the object does not match its kind's schema")]
    Decode(#[from] DecodeError),
}

impl AdmissionError {
    /// Whether a later attempt would be refused too, so that the caller should not retry.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Invalid(_)
            | Self::Forbidden { .. }
            | Self::NotGranted { .. }
            | Self::NoNamespace(_)
            | Self::Decode(_) => true,
            Self::Conflict { .. } | Self::OverQuota { .. } | Self::NoSpace(_) | Self::Objects(_) | Self::Store(_) => {
                false
            }
        }
    }
}

/// Whether `info` describes the kind `R`.
pub fn is<R: Resource>(info: &KindInfo) -> bool {
    info.group == R::INFO.group && info.plural == R::INFO.plural
}

/// Converts an admission error into the API error for the object `subject`.
pub fn refused(subject: Subject, error: AdmissionError) -> ApiError {
    match error {
        AdmissionError::Invalid(errors) => ApiError::Invalid { subject, errors },
        AdmissionError::Forbidden { message }
        | AdmissionError::NotGranted { message }
        | AdmissionError::OverQuota { message } => ApiError::Forbidden { subject: Some(subject), message },
        AdmissionError::NoNamespace(name) => ApiError::NotFound(Subject::new(&Namespace::INFO, &name)),
        AdmissionError::Conflict { message } => ApiError::Conflict { subject, message },
        AdmissionError::NoSpace(error) => error.into(),
        AdmissionError::Objects(error) => error.into(),
        AdmissionError::Store(error) => error.into(),
        AdmissionError::Decode(error) => ApiError::BadRequest(error.to_string()),
    }
}
