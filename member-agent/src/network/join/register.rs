//! ① Asks a hub for an identity, and keeps asking while the request waits for an administrator.

use std::path::PathBuf;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_certs::csr::Csr;
use fluvial_certs::pin::SpkiPin;
use fluvial_certs::tls::{ALPN_H2, pinned_client_config};
use fluvial_certs::token::JoinToken;
use fluvial_proto::join::RETRY_DELAYS;
use fluvial_proto::v1::JoinRequest;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::time::Instant;

use super::exchange::{Error, Joined, JoiningAgent, persist_response};
use crate::network::connect;

/// The initial and the maximum delay between two join requests.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

/// Parameters of a join.
#[derive(Debug)]
pub struct JoinConfig {
    /// Address of a hub: `https://HOST:PORT` or `HOST:PORT`.
    pub hub: String,
    /// The token's text.
    pub token: SecretString,
    /// The data directory, empty or of the same cluster.
    pub data_dir: PathBuf,
    /// The cluster to join; if not given, the one that the data directory belongs to, else the hub's choice.
    pub cluster: Option<String>,
    /// The node name to join as, or `None` for the cluster agent.
    pub node: Option<String>,
}

/// What a cluster that registers itself adds to a join.
#[derive(Debug, Default)]
pub struct Registration {
    /// A permanent id of the cluster, from which the hub may derive the cluster's name.
    pub cluster_uid: String,
    /// Credentials that replace the join token: the path of a service account token, and the pin of the hub CA's key.
    pub service_account: Option<(PathBuf, SpkiPin)>,
    /// How long to wait for approval. `None` waits forever, even for a hub that cannot be reached yet.
    pub timeout: Option<Duration>,
}

/// Joins, and waits if the cluster needs approval. Each new reason to wait is passed to `on_wait`.
///
/// # Errors
/// If the hub refuses. At the deadline, the reason why the join is still waiting.
pub fn register(
    config: JoinConfig,
    registration: Registration,
    on_wait: impl Fn(&str) + Send + 'static,
) -> BoxFuture<'static, Result<Joined, Error>> {
    async move {
        let deadline = registration.timeout.map(|timeout| Instant::now() + timeout);
        let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
        let mut last_reason = String::new();
        loop {
            let error = match ask(&config, &registration).await {
                Ok(joined) => return Ok(joined),
                Err(error) => error,
            };
            let should_retry = match &error {
                Error::AwaitsApproval { .. } => true,
                // With a deadline, a user is probably watching the command. So fail immediately if the first request
                // cannot reach the hub, since the address may be wrong.
                Error::Connect(connect::Error::Connect { .. }) | Error::NoAnswer(_) => {
                    let is_first_request = last_reason.is_empty();
                    deadline.is_none() || !is_first_request
                }
                _ => false,
            };
            if !should_retry || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(error);
            }
            let new_reason = fluvial_base::reporting::causes::chain(&error);
            if new_reason != last_reason {
                on_wait(&new_reason);
                last_reason = new_reason;
            }
            let next_attempt = Instant::now() + backoff.next_delay();
            tokio::time::sleep_until(deadline.map_or(next_attempt, |deadline| next_attempt.min(deadline))).await;
        }
    }
    .boxed()
}

/// Sends one join request, and stores the identity if the hub grants it.
pub(super) async fn ask(config: &JoinConfig, registration: &Registration) -> Result<Joined, Error> {
    // Authenticate with the service account's token or the join token. Either comes with the pin of the hub's CA.
    let (token, pin) = match &registration.service_account {
        // Read the file for each request, because the kubelet replaces it before its token expires.
        Some((file, pin)) => {
            let failed = |source| Error::Given { file: file.display().to_string(), source };
            (std::fs::read_to_string(file).map_err(failed)?.trim().to_owned(), *pin)
        }
        None => {
            let token: JoinToken = config.token.expose_secret().parse().map_err(Error::Token)?;
            (token.text().expose_secret().to_owned(), token.pin())
        }
    };

    // Send the request, but only to a hub whose CA matches the pin.
    let address = connect::address(&config.hub).map_err(Error::Connect)?;
    let newcomer = JoiningAgent::new(&config.data_dir, config.cluster.clone(), config.node.clone())?;
    let csr = newcomer.csr()?;
    let tls = pinned_client_config(pin, &[ALPN_H2]).map_err(Error::Tls)?;
    let channel = connect::connect(&address, tls.into()).await.map_err(Error::Connect)?;
    let request = JoinRequest {
        token,
        csr: csr.clone(),
        cluster: newcomer.cluster.clone().unwrap_or_default(),
        node: newcomer.node.clone().unwrap_or_default(),
        cluster_uid: registration.cluster_uid.clone(),
        ..JoinRequest::default()
    };
    let mut answer = fluvial_proto::join::request(channel, request, &RETRY_DELAYS).await?;
    if answer.awaits_approval {
        let key = Csr::from_pem(&csr).map(|csr| csr.key_hash()).unwrap_or_default();
        return Err(Error::AwaitsApproval { cluster: answer.cluster, key });
    }
    if answer.hubs.is_empty() {
        answer.hubs.push(address);
    }
    persist_response(newcomer, Some(pin), None, answer)
}
