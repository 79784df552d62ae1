//! The types that say where data is stored, and which files belong to a dataset.

pub mod address;
pub mod backends;
pub mod command_environment;
pub mod folder_access;
pub mod headers;
pub mod place;
pub mod source_filter;
