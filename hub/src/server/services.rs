//! The services behind the hub's port.

use crate::metrics::RequestMetrics;

/// The gRPC and REST routers.
#[derive(Debug, Clone)]
pub struct Services {
    pub grpc: axum::Router,
    pub rest: axum::Router,
    /// Counts the requests to both.
    pub requests: RequestMetrics,
}
