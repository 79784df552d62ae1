//! ⑤ Spreads one copy over all nodes of a cluster. This module connects the copy's pass, which runs on the cluster's
//! agent, to the nodes.
//!
//! The agent calls each node on the port where it shares its cache ([`client`]), and the node works for as long as that
//! call lasts ([`server`]). [`reach`] decides which copies and nodes qualify. The rest is in `fluvial_transfer::copy`.
//!
//! Invariants: a copy's secrets go only to a node with a certificate of this cluster, which keeps them in memory; a
//! node takes copies only from its cluster's agent, and opens no directory for them.

mod client;
mod reach;
mod server;
mod wire;

pub(crate) use self::client::CopyClient;
pub(crate) use self::server::CopyServer;
