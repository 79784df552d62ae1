//! ⑧ What is derived from objects, for people and tools.

pub mod loss;
pub mod orphan;
pub mod readiness;
pub mod redundancy;
pub mod unreachable;
pub(crate) mod untracked;
