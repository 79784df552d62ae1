//! The API, and who may do what through it.

pub(crate) mod access_grants;
pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod bad_input;
pub(crate) mod data_paths;
pub(crate) mod gitops;
pub(crate) mod hostile;
pub(crate) mod identity_providers;
pub(crate) mod kubectl;
pub(crate) mod protocol;
pub(crate) mod quotas;
pub(crate) mod residency;
pub(crate) mod rights;
