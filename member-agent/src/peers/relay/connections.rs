//! The connections of one operation to the agent that serves its sources, and the Link's rate limit for them.
//!
//! TCP sends one window per round trip, so a link with high latency needs several connections. Each additional
//! connection is used only once it has answered an empty batch, so one that never connects delays nothing.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_proto::clients::RelayServiceClient;
use fluvial_proto::v1;
use fluvial_stores::backend::limited::{Limit, Rate};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::Channel;

use crate::state::memory::CHUNK;

/// Maximum batches in flight on one connection. Together they exceed Linux's largest default TCP window, 4 MiB.
const BATCHES_PER_CONNECTION: usize = 6;
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(1);
const MAX_PROBE_DELAY: Duration = Duration::from_secs(60);
/// The most credit, in bytes, that is kept for later reads. Reads are charged to the rate limit at their uncompressed
/// size, and the bytes that compression saves become credit.
const MAX_CREDIT: u64 = 4 * CHUNK;

/// The connections in use. The reference count of each client shows how many batches are in flight on it.
struct Open {
    clients: Mutex<Vec<Arc<RelayServiceClient>>>,
    slots: Arc<Semaphore>,
}

impl Open {
    fn add(&self, client: RelayServiceClient) {
        self.clients.locked().push(Arc::new(client));
        self.slots.add_permits(BATCHES_PER_CONNECTION);
    }
}

/// The right to send one batch on a connection.
pub(super) struct Slot {
    pub client: Arc<RelayServiceClient>,
    _permit: OwnedSemaphorePermit,
}

/// The connections of one operation. All its sources share them.
pub struct Connections {
    pub(super) operation: String,
    open: Arc<Open>,
    /// The additional connections that have not been opened yet.
    further: Mutex<Vec<Channel>>,
    pub(super) carries_batches: bool,
    /// Whether any call has succeeded.
    has_connected: AtomicBool,
    turn: AtomicUsize,
    /// How many responses have arrived so far, on any connection.
    responses: AtomicU64,
    next_heartbeat: Mutex<Instant>,
    limit: OnceLock<Limit>,
    /// Bytes that were charged to the rate limit but not sent. Later reads use them up first.
    credit: AtomicU64,
    /// The bytes on the wire so far. A read adds its estimate first, and corrects it once its response has arrived.
    wire_bytes: AtomicU64,
    /// Ends the attempts to open connections.
    closed: CancellationToken,
}

impl Connections {
    /// Creates the set from channels that connect at their first call.
    pub fn new(operation: &str, first: Channel, further: Vec<Channel>) -> Self {
        let open = Arc::new(Open { clients: Mutex::default(), slots: Arc::new(Semaphore::new(0)) });
        open.add(RelayServiceClient::new(first));
        Self {
            operation: operation.to_owned(),
            open,
            further: Mutex::new(further),
            carries_batches: true,
            has_connected: AtomicBool::new(false),
            turn: AtomicUsize::new(0),
            responses: AtomicU64::new(0),
            next_heartbeat: Mutex::new(Instant::now() + HEARTBEAT_INTERVAL),
            limit: OnceLock::new(),
            credit: AtomicU64::new(0),
            wire_bytes: AtomicU64::new(0),
            closed: CancellationToken::new(),
        }
    }

    /// One connection without batches, for a single call within a cluster.
    pub(super) fn single(operation: &str, channel: Channel) -> Self {
        let mut connections = Self::new(operation, channel, Vec::new());
        connections.carries_batches = false;
        connections
    }

    /// The client of the next connection, in round-robin order.
    pub(super) fn client(&self) -> RelayServiceClient {
        let clients = self.open.clients.locked();
        RelayServiceClient::clone(&clients[self.turn.fetch_add(1, Ordering::Relaxed) % clients.len()])
    }

    /// Waits for room on the least busy connection.
    pub(super) async fn slot(&self) -> Option<Slot> {
        let permit = self.open.slots.clone().acquire_owned().await.ok()?;
        let client = self.open.clients.locked().iter().min_by_key(|client| Arc::strong_count(client))?.clone();
        Some(Slot { client, _permit: permit })
    }

    /// Opens the additional connections in the background, so that they are ready when the listing ends. Later calls do
    /// nothing.
    pub(super) fn open_all(&self) {
        let further = std::mem::take(&mut *self.further.locked());
        if further.is_empty() {
            return;
        }
        // An agent that dials this one opens the additional connections once it has been asked for a batch.
        self.send_empty_batch(self.client());
        for channel in further {
            let opening = open(RelayServiceClient::new(channel), self.operation.clone(), self.open.clone());
            fluvial_runtime::spawn(self.closed.clone().run_until_cancelled_owned(opening));
        }
    }

    /// Waits for a response. It times out only if no call of the operation gets a response for `silence`, because on a
    /// slow link calls queue behind each other for longer than any fixed timeout.
    pub(super) async fn wait<T>(
        &self,
        silence: Duration,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::pin!(response);
        loop {
            let before = self.responses.load(Ordering::Relaxed);
            let deadline = Instant::now() + silence;
            while Instant::now() < deadline {
                let pause = self.send_heartbeats().min(deadline);
                if let Ok(response) = tokio::time::timeout_at(pause, &mut response).await {
                    self.responses.fetch_add(1, Ordering::Relaxed);
                    self.has_connected.fetch_or(response.is_ok(), Ordering::Relaxed);
                    return response;
                }
            }
            if self.responses.load(Ordering::Relaxed) == before {
                return Err(no_answer(silence));
            }
        }
    }

    /// Sends a heartbeat (an empty batch) on each connection if one is due, and returns when the next is due.
    ///
    /// Without heartbeats, the serving agent would hear nothing and send a ping. On a slow link that ping would queue
    /// behind the agent's own data and time out, which closes the connection.
    fn send_heartbeats(&self) -> Instant {
        let mut due = self.next_heartbeat.locked();
        if *due <= Instant::now() {
            *due = Instant::now() + HEARTBEAT_INTERVAL;
            if self.carries_batches && self.has_connected.load(Ordering::Relaxed) {
                for client in self.open.clients.locked().iter() {
                    self.send_empty_batch(RelayServiceClient::clone(client));
                }
            }
        }
        *due
    }

    /// Requests an empty batch in the background, and ignores the result.
    fn send_empty_batch(&self, client: RelayServiceClient) {
        let operation = self.operation.clone();
        let call = async move { probe(client, &operation).await };
        fluvial_runtime::spawn(self.closed.clone().run_until_cancelled_owned(call));
    }

    pub(super) fn limit(&self, rate: Rate) {
        self.limit.get_or_init(|| Limit::new(rate));
    }

    pub(super) fn wire_bytes(&self) -> u64 {
        self.wire_bytes.load(Ordering::Relaxed)
    }

    /// Adds `bytes` to the count of bytes on the wire, and waits until the rate limit, if there is one, allows them.
    pub(super) async fn charge(&self, bytes: u64) {
        self.wire_bytes.fetch_add(bytes, Ordering::Relaxed);
        let Some(limit) = self.limit.get() else { return };
        // Pay from the credit of earlier overestimates first, and keep what is left of it.
        let credit = self.credit.swap(0, Ordering::Relaxed).min(MAX_CREDIT);
        self.credit.fetch_add(credit.saturating_sub(bytes), Ordering::Relaxed);
        limit.take(bytes.saturating_sub(credit)).await;
    }

    /// Corrects an earlier charge of `charged` bytes, now that the number of bytes that `arrived` is known.
    pub(super) async fn settle(&self, charged: u64, arrived: u64) {
        if arrived > charged {
            self.charge(arrived - charged).await;
        } else {
            self.credit.fetch_add(charged - arrived, Ordering::Relaxed);
            self.wire_bytes.fetch_sub(charged - arrived, Ordering::Relaxed);
        }
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

fn no_answer(within: Duration) -> Status {
    Status::unavailable(format!("no answer within {within:?}"))
}

/// Requests an empty batch.
async fn probe(mut client: RelayServiceClient, operation: &str) -> Result<(), Status> {
    let call = async {
        let request = v1::RelayBatchRequest { operation: operation.to_owned(), ..Default::default() };
        client.read_batch(request).await?.into_inner().trailers().await.map(drop)
    };
    tokio::time::timeout(PROBE_TIMEOUT, call).await.map_err(|_| no_answer(PROBE_TIMEOUT))?
}

/// Probes a connection until it answers, and then adds it to the connections in use.
async fn open(client: RelayServiceClient, operation: String, open: Arc<Open>) {
    let mut backoff = Backoff::new(FIRST_PROBE_DELAY, MAX_PROBE_DELAY);
    loop {
        match probe(client.clone(), &operation).await {
            Ok(()) => return open.add(client),
            Err(status) => tracing::debug!(operation, %status, "cannot open a further connection of the relay"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use fluvial_proto::transport::Connector;
    use tokio::time::sleep;

    use super::*;
    use crate::network::dial;

    fn unconnected() -> Connections {
        let never = Connector::new(std::future::pending::<std::io::Result<tokio::io::DuplexStream>>);
        Connections::single("op", never.connect_lazily(&dial::endpoint(dial::NO_HOST).unwrap()))
    }

    #[tokio::test(start_paused = true)]
    async fn limit_counts_the_bytes_that_arrive() {
        for (arrived, seconds) in [(CHUNK / 4, 25), (CHUNK, 100), (2 * CHUNK, 200)] {
            let connections = unconnected();
            let start = Instant::now();
            connections.limit(Arc::new(|| Some(CHUNK)));
            for _ in 0..100 {
                connections.charge(CHUNK).await;
                connections.settle(CHUNK, arrived).await;
            }
            assert!(start.elapsed().as_secs().abs_diff(seconds) <= 1, "{arrived}: {:?}", start.elapsed());
            assert_eq!(connections.wire_bytes(), 100 * arrived);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_times_out_only_when_no_other_is_answered() {
        let connections = unconnected();
        let answered_after = async |seconds| {
            let response = async {
                sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            connections.wait(Duration::from_secs(30), response).await.is_ok()
        };
        assert_eq!(futures::future::join_all([20, 50, 80, 200].map(answered_after)).await, [true, true, true, false]);
    }
}
