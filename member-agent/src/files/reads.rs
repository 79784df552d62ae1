//! Serves the files of datasets without a mount.
//!
//! ```text
//! server → s3, listing ┐
//! server → socket      ┴→ grants ┐
//! the hub's queries              ┴→ files → tree, and the cache, the cluster's nodes or the source
//! ```
//! Invariants: the hub decides who may read what; a reader gets the bytes of one version, or an error.
//!
//! Deliberately absent: creating caches. A dataset that has none in this cluster is read from its source.

// The S3 endpoint accepts 512 connections, and uses about 64 MiB beyond the agent's memory limit.
//
// Reads without a mount fail over as a mount does. But a source that delivers nothing gives the status 503 after six
// attempts, instead of a wait of five minutes.

mod body;
mod cached_files;
mod error;
mod files;
mod key_rights;
mod listing;
mod preview;
mod s3;
mod server;
mod socket;
mod source;
mod tree;

pub use self::files::Files;
pub(crate) use self::server::Server;
pub use self::server::{Config, ListenError};
