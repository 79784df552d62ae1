//! The pure types below the model: [`manifest`]s, the [`store`]'s transactions, [`audit`] records, SQL [`table`]
//! descriptions, [`cache`] state and the table of storage [`backends`](storage::backends).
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
pub mod copies;
pub mod footprint;
pub mod helpers;
pub mod incarnation;
pub mod limits;
pub mod manifest;
pub mod memory;
pub mod owner;
pub mod pool;
pub mod reporting;
pub mod storage;
pub mod store;
pub mod table;
pub mod usage;
