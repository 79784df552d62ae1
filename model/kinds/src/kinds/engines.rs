//! ① The kinds that configure cache engines.

pub mod cacheruntime;
pub mod cacheruntimeclass;
pub mod cachetiers;
pub mod fluid_runtimes;
pub(crate) mod json_spec;
pub mod nodecacheruntime;
pub mod runtime;
