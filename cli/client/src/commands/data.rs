//! Commands that create, read and find datasets.

pub(crate) mod catalog;
pub(crate) mod dataset;
pub(crate) mod hook;
pub(crate) mod search;
