//! Connections: TCP, or simulated streams.
//!
//! In release builds [`Stream`] is the TCP stream itself, without boxing or dispatch.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};

/// The byte stream of a connection.
#[cfg(not(debug_assertions))]
pub type Stream = TcpStream;
/// The byte stream of a connection.
#[cfg(debug_assertions)]
pub type Stream = Box<dyn crate::simulation::Bytes>;

#[cfg(not(debug_assertions))]
const fn stream(tcp: TcpStream) -> Stream {
    tcp
}
#[cfg(debug_assertions)]
fn stream(tcp: TcpStream) -> Stream {
    Box::new(tcp)
}

/// Connects to `address` (`HOST:PORT`).
pub async fn connect(address: &str) -> io::Result<Stream> {
    #[cfg(debug_assertions)]
    if let Some(connecting) = crate::simulation::with(|simulation| simulation.connect(address)) {
        return connecting.await;
    }
    TcpStream::connect(address).await.map(stream)
}

/// A TCP or simulated listener.
pub enum Listener {
    Tcp(TcpListener),
    #[cfg(debug_assertions)]
    Simulated(Box<dyn crate::simulation::Incoming>),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl Listener {
    /// The listening address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            #[cfg(debug_assertions)]
            Self::Simulated(incoming) => Ok(incoming.address()),
        }
    }

    /// Accepts a connection and returns it with the remote address.
    ///
    /// # Errors
    /// On a socket error; the next call may succeed.
    pub async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (tcp, from) = listener.accept().await?;
                Ok((stream(tcp), from))
            }
            #[cfg(debug_assertions)]
            Self::Simulated(incoming) => std::future::poll_fn(|cx| incoming.poll_accept(cx)).await,
        }
    }
}
