//! ⑥ Writable mounts: a dataset's sources (its homes, the replicas of record) as a live file system.
//!
//! Unlike the read-only file system, which serves an immutable version, this one shows a home's current contents and
//! writes every change to it:
//!
//! | module | purpose |
//! |---|---|
//! | [`home`] | the trait for writable backends |
//! | [`directory`] | a directory backend, forwarding each call to the underlying file system |
//! | [`s3`], [`staged`], [`staging`] | a bucket prefix backend: files are staged, and uploaded whole on close |
//! | [`homes`] | combines several homes, each at its path |
//! | [`nodes`] | the inode table |
//! | [`fs`], `handlers` | FUSE request dispatch and handlers |
//! | `read_order` | keeps a directory's readahead in order |
//! | [`debounce`] | debounced write notifications |
//! | [`spec`] | validates and opens the configured homes |
//!
//! Invariants: a successfully closed file is at the home; nothing outside a home is reachable; entries that a dataset
//! cannot hold are rejected at creation, not at the next scan. Deliberately absent: hard links, special files, extended
//! attributes, cross-machine locks, and takeover of open files. Handles die with the process; its successor keeps the
//! mount, and programs must reopen their files.

pub mod debounce;
pub mod directory;
pub mod fs;
mod handlers;
pub mod home;
pub mod homes;
pub mod nodes;
mod read_order;
pub mod s3;
pub mod spec;
pub mod staged;
pub mod staging;
