//! ⑥ Writable mounts: a dataset's sources, or an engine's mount, as a live file system.
//!
//! Unlike the read-only file system, which serves an immutable version, this one shows a write target's current
//! contents and writes every change to it:
//!
//! | module | purpose |
//! |---|---|
//! | [`backend`] | the trait for writable backends |
//! | [`directory`] | a directory backend, forwarding each call to the underlying file system |
//! | [`s3`], [`staged`], [`staging`] | a bucket prefix backend: files are staged and uploaded, and appear on close |
//! | [`upload_records`] | the unfinished uploads, for a successor |
//! | [`bucket`] | a bucket's connection and attribute cache; waits out outages |
//! | [`targets`] | combines several write targets, each at its path |
//! | [`nodes`] | the inode table |
//! | `path_locks` | orders the requests for one path |
//! | [`bind_mounts`] | the inodes that pods' `subPath`s hold, for a successor |
//! | [`fs`], `handlers` | FUSE request dispatch and handlers |
//! | `backing` | passthrough to the files of engines |
//! | `read_order` | keeps forwarded readahead in order for engines |
//! | `links` | keeps symbolic links inside the dataset |
//! | [`gate`] | holds writes during a cutover |
//! | [`debounce`] | debounced write notifications |
//! | [`spec`] | validates and opens the configured write targets |
//!
//! Invariants: a successfully closed file is at the write target; nothing outside a write target is reachable; entries
//! that a dataset cannot hold are rejected at creation, not at the next scan. Deliberately absent: hard links, special
//! files, extended attributes, cross-machine locks, and takeover of open files. Handles die with the process; its
//! successor keeps the mount, and programs must reopen their files.
//!
//! This process resolves names in the sources itself, so it receives their credentials over the agent's socket. Local
//! directories get no kernel passthrough, because its effect has not been measured.

pub mod backend;
mod backing;
pub mod bind_mounts;
pub mod bucket;
pub mod debounce;
pub mod directory;
pub mod fs;
pub mod gate;
mod handlers;
mod links;
pub mod nodes;
mod openers;
mod path_locks;
mod read_order;
pub mod s3;
pub mod spec;
pub mod staged;
pub mod staging;
pub mod targets;
pub mod upload_records;
