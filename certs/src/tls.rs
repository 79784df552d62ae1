//! All rustls configurations, kept together so that they follow the same rules.
//!
//! TLS 1.3 only, provider `ring`, no session resumption: a resumed session skips the check of the client's certificate,
//! including expiry and revocation. Servers accept clients without a certificate, because a joining peer has only its
//! join token and a user may have only a bearer token; each call is authorized separately.
//!
//! First contact: [`pinned_client_config`] trusts only a pin. It finds the CA with that pin in the presented chain and
//! verifies the leaf against it as usual: signature, purpose, validity, server name. A mismatch fails the handshake
//! before any application data is sent, so a token never reaches the wrong hub.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use crate::bundle::Bundle;
use crate::identity::{Identity, TrustDomain};
use crate::pin::SpkiPin;
use crate::revocation::DenyList;

/// ALPN of HTTP/2: what gRPC speaks.
pub const ALPN_H2: &[u8] = b"h2";
/// ALPN of a reverse connection: HTTP/2 with the accepting side as the client ([`crate::listen::reverse`]).
pub const ALPN_REVERSE: &[u8] = b"fluvial-reverse";
/// ALPN of a connection that a hub splices with another ([`crate::listen::splice`]).
pub const ALPN_SPLICE: &[u8] = b"fluvial-splice";
/// ALPN of HTTP/1.1: browsers and scripts.
pub const ALPN_HTTP1: &[u8] = b"http/1.1";

const VERSIONS: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// Why a configuration could not be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("build tls configuration: root certificate not usable")]
    Root(#[source] rustls::Error),
    #[error("build tls configuration: verifier not usable")]
    Verifier(#[source] VerifierBuilderError),
    #[error("build tls configuration: certificate or key not usable")]
    Credentials(#[source] rustls::Error),
    #[error("build tls configuration: protocol versions not supported")]
    Versions(#[source] rustls::Error),
}

/// The chain presented at first contact has no CA with the expected pin. This is the source of the TLS error.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("no certificate authority in the presented chain has the pinned key {pin}; was the token issued by this hub?")]
pub struct PinMismatch {
    /// The expected pin.
    pub pin: SpkiPin,
}

/// The configuration for a server that speaks HTTP/2 and HTTP/1.1. It presents the bundle's chain and asks for a client
/// certificate issued by the bundle's roots, but also admits clients without a certificate.
///
/// # Errors
/// Credentials or roots that rustls cannot use.
pub fn server_config(bundle: &Bundle) -> Result<ServerConfig, Error> {
    server_config_with(bundle, None)
}

/// Builds a server configuration like [`server_config`]. If `renewal_domain` is set, agents and nodes of that trust
/// domain also complete the handshake with an expired certificate.
///
/// The listener never treats such a peer as authenticated ([`crate::listen::Peer::expired`]).
pub(crate) fn server_config_with(bundle: &Bundle, renewal_domain: Option<&TrustDomain>) -> Result<ServerConfig, Error> {
    let provider = provider();
    let roots = Arc::new(root_store(bundle.roots())?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(Error::Verifier)?;
    let verifier: Arc<dyn ClientCertVerifier> = match renewal_domain.cloned() {
        Some(trust_domain) => Arc::new(AllowExpired { strict: verifier, trust_domain, provider: provider.clone() }),
        None => verifier,
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(VERSIONS)
        .map_err(Error::Versions)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(bundle.chain().to_vec(), bundle.key())
        .map_err(Error::Credentials)?;
    config.alpn_protocols = protocols(&[ALPN_H2, ALPN_HTTP1, ALPN_REVERSE, ALPN_SPLICE]);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Builds a client configuration that trusts `roots`, presents the bundle if there is one, and offers the protocols
/// `alpn` in this order.
///
/// # Errors
/// Credentials or roots that rustls cannot use.
pub fn client_config(
    bundle: Option<&Bundle>,
    roots: &[CertificateDer<'static>],
    alpn: &[&[u8]],
) -> Result<ClientConfig, Error> {
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(root_store(roots)?), provider())
        .build()
        .map_err(Error::Verifier)?;
    client_config_with(verifier, bundle, alpn)
}

/// Builds the client configuration for a peer that has only a join token. It trusts only the CA whose key has this pin.
///
/// After the handshake, get the CA's certificate from the server's chain with [`SpkiPin::find_in`].
///
/// # Errors
/// [`Error::Versions`] if the provider lacks TLS 1.3.
pub fn pinned_client_config(pin: SpkiPin, alpn: &[&[u8]]) -> Result<ClientConfig, Error> {
    client_config_with(Arc::new(PinnedAuthority { pin, provider: provider() }), None, alpn)
}

/// Builds the client configuration for a joining peer that already has the roots, but no certificate of its own.
///
/// It trusts `roots`, and accepts only a server with the identity `expected`. The host name is ignored.
///
/// # Errors
/// Roots that rustls cannot use.
pub fn newcomer_client_config(
    roots: &[CertificateDer<'static>],
    trust_domain: TrustDomain,
    expected: Identity,
    alpn: &[u8],
) -> Result<ClientConfig, Error> {
    let roots = root_store(roots)?;
    let verifier = PeerIdentity { roots, trust_domain, expected, denied: Arc::default(), provider: provider() };
    client_config_with(Arc::new(verifier), None, &[alpn])
}

/// Builds the client configuration for calls from one agent to another over `alpn`.
///
/// It presents the bundle, trusts its roots, and accepts only a server that has the identity `expected` and is not in
/// `denied`. The host name is ignored, since agent certificates have none.
///
/// # Errors
/// Credentials or roots that rustls cannot use.
pub fn peer_client_config(
    bundle: &Bundle,
    trust_domain: TrustDomain,
    expected: Identity,
    denied: Arc<DenyList>,
    alpn: &[u8],
) -> Result<ClientConfig, Error> {
    let roots = root_store(bundle.roots())?;
    let verifier = PeerIdentity { roots, trust_domain, expected, denied, provider: provider() };
    client_config_with(Arc::new(verifier), Some(bundle), &[alpn])
}

/// Builds a client configuration that checks servers with `verifier`, presents the bundle if there is one, and never
/// resumes a session.
fn client_config_with(
    verifier: Arc<dyn ServerCertVerifier>,
    bundle: Option<&Bundle>,
    alpn: &[&[u8]],
) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .map_err(Error::Versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match bundle {
        Some(bundle) => {
            builder.with_client_auth_cert(bundle.chain().to_vec(), bundle.key()).map_err(Error::Credentials)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols(alpn);
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn protocols(alpn: &[&[u8]]) -> Vec<Vec<u8>> {
    alpn.iter().map(|protocol| protocol.to_vec()).collect()
}

/// The cryptography of all TLS connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but its replacement needs CMake to build")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn root_store(roots: &[CertificateDer<'static>]) -> Result<RootCertStore, Error> {
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(root.clone()).map_err(Error::Root)?;
    }
    Ok(store)
}

/// The handshake signature checks, which every verifier delegates to the crypto provider.
macro_rules! signatures_of_provider {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

/// A client verifier that also admits agents and nodes whose certificates are outside their validity, so that they can
/// renew them.
///
/// Such a certificate has expired, or is not valid yet because a clock was ahead. It is verified as of the last second
/// of its validity; issuer, purpose and possession of the key are checked as usual. The grace period for renewals is
/// checked later for each request, where a refusal can state its reason.
#[derive(Debug)]
struct AllowExpired {
    strict: Arc<dyn ClientCertVerifier>,
    trust_domain: TrustDomain,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for AllowExpired {
    fn client_auth_mandatory(&self) -> bool {
        self.strict.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.strict.verify_client_cert(end_entity, intermediates, now).or_else(|error| {
            let leaf = Identity::from_leaf(end_entity, &self.trust_domain).ok();
            // The validity in Unix seconds. It is `None` unless the leaf belongs to an agent or a node.
            let validity = leaf.filter(|leaf| leaf.identity.has_grace_period()).and_then(|leaf| {
                let first_second = u64::try_from(leaf.not_before.as_second()).ok()?;
                let last_second = u64::try_from(leaf.not_after.as_second()).ok()?;
                Some(first_second..=last_second)
            });
            let Some(validity) = validity else { return Err(error) };
            if validity.contains(&now.as_secs()) {
                // The certificate is within its validity, so it was rejected for another reason.
                return Err(error);
            }
            // Verify the certificate again, as of the last second of its validity.
            let last_valid = UnixTime::since_unix_epoch(Duration::from_secs(*validity.end()));
            self.strict.verify_client_cert(end_entity, intermediates, last_valid)
        })
    }

    signatures_of_provider!();
}

/// A verifier that trusts only the CA in the presented chain whose key matches the pin.
#[derive(Debug)]
struct PinnedAuthority {
    pin: SpkiPin,
    provider: Arc<CryptoProvider>,
}

impl PinnedAuthority {
    /// Finds the pinned CA in `chain`, and checks that it is valid at `now`. The chain's other certificates are not
    /// trusted.
    fn authority(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<CertificateDer<'static>, rustls::Error> {
        let refused = || CertificateError::Other(OtherError(Arc::new(PinMismatch { pin: self.pin })));
        let authority = self.pin.find_in(chain).ok_or_else(refused)?;
        let (_, parsed) = X509Certificate::from_der(&authority).map_err(|_| CertificateError::BadEncoding)?;
        let seconds = i64::try_from(now.as_secs()).map_err(|_| rustls::Error::FailedToGetCurrentTime)?;
        let now = ASN1Time::from_timestamp(seconds).map_err(|_| rustls::Error::FailedToGetCurrentTime)?;
        // Chain verification does not check a trust anchor's validity, so check it here.
        if !parsed.validity().is_valid_at(now) {
            return Err(CertificateError::Expired.into());
        }
        Ok(authority.into_owned())
    }
}

impl ServerCertVerifier for PinnedAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority(intermediates, now)?)?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone())
            .build()
            .map_err(|error| rustls::Error::Other(OtherError(Arc::new(error))))?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    signatures_of_provider!();
}

/// The peer has a different identity than expected.
#[derive(Debug, thiserror::Error)]
#[error("the certificate belongs to {found}, expected {expected}")]
pub struct OtherPeer {
    /// The identity that the peer presented.
    pub found: String,
    /// The expected identity.
    pub expected: String,
}

/// Accepts only a leaf that chains to the roots and has the expected identity.
#[derive(Debug)]
struct PeerIdentity {
    roots: RootCertStore,
    trust_domain: TrustDomain,
    expected: Identity,
    denied: Arc<DenyList>,
    provider: Arc<CryptoProvider>,
}

/// Wraps `error` as the reason for which a certificate is rejected.
fn refused(error: impl std::error::Error + Send + Sync + 'static) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(error))).into()
}

impl ServerCertVerifier for PeerIdentity {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let leaf = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, algorithms)?;
        let verified = Identity::from_leaf(end_entity, &self.trust_domain).map_err(refused)?;
        if verified.identity != self.expected {
            let found = verified.identity.path();
            let expected = self.expected.path();
            return Err(refused(OtherPeer { found, expected }));
        }
        self.denied.check(&verified).map_err(refused)?;
        Ok(ServerCertVerified::assertion())
    }

    signatures_of_provider!();
}

#[cfg(test)]
#[path = "tls_tests.rs"]
mod tests;
