//! The member agent: it stores and reconciles one cluster's desired state (④ ⑤ ⑦ on the path).
//!
//! ```text
//! hub ⇄ uplink → ledger → reconciler(gather → plan → apply → report) → ledger → uplink ⇄ hub
//!                                          └→ engine, transfer
//! ```
//! Each module imports only from those above it in this list:
//!
//! | Module | Subject |
//! |---|---|
//! | [`state`] | the identity, the ledger of assignments and reports, manifests and limits |
//! | [`network`] | connections to hubs and other agents, and joining a fleet |
//! | [`machine`] | mounts, volumes, engines and jobs on this machine |
//! | [`peers`] | the cluster's other nodes, and relays to other clusters |
//! | [`reconciler`] | starts, stops and cleans up one task for each assignment in the ledger |
//! | [`files`] | reads and writes without a mount |
//! | [`uplink`] | the session with a hub, which writes assignments to the ledger and sends its reports |
//! | [`metrics`] | Prometheus metrics |
//! | [`run`] | wires everything together, for `up` and for `member run` |
//!
//! Invariants: assignments and reports are in the ledger before they are acted on or sent; assigned work continues
//! while the hub is unreachable; all state is in the data directory, so several agents in one process are independent.
//! Deliberately absent: placement decisions (the hub).

pub mod files;
pub mod machine;
pub mod metrics;
pub mod network;
pub mod peers;
pub mod reconciler;
pub mod run;
pub mod state;
pub mod uplink;

pub use state::memory::MemoryLimit;
