//! A connection to one hub: TCP, TLS with our own configuration, HTTP/2.
//!
//! The channel reconnects automatically. Its owner replaces it when the credentials or the hub change.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fluvial_proto::transport::Connector;
use fluvial_runtime::Stream;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

/// How long TCP and TLS may take together.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP/2 window size. Agents receive little data, and a small window bounds buffering.
const WINDOW_BYTES: u32 = 256 * 1024;

/// Why a hub cannot be connected to.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("connect to hub \"{address}\": expected HOST:PORT")]
    Address { address: String },
    #[error("connect to hub {address}")]
    Connect {
        address: String,
        #[source]
        source: tonic::transport::Error,
    },
}

/// Extracts HOST:PORT from an address with an optional `https://` prefix and trailing slash.
pub fn address(text: &str) -> Result<String, Error> {
    let wrong = || Error::Address { address: text.to_owned() };
    let bare = text.strip_prefix("https://").unwrap_or(text);
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    let (host, port) = bare.rsplit_once(':').ok_or_else(wrong)?;
    let bad_host = host.is_empty() || host.contains(['/', '@', '?', '#']);
    if bad_host || port.parse::<u16>().is_err() { Err(wrong()) } else { Ok(bare.to_owned()) }
}

/// Where the other end of a connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    OwnCluster,
    /// A hub, or another cluster. The connection goes through the proxy from the environment, if there is one.
    Outside,
}

impl Destination {
    pub(crate) async fn connect(self, address: &str) -> io::Result<Stream> {
        let tcp = match self {
            Self::OwnCluster => fluvial_runtime::connect(address).await?,
            Self::Outside => crate::network::outbound::connect(address).await?,
        };
        tcp.set_nodelay(true)?;
        Ok(tcp)
    }

    /// Connects and completes the TLS handshake, within [`CONNECT_TIMEOUT`].
    pub(super) async fn connect_tls(
        self,
        address: &str,
        name: ServerName<'static>,
        tls: Arc<ClientConfig>,
    ) -> io::Result<TlsStream<Stream>> {
        let connect = async { TlsConnector::from(tls).connect(name, self.connect(address).await?).await };
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await?
    }
}

/// The name that the certificate at `address` (`HOST:PORT`) must have.
pub(super) fn server_name(address: &str) -> Result<ServerName<'static>, Error> {
    let wrong = || Error::Address { address: address.to_owned() };
    let (host, _) = address.rsplit_once(':').ok_or_else(wrong)?;
    ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned()).map_err(|_| wrong())
}

/// Connects to a hub, and returns once TLS is done.
pub async fn connect(address: &str, tls: Arc<ClientConfig>) -> Result<Channel, Error> {
    connect_to(Destination::Outside, address, tls).await
}

/// Like [`connect`], but a pod can also use it to reach the agent of its own cluster.
pub(crate) async fn connect_to(
    destination: Destination,
    address: &str,
    tls: Arc<ClientConfig>,
) -> Result<Channel, Error> {
    let name = server_name(address)?;
    let dial = {
        let address = address.to_owned();
        move || {
            let address = address.clone();
            let name = name.clone();
            let tls = tls.clone();
            async move { destination.connect_tls(&address, name, tls).await }
        }
    };
    // The `http` scheme stops tonic from adding TLS; the connector handles it.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|source| Error::Connect { address: address.to_owned(), source })?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(4 * WINDOW_BYTES);
    Connector::new(dial)
        .connect(endpoint)
        .await
        .map_err(|source| Error::Connect { address: address.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_normalized_to_host_and_port() {
        for text in ["https://hub.example:7443/", "hub.example:7443", "https://hub.example:7443"] {
            assert_eq!(address(text).unwrap(), "hub.example:7443", "{text}");
        }
        assert_eq!(address("[::1]:7443").unwrap(), "[::1]:7443");
        for text in ["", "hub", "hub:", ":1", "http://hub:1/", "user@hub:1", "hub:70000", "https://hub:1/path"] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
