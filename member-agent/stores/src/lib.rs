//! The clients of the stores: folders, buckets, SFTP servers and read-only sources (⑤).
//!
//! [`access`] says where a tree is and how it is reached, and [`open`] constructs its backend. [`backend`] has the
//! traits for listing, reading and writing a tree, and their implementations.
//!
//! Deliberately absent: manifests on disk, journals and copies (`fluvial-transfer`), and caches (the engine).

pub mod access;
pub mod backend;
pub mod error;
pub mod open;
mod xml;
