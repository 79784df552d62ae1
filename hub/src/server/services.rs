//! The services behind the hub's port.

use std::sync::Arc;

use fluvial_base::memory::MemoryBudget;
use fluvial_hub_fleet::peers::Peers;
use fluvial_hub_fleet::splices::Splices;
use fluvial_hub_fleet::store_migrations::StoreFormat;

use crate::metrics::RequestMetrics;

/// The gRPC and REST routers.
#[derive(Debug, Clone)]
pub struct Services {
    pub grpc: axum::Router,
    pub rest: axum::Router,
    /// Counts the requests to both routers.
    pub requests: RequestMetrics,
    /// Provides the addresses of the hubs that clients may fail over to.
    pub peers: Arc<Peers>,
    pub splices: Arc<Splices>,
    /// The memory budget, against which responses count until their users have read them.
    pub memory: MemoryBudget,
    /// Only probes and Raft traffic are served unless the store has the current format.
    pub store_format: StoreFormat,
}
