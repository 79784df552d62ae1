//! ③ The copies of a dataset in Storages: their states, their owners, and the versions that they keep.
//!
//! The API calls a copy a *home*.

pub mod claims;
pub mod cutover;
pub mod description;
pub(crate) mod home_state;
pub mod homes;
pub mod kept;
pub(crate) mod last_copy;
pub mod overlaps;
pub mod versions;
