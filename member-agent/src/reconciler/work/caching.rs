//! Work that fills and serves caches, and mounts them.

pub(crate) mod cache;
mod cache_first;
pub(crate) mod cache_relay;
pub(crate) mod cache_versions;
pub(crate) mod cheaper_cache;
pub(crate) mod early_mount;
pub(crate) mod engine;
pub(crate) mod engine_cache;
pub(crate) mod engine_mount;
pub(crate) mod fluid;
pub(crate) mod mount;
