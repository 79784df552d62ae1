//! Rules of the project itself: its structure, its manual and its test bed.

pub(crate) mod architecture;
pub(crate) mod bed;
pub(crate) mod docs;
pub(crate) mod fuzz;
pub(crate) mod macros;
pub(crate) mod references;
pub(crate) mod runtime_specs;
pub(crate) mod suites;
