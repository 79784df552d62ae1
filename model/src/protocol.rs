//! ④⑦ What hubs and agents exchange: assignments ([`desired`]) and the reports on them ([`report`]).
//!
//! These types are stored and sent as JSON, so their serialised names never change.

mod claimed;
pub mod desired;
pub mod inspection;
pub(crate) mod json;
pub mod preconditions;
pub mod report;
pub mod watch;
