//! Small functions that every crate needs.

pub mod backoff;
pub mod defaults;
pub mod poison;
pub mod proxy;
pub mod quoting;
pub mod text;
pub mod yaml;
