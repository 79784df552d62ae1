//! Outgoing connections to hubs and to other agents, and joining a fleet.

pub mod connect;
pub mod denied;
pub mod dial;
pub mod join;
pub(crate) mod outbound;
pub(crate) mod splices;
