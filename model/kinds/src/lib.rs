//! ① The API's objects: the [`kinds`], how each is decoded and validated ([`resource`]), its [`schema`] and its rows in
//! the [`catalog`].
//!
//! Most crates use these through `fluvial-model`, which re-exports them. They are a crate of their own because their
//! derived code takes most of the model's compile time.
//!
//! Deliberately absent: decisions other than validation and [`access`], I/O, clocks, randomness and logging.

pub mod access;
mod answers;
pub mod catalog;
pub mod cloudevent;
pub mod credentials;
mod decoding;
pub mod display;
pub mod grants;
pub mod kinds;
pub mod meta;
pub mod registration;
pub mod resource;
pub mod rule_change;
pub mod selector;
mod sources;
mod status;
pub mod substitution;
mod tenancy;
pub mod uri;
pub mod usage;

// The folders group the files by subject. Users of these modules need not know the groups.
pub use self::answers::{about, cutover_plan, keys, locations, search};
use self::decoding::value_deserializer;
pub use self::decoding::{field, names, schema};
pub use self::sources::{cloud_variables, dialect, filter_flags, lending, loans, source_warnings};
pub use self::status::{loss, orphan, readiness, redundancy};
pub use self::tenancy::{binding, default_roles, shared_inputs};
