//! Checksums with which hubs and agents notice damage to their own files: [`Checksum`] for a closed database, and
//! [`json`] for a small JSON file.

mod file;
pub mod json;

pub use file::Checksum;
