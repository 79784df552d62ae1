//! ③⑧ Finds out which version the sources have.

pub(crate) mod contents;
pub(crate) mod eligible;
pub(crate) mod first_sync;
pub(crate) mod reader_requests;
pub(crate) mod scan;
pub(crate) mod scanners;
pub(crate) mod watches;
