//! ① URIs, and the options and filters of sources.

pub mod cloud_variables;
pub mod dialect;
pub mod filter_flags;
pub mod lending;
pub mod loans;
pub mod source_warnings;
