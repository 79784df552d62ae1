//! Earlier versions that a copy keeps, at the cost of the files that differ.
//!
//! Each copy has an *area* elsewhere in its Storage, where files are named by their digests. A file without a digest,
//! because the store copied it server-side, is named by its path, size and time.
//!
//! Invariant: for each file of a kept version, the area has it or the copy has it at its path. A pass makes a file
//! durable in the area before it replaces, renames or removes it, so this also holds after a crash. Empty files, links
//! and directories need only the manifest.
//!
//! The hub never lets [`maintain`] and a pass or an [`import()`] work on one area together.

mod area;
mod import;
mod index;
mod keeper;
mod lost;
mod maintenance;
mod reader;

pub(crate) use self::area::Method;
pub use self::import::{covered_by, import};
pub(crate) use self::keeper::{Evidence, Keeper, OldFile};
pub use self::keeper::{Inventory, Keep};
pub use self::lost::without_lost;
pub use self::maintenance::maintain;
pub use self::reader::{BlockFetcher, KeptVersion};
