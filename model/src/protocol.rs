//! ④⑦ What hubs and agents exchange: assignments ([`desired`]) and the reports on them ([`report`]).
//!
//! These types are sent and stored as JSON. A change of their shape needs a higher
//! [protocol number](fluvial_base::compatibility), and a step in [`migrations`].

mod claimed;
pub mod desired;
pub mod inspection;
pub(crate) mod json;
pub mod migrations;
pub mod preconditions;
pub mod report;
pub mod watch;
