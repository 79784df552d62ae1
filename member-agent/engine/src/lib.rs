//! ⑤ Cache engines, which keep dataset versions near their readers.
//!
//! | module | contents |
//! |---|---|
//! | [`engine`] | the [`Engine`](engine::Engine) trait, its requests and errors |
//! | [`nodecache`] | the native engine: content-addressed files in local tiers |
//! | [`byte_ranges`] | a set of byte ranges of a file |
//! | `cached_file` | where a tier keeps a complete file |
//! | `contract` | the contract test suite (only with debug assertions) |
//!
//! Invariants: an engine makes no placement decisions; a file reported as complete has been verified.
//!
//! Deliberately absent: retries and scheduling (see the reconciler), mounts, talking to the hub.

pub mod byte_ranges;
mod cached_file;
#[cfg(debug_assertions)]
pub mod contract;
pub mod engine;
pub mod nodecache;

pub use cached_file::{CachedFile, is_untouched};
pub use nodecache::fetching::peer_cache::{FromPeer, Peers, Search, Served, ShareState, SharedRange};
