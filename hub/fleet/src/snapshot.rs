//! Saves a whole hub to one file, and restores a new hub from it.
//!
//! Reading order: [`mod@format`] defines and encrypts the file; [`key`] derives the key from a password; [`save`]
//! writes a snapshot from a running hub; [`restore()`] builds a data directory from a snapshot. The grace period after
//! a restore is in [`crate::recovery`].
//!
//! Invariants: a snapshot is the store at one revision; only metadata such as its [`format::Header`] is readable
//! without the password; an incomplete file is never restored.
//!
//! Deliberately absent: scheduling and storage of snapshots.

mod error;
pub mod format;
pub mod key;
mod restore;
pub mod save;
mod version;

pub use self::error::SnapshotError;
pub use restore::{RestoreOptions, RestoreReport, restore};
