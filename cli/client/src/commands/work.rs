//! Commands that bring data to where it is used, and start and follow operations on it.

pub(crate) mod flow;
pub(crate) mod load;
pub(crate) mod mount;
mod mount_models;
pub(crate) mod op;
pub(crate) mod placement;
pub(crate) mod process;
