//! Connects the reader of a relay to the serving agent, by the fastest way that works: it dials that agent, or waits
//! for that agent to dial ([`super::reverse`]), or asks a hub to splice their connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fluvial_certs::identity::Identity;
use fluvial_certs::tls::ALPN_H2;
use fluvial_model::protocol::desired::Relay;
use fluvial_proto::transport::{Connection, Connector};

use super::connections::Connections;
use super::line::{self, Line};
use super::reverse::{CONNECTIONS, Rank, ReverseConnections};
use crate::network::connect;
use crate::network::dial::{self, Dialler};

/// How long a direct connection is tried before falling back to a hub, if the previous direct connection failed. It is
/// still tried, because the network may have recovered.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of HTTP/2 pings. It is very long, because dead connections are detected by [`Line`] instead.
const PING_TIMEOUT: Duration = Duration::from_hours(1);

impl ReverseConnections {
    /// Returns the connections of one operation to the agent that `relay` names. They connect at their first call, and
    /// again after they are lost.
    pub fn connections(
        &self,
        dialler: &Dialler,
        relay: &Relay,
        operation: &str,
    ) -> Result<Arc<Connections>, connect::Error> {
        let address = if relay.address.is_empty() { None } else { Some(connect::address(&relay.address)?) };
        let endpoint = dial::endpoint(address.as_deref().unwrap_or(dial::NO_HOST))?
            .http2_keep_alive_interval(line::PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let connector = Arc::new(PeerConnector {
            awaited: self.clone(),
            dialler: dialler.clone(),
            relay: relay.clone(),
            address,
            operation: operation.to_owned(),
            is_reversed: AtomicBool::new(false),
            direct_line: self.direct_line(&relay.cluster),
            hub_line: Line::new(),
        });
        let channel_of_rank = |rank| {
            let connector = connector.clone();
            Connector::new(move || connector.clone().connect(rank)).connect_lazily(&endpoint)
        };
        let further_channels = (1..CONNECTIONS).map(|_| channel_of_rank(Rank::Further)).collect();
        Ok(Arc::new(Connections::new(operation, channel_of_rank(Rank::First), further_channels)))
    }
}

/// How another agent is reached.
struct PeerConnector {
    awaited: ReverseConnections,
    dialler: Dialler,
    relay: Relay,
    /// The relay's address, as `HOST:PORT`.
    address: Option<String>,
    operation: String,
    /// Whether the last connection was a reverse one. The next attempt then waits for a reverse connection without
    /// dialling first.
    is_reversed: AtomicBool,
    direct_line: Line,
    hub_line: Line,
}

impl PeerConnector {
    /// Makes one connection to the other agent: directly if possible, and otherwise through a hub if the relay allows
    /// that. After a direct failure, the direct attempt gets only a short time.
    async fn connect(self: Arc<Self>, rank: Rank) -> io::Result<Box<dyn Connection>> {
        let cluster = &self.relay.cluster;
        // If neither agent can dial the other, only a hub can connect them.
        if self.address.is_none() && self.relay.never_dials {
            self.awaited.set_direct_failure(cluster, None);
            return self.through_hub().await;
        }

        // Try a direct connection, but only briefly if the last one failed or went silent and a hub can take over.
        let silence_failure =
            || self.direct_line.is_cut().then(|| format!("the direct connections to {cluster} went silent"));
        let direct_result = match self.awaited.direct_failure(cluster).or_else(silence_failure) {
            Some(earlier_failure) if self.relay.through_hub => {
                let retry_result = tokio::time::timeout(RETRY_TIMEOUT, self.directly(rank)).await;
                retry_result.unwrap_or_else(|_| Err(io::Error::other(earlier_failure)))
            }
            _ => self.directly(rank).await,
        };
        match direct_result {
            Ok(connection) => {
                self.awaited.set_direct_failure(cluster, None);
                Ok(Box::new(self.direct_line.watch(connection)))
            }
            Err(failure) if self.relay.through_hub => {
                let hub_result = self.through_hub().await;
                let connection = hub_result.map_err(|error| io::Error::other(format!("{failure}; {error}")))?;
                // The other agent answers through the hub, so it is running. Record that the direct route is at fault.
                self.awaited.set_direct_failure(cluster, Some(failure.to_string()));
                Ok(connection)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Connects without a hub: dials the other agent, or waits for its reverse connection if it cannot be dialled.
    async fn directly(&self, rank: Rank) -> io::Result<Box<dyn Connection>> {
        let address = match &self.address {
            Some(address) if !self.is_reversed.load(Ordering::Relaxed) => address,
            _ => return self.accept(rank).await,
        };
        let identity = Identity::Cluster { name: self.relay.cluster.clone() };
        match Box::pin(self.dialler.dial(address, &identity, ALPN_H2)).await {
            Ok(dialled) => Ok(Box::new(dialled)),
            Err(error) if self.relay.never_dials => Err(io::Error::other(format!("dial {address}: {error}"))),
            Err(error) => self
                .accept(rank)
                .await
                .map_err(|reverse_error| io::Error::other(format!("dial {address}: {error}; {reverse_error}"))),
        }
    }

    /// Waits for a reverse connection, and records whether one came, so that the next attempt knows whether to dial.
    async fn accept(&self, rank: Rank) -> io::Result<Box<dyn Connection>> {
        let accepted = self.awaited.next(&self.relay.cluster, &self.operation, rank).await;
        self.is_reversed.store(accepted.is_ok(), Ordering::Relaxed);
        Ok(Box::new(accepted?))
    }

    async fn through_hub(&self) -> io::Result<Box<dyn Connection>> {
        match Box::pin(self.dialler.dial_through_hub(&self.relay.cluster, &self.operation)).await {
            Ok(spliced) => Ok(Box::new(self.hub_line.watch(spliced))),
            Err(error) => Err(io::Error::other(format!("connect through a hub: {error}"))),
        }
    }
}
