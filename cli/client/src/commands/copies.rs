//! Commands that make, check and keep copies of datasets.

pub(crate) mod backup;
pub(crate) mod backup_locations;
pub(crate) mod cutover;
mod interrupt;
pub(crate) mod location_sync;
pub(crate) mod lost_sources;
pub(crate) mod protect;
pub(crate) mod repository;
mod stdin;
pub(crate) mod storage;
pub(crate) mod sync;
pub(crate) mod verify;
