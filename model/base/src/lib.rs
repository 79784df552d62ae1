//! The pure types below the model: [`manifest`]s, the [`store`]'s transactions, [`audit`] records, SQL [`table`]
//! descriptions, [`cache`] state and the table of storage [`backends`].
//!
//! The replicated store and the data path (transfer, engine, mount, backup) depend only on these, so a change to an API
//! kind or a decision does not recompile them. All other crates use them through `fluvial-model`, which re-exports
//! them.
//!
//! Deliberately absent: API kinds, decisions, I/O, clocks, randomness and logging.

pub mod audit;
pub mod cache;
pub mod compatibility;
pub mod contents;
mod copies;
pub mod footprint;
mod helpers;
pub mod incarnation;
pub mod limits;
pub mod manifest;
pub mod memory;
pub mod owner;
mod reporting;
mod storage;
pub mod store;
pub mod table;
pub mod usage;

// The folders group the files by subject. Users of these modules need not know the groups.
pub use self::copies::{account, archive, claim, copy_options, file_report, modes, own_names, storage_check, transfer};
pub use self::helpers::{backoff, poison, proxy, quoting, text, yaml};
pub use self::reporting::{causes, health, problem, reason};
pub use self::storage::{backends, command_environment, folder_access, place, source_filter};
