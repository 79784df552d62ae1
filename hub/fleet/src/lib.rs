//! The hub's connections with agents and other hubs, and the files that it keeps beside its store.
//!
//! [`enrol`] admits agents, nodes and hubs, and [`keys`] rotates the fleet's CA and encryption key. [`sessions`] sends
//! ④ assignments and receives ⑦ reports. [`peers`] reaches other hubs, which share manifests through [`blocks`].
//! [`data_dir`], [`snapshot`] and [`recovery`] keep and restore a hub's state. [`splices`] connects agents that cannot
//! reach each other. [`store_migrations`] brings the store to the current format.
//!
//! Deliberately absent: the REST API and the planner, which run beside this crate and meet it only in the store.

pub mod address;
pub mod blocks;
pub mod data_dir;
pub mod enrol;
pub mod error;
pub mod hub_registry;
pub mod keys;
pub mod own_state;
pub mod peer_space;
pub mod peers;
pub mod reads;
pub mod recovery;
mod session_registry;
pub mod sessions;
pub mod snapshot;
pub mod splices;
pub mod store_migrations;
