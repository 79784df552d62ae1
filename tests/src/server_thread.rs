//! A TCP server on a thread of its own, so that blocking and asynchronous callers can start and drop it alike.

use std::net::{IpAddr, SocketAddr};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::{TcpSocket, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The length of the accept queue. Clients open hundreds of connections at once, and a client that finds the queue full
/// waits for a second.
const BACKLOG: u32 = 4096;

/// The server. Dropping it stops it and closes all its connections.
#[derive(Debug)]
pub(crate) struct ServerThread {
    pub(crate) address: SocketAddr,
    _stop: DropGuard,
}

impl ServerThread {
    /// Listens on a free port of the IPv4 address `host`. `serve` gets each connection, and the client's address.
    pub(crate) fn start<F>(host: &str, mut serve: impl FnMut(TcpStream, IpAddr) -> F + Send + 'static) -> Self
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).expect("failed to read the limit on open files");
        setrlimit(Resource::RLIMIT_NOFILE, most, most).expect("failed to raise the limit on open files");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("failed to start a runtime");
        let listener = {
            let _entered = runtime.enter();
            let socket = TcpSocket::new_v4().expect("failed to open a socket");
            socket.bind(SocketAddr::new(host.parse().expect("an IP address"), 0)).expect("no free port");
            socket.listen(BACKLOG).expect("failed to listen")
        };
        let address = listener.local_addr().expect("a bound listener has an address");
        let stop = CancellationToken::new();
        let accept = stop.clone().run_until_cancelled_owned(async move {
            loop {
                let (stream, client) = listener.accept().await.expect("failed to accept a connection");
                if stream.set_nodelay(true).is_ok() {
                    tokio::spawn(serve(stream, client.ip()));
                }
            }
        });
        std::thread::spawn(move || {
            runtime.block_on(accept);
        });
        Self { address, _stop: stop.drop_guard() }
    }
}
