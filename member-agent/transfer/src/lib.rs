//! Verified, resumable transfer of a dataset's tree between storage backends (⑤, applied by the reconciler).
//!
//! [`backend::StorageBackend`] is the backend trait, for listing, reading and writing a tree. [`scan()`] builds a manifest without
//! reading contents; [`copy()`] makes a complete, verified copy whose manifest root equals the source's; [`Journal`]
//! records progress, so a copy resumes after any interruption; [`BlockStore`] stores manifest blocks.
//!
//! Deliberately absent: placement (the hub), Link rate allocation (the hub; `backend::limited` enforces it), and caches
//! (the engine).

pub mod backend;
pub mod blocks;
pub mod check;
pub mod chunks;
pub mod compare;
mod connect;
pub mod copy;
pub mod credentials;
pub mod data_dirs;
pub mod database;
pub mod description;
mod digest;
mod environment;
pub mod error;
pub mod fingerprint;
mod flow;
pub mod gate;
pub mod journal;
pub mod kept;
pub mod listing;
pub mod location;
pub mod look;
mod metadata_services;
pub mod mount_table;
mod open;
pub mod protected;
pub mod remove;
pub mod scan;
mod signals;
pub mod sqs;
pub mod survey;
pub mod table_formats;

pub use blocks::BlockStore;
pub use copy::{CopyContext, CopyJob, CopyReport, Phase, Progress, Verify, copy, discard};
pub use digest::read_digest;
pub use environment::Environment;
pub use error::TransferError;
pub use gate::{Gate, Intent, Permit};
pub use journal::Journal;
pub use location::{Access, Location, Selection, SourceMount};
pub use open::probe;
pub use remove::{remove_mirror, remove_tree};
pub use scan::{Scan, ScanHistory, Scanned, scan, scan_or_list};

pub use fluvial_base::manifest;
