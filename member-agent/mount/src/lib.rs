//! ⑥ The mount: a version of a dataset as a read-only file system, at the speed of the underlying disk, or its sources
//! as a writable one.
//!
//! Each mount is a separate process, so that an upgrade or crash of the agent does not disrupt readers.
//! It knows the tree (manifest blocks on disk) and asks the agent, over a socket, for the contents of files:
//!
//! | module | side | what it holds |
//! |---|---|---|
//! | [`tree`] | mount | the tree of a version, by rank, through a bounded cache of blocks |
//! | [`fs`] | mount | kernel requests: lookups, listings, opens, reads; passthrough |
//! | `directories` | mount | the directories, which follow the dataset |
//! | `early` | mount | the entries that were looked up before the dataset's first version |
//! | [`files`] | mount | the interface to file contents |
//! | `opens` | mount | which inodes are open and how, and files that may be opened again |
//! | `passthrough` | mount | whether the kernel reads complete files directly |
//! | `interrupt` | mount | ends the requests of callers that were killed or interrupted |
//! | `invalidation` | mount | makes the kernel forget what a new version has changed |
//! | `small_files`, `locations` | mount | opens small cached files without the agent |
//! | [`device`] | mount | mounting, the handshake with the kernel, handing the device over |
//! | [`placeholder`] | both | keeps programs out of the bare directory while its mount is away |
//! | `raw` | mount | the `unsafe` calls |
//! | [`process`] | mount | the process as a whole |
//! | [`lock_file`] | both | lock files: which mounts have a live process |
//! | [`machine`] | agent, CLI | identifies the machine and its view of mounts |
//! | [`client`] | mount | asks the agent for contents |
//! | [`wire`] | both | the messages between the two, with attached file descriptors |
//! | [`usage`] | both | counts reads, and hands the counts to the agent |
//! | [`serve`] | agent | answers from the engine; replaces a process that has another protocol number |
//! | [`mod@write`] | mount | writable mounts: the live sources instead of a version |
//!
//! Invariants: a file that is open keeps its version; kernel passthrough is used for complete, verified files only; no
//! inode uses passthrough and daemon reads at the same time. Deliberately absent: other engines' own mounts, deciding
//! what is mounted where (the hub).

mod cached_files;
pub mod client;
pub mod device;
mod directories;
mod early;
pub mod files;
pub mod fs;
mod interrupt;
mod invalidation;
pub mod lock_file;
pub mod machine;
mod opens;
mod passthrough;
pub mod placeholder;
pub mod process;
mod raw;
pub mod serve;
mod small_files;
mod table;
pub mod tree;
pub mod usage;
pub mod wire;
pub mod write;

pub use raw::{
    fork_init, limit_capabilities, limit_malloc_arenas, reopen_on_read_only_mount, return_freed_memory, start_loopback,
};
