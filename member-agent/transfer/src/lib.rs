//! Verified, resumable transfer of a dataset's tree between storage backends (⑤, applied by the reconciler).
//!
//! [`backend::StorageBackend`] is the backend trait, for listing, reading and writing a tree. [`scan()`] builds a
//! manifest without reading contents; [`copy()`] makes a complete, verified copy whose manifest root equals the
//! source's; [`Journal`] records progress, so a copy resumes after any interruption; [`BlockStore`] stores manifest
//! blocks.
//!
//! Deliberately absent: placement (the hub), Link rate allocation (the hub; `backend::limited` enforces it), and caches
//! (the engine).

pub mod access;
pub mod backend;
pub mod copy;
pub mod error;
mod flow;
pub mod gate;
pub mod hashing;
pub mod inspect;
pub mod kept;
mod open;
pub mod ranges;
pub mod records;
pub mod remove;
pub mod scan;
mod xml;

pub use access::context::TransferContext;
pub use access::environment::Environment;
pub use access::location::{Access, Location, Selection, SourceMount};
pub use copy::{CopyContext, CopyJob, CopyReport, Phase, Progress, Verify, copy, discard};
pub use error::TransferError;
pub use gate::{Gate, Intent, Permit};
pub use hashing::digest::read_digest;
pub use open::probe;
pub use records::blocks::BlockStore;
pub use records::journal::Journal;
pub use remove::{remove_mirror, remove_tree};
pub use scan::{Scan, ScanHistory, Scanned, scan, scan_or_list};

pub use fluvial_base::manifest;
