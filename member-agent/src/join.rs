//! ① for a member: exchanges a join token for an identity in the data directory.
//!
//! The key is persisted before anything is sent, so a join whose reply was lost can be retried with the same key within
//! the hub's retry window. The token is sent only to a hub whose CA key matches the token's pin. Invariant: a data
//! directory never changes cluster.

mod exchange;
mod pod;

use std::path::PathBuf;

use fluvial_certs::JoinToken;
use fluvial_certs::tls::{ALPN_H2, pinned_client_config};
use fluvial_proto::join::RETRY_DELAYS;
use fluvial_proto::v1::JoinRequest;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use secrecy::{ExposeSecret, SecretString};

pub use self::pod::{Joins, PodConfig, join_again, join_as_pod};

pub use self::exchange::{Error, Joined};
use self::exchange::{JoiningAgent, persist_response};
use crate::connect;

/// Parameters of a join.
#[derive(Debug)]
pub struct JoinConfig {
    /// Address of a hub: `https://HOST:PORT` or `HOST:PORT`.
    pub hub: String,
    /// The token's text.
    pub token: SecretString,
    /// The data directory, empty or of the same cluster.
    pub data_dir: PathBuf,
    /// The cluster to join; if not given, the one that the data directory belongs to, else the token's.
    pub cluster: Option<String>,
    /// The node name to join as, or `None` for the cluster agent.
    pub node: Option<String>,
}

/// Joins, or joins again (after the certificate has expired, or because a reply was lost).
///
/// # Errors
/// See [`Error`]; nothing but the key has been written then.
pub fn join(config: JoinConfig) -> BoxFuture<'static, Result<Joined, Error>> {
    async move {
        let JoinConfig { hub, token, data_dir, cluster, node } = config;
        let token: JoinToken = token.expose_secret().parse().map_err(Error::Token)?;
        let address = connect::address(&hub).map_err(Error::Connect)?;
        let newcomer = JoiningAgent::new(&data_dir, cluster, node)?;
        let csr = newcomer.csr()?;
        let tls = pinned_client_config(token.pin(), &[ALPN_H2]).map_err(Error::Tls)?;
        let channel = connect::connect(&address, tls.into()).await.map_err(Error::Connect)?;
        let request = JoinRequest {
            token: token.text().expose_secret().to_owned(),
            csr,
            cluster: newcomer.cluster.clone().unwrap_or_default(),
            node: newcomer.node.clone().unwrap_or_default(),
            ..JoinRequest::default()
        };
        let mut answer = fluvial_proto::join::request(channel, request, &RETRY_DELAYS).await?;
        if answer.hubs.is_empty() {
            answer.hubs.push(address);
        }
        persist_response(newcomer, Some(token.pin()), None, answer)
    }
    .boxed()
}
