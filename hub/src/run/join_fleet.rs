//! Joins a new hub to a fleet: trusts the server by the token's CA pin, then writes a data directory.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::{self, Bundle};
use fluvial_certs::identity::Identity;
use fluvial_certs::keys::KeyPair;
use fluvial_certs::tls;
use fluvial_certs::token::JoinToken;
use fluvial_hub_core::vault::KEY_BYTES;
use fluvial_hub_fleet::address::advertised;
use fluvial_hub_fleet::data_dir::{DataDirectory, EtcdOptions, HubRecord};
use fluvial_hub_fleet::error::RunError;
use fluvial_hub_fleet::peers::{dial, split_address};
use fluvial_proto::join::RETRY_DELAYS;
use fluvial_proto::transport::Connector;
use fluvial_proto::v1;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustls::ClientConfig;
use secrecy::{ExposeSecret as _, SecretString};
use tonic::transport::{Channel, Endpoint};
use zeroize::Zeroizing;

/// Options for joining a hub to a fleet.
#[derive(Debug)]
pub struct JoinOptions {
    /// A hub of the fleet: `https://host:port`, or `host:port`.
    pub hub_url: String,
    /// A hub's join token.
    pub token: SecretString,
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    /// The advertised `host:port`; defaults to the listen address.
    pub advertise: Option<String>,
    /// The fleet's etcd, if it has one.
    pub etcd: Option<EtcdOptions>,
}

/// Joins a fleet and writes a data directory for [`super::Hub::start`]. The leader adds the hub once it responds. After
/// a lost reply, a retry within ten minutes returns the same result.
///
/// # Errors
/// A rejected token, a server that does not match its pin, an invalid reply, or a disk or network error.
pub fn join(options: JoinOptions) -> BoxFuture<'static, Result<HubRecord, RunError>> {
    async move {
        let token: JoinToken = options.token.expose_secret().parse().map_err(RunError::Token)?;
        let advertise = advertised(options.advertise, options.listen)?;
        let hub = hub_address(&options.hub_url)?;
        let dir = DataDirectory::new(&options.data_dir);
        dir.prepare()?;
        // Persist the key first: a retry can reuse the token only with the same key.
        let key = match dir.key() {
            Ok(key) => key,
            Err(_) => {
                let key = KeyPair::generate().map_err(RunError::Key)?;
                dir.write_key(&key)?;
                key
            }
        };

        // Ask to join, and trust only a server whose CA matches the pin in the token.
        let request = v1::JoinRequest {
            token: token.text().expose_secret().to_owned(),
            csr: key.csr().map_err(RunError::Key)?,
            hub_address: advertise.clone(),
            ..v1::JoinRequest::default()
        };
        let pinned_tls = tls::pinned_client_config(token.pin(), &[tls::ALPN_H2]).map_err(RunError::Tls)?;
        let response = ask(hub, Arc::new(pinned_tls), request).await?;

        // Check the reply, and write the data directory.
        let (mut record, authority, data_key) = check_reply(&token, &key, &response, options.listen, advertise)?;
        record.etcd = options.etcd;
        dir.write_authority(&authority, &response.ca)?;
        dir.write_data_key(&data_key)?;
        dir.write_certificate(&response.certificate)?;
        dir.write_record(&record)?;
        Ok(record)
    }
    .boxed()
}

/// Extracts `host:port` from a hub's URL, in which `https://` is optional.
fn hub_address(url: &str) -> Result<String, RunError> {
    let address = url.strip_prefix("https://").unwrap_or(url).trim_end_matches('/');
    if split_address(address).is_some() {
        Ok(address.to_owned())
    } else {
        Err(RunError::Address { address: url.to_owned() })
    }
}

/// Sends the join request to the hub at `address`, with retries.
async fn ask(
    address: String,
    config: Arc<ClientConfig>,
    request: v1::JoinRequest,
) -> Result<v1::JoinResponse, RunError> {
    // Dial first to get a clear error for an untrusted hub; the channel would hide it.
    dial(&address, config.clone()).await.map_err(RunError::Dial)?;
    let answer = fluvial_proto::join::request(channel(address, config)?, request, &RETRY_DELAYS).await;
    answer
        .map_err(|failure| if failure.is_refusal() { RunError::Refused(failure) } else { RunError::NoAnswer(failure) })
}

/// A gRPC channel to `address` that connects on first use. Its URL says `http`, because `dial` adds TLS itself.
fn channel(address: String, config: Arc<ClientConfig>) -> Result<Channel, RunError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| RunError::Address { address: address.clone() })?;
    Ok(Connector::new(move || {
        let address = address.clone();
        let config = config.clone();
        async move { dial(&address, config).await }
    })
    .connect_lazily(&endpoint))
}

/// Checks the reply to a join: its CA must match the token's pin, and its certificate must be for this hub and `key`.
/// Returns the new hub's record, the fleet's CA and the key that encrypts Secrets.
fn check_reply(
    token: &JoinToken,
    key: &KeyPair,
    response: &v1::JoinResponse,
    listen: SocketAddr,
    advertise: String,
) -> Result<(HubRecord, Authority, Zeroizing<[u8; KEY_BYTES]>), RunError> {
    let bad_reply = |problem: &str| RunError::Reply(problem.to_owned());
    let grant = response.hub.as_ref().ok_or_else(|| bad_reply("it contains no hub grant"))?;
    let roots = bundle::parse_roots(&response.ca).map_err(|_| bad_reply("its authority cannot be read"))?;
    if token.pin().find_in(&roots).is_none() {
        return Err(bad_reply("its authority does not match the one pinned in the token"));
    }
    let authority = Authority::from_pem(&response.ca, &grant.ca_key.clone().into())
        .map_err(|_| bad_reply("its authority certificate and key do not match"))?;
    let own_certificate = Bundle::new(&response.certificate, key, &response.ca)
        .ok()
        .and_then(|bundle| bundle.verified(authority.trust_domain()).ok());
    if own_certificate.map(|verified| verified.identity) != Some(Identity::Hub { id: grant.node_id }) {
        return Err(bad_reply("its certificate is not for this hub"));
    }
    let data_key =
        <[u8; KEY_BYTES]>::try_from(&grant.data_key[..]).map_err(|_| bad_reply("its data key has the wrong length"))?;
    let record = HubRecord {
        node_id: grant.node_id,
        cluster_id: grant.cluster_id.clone(),
        listen,
        advertise,
        first: false,
        separate_teams: false,
        etcd: None,
    };
    Ok((record, authority, Zeroizing::new(data_key)))
}
