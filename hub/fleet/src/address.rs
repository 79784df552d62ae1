//! The addresses and names under which others reach a hub.

use std::net::SocketAddr;

use fluvial_certs::authority::SubjectAltName;

use crate::error::RunError;
use crate::peers::split_address;

/// The names under which a hub is reached, besides the address that it advertises to the other hubs.
#[derive(Debug, Clone, Default)]
pub struct HubNames {
    /// Further host names and IP addresses for the hub's certificate.
    pub hosts: Vec<String>,
    /// The `HOST:PORT` addresses that agents and clients should connect to, instead of the hubs' own addresses.
    pub public_addresses: Vec<String>,
}

impl HubNames {
    /// The subject alternative names for all hosts and public addresses.
    pub fn for_certificate(&self) -> Vec<SubjectAltName> {
        let public = self.public_addresses.iter().filter_map(|address| Some(split_address(address)?.0));
        self.hosts.iter().map(String::as_str).chain(public).map(SubjectAltName::from_host).collect()
    }
}

/// Returns the `HOST:PORT` that a hub advertises: `advertise` if given, and otherwise the listen address. Fails for a
/// wildcard IP address or port 0, which others cannot connect to.
pub fn advertised(advertise: Option<String>, listen: SocketAddr) -> Result<String, RunError> {
    let address = advertise.unwrap_or_else(|| listen.to_string());
    let usable = split_address(&address).is_some_and(|(host, port)| {
        port != 0 && host.parse::<std::net::IpAddr>().map_or(true, |ip| !ip.is_unspecified())
    });
    if usable { Ok(address) } else { Err(RunError::Address { address }) }
}

/// Subject alternative names for a hub at `address`: its host and the loopback names.
pub fn server_names(address: &str) -> Vec<SubjectAltName> {
    let own = split_address(address).map(|(host, _)| host);
    let mut names: Vec<_> =
        own.into_iter().chain(["localhost", "127.0.0.1", "::1"]).map(SubjectAltName::from_host).collect();
    names.sort();
    names.dedup();
    names
}
