//! A fault-injecting proxy in front of an object store.
//!
//! Each connection carries one request, which is forwarded unchanged; the current fault alters the response. Only
//! object reads are affected, one in [`Plan::every`]. Hits are counted, so that a test can prove that its fault took
//! effect.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;

/// Maximum size of an HTTP header block.
const MAX_HEAD: usize = 64 << 10;
/// Read timeout for the store and the client.
const SILENCE: Duration = Duration::from_secs(60);
/// The pause between the pieces of a slow answer.
const SLOW_PAUSE: Duration = Duration::from_millis(20);

/// A fault injected into a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Responds with this status and an empty body.
    Status(u16),
    /// Closes the connection in the middle of the body.
    Truncate,
    /// Corrupts one byte of the body.
    WrongByte,
    /// Sends the body slowly, at about 64 KiB every 20 ms.
    Slow,
    /// Sends nothing of an object beyond this offset, until the client gives up.
    StallAt(u64),
    /// The connection ends without an answer.
    Drop,
}

/// A fault and how often to inject it.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub fault: Fault,
    pub every: u64,
}

#[derive(Default)]
struct Shared {
    plan: Mutex<Option<Plan>>,
    reads: AtomicU64,
    /// Total object reads, faulted or not.
    requests: AtomicU64,
    hits: AtomicU64,
    bytes: AtomicU64,
    /// Counts requests of any kind. The next field counts the bytes of uploads.
    all_requests: AtomicU64,
    uploaded: AtomicU64,
    stop: AtomicBool,
}

impl Shared {
    fn count(&self, read: bool, bytes: u64) {
        self.bytes.fetch_add(if read { bytes } else { 0 }, Ordering::Relaxed);
    }
}

/// A proxy that injects faults into reads from an object store. Dropping it stops it.
pub struct Proxy {
    /// The proxy's URL, `http://127.0.0.1:PORT`.
    pub endpoint: String,
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl Proxy {
    /// Starts a proxy in front of `http://HOST:PORT`.
    #[track_caller]
    pub fn start(server: &str) -> Self {
        let server: SocketAddr = server
            .strip_prefix("http://")
            .and_then(|text| text.parse().ok())
            .expect("the endpoint should be http://IP:PORT");
        let listener = TcpListener::bind("127.0.0.1:0").expect("no free port on loopback");
        let address = listener.local_addr().expect("a bound listener has an address");
        let shared = Arc::new(Shared::default());
        let given = shared.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if given.stop.load(Ordering::Relaxed) {
                    return;
                }
                let shared = given.clone();
                // Broken connections are expected here.
                std::thread::spawn(move || pass(&shared, client, server).ok());
            }
        });
        Self { endpoint: format!("http://{address}"), address, shared }
    }

    /// Sets or clears the fault, and resets the hit count.
    pub fn set(&self, plan: Option<Plan>) {
        *self.shared.plan.locked() = plan;
        self.shared.hits.store(0, Ordering::Relaxed);
    }

    /// The number of open connections. Each holds a reference to the shared state, as do this handle and the accept
    /// loop.
    pub fn connections(&self) -> usize {
        Arc::strong_count(&self.shared) - 2
    }

    /// The number of object reads so far.
    pub fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Relaxed)
    }

    /// Returns and resets the count of object bytes served.
    pub fn take_bytes(&self) -> u64 {
        self.shared.bytes.swap(0, Ordering::Relaxed)
    }

    /// Returns and resets the count of requests of any kind.
    pub fn take_requests(&self) -> u64 {
        self.shared.all_requests.swap(0, Ordering::Relaxed)
    }

    /// Returns and resets the count of bytes in `PUT` requests.
    pub fn take_uploaded(&self) -> u64 {
        self.shared.uploaded.swap(0, Ordering::Relaxed)
    }

    /// Object bytes served since the last reset.
    pub fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// The number of faulted reads.
    pub fn hits(&self) -> u64 {
        self.shared.hits.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        // Wake the accept loop, so that it sees the stop flag.
        let _ = TcpStream::connect(self.address);
    }
}

/// Reads an HTTP header block, and returns it with any bytes read past it.
fn head(stream: &mut TcpStream) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            let rest = bytes.split_off(end + 4);
            return Ok((bytes, rest));
        }
        let read = stream.read(&mut buffer)?;
        if read == 0 || bytes.len() > MAX_HEAD {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend_from_slice(&buffer[..read]);
    }
}

/// Appends `Connection: close` to a header block.
fn once(head: &[u8]) -> Vec<u8> {
    let end = head.len() - 2;
    [&head[..end], b"Connection: close\r\n\r\n"].concat()
}

/// The first number of the header line that begins with `start`, or 0.
fn header_number(head: &[u8], start: &str) -> u64 {
    let head = String::from_utf8_lossy(head).to_lowercase();
    head.lines().find_map(|line| line.strip_prefix(start)?.split('-').next()?.trim().parse().ok()).unwrap_or(0)
}

fn pass(shared: &Shared, mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    client.set_read_timeout(Some(SILENCE))?;
    let (request, rest) = head(&mut client)?;
    let line = String::from_utf8_lossy(&request).lines().next().unwrap_or_default().to_owned();
    let path = line.split(' ').nth(1).unwrap_or_default().split('?').next().unwrap_or_default().to_owned();
    // An object read has the path `/bucket/key`, while a listing has no key.
    let read = line.starts_with("GET ") && path.trim_matches('/').contains('/');
    if read {
        shared.requests.fetch_add(1, Ordering::Relaxed);
    }
    shared.all_requests.fetch_add(1, Ordering::Relaxed);
    if line.starts_with("PUT ") {
        shared.uploaded.fetch_add(header_number(&request, "content-length:"), Ordering::Relaxed);
    }
    let plan = *shared.plan.locked();
    let fault = plan.filter(|plan| read && shared.reads.fetch_add(1, Ordering::Relaxed).is_multiple_of(plan.every));
    let fault = fault.map(|plan| plan.fault);
    if fault.is_some() {
        shared.hits.fetch_add(1, Ordering::Relaxed);
    }
    match fault {
        Some(Fault::Drop) => return client.shutdown(Shutdown::Both),
        Some(Fault::Status(status)) => {
            let answer = format!("HTTP/1.1 {status} Fault\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            return client.write_all(answer.as_bytes());
        }
        _ => {}
    }
    let mut upstream = TcpStream::connect(server)?;
    upstream.set_read_timeout(Some(SILENCE))?;
    upstream.write_all(&once(&request))?;
    upstream.write_all(&rest)?;
    // Forward the rest of the request until the client closes.
    let mut from = client.try_clone()?;
    let mut to = upstream.try_clone()?;
    let forwarding = std::thread::spawn(move || io::copy(&mut from, &mut to));
    let (answer, first) = head(&mut upstream)?;
    client.write_all(&once(&answer))?;
    let mut body = first;
    match fault {
        Some(Fault::Truncate) => {
            upstream.read_to_end(&mut body)?;
            client.write_all(&body[..body.len() / 2])?;
        }
        Some(Fault::WrongByte) => {
            upstream.read_to_end(&mut body)?;
            let middle = body.len() / 2;
            if let Some(byte) = body.get_mut(middle) {
                *byte ^= 0x40;
            }
            client.write_all(&body)?;
        }
        Some(Fault::StallAt(offset)) => {
            upstream.read_to_end(&mut body)?;
            let allowed = offset.saturating_sub(header_number(&request, "range: bytes="));
            let sent = io::copy(&mut body.as_slice().take(allowed), &mut client)?;
            shared.count(read, sent);
            if sent < body.len() as u64 {
                let _ = forwarding.join();
            }
        }
        Some(Fault::Slow) => {
            upstream.read_to_end(&mut body)?;
            for piece in body.chunks(64 << 10) {
                shared.count(read, piece.len() as u64);
                client.write_all(piece)?;
                std::thread::sleep(SLOW_PAUSE);
            }
        }
        _ => {
            // The bytes are counted before the last one is sent, since a test looks as soon as its reader has them.
            let length = header_number(&answer, "content-length:");
            let mut body = body.as_slice().chain(&mut upstream);
            let sent = io::copy(&mut body.by_ref().take(length.saturating_sub(1)), &mut client)?;
            let last = u64::from(sent + 1 == length);
            shared.count(read, sent + last);
            let rest = io::copy(&mut body, &mut client)?;
            shared.count(read, rest.saturating_sub(last));
        }
    }
    client.shutdown(Shutdown::Both)
}
