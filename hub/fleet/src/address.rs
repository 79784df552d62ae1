//! The address under which others reach a hub.

use std::net::SocketAddr;

use fluvial_certs::SubjectAltName;

use crate::error::RunError;
use crate::peers::split_address;

/// Resolves the advertised address. Wildcard addresses and port 0 are rejected.
pub fn advertised(advertise: Option<String>, listen: SocketAddr) -> Result<String, RunError> {
    let address = advertise.unwrap_or_else(|| listen.to_string());
    let usable = split_address(&address).is_some_and(|(host, port)| {
        port != 0 && host.parse::<std::net::IpAddr>().map_or(true, |ip| !ip.is_unspecified())
    });
    if usable { Ok(address) } else { Err(RunError::Address { address }) }
}

/// Subject alternative names for a hub at `address`: its host and the loopback names.
#[must_use]
pub fn server_names(address: &str) -> Vec<SubjectAltName> {
    let own = split_address(address).map(|(host, _)| host);
    let mut names: Vec<_> =
        own.into_iter().chain(["localhost", "127.0.0.1", "::1"]).map(SubjectAltName::from_host).collect();
    names.sort();
    names.dedup();
    names
}
