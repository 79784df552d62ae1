//! The commands of `fluvial` that install and run agents, and the processes that agents start.
//!
//! Deliberately absent: the hub's crates, so that changing them does not recompile this one.

pub mod children;
pub mod engines;
mod kubernetes;
pub mod member;
pub mod multicluster;
pub mod node;
