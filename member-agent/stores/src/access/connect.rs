//! Builds HTTP clients, and decides which certificates they trust.

use std::hash::{Hash, Hasher};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::proxy::Proxies;
use reqwest::redirect::Policy;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::runtime::{self, Handle};
use url::Url;

use crate::access::context::TransferContext;
use crate::access::location::Location;
use crate::access::metadata_services::Resolver;
use crate::error::TransferError;

/// How long connecting may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long an unused connection stays open.
const IDLE_LIMIT: Duration = Duration::from_secs(20);
/// The maximum size in bytes of a file of certificates, settings or tokens.
const MAX_FILE: u64 = 4 << 20;

/// The certificates that a client trusts: the system's, and those given by a location or a profile.
#[derive(Clone, Default)]
pub(crate) struct Trust {
    given: Vec<CertificateDer<'static>>,
    /// The system's CA certificates. This is only a cache, so comparisons and hashes ignore it.
    system: Arc<SystemRoots>,
}

impl PartialEq for Trust {
    fn eq(&self, other: &Self) -> bool {
        self.given == other.given
    }
}

impl Eq for Trust {}

impl Hash for Trust {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.given.hash(state);
    }
}

/// The clients that [`Trust::shared_client`] has built within the last [`IDLE_LIMIT`].
#[derive(Default)]
struct RecentClients(Mutex<Vec<RecentClient>>);

struct RecentClient {
    /// Connections end with the runtime that opened them, so other runtimes must not use the client.
    runtime: runtime::Id,
    trust: Trust,
    built: Instant,
    client: reqwest::Client,
}

impl Trust {
    /// Trusts the system's certificates, and those in the location's options `ca_file` and `ca_cert`.
    pub(crate) fn of(location: &Location) -> Result<Self, TransferError> {
        let mut trust = Self { given: Vec::new(), system: location.context.state() };
        if let Some(path) = location.option("ca_file") {
            trust.add_file(path).map_err(|why| location.bad(format!("option `ca_file`: {why}")))?;
        }
        if let Some(pem) = location.option("ca_cert") {
            trust.add(pem).ok_or_else(|| location.bad("option `ca_cert` must be certificates in PEM"))?;
        }
        Ok(trust)
    }

    /// Trusts the certificates in a file. Every failure gives the same error, so that a user learns nothing about the
    /// agent's files.
    pub(crate) fn add_file(&mut self, path: &str) -> Result<(), String> {
        let added = read_small_file(path).ok().and_then(|pem| self.add(&pem));
        added.ok_or_else(|| format!("{path:?} must be a file of certificates in PEM that the agent can read"))
    }

    /// Trusts the certificates in `pem`. Returns `None` if the text is malformed or has no usable certificate.
    fn add(&mut self, pem: &str) -> Option<()> {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().ok()?;
        let (usable, _) = RootCertStore::empty().add_parsable_certificates(certificates.iter().cloned());
        (usable > 0).then(|| self.given.extend(certificates))
    }

    /// Returns a recently built HTTP client with the same trusted certificates, or else builds one. A copy thus reuses
    /// the connections that its scan has opened.
    pub(crate) fn shared_client(&self, context: &TransferContext) -> Result<reqwest::Client, String> {
        let Ok(runtime) = Handle::try_current().map(|handle| handle.id()) else {
            return self.client(|builder| builder);
        };
        let clients = context.state::<RecentClients>();
        let mut recent = clients.0.locked();
        recent.retain(|entry| entry.built.elapsed() < IDLE_LIMIT);
        if let Some(entry) = recent.iter().find(|entry| entry.runtime == runtime && entry.trust == *self) {
            return Ok(entry.client.clone());
        }
        let client = self.client(|builder| builder)?;
        recent.push(RecentClient { runtime, trust: self.clone(), built: Instant::now(), client: client.clone() });
        Ok(client)
    }

    /// Builds an HTTP client that trusts these certificates and has its own connection pool. It follows no redirects;
    /// `adjust` can change that and other settings.
    pub(crate) fn client(
        &self,
        adjust: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> Result<reqwest::Client, String> {
        // Installing a crypto provider fails if one is already installed. That is harmless, because every crate of the
        // workspace installs this same one.
        let provider = fluvial_certs::tls::provider();
        let _ = (*provider).clone().install_default();
        let tls = rustls::ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let tls = tls.map_err(|error| error.to_string())?;
        let mut roots = self.system.current();
        let tls = if self.given.is_empty() {
            tls.with_root_certificates(roots)
        } else {
            Arc::make_mut(&mut roots).add_parsable_certificates(self.given.iter().cloned());
            let chain_verifier = WebPkiServerVerifier::builder_with_provider(roots, provider)
                .build()
                .map_err(|error| error.to_string())?;
            tls.dangerous().with_custom_certificate_verifier(Arc::new(Verifier {
                chains: chain_verifier,
                given: self.given.clone(),
            }))
        };
        let mut tls = tls.with_no_client_auth();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let proxies = Proxies::read(std::env::var);
        let builder = reqwest::Client::builder()
            .proxy(reqwest::Proxy::custom(move |url| {
                proxies.for_request(url.scheme(), url.host_str()?, url.port_or_known_default()?)
            }))
            .tls_backend_preconfigured(tls)
            .connect_timeout(CONNECT_LIMIT)
            .dns_resolver(Resolver { allows_services: false })
            .pool_idle_timeout(IDLE_LIMIT)
            .redirect(Policy::none())
            // Turn decompression off, so that objects are read as stored even if another crate enables these features.
            .no_gzip()
            .no_brotli()
            .no_deflate()
            .no_zstd();
        adjust(builder).build().map_err(|error| format!("the HTTP client cannot be built: {error}"))
    }
}

/// Verifies chains as usual, and also accepts a server that presents one of the given CA certificates as its own.
/// `openssl req -x509` makes such certificates, and other clients accept them.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    given: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.chains.verify_server_cert(own, intermediates, name, ocsp, now) {
            // The chain check rejects a CA certificate that a server uses as its own. Accept it if it is one of the
            // given certificates and names the server. An expired certificate fails earlier with a different error, so
            // it stays rejected.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) if self.given.contains(own) => {
                verify_server_name(&ParsedCertificate::try_from(own)?, name).map(|()| ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Whether requests to the URL stay on this machine.
pub(crate) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

/// Reads a regular file of text. It never waits for a pipe or a device.
pub(crate) fn read_small_file(path: &str) -> io::Result<String> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE {
        return Err(io::Error::other("it is not a regular file of at most 4 MiB"));
    }
    let file = std::fs::File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path)?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the text of an error's root cause, with advice if the server's certificate is untrusted. The outer errors
/// are left out, because they may show a URL with its signature or token.
pub(crate) fn innermost(error: &dyn std::error::Error) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    let cause = deepest.to_string();
    let is_untrusted = cause.contains("UnknownIssuer") || cause.contains("CaUsedAsEndEntity");
    if is_untrusted { format!("{cause}; give the server's CA in the option `ca_file` or `ca_cert`") } else { cause }
}

/// The system's CA certificates and the time when they were loaded. They are cached, because parsing them costs more
/// than a request.
#[derive(Default)]
struct SystemRoots(Mutex<Option<(Instant, Arc<RootCertStore>)>>);

impl SystemRoots {
    /// How soon new clients trust a newly installed CA.
    const RELOAD_AFTER: Duration = Duration::from_secs(20);

    /// Returns the system's CA certificates. Having none is no error, because plain HTTP needs none.
    fn current(&self) -> Arc<RootCertStore> {
        let mut cached = self.0.locked();
        cached.take_if(|(loaded_at, _)| loaded_at.elapsed() > Self::RELOAD_AFTER);
        let (_, roots) = cached.get_or_insert_with(|| {
            let mut roots = RootCertStore::empty();
            let native_certs = rustls_native_certs::load_native_certs();
            if native_certs.certs.is_empty()
                && let Some(error) = native_certs.errors.first()
            {
                tracing::warn!(%error, "cannot load the system's CA certificates: HTTPS requests will fail");
            }
            roots.add_parsable_certificates(native_certs.certs);
            (Instant::now(), Arc::new(roots))
        });
        roots.clone()
    }
}
