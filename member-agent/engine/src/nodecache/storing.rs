//! What the cache keeps: the tiers and their objects, the index, and what is recorded about files.

pub(super) mod admission;
pub(super) mod checksums;
pub(super) mod index;
pub(super) mod provenance;
pub(super) mod ranges;
pub(super) mod store;
mod suspended_files;
