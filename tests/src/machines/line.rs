//! A simulated long-distance network line: a TCP proxy with a round-trip time, a bandwidth and a window size.
//!
//! Connecting takes one round trip. The connections from one IP address share the bandwidth in each direction, so every
//! machine of a [`crate::machines::network::Network`] has a line of its own. Deliberately absent: packet loss and TCP's
//! slow start.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::server_thread::ServerThread;

/// The most bytes that a connection sends before the other connections get their turn.
const TURN: usize = 64 << 10;
/// How far ahead a connection may reserve sending time, so that the line stays busy while this thread waits for a CPU.
const QUEUE: Duration = Duration::from_millis(20);
/// How many chunks of one connection may be in flight or waiting for a slow receiver.
const TURNS_UNDER_WAY: usize = 1024;

/// The properties of a line.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    pub round_trip: Duration,
    pub bytes_per_second: u64,
    /// Bytes that one connection may send in a round trip.
    pub window: usize,
}

impl Shape {
    /// A line with the largest window that Linux sends by default, 4 MiB.
    pub const fn new(round_trip_ms: u64, mbit_per_second: u64) -> Self {
        let round_trip = Duration::from_millis(round_trip_ms);
        Self { round_trip, bytes_per_second: mbit_per_second * 125_000, window: 4 << 20 }
    }
}

/// The connections and bytes that have crossed a line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub connections: u64,
    pub bytes_to_server: u64,
    pub bytes_to_client: u64,
}

#[derive(Debug, Default)]
struct Counters {
    connections: AtomicU64,
    to_server: AtomicU64,
    to_client: AtomicU64,
    is_cut: AtomicBool,
}

/// A TCP proxy that simulates a long-distance line. Dropping it stops it and closes its connections.
#[derive(Debug)]
pub struct Line {
    server: ServerThread,
    counters: Arc<Counters>,
}

impl Line {
    /// Starts a line on loopback in front of `HOST:PORT` or `http://HOST:PORT`. The server need not be listening yet.
    pub fn start(server: &str, shape: Shape) -> Self {
        Self::start_at("127.0.0.1", server, shape)
    }

    /// Like `start`, listening on `host`.
    pub fn start_at(host: &str, server: &str, shape: Shape) -> Self {
        let server = server.trim_start_matches("http://").to_owned();
        let counters = Arc::new(Counters::default());
        let shared = counters.clone();
        let mut wires = HashMap::<_, Arc<[Wire; 2]>>::new();
        let server = ServerThread::start(host, move |mut client, machine| {
            let server = server.clone();
            let counters = shared.clone();
            let wires = wires.entry(machine).or_default().clone();
            async move {
                counters.connections.fetch_add(1, Ordering::Relaxed);
                sleep(shape.round_trip).await;
                let mut server = TcpStream::connect(server).await?;
                server.set_nodelay(true)?;
                let (from_client, to_client) = client.split();
                let (from_server, to_server) = server.split();
                tokio::try_join!(
                    carry(from_client, to_server, shape, &wires[0], &counters.to_server, &counters.is_cut),
                    carry(from_server, to_client, shape, &wires[1], &counters.to_client, &counters.is_cut),
                )
            }
        });
        Self { server, counters }
    }

    pub fn port(&self) -> u16 {
        self.server.address.port()
    }

    /// Returns the address on which the line listens, as `HOST:PORT`.
    pub fn address(&self) -> String {
        self.server.address.to_string()
    }

    /// Returns the address on which the line listens, as `http://HOST:PORT`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.server.address)
    }

    /// Discards all traffic from now on, without closing any connection.
    pub fn cut(&self) {
        self.counters.is_cut.store(true, Ordering::Relaxed);
    }

    /// Returns the counts of connections and bytes, and resets them.
    pub fn take_traffic(&self) -> Traffic {
        let Counters { connections, to_server, to_client, .. } = &*self.counters;
        let [connections, bytes_to_server, bytes_to_client] =
            [connections, to_server, to_client].map(|count| count.swap(0, Ordering::Relaxed));
        Traffic { connections, bytes_to_server, bytes_to_client }
    }
}

/// One direction of a line. It holds the time until which the line is reserved for sending.
#[derive(Default)]
struct Wire(Mutex<Option<Instant>>);

impl Wire {
    /// Reserves the time to send `bytes`, and returns when the last of them leaves.
    fn book(&self, now: Instant, bytes: usize, shape: Shape) -> Instant {
        let mut booked = self.0.locked();
        let start = booked.map_or(now, |until| until.max(now));
        *booked.insert(start + Duration::from_secs_f64(bytes as f64 / shape.bytes_per_second as f64))
    }
}

/// Forwards one direction of a connection until it ends.
async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    shape: Shape,
    wire: &Wire,
    count: &AtomicU64,
    is_cut: &AtomicBool,
) -> io::Result<()> {
    let (sender, mut under_way) = mpsc::channel(TURNS_UNDER_WAY);
    let send = async move {
        let mut acknowledgements = VecDeque::new();
        let mut window = shape.window;
        let mut buffer = vec![0; TURN];
        loop {
            while let Some((at, bytes)) = acknowledgements.pop_front_if(|(at, _)| window == 0 || *at <= Instant::now())
            {
                wait_until(at).await;
                window += bytes;
            }
            // Treat a reset like the end of the stream, so that the bytes sent before it still arrive.
            let Ok(bytes @ 1..) = from.read(&mut buffer[..window.min(TURN)]).await else { break };
            let leaves = wire.book(Instant::now(), bytes, shape);
            window -= bytes;
            acknowledgements.push_back((leaves + shape.round_trip, bytes));
            count.fetch_add(bytes as u64, Ordering::Relaxed);
            if sender.send((leaves + shape.round_trip / 2, buffer[..bytes].to_vec())).await.is_err() {
                break;
            }
            wait_until(leaves - QUEUE).await;
        }
        Ok(())
    };
    let deliver = async {
        while let Some((arrives, bytes)) = under_way.recv().await {
            wait_until(arrives).await;
            if !is_cut.load(Ordering::Relaxed) {
                to.write_all(&bytes).await?;
            }
        }
        if is_cut.load(Ordering::Relaxed) { std::future::pending().await } else { to.shutdown().await }
    };
    tokio::try_join!(send, deliver).map(drop)
}

/// Sleeps until `time`. Unlike a plain timer, it returns at once if that time has passed, instead of at the next
/// millisecond.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn bytes_queue_for_the_wire_and_idle_time_is_not_saved_up() {
        let wire = Wire::default();
        let now = Instant::now();
        let shape = Shape::new(0, 8);
        let second = Duration::from_secs(1);
        assert_eq!(wire.book(now, 1_000_000, shape), now + second);
        assert_eq!(wire.book(now, 1_000_000, shape), now + 2 * second);
        assert_eq!(wire.book(now + 9 * second, 1_000_000, shape), now + 10 * second);
    }

    #[test]
    fn many_windows_and_the_end_of_a_stream_cross_in_both_directions() {
        let echo = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = Line::start(&echo.local_addr().unwrap().to_string(), Shape { window: 1000, ..Shape::new(2, 100) });
        std::thread::spawn(move || echo.accept().and_then(|(stream, _)| io::copy(&mut &stream, &mut &stream)));
        let sent = crate::tree::bytes(1, 20_000);
        let mut back = Vec::new();
        let mut client = TcpStream::connect(line.address()).unwrap();
        client.write_all(&sent).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        client.read_to_end(&mut back).unwrap();
        assert!(back == sent);
        assert_eq!(line.take_traffic(), Traffic { connections: 1, bytes_to_server: 20_000, bytes_to_client: 20_000 });
    }
}
