//! A dataset version as a Merkle tree, which every copy must match.
//!
//! A tree consists of blocks addressed by their BLAKE3 hash ([`block`]). A directory is one page of sorted entries or,
//! if large, several pages under index blocks. Page boundaries depend only on the names, so adding a file changes one
//! page and the two versions share the rest. [`Root`](hash::Root) is the hash of the top block: two trees are equal
//! exactly when their roots are.
//!
//! Used at ③ (planner: roots and totals), ⑤ (reconciler: what to fetch) and by every copy.
//!
//! Invariants: the encoding is canonical (one tree, one root, however it was built); a block is at most
//! [`block::MAX_BLOCK_BYTES`]; paths are valid [`RelativePath`](path::RelativePath)s; a decoded block is sorted and
//! within its limits.
//!
//! Deliberately absent: version tokens (ETags, inodes), which differ between a copy and its source and are stored
//! separately; ownership; block I/O, which callers pass in as closures.

pub mod block;
pub mod build;
mod diff;
mod entry;
pub mod hash;
pub mod links;
mod patch;
pub mod path;
pub mod preorder;
pub mod read;
mod renames;
mod selection;
pub mod text;

pub use self::entry::{DIRECTORY_MODE, Entry, File, Totals};
pub use self::selection::Selection;
pub use diff::{Aspect, Change, Difference, Differences, aspects, diff};
pub use patch::{Edit, PatchError, patch, removal};
pub use renames::Renames;

#[cfg(test)]
mod tests;
