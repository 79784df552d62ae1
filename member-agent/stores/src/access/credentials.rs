//! Cloud accounts: where a store is, and what signs its requests (`docs/reference/credentials.md`).
//!
//! Opening an account chooses exactly one source of credentials. If that source fails, no other is tried, so a request
//! is never made under an identity that nobody intended. The agent's variables, files, programs and metadata services
//! are reachable only through [`host::Host`], which has none of them without `credentials=agent`. Whether a location
//! may have that option is decided before it gets here. Only [`selected_options`] reads settings without that option,
//! for an administrator's command, and it obtains no credentials.
//!
//! The `reqsign` crates sign requests and make most exchanges. Their chains skip providers that fail, and their cache
//! renews a short-lived token at every request, so the order and the cache are kept here.
//!
//! To add a cloud that signs requests in its own way, follow `alibaba.rs`:
//!
//! 1. Add a variant of `Cloud`, a module with a function `resolve`, and a variant of `Protocol` in `signer.rs`. Without
//!    its arm in `Protocol::sign`, every credential is refused.
//! 2. Wrap each exchange for a temporary credential in a `Provider` (`cache.rs`), which renews it.
//! 3. List the cloud's credential files, and the variables that name them, in `files.rs`. Otherwise a `file://` dataset
//!    can read or replace them.
//! 4. Add a new address of a metadata service to `is_metadata` in `host.rs`, and to `access/metadata_services.rs`.
//!    Otherwise users can name it as an endpoint.
//! 5. Test each source of credentials in `tests/stores/credentials.rs`.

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

use std::collections::BTreeMap;

pub(crate) use self::aws::endpoints as s3_endpoints;
use self::cache::Slot;
use self::credential::Failure;
use self::settings::{Resolved, Settings};
pub use self::signer::{Signed, Signer};
use crate::access::location::Location;
use crate::error::TransferError;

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
        let resolved = resolve(&mut settings, cloud, bucket);
        let backend = location.redacted();
        let Resolved { endpoint, region, name, protocol, source } =
            resolved.map_err(|failure: Failure| failure.into_error("open", &backend))?;
        let http = settings.host.trust.shared_client(&location.context).map_err(|why| location.bad(why))?;
        let signer = Signer::new(protocol, source, settings.host, backend, &location.context);
        Ok(Self { endpoint, region, name, http, signer })
    }
}

fn resolve(settings: &mut Settings<'_>, cloud: Cloud, bucket: &str) -> Result<Resolved, Failure> {
    match cloud {
        Cloud::Aws => aws::resolve(settings),
        Cloud::Google => google::resolve(settings),
        Cloud::Azure => azure::resolve(settings),
        Cloud::Alibaba => alibaba::resolve(settings, bucket),
    }
}

/// Returns the non-secret options, such as endpoint and region, that follow from the environment variables and cloud
/// configuration files of the user's command.
///
/// Options that the location already has are left out.
pub(crate) async fn selected_options(
    location: &Location,
    cloud: Cloud,
) -> Result<BTreeMap<String, String>, TransferError> {
    let open_error = |failure: Failure| failure.into_error("open", &location.redacted());
    let environment = location.command_environment()?;
    // An Azure connection string contains the address of the server, which the plain options then do not show.
    let has_hidden_server = location.option("connection_string").is_some();
    if environment.is_none() && !has_hidden_server {
        return Ok(BTreeMap::new());
    }
    let mut settings = Settings::of(location)?;
    let is_agent = settings.is_agent();
    // A location with the agent's identity reads the cloud's configuration files again whenever it is opened, and they
    // may change. So even a default server must become an explicit option. Any other location needs only the options
    // that differ from the defaults.
    let default_options = if is_agent || has_hidden_server { None } else { resolve(&mut settings, cloud, "").ok() };
    let default_options = default_options.map(Resolved::into_options).unwrap_or_default();

    // Resolve the location again, now with the command's environment.
    settings.host.environment = environment;
    // Drop cached credentials, because the user may have signed in as somebody else since the last command.
    Slot::forget_all(&settings.host, &location.context);
    let mut options = resolve(&mut settings, cloud, "").map_err(open_error)?.into_options();
    if cloud == Cloud::Aws {
        let aws_options = if is_agent {
            Box::pin(aws::instance_options(&settings)).await
        } else {
            aws::connection_options(&settings)
        };
        options.extend(aws_options.map_err(open_error)?.into_iter().map(|(name, value)| (name.to_owned(), value)));
    }
    options.retain(|name, value| location.option(name).is_none() && default_options.get(name) != Some(&*value));
    Ok(options)
}
