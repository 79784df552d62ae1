//! ① Changes to an object's fields: patches, their owners, and the values as they were written.

pub(crate) mod as_written;
pub(crate) mod field_set;
pub(crate) mod ownership;
