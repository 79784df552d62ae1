//! Work that looks at sources and locations.

pub(crate) mod contents;
pub(crate) mod inspections;
pub(crate) mod listings;
pub(crate) mod scan;
pub(crate) mod unregistered;
pub(crate) mod watch;
