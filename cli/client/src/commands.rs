//! One file for each family of commands.

pub(crate) mod access;
pub mod common;
pub(crate) mod completion;
pub(crate) mod copies;
pub(crate) mod data;
pub mod fleet;
pub(crate) mod objects;
pub(crate) mod work;
