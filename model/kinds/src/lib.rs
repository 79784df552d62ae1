//! ① The API's objects: the [`kinds`], how each is decoded and validated ([`resource`]), its
//! [`schema`](decoding::schema) and its rows in the [`catalog`].
//!
//! Most crates use these through `fluvial-model`, which re-exports them. They are a crate of their own because their
//! derived code takes most of the model's compile time.
//!
//! Deliberately absent: decisions other than validation and [`access`], I/O, clocks, randomness and logging.

pub mod access;
pub mod answers;
pub mod catalog;
pub mod cloudevent;
pub mod credentials;
pub mod decoding;
pub mod display;
pub mod grants;
pub mod kinds;
pub mod meta;
pub mod registration;
pub mod resource;
pub mod rule_change;
pub mod selector;
pub mod sources;
pub mod status;
pub mod substitution;
pub mod tenancy;
pub mod uri;
pub mod usage;
