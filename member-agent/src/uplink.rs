//! ④ ⑦ The uplink: maintains one session with a hub for the agent's lifetime.
//!
//! It dials out and rotates through the hubs on failure, with exponential backoff and full jitter to avoid a thundering
//! herd. [`session`] runs one session, [`queries`] answers hub queries, [`renew`] renews the certificate, and
//! [`backoff`] computes the backoff.
//!
//! Invariants: an assignment is acknowledged only once it is in the ledger; a report is resent until it is stored; a
//! rejected certificate slows reconnects but stops no work. Deliberately absent: acting on assignments.

// One process represents a cluster. A second process with its identity is refused while the first responds.

pub mod backoff;
mod context;
mod node_calls;
mod outcome;
mod queries;
mod rejoin;
mod renew;
mod session;

pub use self::queries::Logs;

use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;

pub use self::context::{Uplink, UplinkState};
use self::outcome::{Ended, RenewalError, SessionError};
use crate::network::connect;

/// Retry interval while another agent holds this cluster's session.
const CONFLICT_PAUSE: Duration = Duration::from_secs(30);
/// Consecutive conflicts after which `CONFLICT_PAUSE` applies.
const CONFLICTS_BEFORE_PAUSE: u32 = 4;
/// Retry interval after the certificate is rejected.
const REVOKED_PAUSE: Duration = Duration::from_secs(60);
/// A session that lasts this long resets the backoff.
const STABLE_SESSION: Duration = Duration::from_secs(15);

impl Uplink {
    /// Keeps a session open, reconnecting as needed, until the agent shuts down.
    pub async fn run(mut self) {
        let mut failures: u32 = 0;
        // All agents have the same hub list; a random start spreads the load.
        let mut hub_index: usize = rand::random_range(0..self.agent.hubs.len().max(1));
        while !self.cancel.is_cancelled() {
            let Some(address) = self.agent.hubs.get(hub_index % self.agent.hubs.len().max(1)).cloned() else {
                tracing::error!("no hub is known; join again");
                // Existing assignments keep running without a hub.
                self.cancel.cancelled().await;
                break;
            };
            let started = Instant::now();
            let session_result = Box::pin(self.attempt(&address)).await;
            self.channel.send_replace(None);
            let pause = match session_result {
                Ok(Ended::Stop) => break,
                Ok(Ended::Renewed) => Duration::ZERO,
                Ok(Ended::Move(delay)) => {
                    hub_index = hub_index.wrapping_add(1);
                    delay
                }
                Err(error) => {
                    hub_index = hub_index.wrapping_add(1);
                    failures = if started.elapsed() >= STABLE_SESSION { 0 } else { failures.saturating_add(1) };
                    self.handle_lost_session(&error, &address, failures)
                }
            };
            self.cancel.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
        self.state.send_replace(UplinkState::Stopped);
    }

    /// Runs one session. If the certificate is not valid, it is renewed first.
    async fn attempt(&mut self, hub: &str) -> Result<Ended, SessionError> {
        if renew::is_outside_validity(self) {
            match self.cancel.run_until_cancelled(Box::pin(self.renew_expired(hub))).await {
                Some(renewed) => renewed?,
                None => return Ok(Ended::Stop),
            }
        }
        match self.agent.node {
            None => Box::pin(session::hold(self, hub)).await,
            Some(_) => Box::pin(self.hold_as_node()).await,
        }
    }

    /// Renews a certificate that is outside its validity period. The cluster's agent asks `hub`, a node tries all hubs,
    /// and a pod joins again.
    async fn renew_expired(&self, hub: &str) -> Result<(), SessionError> {
        let channel = match self.agent.node {
            None => Some(connect::connect(hub, self.credentials.client_config()).await.map_err(SessionError::Connect)?),
            Some(_) => None,
        };
        renew::renew(self, channel).await.map_err(|error| match error {
            RenewalError::Hub(status) => SessionError::Refused(status),
            other => SessionError::Renewal(other),
        })
    }

    /// Runs a node's session with the cluster agent.
    async fn hold_as_node(&mut self) -> Result<Ended, SessionError> {
        // Renew the certificate now if that is due. A session would do it too, but the cluster agent may be
        // unreachable.
        if renew::schedule(self, 0.5).is_ok_and(|schedule| schedule.due_in.is_zero())
            && renew::renew(self, None).await.is_ok()
        {
            return Ok(Ended::Renewed);
        }
        let cancel = self.cancel.clone();
        let address = tokio::select! {
            () = cancel.cancelled() => return Ok(Ended::Stop),
            address = node_calls::member(self) => address?,
        };
        session::hold(self, &address).await
    }

    /// Logs why a session was lost, updates the state, and returns the retry delay.
    fn handle_lost_session(&self, lost: &SessionError, address: &str, failures: u32) -> Duration {
        let error = lost as &dyn std::error::Error;
        let status = if let SessionError::Refused(status) = lost { Some(status) } else { None };
        match status.map(|status| (status.code(), status.message().to_owned())) {
            Some((Code::Unauthenticated | Code::PermissionDenied, message)) => {
                tracing::error!(
                    hub = address,
                    error,
                    "this agent's certificate is not accepted; the cache keeps serving. \
                    To join again: {}",
                    rejoin::instructions(self)
                );
                self.state.send_replace(UplinkState::Revoked { message });
                backoff::spread(REVOKED_PAUSE, rand::random())
            }
            Some((Code::AlreadyExists | Code::FailedPrecondition, message)) => {
                tracing::error!(
                    hub = address,
                    error,
                    cluster = self.agent.cluster,
                    "another agent is active for this cluster: stop it, or join this data directory as its own \
                     cluster"
                );
                self.state.send_replace(UplinkState::Conflict { message });
                // The other agent may be shutting down, so retry quickly at first.
                if failures < CONFLICTS_BEFORE_PAUSE {
                    backoff::after(failures, rand::random())
                } else {
                    backoff::spread(CONFLICT_PAUSE, rand::random())
                }
            }
            _ => {
                tracing::warn!(hub = address, error, "no session with the hub");
                // If the CA was replaced, the handshake fails without a reason, so log a hint at growing intervals.
                let is_hint_due = failures >= CONFLICTS_BEFORE_PAUSE && failures.is_power_of_two();
                if is_hint_due && renew::is_outside_validity(self) {
                    tracing::warn!(
                        "the certificate has expired or is not valid yet, and will be renewed when a hub answers. If the hubs' \
                         CA has been replaced, join again: {}",
                        rejoin::instructions(self)
                    );
                }
                self.state.send_replace(UplinkState::Connecting);
                backoff::after(failures, rand::random())
            }
        }
    }
}
