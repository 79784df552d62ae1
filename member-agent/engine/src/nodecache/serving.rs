//! Gives files to their readers: mounts, local programs and other nodes.

pub(super) mod cached_files;
pub(super) mod filler;
pub(super) mod objects;
pub(super) mod open;
pub(super) mod serve;
pub(super) mod uncached;
