//! ① The API's objects: the [`kinds`], how each is decoded and validated ([`resource`]), its [`schema`] and its rows in
//! the [`catalog`].
//!
//! Most crates use these through `fluvial-model`, which re-exports them. They are a crate of their own because their
//! derived code takes most of the model's compile time.
//!
//! Deliberately absent: decisions other than validation and [`access`], I/O, clocks, randomness and logging.

pub mod about;
pub mod access;
pub mod binding;
pub mod catalog;
pub mod cloud_variables;
pub mod cloudevent;
pub mod credentials;
pub mod cutover_plan;
pub mod default_roles;
pub mod dialect;
pub mod display;
pub mod field;
pub mod filter_flags;
pub mod grants;
pub mod keys;
pub mod kinds;
pub mod last_caches;
pub mod lending;
pub mod loans;
pub mod locations;
pub mod meta;
pub mod names;
pub mod orphan;
pub mod readiness;
pub mod redundancy;
pub mod registration;
pub mod resource;
pub mod rule_change;
pub mod schema;
pub mod search;
pub mod selector;
pub mod shared_inputs;
pub mod source_warnings;
pub mod substitution;
pub mod tolerant;
mod untracked;
pub mod uri;
pub mod usage;
mod value_deserializer;
