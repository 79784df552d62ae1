//! Renews the certificate before it expires, or in the grace period after. The key and identity stay the same, and the
//! new certificate is used immediately.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fluvial_certs::identity::Verified;
use fluvial_certs::renewal::{Due, due};
use fluvial_proto::clients::AgentServiceClient;
use fluvial_proto::v1::RenewRequest;
use jiff::Timestamp;
use tonic::transport::Channel;

use super::context::Uplink;
use super::node_calls;
use super::outcome::RenewalError;
use crate::state::identity;

/// Timeout for the hub's response.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// When to renew the certificate.
pub(super) struct Schedule {
    /// The time until the renewal is due. Zero if it is due now.
    pub due_in: Duration,
    /// The pause after a failed renewal: a twentieth of the remaining validity, to allow many attempts, clamped to
    /// 2–600 s.
    pub retry_delay: Duration,
}

/// Computes when the current certificate is to be renewed. `jitter`, from 0 to 1, spreads the renewals of different
/// agents.
pub(super) fn schedule(uplink: &Uplink, jitter: f64) -> Result<Schedule, RenewalError> {
    let credentials = uplink.credentials.current();
    let leaf = identity::verified(&credentials.bundle, &uplink.agent.trust_domain).map_err(RenewalError::Identity)?;
    let now = Timestamp::now();
    let remaining_validity = Duration::try_from(leaf.not_after.duration_since(now)).unwrap_or_default();
    let retry_delay = (remaining_validity / 20).clamp(Duration::from_secs(2), Duration::from_secs(600));
    let due_in = if is_from_the_future(uplink, &leaf) {
        Duration::ZERO
    } else {
        match due(leaf.lifetime_start(), leaf.not_after, now, jitter) {
            Due::Now => Duration::ZERO,
            Due::In(wait) => wait,
        }
    };
    Ok(Schedule { due_in, retry_delay })
}

/// Whether the certificate is not valid yet, and a renewal would cure that.
///
/// A renewal helps if a clock was ahead when the certificate was issued. It does not help if the certificate was
/// already not yet valid on arrival, since this machine's clock is then behind the hub's.
fn is_from_the_future(uplink: &Uplink, leaf: &Verified) -> bool {
    Timestamp::now() < leaf.not_before && !uplink.is_behind_hub.load(Ordering::Relaxed)
}

/// Whether the current certificate has expired or is not valid yet, and so cannot open a session.
pub(super) fn is_outside_validity(uplink: &Uplink) -> bool {
    let leaf = identity::verified(&uplink.credentials.current().bundle, &uplink.agent.trust_domain);
    leaf.is_ok_and(|leaf| leaf.not_after <= Timestamp::now() || is_from_the_future(uplink, &leaf))
}

/// Fetches, persists and activates a new certificate.
///
/// The cluster agent passes its hub `channel`; a node connects to the hubs separately.
pub(super) async fn renew(uplink: &Uplink, channel: Option<Channel>) -> Result<(), RenewalError> {
    let dir = uplink.dir.clone();
    let csr = {
        let dir = dir.clone();
        blocking(move || dir.key()?.csr().map_err(identity::Error::Key)).await?
    };
    let answer = match channel {
        Some(channel) => {
            let mut client = AgentServiceClient::new(channel);
            let call = async { Ok(client.renew(RenewRequest { csr }).await?.into_inner()) };
            let answer = tokio::time::timeout(REPLY_TIMEOUT, call).await;
            answer.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("no answer in time")))
        }
        None => Box::pin(node_calls::renew(uplink, csr)).await,
    };
    let answer = answer.map_err(|status| RenewalError::Hub(Box::new(status)))?;

    let agent = uplink.agent.clone();
    let bundle = blocking(move || dir.set_certificate(&agent, &answer.certificate, &answer.ca)).await?;
    let leaf = identity::verified(&bundle, &uplink.agent.trust_domain).map_err(RenewalError::Identity)?;
    uplink.is_behind_hub.store(Timestamp::now() < leaf.not_before, Ordering::Relaxed);
    let generation = uplink.credentials.replace(bundle).map_err(RenewalError::Tls)?;
    tracing::info!(generation, "certificate renewed");
    Ok(())
}

/// Runs a call that uses the identity files on a blocking thread.
async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, identity::Error> + Send + 'static,
) -> Result<T, RenewalError> {
    fluvial_runtime::blocking(call).await.map_err(|_| RenewalError::Ending)?.map_err(RenewalError::Identity)
}
