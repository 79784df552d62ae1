//! Verified, resumable transfer of a dataset's tree between storage backends (⑤, applied by the reconciler).
//!
//! [`scan::scan`] builds a manifest without reading contents; [`copy::copy`] makes a complete, verified copy whose
//! manifest root equals the source's; [`records::journal::Journal`] records progress, so a copy resumes after any
//! interruption; [`records::blocks::BlockStore`] stores manifest blocks.
//!
//! Deliberately absent: the clients of the stores ([`fluvial_stores`]), placement (the hub), Link rate allocation (the
//! hub; [`fluvial_stores::backend::limited`] enforces it), and caches (the engine).

pub mod copy;
pub mod flow;
pub mod gate;
pub mod hashing;
pub mod inspect;
pub mod kept;
pub mod late_writes;
pub mod ranges;
pub mod records;
pub mod remove;
pub mod scan;
