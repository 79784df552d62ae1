//! Mounts, volumes, caches and reads.

pub(crate) mod cache_history;
pub(crate) mod engines;
pub(crate) mod first_scan;
pub(crate) mod host_isolation;
pub(crate) mod loads;
pub(crate) mod models;
pub(crate) mod mount_checkpoints;
pub(crate) mod mount_faults;
pub(crate) mod mount_model;
pub(crate) mod mount_points;
pub(crate) mod mount_small_files;
pub(crate) mod mount_suites;
pub(crate) mod mount_training;
pub(crate) mod mount_upgrades;
pub(crate) mod mount_writes;
pub(crate) mod mounts;
pub(crate) mod nodes;
pub(crate) mod patterns;
pub(crate) mod reads;
pub(crate) mod usage;
pub(crate) mod volumes;
