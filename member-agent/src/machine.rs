//! ⑤⑥ What the agent runs on its own machine: mounts, volumes for pods, external engines and users' jobs.

pub(crate) mod control_group;
pub mod csi;
pub mod engines;
pub(crate) mod garbage;
pub mod mounts;
pub mod platform;
pub mod processes;
pub mod volumes;
pub(crate) mod watch;
