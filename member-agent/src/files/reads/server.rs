//! The listeners of the S3 endpoint and the local socket. Connections are bounded in number and in idle time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fluvial_model::routing::reads::ReadEndpoint;
use http::{Method, Request};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use s3s::service::S3Service;
use s3s::{HttpError, HttpResponse, S3Error};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_seqpacket::UnixSeqpacketListener;
use tokio_util::sync::CancellationToken;

use super::error::ReadError;
use super::files::Files;
use super::key_rights::Grants;
use super::{body, s3, socket};
use crate::state::blocks::HubLink;

/// Maximum concurrent connections of each listener. Further ones wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 512;
/// The buffer size of a connection, which also limits the size of a request's headers.
const BUFFER: usize = 64 << 10;
/// How long a connection waits for the next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a client may leave a response unread.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an S3 request may wait for the hub and the source before it is answered with 503.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Where reads are served.
#[derive(Debug, Clone)]
pub struct Config {
    pub listen: SocketAddr,
    /// The URL that clients use; by default that of `listen`.
    pub url: Option<String>,
}

/// Why reads cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("serve S3 on {0}: clients cannot connect to this address: add --s3-url http://HOST:PORT")]
    NoUrl(SocketAddr),
    #[error("serve S3 on {0}")]
    Port(SocketAddr, #[source] io::Error),
    #[error("open the socket for local readers")]
    Socket(#[source] io::Error),
}

/// The open listeners.
pub(crate) struct Server {
    pub endpoint: ReadEndpoint,
    port: TcpListener,
    socket: UnixSeqpacketListener,
}

impl Server {
    /// Binds the TCP port of the S3 endpoint, and a Unix socket with a random name for local readers.
    pub(crate) async fn open(Config { listen, url }: Config) -> Result<Self, ListenError> {
        if url.is_none() && listen.ip().is_unspecified() {
            return Err(ListenError::NoUrl(listen));
        }
        let failed = |error| ListenError::Port(listen, error);
        let port = TcpListener::bind(listen).await.map_err(failed)?;
        let address = port.local_addr().map_err(failed)?;
        // An abstract socket, because other users cannot enter the data directory.
        let name = format!("fluvial-read-{:032x}", rand::random::<u128>());
        let socket = UnixSeqpacketListener::bind(format!("\0{name}")).map_err(ListenError::Socket)?;
        let endpoint =
            ReadEndpoint { url: url.unwrap_or_else(|| format!("http://{address}")), socket: format!("@{name}") };
        Ok(Self { endpoint, port, socket })
    }

    /// Accepts connections on both listeners and serves each in a task, until `cancel` ends them all.
    pub(crate) async fn run(mut self, files: Arc<Files>, link: HubLink, cancel: CancellationToken) {
        let grants = Arc::new(Grants::new(files, link));
        let budget = Arc::new(Semaphore::new(body::BUDGET));
        let service = s3::service(grants.clone(), budget.clone());
        // The results of these tasks are ignored, because each client reports the failure of its own connection.
        let mut s3_tasks = JoinSet::new();
        let mut socket_tasks = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                () = cancel.cancelled() => break,
                Some(_) = s3_tasks.join_next() => continue,
                Some(_) = socket_tasks.join_next() => continue,
                accepted = self.port.accept(), if s3_tasks.len() < MAX_CONNECTIONS => {
                    accepted.map(|(stream, _)| s3_tasks.spawn(serve(stream, service.clone())))
                }
                accepted = self.socket.accept(), if socket_tasks.len() < MAX_CONNECTIONS => {
                    let grants = grants.clone();
                    let budget = budget.clone();
                    accepted.map(|stream| {
                        socket_tasks.spawn(async move { socket::serve(stream, &grants, &budget).await })
                    })
                }
            };
            if let Err(error) = accepted {
                tracing::warn!(%error, "cannot accept a reader's connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
        s3_tasks.shutdown().await;
        socket_tasks.shutdown().await;
    }
}

/// Serves the S3 API on one HTTP/1 connection.
async fn serve(stream: TcpStream, service: S3Service) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(STALL_TIMEOUT))?;
    let service = hyper::service::service_fn(move |request| Box::pin(respond(service.clone(), request)));
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(BUFFER);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

/// Passes a GET or HEAD request to the S3 service, with a timeout. Refuses all other methods.
async fn respond(service: S3Service, request: Request<Incoming>) -> Result<HttpResponse, HttpError> {
    // Request bodies are dropped here, because the library would buffer some of them before checking their signature.
    let error = if matches!(*request.method(), Method::GET | Method::HEAD) {
        match tokio::time::timeout(RESPONSE_TIMEOUT, service.call(request.map(|_| s3s::Body::empty()))).await {
            Ok(response) => return response,
            Err(_) => {
                ReadError::unavailable(format!("the source or the hub did not answer within {RESPONSE_TIMEOUT:?}"))
            }
        }
    } else {
        ReadError::Denied("this endpoint is read-only".to_owned())
    };
    S3Error::from(error).to_http_response().map_err(|error| HttpError::from_std_error(Box::new(error)))
}
