//! The hub's main port: gRPC for agents and hubs and REST for users, on one TLS listener ([`fluvial_certs::listen`]).
//!
//! The request handler ([`handler`]) checks every request against the deny list and the access table ([`access`]).
//!
//! Invariants: a request without a rule is denied; a revoked certificate gets only a revocation error.
//!
//! Deliberately absent: the services' logic.

pub mod access;
mod expired;
mod handler;
pub(crate) mod postgres;
mod services;
mod tokens;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::listen::Authenticator;
use fluvial_certs::listen::accept::RunningServer;
use fluvial_hub_core::audit::AuditBuffer;
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_runtime::Listener;

pub use self::services::Services;

/// Connection limit: one each for 10,000 agents, plus 20% for users and hubs.
const MAX_CONNECTIONS: usize = 12_000;

/// Serves `services` on `listener`, authorizing with `rights` and auditing denials to `audit`. Expired
/// certificates can be renewed for `grace_period`.
///
/// # Errors
/// If the listener has no address.
pub fn serve(
    listener: impl Into<Listener>,
    authenticator: Authenticator,
    services: Services,
    rights: AuthorizationCache,
    audit: AuditBuffer,
    clock: SharedClock,
    grace_period: Duration,
) -> io::Result<RunningServer> {
    let handler = handler::RequestHandler {
        authenticator: authenticator.clone(),
        services: Arc::new(services),
        rights,
        audit,
        providers: Arc::default(),
        clock,
        grace_period,
    };
    fluvial_certs::listen::accept::serve(listener, authenticator, Arc::new(handler), MAX_CONNECTIONS)
}
