//! The types that say where data is, and which of it counts.

pub mod backends;
pub mod command_environment;
pub mod folder_access;
pub mod place;
pub mod source_filter;
