//! Connects the two agents of a relay that cannot reach each other ([`fluvial_certs::listen::splice`]).
//!
//! ```text
//! reader ── "connect me to A" ──► this hub ── ticket, over A's session ──► A's agent
//!                                 this hub ◄── (another hub) ◄── ticket ── A's agent
//! ```
//!
//! The serving agent dials only on demand, so a relay that nobody reads holds no connection here. Behind a load
//! balancer its connection may arrive at another hub, which passes it on to the hub that the ticket names.
//!
//! Invariants: the serving agent takes a ticket only for a relay that the planner has allowed through a hub; a ticket
//! works once, and only for the cluster that it was sent to; nothing here reads or writes the store.

mod copier;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text::printable;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::{Splice, splice};
use fluvial_kinds::kinds::fleet::cluster::HubRelay;
use fluvial_proto::v1;
use fluvial_runtime::Stream;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use self::copier::Copier;
use crate::peers::Peers;
use crate::sessions::{AskError, Registry};

/// How long the agent that serves the data may take to connect to a hub. The reading agent waits somewhat longer, so
/// that it receives the reason for a timeout.
const DIAL_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum number of splices at this hub. They take at most a sixth of its connections, and 80 MiB of buffers.
const MAX_SPLICES: usize = 1024;
/// The maximum number of splices for one cluster, so that other clusters always find room.
const MAX_SPLICES_OF_CLUSTER: usize = MAX_SPLICES / 2;

/// A splice of this hub, from the request until its connections close.
struct Entry {
    /// The cluster that the splice counts against.
    caller: String,
    /// The cluster whose agent must present the ticket, and the channel that receives that agent's connection. `None`
    /// once the ticket has been used.
    awaits: Option<(String, oneshot::Sender<Stream>)>,
    /// Ends both connections.
    closed: CancellationToken,
}

/// Removes a splice, and closes its connections, when it is dropped.
struct Reservation {
    splices: Arc<Splices>,
    number: u64,
    closed: CancellationToken,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.closed.cancel();
        self.splices.entries().remove(&self.number);
    }
}

/// The splices of one hub.
pub struct Splices {
    registry: Arc<Registry>,
    peers: Arc<Peers>,
    /// `None` if this hub relays nothing.
    copier: Option<Copier>,
    /// The current splices, by the numbers of their tickets.
    entries: Mutex<HashMap<u64, Entry>>,
}

impl std::fmt::Debug for Splices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Splices").finish_non_exhaustive()
    }
}

impl Splices {
    pub fn new(registry: Arc<Registry>, peers: Arc<Peers>, settings: Option<&HubRelay>) -> Self {
        let copier = settings.map(|settings| Copier::new(settings.bytes_per_second));
        Self { registry, peers, copier, entries: Mutex::default() }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<u64, Entry>> {
        self.entries.locked()
    }

    /// Handles the first message on a connection that is to be spliced, which means joined to another agent's
    /// connection through this hub. The error is the reason for a refusal.
    pub fn accept(self: Arc<Self>, caller: Identity, message: Vec<u8>) -> BoxFuture<'static, Result<Splice, String>> {
        async move {
            if self.copier.is_none() {
                return Err("this hub relays nothing, because its --relay-limit is off".to_owned());
            }
            let request = v1::SpliceRequest::decode(&*message).map_err(|error| error.to_string())?;
            match (caller, request.ticket) {
                // A reading agent asks for a connection to another cluster's agent.
                (Identity::Cluster { name }, None) => self.connect(name, request.cluster, request.operation).await,
                // The serving agent answers with its ticket, but has reached a hub other than the reader's.
                (Identity::Cluster { name }, Some(ticket)) if ticket.hub != self.peers.own() => {
                    self.pass_on(name, ticket).await
                }
                (Identity::Cluster { name }, Some(ticket)) => self.redeem(&name, ticket.number),
                // Another hub passes on the connection of a serving agent.
                (Identity::Hub { .. }, Some(ticket)) => self.redeem(&request.cluster, ticket.number),
                (other, _) => Err(format!("{} may not use a relay through a hub", other.path())),
            }
        }
        .boxed()
    }

    /// Registers a splice under a random ticket number. Fails if this hub or the cluster `caller` has reached its
    /// limit.
    ///
    /// `awaits` names the cluster that must present the ticket, and the channel that receives its connection.
    fn reserve(
        self: &Arc<Self>,
        caller: &str,
        awaits: Option<(String, oneshot::Sender<Stream>)>,
    ) -> Result<Reservation, String> {
        let mut entries = self.entries();
        let caller_splices = entries.values().filter(|entry| entry.caller == caller).count();
        if entries.len() >= MAX_SPLICES || caller_splices >= MAX_SPLICES_OF_CLUSTER {
            return Err(format!(
                "this hub relays {} connections, {caller_splices} of them for {caller}, and its limits are \
                 {MAX_SPLICES} and {MAX_SPLICES_OF_CLUSTER}",
                entries.len()
            ));
        }
        let ticket = rand::random();
        let closed = CancellationToken::new();
        entries.insert(ticket, Entry { caller: caller.to_owned(), awaits, closed: closed.clone() });
        Ok(Reservation { splices: self.clone(), number: ticket, closed })
    }

    /// Asks the agent of cluster `owner` to dial this hub, and splices its connection with that of cluster `reader`.
    async fn connect(self: Arc<Self>, reader: String, owner: String, operation: String) -> Result<Splice, String> {
        let (sender, dialled) = oneshot::channel();
        let reservation = self.reserve(&reader, Some((owner.clone(), sender)))?;
        let ticket = Some(v1::SpliceTicket { hub: self.peers.own(), number: reservation.number });
        let waiting = async {
            self.invite(&owner, v1::SpliceRequest { cluster: reader, operation, ticket }).await?;
            dialled.await.map_err(|_| "its connection was lost".to_owned())
        };
        let server = tokio::time::timeout(DIAL_TIMEOUT, waiting)
            .await
            .unwrap_or_else(|_| Err(format!("it did not dial a hub within {DIAL_TIMEOUT:?}")))
            .map_err(|why| format!("the agent of {}: {why}", printable(&owner)))?;
        Ok(Splice { sends_reply: true, run: Box::new(|client| reservation.copy(client, server).boxed()) })
    }

    /// Asks the agent of `cluster` to connect with the ticket in `request`, through whichever hub has its session.
    /// Fails if the agent is not connected or reports a problem.
    async fn invite(&self, cluster: &str, request: v1::SpliceRequest) -> Result<(), String> {
        let ask = v1::Ask { id: 0, question: Some(v1::ask::Question::JoinSplice(request)) };
        let reply = match self.registry.ask(cluster, ask.clone()).await {
            Err(AskError::NotHere { .. }) => {
                let reply = self.peers.ask_agent(cluster, &ask, DIAL_TIMEOUT).await;
                reply.map_err(|status| status.message().to_owned())?.ok_or("it is not connected")?
            }
            reply => reply.map_err(|error| error.to_string())?,
        };
        match serde_json::from_slice::<Problem>(&reply.problem) {
            Ok(problem) => Err(problem.message),
            // A reply without a problem means that the agent has accepted the ticket.
            Err(_) => Ok(()),
        }
    }

    /// Uses up ticket `number`, which must have been sent to `cluster`. The returned splice hands that agent's
    /// connection to the waiting reader, and lasts until the connections close.
    fn redeem(&self, cluster: &str, number: u64) -> Result<Splice, String> {
        let found = self.entries().get_mut(&number).and_then(|entry| {
            let (_, sender) = entry.awaits.take_if(|(awaited, _)| awaited == cluster)?;
            Some((sender, entry.closed.clone()))
        });
        let (sender, closed) = found.ok_or("no reader waits for this connection")?;
        let run = async move |server| {
            // Close both connections if this future is dropped, which the listener does when the agent's certificate is
            // revoked.
            let _closes = closed.clone().drop_guard();
            if sender.send(server).is_ok() {
                closed.cancelled().await;
            }
        };
        Ok(Splice { sends_reply: false, run: Box::new(|server| run(server).boxed()) })
    }

    /// Passes the serving agent's connection on to the hub at which the reader waits.
    async fn pass_on(self: Arc<Self>, cluster: String, ticket: v1::SpliceTicket) -> Result<Splice, String> {
        let reservation = self.reserve(&cluster, None)?;
        let request = v1::SpliceRequest { cluster, operation: String::new(), ticket: Some(ticket) };
        let hub = Box::pin(self.peers.dial_for_splice(ticket.hub)).await.map_err(|error| chain(&error))?;
        let client = splice::join(hub, &request.encode_to_vec()).await.map_err(|error| error.to_string())?;
        Ok(Splice { sends_reply: false, run: Box::new(|server| reservation.copy(client, server).boxed()) })
    }
}

impl Reservation {
    /// Relays bytes between the two connections until they close, and then releases the reservation.
    async fn copy(self, client: Stream, server: Stream) {
        if let Some(copier) = &self.splices.copier
            && let Err(error) = copier.copy(client, server, self.closed.clone()).await
        {
            tracing::debug!(%error, "a relayed connection ended");
        }
    }
}
