//! The HTTP client that sends events to an OpenLineage server.

use std::time::Duration;

use fluvial_base::helpers::proxy::{self, Proxies};
use fluvial_base::reporting::causes::chain;
use reqwest::{StatusCode, Url, header};
use secrecy::{ExposeSecret as _, SecretString};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Where events are sent. The URL may hold credentials, so it is never shown.
#[derive(Clone)]
pub struct LineageServer {
    url: Url,
    api_key: Option<SecretString>,
    client: reqwest::Client,
}

/// Why an event was not delivered.
#[derive(Debug)]
pub enum SendError {
    /// The server will never accept this event.
    Rejected(StatusCode),
    Failed(String),
}

impl LineageServer {
    /// A client for the server at `url`. If the URL has no path, the standard path `/api/v1/lineage` is used.
    ///
    /// # Errors
    /// If `url` is not an HTTP or HTTPS URL.
    pub fn new(url: &str, api_key: Option<SecretString>) -> Result<Self, String> {
        let parsed = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = parsed.ok_or("must be a URL that begins with http:// or https://")?;
        if url.path() == "/" {
            url.set_path("/api/v1/lineage");
        }
        let client = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).timeout(TIMEOUT);
        let proxies = Proxies::read(std::env::var);
        let client = client.proxy(reqwest::Proxy::custom(move |url| {
            proxies.for_request(url.scheme(), url.host_str()?, url.port_or_known_default()?)
        }));
        let client = if proxy::is_bypassed(url.scheme(), url.host_str()) { client.no_proxy() } else { client };
        Ok(Self { url, api_key, client: client.build().map_err(|error| chain(&error))? })
    }

    /// Posts one event. The error is `Rejected` for a status that blames the event itself, and `Failed` if a retry may
    /// succeed.
    pub async fn send(&self, event: Vec<u8>) -> Result<(), SendError> {
        let mut request = self.client.post(self.url.clone()).header(header::CONTENT_TYPE, "application/json");
        if let Some(key) = &self.api_key {
            request = request.bearer_auth(key.expose_secret());
        }
        // The URL may hold credentials, so it is left out of the error.
        let failed = |error: reqwest::Error| SendError::Failed(chain(&error.without_url()));
        match request.body(event).send().await.map_err(failed)?.status() {
            status if status.is_success() => Ok(()),
            status if matches!(status.as_u16(), 400 | 409 | 413 | 422) => Err(SendError::Rejected(status)),
            status => Err(SendError::Failed(format!("the server answered {status}"))),
        }
    }
}
