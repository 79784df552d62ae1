//! The benchmarks of copies and backups.

pub(crate) mod azure;
pub(crate) mod backup;
pub(crate) mod copy_once;
pub(crate) mod downloads;
pub(crate) mod movers;
pub(crate) mod rclone;
pub(crate) mod resync;
pub(crate) mod transfer;
pub(crate) mod wan;
