//! ⑧ What is derived from objects, for people and tools.

pub mod last_caches;
pub mod orphan;
pub mod readiness;
pub mod redundancy;
pub(crate) mod untracked;
