//! The first stage of a pass: lists the source and the target.

pub(crate) mod ends;
pub(crate) mod last_pass;
pub(crate) mod live_tables;
pub(crate) mod times;
pub(crate) mod top_modes;
pub(crate) mod version_keys;
