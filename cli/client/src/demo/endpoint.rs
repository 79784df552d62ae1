//! The demo's S3 endpoint, which runs in this process on a loopback port. The library `s3s` implements the protocol and
//! its signatures, and [`Bucket`] stores the objects as files.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::bucket::Bucket;

/// The delay after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// An endpoint that serves until it is stopped.
pub struct Endpoint {
    root: PathBuf,
    address: SocketAddr,
    access_key: String,
    secret_key: String,
    stop: CancellationToken,
    serving: JoinSet<()>,
}

impl Endpoint {
    /// Starts an S3 server with random keys on a free loopback port. It serves one empty bucket, stored below `root`.
    pub fn start(root: &Path, bucket: &str) -> Result<Self> {
        let bucket = Bucket::new(root, bucket).with_context(|| format!("making {}", root.display()))?;
        let access_key = random_text();
        let secret_key = random_text();
        let mut service = S3ServiceBuilder::new(bucket);
        service.set_auth(SimpleAuth::from_single(access_key.as_str(), secret_key.as_str()));
        let service = service.build();
        let listener = listen().context("finding a port for the S3 endpoint")?;
        let address = listener.local_addr().context("finding a port for the S3 endpoint")?;
        let stop = CancellationToken::new();
        let mut serving = JoinSet::new();
        let server_stop = stop.clone();
        // Accept connections until the endpoint is stopped, and serve each in a task of its own.
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    () = server_stop.cancelled() => break,
                    accepted = listener.accept() => match accepted {
                        Ok((socket, _)) => {
                            let service = service.clone();
                            connections.spawn(async move {
                                let server = Builder::new(TokioExecutor::new());
                                // Ignore a connection error: the client reports it.
                                let _ = server.serve_connection(TokioIo::new(socket), service).await;
                            });
                        }
                        Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                    },
                    Some(_) = connections.join_next() => {}
                }
            }
            connections.shutdown().await;
        });
        Ok(Self { root: root.to_owned(), address, access_key, secret_key, stop, serving })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The access key and secret key that the endpoint accepts.
    pub(super) fn keys(&self) -> (&str, &str) {
        (&self.access_key, &self.secret_key)
    }

    /// The folder that holds the objects under `s3://BUCKET/PREFIX`.
    pub(super) fn folder(&self, uri: &str) -> Result<PathBuf> {
        let key = uri.strip_prefix("s3://").with_context(|| format!("{uri} is not an S3 URI"))?;
        Ok(self.root.join(key))
    }

    pub async fn stop(mut self) {
        self.stop.cancel();
        while self.serving.join_next().await.is_some() {}
    }
}

/// Listens on a free loopback port.
fn listen() -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    socket.listen(1024)
}

fn random_text() -> String {
    format!("{:032x}", rand::random::<u128>())
}
