//! What all parts of the hub share: stored objects and the rules for writing them.
//!
//! Start with [`objects`] (typed reads and writes) and [`stored`] (the same for any kind, as JSON). A write passes
//! [`access`], [`admission`] and [`quota`], and is recorded by [`audit`]. [`status`] has the errors that clients see.
//!
//! Deliberately absent: servers and the model's decision functions, so that a change to a decision does not recompile
//! this crate.

pub mod access;
pub mod admission;
pub mod audit;
pub mod belongings;
pub mod clock;
pub mod copies;
pub mod defaults;
pub mod delete;
pub mod garbage;
pub mod grants;
pub mod liveness;
pub mod loss;
pub mod namespaces;
pub mod objects;
pub mod oidc;
pub mod openlineage;
pub mod owned_grants;
pub mod path;
pub mod quota;
pub mod registrations;
pub mod revocations;
pub mod rights;
pub mod shares;
pub mod status;
pub mod stored;
pub mod unreadable;
pub mod usage;
pub mod vault;
