//! ① The kinds for datasets and for their copies, backups, caches and mounts.

pub mod backuprepository;
pub mod copyrule;
pub mod dataset;
pub mod datasetmount;
pub mod placement;
pub mod sourcehook;
pub mod storage;
