//! The prefetch policy: what to fetch ahead of readers, as a pure function of what they have read. It has no I/O and no
//! clock, and knows files only by their order and size.
//!
//! | reader | sign | what is fetched |
//! |---|---|---|
//! | streams a file | each read follows the last | a window that grows with the run ([`mod@file`]) |
//! | streams in ranged requests | each request follows the last ([`runs`]) | the same |
//! | picks columns or samples | seeks | nothing, or a third of a long run |
//! | loads a file in any order | seeks, and has read a quarter (half at a price) | the rest of the file |
//! | loads large files in turn | has read half of one, and begins another | all of that file ([`shards`]) |
//! | walks a tree | reads whole files in the order of their paths | the next files ([`tree`]) |
//! | shuffles a tree | reads whole files in no order | all of that tree, into free space |
//!
//! Runs no longer than a page fault count as read only once a long run follows, or two thirds of the file are read.
//!
//! Invariant: in a file and in a tree, a byte that was read earns at most [`limits::multiple`] bytes of prefetching
//! that go unused.

pub(super) mod file;
mod limits;
pub(super) mod readers;
pub(super) mod runs;
pub(super) mod shards;
pub(super) mod tree;
pub(super) mod watched;
