//! ② The catalog for SQL tools: the PostgreSQL wire protocol ([`postgres`]) and Parquet files ([`mod@parquet`]).
//!
//! [`dialect`] turns what a client sends into a session command or a statement for SQLite. The statement runs on the
//! catalog, or on PostgreSQL's [`system`] tables, which describe the catalog. [`values`] converts parameters and results.
//!
//! Deliberately absent: rights. The hub checks a translated statement like one that arrives over HTTP.

mod dialect;
pub mod error;
pub mod parquet;
pub mod postgres;
pub mod query;
mod system;
mod types;
mod values;
