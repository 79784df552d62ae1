//! Copies the bytes of all splices of a hub, within its bandwidth limit.
//!
//! The copying has one thread of its own. It can therefore take no more than one core, and no task of Raft or of the
//! API ever queues behind it.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_runtime::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The buffers of one splice. Requests are small, and responses carry the files.
const REQUEST_BUFFER: usize = 16 << 10;
const RESPONSE_BUFFER: usize = 64 << 10;
/// Into how many turns one second's bandwidth is divided; a connection sends at most one turn's bytes at a time.
///
/// Even with a low limit and a thousand connections, each then sends something before its agent considers it dead.
const TURNS_PER_SECOND: u64 = 256;
/// Unused bandwidth is saved up for this long, so that none is lost when a timer fires late.
const BURST: Duration = Duration::from_millis(20);
/// The serving agent sends a ping every 30 s, and the reader answers it. A connection that is silent for longer is
/// dead.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(90);

/// A bandwidth limit at which the connections take turns.
struct Pacer {
    bytes_per_second: u64,
    /// The time at which the bandwidth limit allows the next byte to be sent.
    free_at: Mutex<Instant>,
}

impl Pacer {
    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(TURNS_PER_SECOND), free_at: Mutex::new(Instant::now()) }
    }

    /// Counts bytes that were just sent against the limit, and returns how long their connection must pause.
    fn charge(&self, bytes: usize) -> Duration {
        let now = Instant::now();
        let mut free_at = self.free_at.locked();
        *free_at = now.max(*free_at) + Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_second);
        free_at.saturating_duration_since(now + BURST)
    }
}

pub(super) struct Copier {
    pacer: Option<Arc<Pacer>>,
    /// The runtime of the copying thread, which is started for the first splice.
    runtime: OnceCell<Runtime>,
}

impl Copier {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { pacer: bytes_per_second.map(|limit| Arc::new(Pacer::new(limit))), runtime: OnceCell::new() }
    }

    /// Copies in both directions, until either side closes its connection or `closed` is cancelled.
    pub(super) async fn copy(&self, client: Stream, server: Stream, closed: CancellationToken) -> io::Result<()> {
        let start = async || Builder::new_multi_thread().worker_threads(1).thread_name("relay").enable_time().build();
        let pacer = self.pacer.clone();
        let copying = self.runtime.get_or_try_init(start).await?.spawn(async move {
            let (from_client, to_client) = tokio::io::split(client);
            let (from_server, to_server) = tokio::io::split(server);
            let requests = forward(from_client, to_server, REQUEST_BUFFER, pacer.as_deref());
            let responses = forward(from_server, to_client, RESPONSE_BUFFER, pacer.as_deref());
            tokio::pin!(responses);
            let both = async {
                tokio::select! {
                    ended = &mut responses => ended,
                    // A server that has closed its end takes no more requests, but its last responses must arrive.
                    _ = requests => responses.await,
                }
            };
            closed.run_until_cancelled(both).await.unwrap_or(Ok(()))
        });
        copying.await?
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Copies in one direction, and closes that direction however the copy ends.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    buffer_bytes: usize,
    pacer: Option<&Pacer>,
) -> io::Result<()> {
    let bytes_per_turn = pacer.and_then(|pacer| usize::try_from(pacer.bytes_per_second / TURNS_PER_SECOND).ok());
    let mut buffer = vec![0; buffer_bytes.min(bytes_per_turn.unwrap_or(usize::MAX))];
    let copying = async {
        loop {
            let count = tokio::time::timeout(SILENCE_TIMEOUT, from.read(&mut buffer)).await??;
            if count == 0 {
                return Ok(());
            }
            tokio::time::timeout(SILENCE_TIMEOUT, to.write_all(&buffer[..count])).await??;
            if let Some(pause) = pacer.map(|pacer| pacer.charge(count)).filter(|pause| !pause.is_zero()) {
                tokio::time::sleep(pause).await;
            }
        }
    };
    let copied: io::Result<()> = copying.await;
    copied.and(to.shutdown().await)
}

#[cfg(test)]
mod tests {
    use super::*;

    // All relays of a hub share the rate in `hub run --relay-limit` equally.
    #[tokio::test(start_paused = true)]
    async fn connections_share_the_limit_equally() {
        let pacer = Pacer::new(1 << 20);
        let start = Instant::now();
        let seconds_for = async |mebibytes: u64| {
            let data = tokio::io::repeat(7).take(mebibytes << 20);
            forward(data, tokio::io::sink(), RESPONSE_BUFFER, Some(&pacer)).await.unwrap();
            start.elapsed().as_secs_f64().round()
        };
        assert_eq!(futures::future::join_all([1, 1, 4].map(seconds_for)).await, [3.0, 3.0, 6.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_is_closed() {
        let (_silent, from) = tokio::io::duplex(1);
        let ended = forward(from, tokio::io::sink(), REQUEST_BUFFER, None).await;
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
