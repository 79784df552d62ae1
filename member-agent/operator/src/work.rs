//! ⑤ Operations in a cluster.

pub(crate) mod hub_operations;
pub mod jobs;
pub(crate) mod operations;
pub(crate) mod processes;
