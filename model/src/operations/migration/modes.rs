//! ③ What each mode of a DataMigrate does.

pub(crate) mod abandoned;
pub(crate) mod check;
pub(crate) mod cutover;
pub(crate) mod going_back;
pub(crate) mod import;
pub(crate) mod late_writes;
pub(crate) mod lost_files;
pub(crate) mod mirror;
pub(crate) mod new_copy;
pub(crate) mod old_sources;
pub(crate) mod relocation;
pub(crate) mod source_lost;
pub(crate) mod volume;
