//! ④⑤ Work with other agents: the nodes of this cluster, their shared caches and copies, and relays to other clusters.

pub(crate) mod copies;
pub mod health;
pub mod listener;
pub mod nodes;
pub mod peer_cache;
pub mod relay;
