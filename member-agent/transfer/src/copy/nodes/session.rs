//! Keeps a session with each node while a pass writes. Logs which nodes take part, and why others do not.
//!
//! A session outlives its pass until the node has hung up, because only then have the node's writes ended.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_stores::access::context::TransferContext;
use futures::StreamExt as _;
use rand::seq::SliceRandom as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::cluster::Replies;
use super::connection::Connection;
use super::messages::{LEASE, MESSAGE_QUEUE, Order, Outcome, Reply, Settings};
use super::pool::Pool;

/// How long a node may take to reach the sources and the target. It is longer than the 30 s after which a hanging
/// request fails.
const START_LIMIT: Duration = Duration::from_secs(40);
/// If a node is silent for this long, its work goes to the other nodes. That is safe, because its permission to begin
/// writes (`LEASE`) has expired by then.
const SILENCE: Duration = LEASE.saturating_add(Duration::from_secs(2));
/// How long a node that is ordered to stop may take to hang up.
const HANG_UP_LIMIT: Duration = Duration::from_secs(45);
/// A node is left out when this many of its tasks fail in a row.
const MAX_FAILURES: u32 = 3;
/// The initial back-off before a node that was left out is asked again.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// What the sessions of a pass share.
struct Context {
    pool: Arc<Pool>,
    settings: Settings,
    /// The name of the target.
    target: String,
    /// The context of the target, in which the nodes' unanswered tasks count as unfinished writes.
    transfer: TransferContext,
    /// Has one permit for each node that the copy has work for.
    seats: Semaphore,
    stop: CancellationToken,
}

/// The sessions of a pass. Dropping them stops the nodes.
pub struct Sessions {
    context: Arc<Context>,
    by_node: HashMap<String, JoinHandle<()>>,
}

impl Sessions {
    /// Creates an empty set of sessions. At most `seats` nodes will take part at a time.
    pub fn new(pool: Arc<Pool>, settings: Settings, target: &str, transfer: TransferContext, seats: usize) -> Self {
        let target = target.to_owned();
        let seats = Semaphore::new(seats);
        let stop = CancellationToken::new();
        Self { context: Arc::new(Context { pool, settings, target, transfer, seats, stop }), by_node: HashMap::new() }
    }

    /// Starts a task for each connected node that has none, which asks the node to take part. Returns how many nodes
    /// have such a task.
    pub fn invite(&mut self) -> usize {
        self.by_node.retain(|_, task| !task.is_finished());
        let mut nodes = self.context.pool.cluster.nodes();
        // Shuffle, so that copies which need only some of the nodes do not all choose the same ones.
        nodes.shuffle(&mut rand::rng());
        for node in nodes {
            let context = self.context.clone();
            self.by_node.entry(node.clone()).or_insert_with(|| fluvial_runtime::spawn(context.keep_asking(node)));
        }
        self.by_node.len()
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.context.stop.cancel();
    }
}

impl Context {
    /// Runs sessions with a node until the pass stops or the node leaves the cluster. After a failure, it logs the
    /// reason unless that is a repeat, and tries again with back-off.
    async fn keep_asking(self: Arc<Self>, node: String) {
        let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        let mut last_logged_reason = None;
        loop {
            let Some(Ok(seat)) = self.stop.run_until_cancelled(self.seats.acquire()).await else { return };
            let (orders, receiver) = mpsc::channel(MESSAGE_QUEUE);
            let session_result = match self.stop.run_until_cancelled(self.start(&node, receiver)).await {
                Some(Ok((replies, memory))) => {
                    last_logged_reason = None;
                    self.take_part(&node, Connection::new(orders, &self.target, &self.transfer), replies, memory).await
                }
                Some(Err(why)) => Err(why),
                None => Ok(()),
            };
            drop(seat);
            let Err(why) = session_result else { return };
            if last_logged_reason.as_ref() != Some(&why) {
                tracing::warn!(node, to = self.target, why, "a node is left out of a copy");
                last_logged_reason = Some(why);
            }
            let is_stopped = self.stop.run_until_cancelled(sleep(backoff.next_delay())).await.is_none();
            if is_stopped || !self.pool.cluster.nodes().contains(&node) {
                return;
            }
        }
    }

    /// Connects to a node and waits until it is ready. Returns its further replies, and its memory for this copy in
    /// bytes.
    async fn start(&self, node: &str, orders: mpsc::Receiver<Order>) -> Result<(Replies, u64), String> {
        let start = async {
            let mut replies = self.pool.cluster.connect(node, self.settings, orders).await?;
            match replies.next().await {
                Some(Ok(Reply::Ready(memory))) => Ok((replies, memory)),
                Some(Ok(Reply::Unable(why)) | Err(why)) => Err(why),
                _ => Err("it did not say whether it is ready".to_owned()),
            }
        };
        let late = |_| format!("it did not reach the source and the target within {} s", START_LIMIT.as_secs());
        timeout(START_LIMIT, start).await.map_err(late)?
    }

    /// Keeps a node in the pool, and delivers its answers. Returns `Ok` when the pass stops, or the reason if the node
    /// keeps failing or its connection is lost.
    async fn take_part(
        &self,
        node: &str,
        connection: Connection,
        mut replies: Replies,
        memory: u64,
    ) -> Result<(), String> {
        tracing::info!(node, to = self.target, "a node takes part in a copy");
        let connection = Arc::new(connection);
        let machine = self.pool.join(connection.clone(), memory);
        let mut tally = Tally::default();
        let end_reason = tally.follow(&connection, &mut replies, &self.stop).await;
        self.pool.leave(machine);
        if !matches!(end_reason, End::Lost(_)) && connection.send(Order::Stop) {
            // Go on taking answers until the node hangs up, because only then have its writes ended.
            let never_cancelled = CancellationToken::new();
            let hung_up = async {
                while !matches!(tally.follow(&connection, &mut replies, &never_cancelled).await, End::Lost(_)) {}
            };
            if timeout(HANG_UP_LIMIT, hung_up).await.is_err() {
                tracing::warn!(node, to = self.target, "a node did not stop in time, and may still write");
            }
        }
        connection.close();
        let Tally { files, parts, .. } = tally;
        tracing::info!(node, to = self.target, files, parts, "a node has ended its part in a copy");
        match end_reason {
            End::Stopped => Ok(()),
            End::Failing(why) | End::Lost(why) => Err(why),
        }
    }
}

/// Why a node gets no more tasks.
enum End {
    Stopped,
    Failing(String),
    Lost(String),
}

/// What a node has done in one session.
#[derive(Default)]
struct Tally {
    files: u64,
    parts: u64,
    failures_in_a_row: u32,
}

impl Tally {
    /// Forwards a node's answers to the waiting tasks and answers its pings, until `stop` is cancelled, the node keeps
    /// failing or the connection is lost. Returns which of these happened.
    async fn follow(&mut self, connection: &Connection, replies: &mut Replies, stop: &CancellationToken) -> End {
        loop {
            let reply = tokio::select! {
                biased;
                () = stop.cancelled() => return End::Stopped,
                reply = replies.next() => reply,
                () = sleep(SILENCE) => {
                    return End::Lost(format!("it has been silent for {} s", SILENCE.as_secs()));
                }
            };
            match reply {
                Some(Ok(Reply::Answer(number, outcome))) => {
                    let failure = self.count(&outcome);
                    connection.answer(number, outcome);
                    if let Some(why) = failure {
                        return End::Failing(why);
                    }
                }
                // Ignore a failed send: a node that has stopped reading orders may still have answers on their way.
                Some(Ok(Reply::Ping(time))) => _ = connection.send(Order::Pong(time)),
                Some(Ok(Reply::Ready(_))) => {}
                Some(Ok(Reply::Unable(why)) | Err(why)) => return End::Lost(why),
                None => return End::Lost("it has hung up".to_owned()),
            }
        }
    }

    /// Counts an outcome. Returns a reason if the node should now be left out of the copy.
    fn count(&mut self, outcome: &Outcome) -> Option<String> {
        match outcome {
            Outcome::File(_) => {
                self.files += 1;
                self.failures_in_a_row = 0;
            }
            Outcome::Part(..) => {
                self.parts += 1;
                self.failures_in_a_row = 0;
            }
            Outcome::Returned | Outcome::Declined => {}
            Outcome::Failed(why) => {
                tracing::debug!(why, "a node has failed a transfer");
                self.failures_in_a_row += 1;
                return (self.failures_in_a_row >= MAX_FAILURES).then(|| format!("its transfers fail: {why}"));
            }
        }
        None
    }
}
