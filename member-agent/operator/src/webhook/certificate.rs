//! ⑤ The webhook's self-signed certificates. The webhook's CA bundle consists of just these certificates.

use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use thiserror::Error;
use time::OffsetDateTime;

/// How long a certificate is valid. It is renewed after half of this time.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// How far a certificate's validity is backdated, to tolerate an API server whose clock is behind.
const SKEW: Duration = Duration::from_secs(3600);

/// Why a certificate could not be created or used.
#[derive(Debug, Error)]
pub(super) enum Error {
    #[error("create a certificate for the webhook")]
    Make(#[from] rcgen::Error),
    #[error("configure TLS with the webhook's certificate")]
    Show(#[from] rustls::Error),
}

/// A self-signed certificate and its key.
pub(super) struct Certificate {
    certificate: rcgen::Certificate,
    key: KeyPair,
    made: OffsetDateTime,
}

impl Certificate {
    /// Generates a certificate for `host`.
    pub(super) fn new(host: String) -> Result<Self, Error> {
        let made = OffsetDateTime::now_utc();
        let mut params = CertificateParams::new(vec![host])?;
        params.not_before = made - SKEW;
        params.not_after = made + LIFETIME;
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        Ok(Self { certificate, key, made })
    }

    pub(super) fn pem(&self) -> String {
        self.certificate.pem()
    }

    /// Whether renewal is due.
    pub(super) fn is_due(&self) -> bool {
        OffsetDateTime::now_utc() > self.made + LIFETIME / 2
    }

    /// A TLS server config with this certificate.
    pub(super) fn server(&self) -> Result<Arc<ServerConfig>, Error> {
        let provider = fluvial_certs::tls::provider();
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let mut config = config.with_no_client_auth().with_single_cert(vec![self.certificate.der().clone()], key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}
