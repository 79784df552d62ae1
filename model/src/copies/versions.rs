//! ③⑧ A dataset's history: which manifests are one version, how long versions stay, and where their bytes are kept.

pub mod erasure;
mod keeping;
pub mod lineage;
mod lineage_gaps;
pub mod listing;
pub mod openlineage;
mod record;
pub mod reported;
pub mod reported_writes;
pub mod requests;
pub(crate) mod restore_points;
pub mod retention;
pub mod run_records;
pub(crate) mod shared_root;
#[cfg(test)]
mod tests;
pub mod unchanged_files;

pub use self::keeping::{Keeping, keeping};
pub(crate) use self::keeping::{keeping_in, may_have_files_of};
pub(crate) use self::record::switch_to;
pub use self::record::{Found, add_alias, make_current, record, record_backup, record_rewrite, start_history};
