//! ③⑧ Maintains the copies in Storages.

pub(crate) mod areas;
pub(crate) mod candidates;
pub mod descriptions;
pub(crate) mod ownership;
pub(crate) mod removals;
