//! Fluvial's types and decision logic, as pure functions.
//!
//! Each module is one subject, and imports only from those above it in this list:
//!
//! | Module | Subject |
//! |---|---|
//! | [`engines`] | what external cache engines run |
//! | [`protocol`] | the assignments and reports that hubs and agents exchange |
//! | [`tenancy`] | the places, identities and money that a namespace may use |
//! | [`copies`] | the states, owners and versions of copies in Storages |
//! | [`caching`] | which clusters and nodes cache a dataset |
//! | [`routing`] | where bytes are read from, and which agent moves them |
//! | [`datasets`] | the controllers of a dataset and of its protection |
//! | [`operations`] | the controllers of migrations, backups, loads, processes and flows |
//! | [`fleet`] | joining, liveness, key rotation and integrations |
//!
//! This crate has the decisions. The API kinds are in `fluvial-kinds`, and the types that the store and the data path
//! also need are in `fluvial-base`.
//!
//! Deliberately absent: I/O of any kind, clocks, randomness, logging. Time and ids are arguments.

pub mod caching;
pub mod copies;
pub mod datasets;
mod endpoint;
pub mod engines;
pub mod fleet;
pub mod locations;
pub mod operations;
pub mod protocol;
pub mod routing;
pub mod tenancy;
