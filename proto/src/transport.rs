//! gRPC channels and servers over connections that the caller makes.
//!
//! Connections are boxed, so that the HTTP/2 client and server are compiled once and not for each type of connection.

use std::io;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, TryFutureExt as _};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Error, Server, Uri};
use tower::BoxError;

use crate::services::GrpcServices;

/// A byte stream in both directions.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

impl Connected for Box<dyn Connection> {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

type Dialling = BoxFuture<'static, Result<TokioIo<Box<dyn Connection>>, BoxError>>;

/// Makes a connection whenever a channel needs one.
pub struct Connector(Box<dyn Fn(Uri) -> Dialling + Send + Sync>);

impl Connector {
    /// Creates a connector that calls `dial` for each new connection, and ignores the channel's URI.
    pub fn new<F, C, E>(dial: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<C, E>> + Send + 'static,
        C: Connection + 'static,
        E: Into<BoxError> + 'static,
    {
        let boxed = |connection| TokioIo::new(Box::new(connection) as Box<dyn Connection>);
        Self(Box::new(move |_| dial().map_ok(boxed).map_err(Into::into).boxed()))
    }

    /// A channel that connects at its first call.
    pub fn connect_lazily(self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(tower::service_fn(self.0))
    }

    /// Creates a channel and connects it immediately.
    pub fn connect(self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
        async move { endpoint.connect_with_connector(tower::service_fn(self.0)).await }.boxed()
    }
}

/// Serves `services` on each of the `connections` until `shutdown` resolves.
pub fn serve(
    services: GrpcServices,
    connections: BoxStream<'static, io::Result<Box<dyn Connection>>>,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), Error>> {
    Server::builder().serve_with_incoming_shutdown(services.into_routes(), connections, shutdown).boxed()
}
