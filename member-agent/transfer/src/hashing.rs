//! Hashes of whole files, of their chunks, and of listings.

pub mod chunks;
pub mod digest;
pub mod fingerprint;
