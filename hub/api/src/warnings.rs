//! ① Warnings about what a write leaves behind or stops.

pub(crate) mod cluster_datasets;
pub(crate) mod copies;
pub(crate) mod dependents;
pub(crate) mod left_bindings;
pub(crate) mod unknown_names;
