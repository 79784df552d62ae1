//! Cloud accounts: where a store is, and what signs its requests (`docs/reference/credentials.md`).
//!
//! Opening an account chooses exactly one source of credentials. If that source fails, no other is tried, so a request
//! is never made under an identity that nobody intended. The agent's variables, files, programs and metadata services
//! are reachable only through [`host::Host`], which has none of them without `credentials=agent`. Whether a location
//! may have that option is decided before it gets here.
//!
//! The `reqsign` crates sign requests and make most exchanges. Their chains skip providers that fail, and their cache
//! renews a short-lived token at every request, so the order and the cache are kept here.

mod alibaba;
mod aws;
mod azure;
mod cache;
mod credential;
pub(crate) mod files;
mod google;
mod host;
mod ini;
mod settings;
mod shared_key;
mod signer;

pub(crate) use self::aws::endpoints as s3_endpoints;
use self::credential::Failure;
use self::settings::{Resolved, Settings};
pub use self::signer::{Signed, Signer};
use crate::TransferError;
use crate::access::location::Location;

/// The cloud whose credentials and signatures a store uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cloud {
    /// Amazon S3, and every store that is compatible with it.
    Aws,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
    /// Alibaba Cloud OSS.
    Alibaba,
}

/// The endpoint, HTTP client and signer for requests to one store.
#[derive(Clone)]
pub struct Account {
    /// The store's URL, without the bucket or a final slash.
    pub endpoint: String,
    /// The region of S3 or OSS.
    pub region: Option<String>,
    /// The storage account of Azure.
    pub name: Option<String>,
    /// Trusts the location's CA, and follows no redirect.
    pub http: reqwest::Client,
    /// Signs requests.
    pub signer: Signer,
}

impl Account {
    /// Reads a location's options and, with `credentials=agent`, the agent's settings. It contacts no server.
    ///
    /// # Errors
    /// [`TransferError::BadLocation`] for wrong options; [`TransferError::CredentialsRefused`] if the agent's settings
    /// are incomplete.
    pub fn open(location: &Location, cloud: Cloud, bucket: &str) -> Result<Self, TransferError> {
        // The bucket's name may become part of a host name.
        let is_plain = bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_$".contains(&byte));
        if !is_plain || bucket.starts_with('.') {
            return Err(location.bad(format!("bucket {bucket:?} must consist of letters, digits, '.', '-' and '_'")));
        }
        let mut settings = Settings::of(location)?;
        let resolved = match cloud {
            Cloud::Aws => aws::resolve(&mut settings),
            Cloud::Google => google::resolve(&settings),
            Cloud::Azure => azure::resolve(&settings),
            Cloud::Alibaba => alibaba::resolve(&settings, bucket),
        };
        let backend = location.redacted();
        let Resolved { endpoint, region, name, protocol, source } =
            resolved.map_err(|failure: Failure| failure.into_error("open", &backend))?;
        let http = settings.host.trust.shared_client(&location.context).map_err(|why| location.bad(why))?;
        let signer = Signer::new(protocol, source, settings.host, backend, &location.context);
        Ok(Self { endpoint, region, name, http, signer })
    }
}
