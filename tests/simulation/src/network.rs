//! The simulated network: byte streams that carry the real TLS and gRPC traffic.
//!
//! Streams behave like TCP. Bytes arrive in order and at most once; during a partition they wait, as if retransmitted.
//! A reset is an error on both sides. A powered-off machine is silent, and after a reboot resets old streams when the
//! peer next sends. In addition, individual RPCs are delayed and reordered, and requests or responses are dropped.
//!
//! Data moves only in [`Network::deliver`], in a deterministic order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_runtime::Stream as Carried;
use fluvial_runtime::simulation::{Bytes, Connecting, Lost, RpcFaults};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::figures::Figures;
use crate::random::Random;

/// Bytes that a stream holds before its writer has to wait: a socket's buffers.
const BUFFERED: usize = 1 << 20;
/// The port that every server listens on.
const PORT: u16 = 7443;

/// One direction of a stream.
#[derive(Default)]
struct Direction {
    /// Data in flight, in order, with its delivery tick.
    in_flight: VecDeque<(u64, Vec<u8>)>,
    arrived: VecDeque<u8>,
    bytes: usize,
    /// The writer has closed the stream; the reader gets EOF after the last byte.
    ended: bool,
    end_arrived: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

struct Stream {
    /// The machine ids of the client and the server.
    ends: [u64; 2],
    /// The data written by each of the two ends.
    directions: [Direction; 2],
    reset: bool,
    /// One end has rebooted, and answers any data with a reset.
    forgotten: bool,
    open_ends: usize,
}

impl Stream {
    fn reset(&mut self) {
        self.reset = true;
        self.wake();
    }

    fn wake(&mut self) {
        for direction in &mut self.directions {
            direction.reader.take().into_iter().chain(direction.writer.take()).for_each(Waker::wake);
        }
    }
}

#[derive(Default)]
struct Listener {
    waiting: VecDeque<Socket>,
    waker: Option<Waker>,
}

/// RPC fault rates, per thousand.
#[derive(Debug, Clone, Copy, Default)]
pub struct Calls {
    pub late: u64,
    pub lost: u64,
}

struct Inner {
    now: u64,
    random: Random,
    /// The maximum normal latency, in ticks.
    slowest: u64,
    blocked: BTreeSet<(u64, u64)>,
    silent: BTreeSet<u64>,
    streams: Vec<Arc<Mutex<Stream>>>,
    listeners: BTreeMap<u64, Listener>,
    calls: Calls,
    figures: Figures,
}

impl Inner {
    fn break_streams(&self, node: u64) {
        for stream in &self.streams {
            let mut stream = stream.locked();
            if stream.ends.contains(&node) {
                stream.reset();
            }
        }
    }
}

/// The network that all nodes share.
#[derive(Clone)]
pub struct Network(Arc<Mutex<Inner>>);

/// Returns a machine's address as `HOST:PORT`.
pub fn name(node: u64) -> String {
    format!("node-{node}:{PORT}")
}

/// The id of the machine with this address.
fn named(address: &str) -> Option<u64> {
    address.strip_prefix("node-")?.strip_suffix(&format!(":{PORT}"))?.parse().ok()
}

/// A machine's socket address.
pub fn address(node: u64) -> SocketAddr {
    (Ipv4Addr::from_bits(10 << 24 | u32::try_from(node).unwrap_or(0)), PORT).into()
}

impl Network {
    pub fn new(random: Random, slowest: u64, figures: Figures) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            now: 0,
            random,
            slowest,
            blocked: BTreeSet::new(),
            silent: BTreeSet::new(),
            streams: Vec::new(),
            listeners: BTreeMap::new(),
            calls: Calls::default(),
            figures,
        })))
    }

    /// Blocks traffic in one direction.
    pub fn block(&self, from: u64, to: u64) {
        self.0.locked().blocked.insert((from, to));
    }

    /// Removes all partitions.
    pub fn heal(&self) {
        self.0.locked().blocked.clear();
    }

    pub fn set_calls(&self, calls: Calls) {
        self.0.locked().calls = calls;
    }

    /// Cuts a node's power: its streams go silent and it accepts no connections.
    pub fn power_off(&self, node: u64) {
        let mut inner = self.0.locked();
        inner.silent.insert(node);
        inner.listeners.remove(&node);
    }

    /// Simulates the death of a node's process: its streams break and new connections are refused.
    pub fn killed(&self, node: u64) {
        let mut inner = self.0.locked();
        inner.listeners.remove(&node);
        inner.break_streams(node);
    }

    /// The node has rebooted and lost its former streams.
    pub fn power_on(&self, node: u64) {
        let mut inner = self.0.locked();
        inner.silent.remove(&node);
        inner.listeners.insert(node, Listener::default());
        for stream in &inner.streams {
            let mut stream = stream.locked();
            if let Some(end) = stream.ends.iter().position(|end| *end == node) {
                stream.forgotten = true;
                stream.directions[end].in_flight.clear();
            }
        }
    }

    /// Breaks every stream between the two nodes.
    pub fn reset(&self, one: u64, other: u64) {
        let inner = self.0.locked();
        for stream in &inner.streams {
            let mut stream = stream.locked();
            if !stream.reset && (stream.ends == [one, other] || stream.ends == [other, one]) {
                inner.figures.count("streams broken");
                stream.reset();
            }
        }
    }

    /// Delivers everything that is due at `now`.
    pub fn deliver(&self, now: u64) {
        let mut inner = self.0.locked();
        let inner = &mut *inner;
        inner.now = now;
        for stream in &inner.streams {
            let mut stream = stream.locked();
            let ends = stream.ends;
            let forgotten = stream.forgotten;
            let mut refused = false;
            for (from, direction) in stream.directions.iter_mut().enumerate() {
                let to = ends[1 - from];
                let from = ends[from];
                if inner.blocked.contains(&(from, to)) || inner.silent.contains(&from) || inner.silent.contains(&to) {
                    if direction.in_flight.front().is_some_and(|(due, _)| *due == now) {
                        inner.figures.count("messages stopped");
                    }
                    continue;
                }
                if forgotten {
                    refused |= direction.in_flight.front().is_some_and(|(due, _)| *due <= now);
                    continue;
                }
                let mut some = false;
                while direction.in_flight.front().is_some_and(|(due, _)| *due <= now) {
                    if let Some((_, bytes)) = direction.in_flight.pop_front() {
                        direction.arrived.extend(bytes);
                        some = true;
                    }
                }
                if direction.ended && direction.in_flight.is_empty() && !direction.end_arrived {
                    direction.end_arrived = true;
                    some = true;
                }
                if some {
                    direction.reader.take().into_iter().for_each(Waker::wake);
                }
            }
            if refused && !stream.reset {
                stream.reset();
            }
        }
        inner.streams.retain(|stream| stream.locked().open_ends > 0);
    }

    /// Starts listening on `node`.
    pub fn accept(&self, node: u64) -> Incoming {
        Incoming { network: self.clone(), node }
    }

    /// Connects `from` to an address.
    pub fn dial(&self, from: u64, address: &str) -> Connecting {
        let network = self.clone();
        let to = named(address);
        Box::pin(async move {
            let to = to.ok_or(io::ErrorKind::AddrNotAvailable)?;
            Ok(Box::new(network.connect(from, to).await?) as Carried)
        })
    }

    async fn connect(&self, from: u64, to: u64) -> io::Result<Socket> {
        loop {
            let wait = {
                let mut inner = self.0.locked();
                1 + inner.random.below(3)
            };
            tokio::time::sleep(Duration::from_millis(wait)).await;
            let mut inner = self.0.locked();
            let inner = &mut *inner;
            let stopped = |one, other| inner.blocked.contains(&(one, other));
            if stopped(from, to) || stopped(to, from) || inner.silent.contains(&to) {
                inner.figures.count("messages stopped");
                continue;
            }
            let Some(listener) = inner.listeners.get_mut(&to) else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let stream = Arc::new(Mutex::new(Stream {
                ends: [from, to],
                directions: [Direction::default(), Direction::default()],
                reset: false,
                forgotten: false,
                open_ends: 2,
            }));
            inner.streams.push(Arc::clone(&stream));
            let socket = |end| Socket { stream: Arc::clone(&stream), network: self.clone(), end };
            listener.waiting.push_back(socket(1));
            listener.waker.take().into_iter().for_each(Waker::wake);
            return Ok(socket(0));
        }
    }
}

/// One end of a stream.
pub struct Socket {
    stream: Arc<Mutex<Stream>>,
    network: Network,
    end: usize,
}

impl Bytes for Socket {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.stream.locked().ends[1 - self.end]))
    }

    fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut stream = self.stream.locked();
        if stream.reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let direction = &mut stream.directions[1 - self.end];
        if direction.arrived.is_empty() {
            if direction.end_arrived {
                return Poll::Ready(Ok(()));
            }
            direction.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let take = buffer.remaining().min(direction.arrived.len());
        let bytes: Vec<u8> = direction.arrived.drain(..take).collect();
        buffer.put_slice(&bytes);
        direction.bytes -= take;
        direction.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.network.0.locked();
        let inner = &mut *inner;
        let mut stream = self.stream.locked();
        if stream.reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let direction = &mut stream.directions[self.end];
        if direction.bytes >= BUFFERED {
            direction.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut due = inner.now + 1 + inner.random.below(inner.slowest);
        // Now and then a segment is lost and sent again.
        if inner.random.below(400) == 0 {
            due += 50 + inner.random.below(300);
            inner.figures.count("segments sent again");
        }
        let due = direction.in_flight.back().map_or(due, |(last, _)| due.max(*last));
        direction.bytes += bytes.len();
        direction.in_flight.push_back((due, bytes.to_vec()));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.locked().directions[self.end].ended = true;
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut stream = self.stream.locked();
        stream.directions[self.end].ended = true;
        stream.open_ends -= 1;
    }
}

/// A machine's incoming connections.
pub struct Incoming {
    network: Network,
    node: u64,
}

impl fluvial_runtime::simulation::Incoming for Incoming {
    fn address(&self) -> SocketAddr {
        address(self.node)
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Carried, SocketAddr)>> {
        let mut inner = self.network.0.locked();
        // No listener means the machine is off, and this task is about to be dropped.
        let Some(listener) = inner.listeners.get_mut(&self.node) else { return Poll::Pending };
        match listener.waiting.pop_front() {
            Some(socket) => {
                let from = socket.peer_addr()?;
                Poll::Ready(Ok((Box::new(socket), from)))
            }
            None => {
                listener.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Network {
    /// Chooses the faults for the next RPC.
    pub fn next_rpc_faults(&self) -> RpcFaults {
        let mut inner = self.0.locked();
        let inner = &mut *inner;
        let mut late = || {
            if inner.random.below(1000) < inner.calls.late {
                inner.figures.count("calls late");
                Duration::from_millis(1 + inner.random.below(700))
            } else {
                Duration::ZERO
            }
        };
        let before = late();
        let after = late();
        let lost = match inner.random.below(1000) {
            roll if roll >= inner.calls.lost => Lost::Nothing,
            roll if roll % 2 == 0 => Lost::Call,
            _ => Lost::Answer,
        };
        if lost != Lost::Nothing {
            inner.figures.count("calls lost");
        }
        RpcFaults { before, after, lost }
    }
}
