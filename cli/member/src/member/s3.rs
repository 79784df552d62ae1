//! Agent options for serving reads directly.

use std::net::SocketAddr;

use clap::Args;
use fluvial_member_agent::files::reads::Config;
use url::Url;

#[derive(Debug, Args)]
pub struct S3Options {
    /// Serve datasets as a read-only S3 endpoint on this address, over plain HTTP, and to local programs over a socket.
    #[arg(long, value_name = "IP:PORT")]
    s3_listen: Option<SocketAddr>,
    /// The URL at which clients reach --s3-listen, such as that of a TLS proxy. An empty URL turns the endpoint off.
    #[arg(long, value_name = "URL", requires = "s3_listen", value_parser = endpoint_url)]
    s3_url: Option<String>,
}

impl S3Options {
    /// The endpoint's configuration; `None` without `--s3-listen`, or if `--s3-url` is empty.
    pub(crate) fn config(self) -> Option<Config> {
        Some(Config { listen: self.s3_listen?, url: self.s3_url }).filter(|config| config.url.as_deref() != Some(""))
    }
}

/// Parses the URL of an endpoint, which may be empty.
pub(super) fn endpoint_url(text: &str) -> Result<String, String> {
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") && url.path() == "/" => {
            Ok(url.origin().ascii_serialization())
        }
        _ if text.is_empty() => Ok(String::new()),
        _ => Err("expected http://HOST[:PORT] or https://HOST[:PORT], without a path".to_owned()),
    }
}
