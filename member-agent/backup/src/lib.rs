//! Dataset backup and restore with restic-compatible repositories (⑤, applied by the reconciler).
//!
//! Repositories use restic format 2. `rustic_core` opens, indexes, checks and prunes them, over [`files`]. [`save()`]
//! writes a snapshot, reading the dataset's backends without a mount. [`restore()`] exposes a snapshot as a
//! [`fluvial_stores::backend::Reader`] and copies from it, so restores are resumed, verified and committed like any
//! copy.
//!
//! Invariants: every listed file is either saved in one consistent state or named in the snapshot's report; everything
//! that a snapshot references is durable before the snapshot; writers hold a restic lock, and deletion holds an
//! exclusive one.
//!
//! Deliberately absent: scheduling (the hub), and local repository caches.

mod backend;
mod catalog;
mod cipher;
mod entry;
mod error;
mod files;
mod lock;
mod meter;
mod packs;
mod repository;
mod restore;
mod save;
mod stop;
mod tree;

pub use entry::{Dataset, Entry, FORMAT};
pub use error::BackupError;
pub use meter::Meter;
pub use repository::{Checked, Repository, Retention, Snapshot, Target};
pub use restore::{Restore, Restored, restore};
pub use save::{Save, Saved, save};
