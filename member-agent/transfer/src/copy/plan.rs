//! The second stage of a pass: decides what to write and to remove.

pub(crate) mod foreign;
pub(crate) mod foreign_in_tables;
pub(crate) mod planner;
pub(crate) mod retained;
pub(crate) mod sample;
pub(crate) mod traffic;
pub(crate) mod unlisted;
pub(crate) mod vacuum;
