//! Hot reloading of TLS credentials.
//!
//! Acceptors and diallers fetch the current configuration for each connection; renewal replaces both configurations
//! atomically. Existing connections keep their credentials, and their owner closes them at the certificate's
//! `not_after`.
//!
//! Invariants: chain, key and roots always change together; an unusable bundle changes nothing. Deliberately absent:
//! change notifications. Watchers compare [`Current::generation`].

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::{ClientConfig, ServerConfig};

use crate::bundle::Bundle;
use crate::identity::TrustDomain;
use crate::tls::{self, Error};

/// Everything that belongs to one generation of credentials.
#[derive(Clone, Debug)]
pub struct Current {
    /// The generation: 1 for the first bundle, and one higher after each replacement.
    pub generation: u64,
    /// The certificate chain, key and trusted roots.
    pub bundle: Arc<Bundle>,
    /// The TLS configuration for accepting connections.
    pub server: Arc<ServerConfig>,
    /// The TLS configuration for connecting with this process's identity.
    pub client: Arc<ClientConfig>,
}

/// Shared, replaceable credentials.
#[derive(Debug)]
pub struct Reloadable {
    current: ArcSwap<Current>,
    client_alpn: &'static [&'static [u8]],
    /// The trust domain whose agents and nodes may connect with an expired certificate, in order to renew it. Only hubs
    /// set it.
    renews: Option<TrustDomain>,
}

impl Reloadable {
    /// Starts with `bundle`; clients offer the protocols `client_alpn` (see [`tls::ALPN_H2`]).
    pub fn new(bundle: Bundle, client_alpn: &'static [&'static [u8]]) -> Result<Self, Error> {
        let current = build(bundle, client_alpn, None)?;
        Ok(Self { current: ArcSwap::from_pointee(current), client_alpn, renews: None })
    }

    /// Creates a hub's credentials. Its listener also admits agents and nodes whose certificates have expired, so that
    /// they can renew them (see [`crate::listen::Peer::expired`]).
    pub fn for_hub(bundle: Bundle, trust_domain: TrustDomain) -> Result<Self, Error> {
        let client_alpn = &[tls::ALPN_H2];
        let current = build(bundle, client_alpn, Some(&trust_domain))?;
        Ok(Self { current: ArcSwap::from_pointee(current), client_alpn, renews: Some(trust_domain) })
    }

    /// Whether a handshake can succeed with an expired client certificate.
    pub(crate) fn accepts_expired(&self) -> bool {
        self.renews.is_some()
    }

    /// Installs a new bundle and returns its generation. On an error the old one is kept.
    pub fn replace(&self, bundle: Bundle) -> Result<u64, Error> {
        let new = build(bundle, self.client_alpn, self.renews.as_ref())?;
        let old = self.current.rcu(|old| Current { generation: old.generation + 1, ..new.clone() });
        Ok(old.generation + 1)
    }

    /// A consistent snapshot of the current credentials.
    pub fn current(&self) -> Arc<Current> {
        self.current.load_full()
    }

    /// The number of the current generation.
    pub fn generation(&self) -> u64 {
        self.current.load().generation
    }

    /// The configuration for the next accepted connection.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.current.load().server.clone()
    }

    /// The configuration for the next connection to make.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.current.load().client.clone()
    }

    /// Like [`Self::client_config`], for a connection that speaks the protocol `alpn`.
    pub fn client_config_for(&self, alpn: &[u8]) -> Arc<ClientConfig> {
        let mut config = self.client_config();
        Arc::make_mut(&mut config).alpn_protocols = vec![alpn.to_vec()];
        config
    }
}

/// Builds the server and client configurations for `bundle`, as generation 1.
///
/// If `renews` is set, the server also admits expired certificates of agents and nodes in that trust domain.
fn build(bundle: Bundle, client_alpn: &[&[u8]], renews: Option<&TrustDomain>) -> Result<Current, Error> {
    let server = Arc::new(tls::server_config_with(&bundle, renews)?);
    let client = Arc::new(tls::client_config(Some(&bundle), bundle.roots(), client_alpn)?);
    Ok(Current { generation: 1, bundle: Arc::new(bundle), server, client })
}
