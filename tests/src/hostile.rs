//! Helpers for abusive-client tests: process memory and descriptor counts, a concurrent well-behaved client, raw
//! connections, and hand-built HTTP/2 frames (RFC 9113).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::connection::{Call, Connection, Protocol};

/// A process's RSS in bytes.
pub fn resident(process: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("the process should be running");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("the process status should have VmRSS");
    let kib: u64 =
        line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).expect("the value should be a number of KiB");
    kib * 1024
}

/// How many files and sockets a process has open.
pub fn open_files(process: u32) -> usize {
    std::fs::read_dir(format!("/proc/{process}/fd")).expect("the process should be running").count()
}

/// A loopback source address distinct from the well-behaved client's. `number` starts at 0.
pub fn source(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1 + number))
}

/// Connects to `HOST:PORT` from `source`.
pub async fn connect_from(source: IpAddr, address: &str) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(source, 0))?;
    Ok(socket.connect(address.parse()?).await?)
}

/// Opens a TLS connection from the address `source`, for the given HTTP version.
pub async fn tls_from(
    source: IpAddr,
    address: &str,
    tls: &ClientConfig,
    protocol: Protocol,
) -> Result<TlsStream<TcpStream>> {
    let tcp = connect_from(source, address).await?;
    let (host, _) = address.rsplit_once(':').context("the address has no port")?;
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![if protocol == Protocol::Http1 { b"http/1.1".to_vec() } else { b"h2".to_vec() }];
    let name = ServerName::try_from(host.to_owned())?;
    Ok(TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?)
}

/// A well-behaved client that repeatedly connects and reads an object.
pub struct WellBehavedClient {
    stop: oneshot::Sender<()>,
    running: JoinHandle<Vec<Result<Duration>>>,
}

impl WellBehavedClient {
    /// Starts calling the hub at `HOST:PORT`.
    pub fn start(address: &str, kubeconfig: &Path) -> Self {
        const EVERY: Duration = Duration::from_millis(100);
        let tls = crate::connection::kubeconfig_tls(kubeconfig).expect("the kubeconfig should be valid");
        let address = address.to_owned();
        let (stop, mut stopped) = oneshot::channel();
        let running = tokio::spawn(async move {
            let mut calls = Vec::new();
            while stopped.try_recv().is_err() {
                let started = Instant::now();
                calls.push(honest(&address, &tls).await.map(|()| started.elapsed()));
                tokio::time::sleep(EVERY).await;
            }
            calls
        });
        Self { stop, running }
    }

    /// Stops the client. Every call must have succeeded within `limit`; returns the slowest latency and the call count.
    ///
    /// # Errors
    /// The first call that failed or took longer.
    pub async fn stop(self, limit: Duration) -> Result<(Duration, usize)> {
        // If the task has already ended, joining it reports why.
        let _ = self.stop.send(());
        let calls = self.running.await?;
        let count = calls.len();
        let mut slowest = Duration::ZERO;
        for call in calls {
            slowest = slowest.max(call.context("a well-behaved client was refused")?);
        }
        anyhow::ensure!(slowest <= limit, "a well-behaved client waited {slowest:?}; the limit is {limit:?}");
        anyhow::ensure!(count > 0, "the well-behaved client made no request");
        Ok((slowest, count))
    }
}

async fn honest(address: &str, tls: &ClientConfig) -> Result<()> {
    let mut connection = Connection::open(address, tls, Protocol::Http2).await?;
    connection.succeed(get("/api/v1/namespaces/default")).await.map(drop)
}

/// A GET request.
pub fn get(path: &str) -> Call {
    Call { method: Method::GET, path: path.to_owned(), content_type: "application/json", body: Bytes::new() }
}

/// The HTTP/2 client preface and an empty SETTINGS frame.
pub const HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The type codes of HTTP/2 frames.
pub mod kind {
    pub const HEADERS: u8 = 1;
    pub const RESET: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PING: u8 = 6;
    pub const CONTINUATION: u8 = 9;
}

/// Flags of a HEADERS frame.
pub mod flag {
    pub const END_STREAM: u8 = 1;
    pub const END_HEADERS: u8 = 4;
}

/// Builds an HTTP/2 frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("the frame length fits in u32").to_be_bytes();
    let mut frame = vec![length[1], length[2], length[3], kind, flags];
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// The headers of `GET /version`, in HPACK without a table or Huffman codes (RFC 7541).
pub fn get_version() -> Vec<u8> {
    // 0x82 and 0x87 are the entries `:method: GET` and `:scheme: https` of HPACK's static table. The loop adds literal
    // values for the names at index 4 (`:path`) and 1 (`:authority`).
    let mut block = vec![0x82, 0x87];
    for (index, value) in [(4_u8, "/version"), (1, "hub")] {
        block.extend([index, u8::try_from(value.len()).expect("the value length fits in u8")]);
        block.extend(value.as_bytes());
    }
    block
}

/// A never-indexed HPACK header of the given length.
pub fn padding(bytes: usize) -> Vec<u8> {
    let mut block = vec![0x10, 1, b'x', 0x7f];
    // HPACK encodes an integer of 127 or more as the remainder above 127, in groups of seven bits.
    let mut rest = bytes - 127;
    while rest >= 128 {
        block.push(u8::try_from(rest % 128).expect("seven bits") | 0x80);
        rest /= 128;
    }
    block.push(u8::try_from(rest).expect("seven bits"));
    block.resize(block.len() + bytes, b'a');
    block
}
