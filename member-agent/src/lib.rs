//! The member agent: it stores and reconciles one cluster's desired state (④ ⑤ ⑦ on the path).
//!
//! ```text
//! hub ⇄ uplink → ledger → reconciler(gather → plan → apply → report) → ledger → uplink ⇄ hub
//!                                          └→ engine, transfer
//! ```
//! | module | what it does | task |
//! |---|---|---|
//! | [`mod@join`] | turns a join token into an identity on disk | |
//! | [`identity`] | the identity's files | |
//! | [`connect`] | one TLS connection to one hub | |
//! | [`listener`] | where other agents reach this one | 1 for each connection |
//! | [`dial`] | connections to other agents |  |
//! | [`denied`] | the certificate deny list | |
//! | [`nodes`] | the other machines of the cluster: their assignments and reports | 1 for each node |
//! | [`workers`] | which nodes keep a dataset for the cluster | |
//! | [`peer_cache`] | exchanges ranges of cached files with the other nodes | |
//! | `copies` | lets the nodes take part in the copies of the cluster's agent | 1 for each node and copy |
//! | [`relay`] | sources served to, and read through, other agents | |
//! | [`uplink`] | keeps a session with some hub: desired state into the ledger, reports out of it | 1 |
//! | `outbound` | connects to hubs and other clusters, through the environment's proxy | |
//! | [`ledger`] | durable assignments and reports | |
//! | [`blocks`] | moves manifest blocks to and from the hub | |
//! | `garbage` | deletes manifest blocks that are no longer used | 1 |
//! | [`rates`] | bandwidth leases from the hub | |
//! | `memory` | divides the memory limit | |
//! | [`engines`] | runs external cache engines on this node | 1 for each |
//! | [`mounts`] | keeps the mount processes running, and answers them | 1 and one for each mount |
//! | [`processes`] | runs jobs and scripts on datasets on this machine | |
//! | `control_group` | cgroups that limit child processes and let them outlive the agent | |
//! | [`volumes`] | datasets that pods of this machine read | 1 for each |
//! | [`csi`] | the CSI driver | 1 |
//! | [`reconciler`] | starts, stops and cleans up tasks to match the ledger | 1 and one for each work |
//! | `journal_backups` | saves the journals of copies in their Storages, for an agent without a disk | 1 |
//! | [`reads`] | serves files without a mount: to the hub, over S3 and over a local socket | 1 and one for each connection |
//! | [`usage`] | sums reads and reports them | 1 |
//! | [`metrics`] | serves Prometheus metrics | 1 and one for each scrape |
//! | [`platform`] | the machine: node name, cache tiers, free space | |
//! | [`run`] | wires everything together, for `up` and for `member run` | 1 (the agent's own report) |
//!
//! Invariants: assignments and reports are in the ledger before they are acted on or sent; assigned work continues
//! while the hub is unreachable; all state is in the data directory, so several agents in one process are independent.
//! Deliberately absent: placement decisions (the hub).

pub mod blocks;
pub mod connect;
mod control_group;
mod copies;
pub mod csi;
pub mod denied;
pub mod dial;
pub mod engines;
mod garbage;
pub mod health;
pub mod identity;
pub mod join;
mod journal_backups;
pub mod ledger;
pub mod listener;
pub mod locate;
mod memory;
pub mod metrics;
pub mod mounts;
pub mod nodes;
mod outbound;
pub mod own_files;
pub mod peer_cache;
pub mod platform;
pub mod processes;
pub mod rates;
pub mod reads;
pub mod reconciler;
pub mod relay;
pub mod run;
pub mod stores;
pub mod uplink;
pub mod usage;
pub mod volumes;
mod watch;
pub mod workers;
mod writes;

pub use join::{JoinConfig, Joined, join};

pub use memory::MemoryLimit;
pub use run::{Agent, AgentConfig, RunningAgent, StartError};
pub use uplink::UplinkState;
