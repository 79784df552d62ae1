//! ② The catalog's SQL dialect, the PostgreSQL wire protocol ([`postgres`]) and Parquet files ([`mod@parquet`]).
//!
//! [`dialect`] turns what a client sends into a session command or a statement for SQLite. The statement runs on the
//! catalog, or on PostgreSQL's [`system`] tables, which describe the catalog, with the help of [`functions`].
//! [`values`] converts parameters and results.
//!
//! Deliberately absent: access control. The hub authorizes each statement after its translation.

pub mod dialect;
pub mod error;
pub mod functions;
mod interval;
pub mod parquet;
pub mod postgres;
pub mod query;
mod system;
mod types;
mod values;
