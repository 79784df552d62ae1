//! ⑤ Rewrites the metadata of Iceberg tables for a new location, and finds other metadata that still refers to the old
//! location.
//!
//! Iceberg names every file by an absolute path. [`relocate`] writes new position deletes, manifests, manifest lists
//! and a metadata file, in that order, beside those that were copied. All I/O goes through [`Files`].
//!
//! Invariants: the same input gives the same names and bytes, so an interrupted run can be repeated; the metadata file
//! comes after everything that it names; no file is replaced but `version-hint.text`.

mod avro;
mod deletes;
mod delta;
mod files;
mod manifests;
mod metadata;
mod old_place;
mod paths;

pub use self::delta::{DeltaLog, check_delta};
pub use self::files::{Error, Files};
pub use self::metadata::{Identity, Relocated, identify, relocate};
pub use self::old_place::{Found, OldPlace, Place};

#[cfg(test)]
mod tests;
