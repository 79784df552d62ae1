//! What the agent keeps on disk and in memory: its identity, its assignments, manifests, usage, and its limits.

pub mod blocks;
pub(crate) mod headers;
pub mod identity;
pub(crate) mod journal_backups;
pub mod ledger;
pub mod locate;
pub(crate) mod memory;
pub mod own_files;
pub(crate) mod paths;
pub mod rates;
pub mod stores;
pub mod usage;
pub mod workers;
