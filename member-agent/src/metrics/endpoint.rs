//! The port on which an agent is scraped: plain HTTP, `GET /metrics` and nothing else.
//!
//! Agents know nothing of users and roles, and must be observable while no hub answers. So scrapers authenticate with a
//! separate bearer token. Invariants: a token is required unless the port is on loopback; connections are bounded in
//! number and time.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_model::fleet::metrics::CONTENT_TYPE;
use http::request::Parts;
use http::{Method, Request, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Sources;

/// Maximum concurrent connections. Further ones wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 32;
/// How long a connection lives: Prometheus' default scrape timeout.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a request's headers.
const MAX_HEAD: usize = 16 * 1024;
/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Where metrics are served, and to whom.
#[derive(Debug, Clone)]
pub struct Config {
    pub listen: SocketAddr,
    /// The file with the bearer token. It is read at every scrape, so the token can be replaced without a restart.
    pub token_file: Option<PathBuf>,
}

/// Why metrics cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("serve metrics on {0}: an address other than loopback needs --metrics-token-file")]
    NoToken(SocketAddr),
    #[error("read the metrics token from {0}")]
    Token(PathBuf, #[source] io::Error),
    #[error("serve metrics on {0}")]
    Listen(SocketAddr, #[source] io::Error),
}

/// The open port.
pub(crate) struct Endpoint {
    listener: TcpListener,
    token_file: Option<PathBuf>,
    sources: Sources,
}

/// Reads the token and returns its hash. Comparing hashes instead of tokens leaks nothing through timing.
async fn token(file: &Path) -> Result<BlockHash, Error> {
    let failed = |error| Error::Token(file.to_owned(), error);
    match tokio::fs::read_to_string(file).await.map_err(failed)?.trim() {
        "" => Err(failed(io::Error::other("the file is empty"))),
        text => Ok(BlockHash::of(text.as_bytes())),
    }
}

impl Config {
    /// Checks at startup that the token can be read, or that the port is on loopback and needs none.
    async fn check(&self) -> Result<(), Error> {
        match &self.token_file {
            // A missing file is no error if its directory exists: in a pod, the file may come from an optional Secret
            // that is created later.
            Some(file) if !file.exists() && file.parent().is_some_and(Path::is_dir) => {
                tracing::warn!(file = %file.display(), "metrics are refused until the token file exists");
                Ok(())
            }
            Some(file) => token(file).await.map(drop),
            None if self.listen.ip().is_loopback() => Ok(()),
            None => Err(Error::NoToken(self.listen)),
        }
    }
}

impl Endpoint {
    pub(crate) async fn open(config: Config, sources: Sources) -> Result<Arc<Self>, Error> {
        config.check().await?;
        let listener = TcpListener::bind(config.listen).await.map_err(|error| Error::Listen(config.listen, error))?;
        Ok(Arc::new(Self { listener, token_file: config.token_file, sources }))
    }

    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                Some(_) = connections.join_next() => {}
                accepted = self.listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => _ = connections.spawn(self.clone().serve(stream)),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection for metrics");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let endpoint = self.clone();
            let (head, _) = request.into_parts();
            async move { Ok::<_, Infallible>(endpoint.answer(&head).await) }
        });
        let mut http = hyper::server::conn::http1::Builder::new();
        let connection = http.keep_alive(false).max_buf_size(MAX_HEAD).serve_connection(TokioIo::new(stream), service);
        // Errors are ignored, because the scraper reports its own failures.
        let _ = tokio::time::timeout(TIMEOUT, connection).await;
    }

    async fn answer(&self, request: &Parts) -> Response {
        if !self.is_authorized(request).await {
            let message = "send the token of --metrics-token-file as a bearer token\n";
            return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], message).into_response();
        }
        if request.uri.path() != "/metrics" || !matches!(request.method, Method::GET | Method::HEAD) {
            return (StatusCode::NOT_FOUND, "only GET /metrics is served here\n").into_response();
        }
        ([(header::CONTENT_TYPE, CONTENT_TYPE)], self.sources.scrape().await).into_response()
    }

    /// Whether the request has the bearer token from the token file. If no token file is configured, all requests pass.
    async fn is_authorized(&self, request: &Parts) -> bool {
        let Some(file) = &self.token_file else { return true };
        let sent =
            request.headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let Some(sent) = sent.map(BlockHash::of) else { return false };
        token(file).await.is_ok_and(|expected| expected == sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn beyond_loopback_a_token_is_required_and_an_empty_one_is_refused() {
        let config = |listen: &str, token_file| Config { listen: listen.parse().unwrap(), token_file };
        config("127.0.0.1:0", None).check().await.unwrap();
        assert!(matches!(config("0.0.0.0:0", None).check().await, Err(Error::NoToken(_))));
        let empty = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(config("127.0.0.1:0", Some(empty.path().into())).check().await, Err(Error::Token(..))));
    }
}
