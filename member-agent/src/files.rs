//! Reads and writes of a dataset's files without a mount.

pub mod reads;
pub(crate) mod writes;
