//! ③ The copies of a dataset in Storages: their states, their owners, and the versions that they keep.
//!
//! The status of a Dataset and the SQL catalog list the copies as `homes`.

pub(crate) mod archive;
pub mod claims;
pub(crate) mod copy_state;
pub mod cutover;
pub mod description;
pub mod kept;
pub(crate) mod last_copy;
pub mod overlaps;
pub mod records;
pub mod versions;
