//! The pure types below the model: [`manifest`]s, the [`store`]'s transactions, [`audit`] records, SQL [`table`]
//! descriptions, [`cache`] state and the table of storage [`backends`].
//!
//! The replicated store and the data path (transfer, engine, mount, backup) depend only on these, so a change to an API
//! kind or a decision does not recompile them. All other crates use them through `fluvial-model`, which re-exports
//! them.
//!
//! Deliberately absent: API kinds, decisions, I/O, clocks, randomness and logging.

pub mod account;
pub mod archive;
pub mod audit;
pub mod backends;
pub mod backoff;
pub mod cache;
pub mod causes;
pub mod claim;
pub mod command_environment;
pub mod contents;
pub mod copy_options;
pub mod file_report;
pub mod folder_access;
pub mod footprint;
pub mod health;
pub mod incarnation;
pub mod limits;
pub mod manifest;
pub mod memory;
pub mod modes;
pub mod old_messages;
pub mod own_names;
pub mod owner;
pub mod place;
pub mod poison;
pub mod problem;
pub mod proxy;
pub mod quoting;
pub mod reason;
pub mod source_filter;
pub mod storage_check;
pub mod store;
pub mod table;
pub mod text;
pub mod transfer;
pub mod usage;
pub mod yaml;
