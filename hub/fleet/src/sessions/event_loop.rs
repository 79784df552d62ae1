//! The event loop of one session.
//!
//! A session with an agent of another [protocol](compatibility) carries no assignments and no reports. It still renews
//! the agent's certificate and shows that its cluster is not lost, and the agent keeps the work that it has.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::compatibility::{self, PROTOCOL};
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::store::Revision;
use fluvial_certs::pin::SpkiPin;
use fluvial_model::fleet::liveness::{HEARTBEAT, UNREACHABLE_AFTER};
use fluvial_model::protocol::report::{AgentReport, Report, StoredReport};
use fluvial_proto::v1;
use fluvial_proto::v1::agent_message::Message as FromAgent;
use fluvial_proto::v1::ask::Question;
use fluvial_proto::v1::hub_message::Message as ToAgent;
use jiff::Timestamp;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::agent_identity;
use super::context::{Outgoing, SessionContext};
use super::feed::{Feed, Queue};
use super::grpc_status::{object_status, store_status};
use super::rates::RateSender;
use super::reports::{Inbox, Writer};
use super::store_epoch::epoch;
use crate::recovery;
use crate::session_registry::SessionEntry;

/// Timeout for the agent's first message, `Hello`.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum outstanding requests per agent.
const MAX_PENDING_REQUESTS: usize = 64;
/// Sessions last about an hour so that agents rebalance across hubs; jitter keeps them from moving together.
const SESSION_LIFETIME: Duration = Duration::from_secs(3600);
const LIFETIME_JITTER: f64 = 0.25;
/// Maximum random reconnect delay for redirected agents.
const MAX_RECONNECT_DELAY_MS: u64 = 2000;
/// The maximum number of denied identities in one message. Each takes about 100 bytes.
const DENY_LIST_BATCH: usize = 1000;
/// Milliseconds per connected agent in the window over which certificate renewals are spread after a CA change.
const RENEWAL_MS: u64 = 20;
/// Timeout for sending the final message.
const FINAL_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Session {
    pub(super) context: SessionContext,
    pub(super) cluster: String,
    /// The CA that issued the agent's certificate.
    pub(super) authority: Option<SpkiPin>,
    pub(super) outbound: mpsc::Sender<Outgoing>,
    pub(super) ending: CancellationToken,
}

/// Pending outgoing messages other than assignments.
#[derive(Default)]
struct ControlMessages {
    heartbeat: Option<u64>,
    /// Unsent requests; at most [`MAX_PENDING_REQUESTS`] including those in `pending_requests`.
    questions: Vec<v1::Ask>,
    pending_requests: HashMap<u64, oneshot::Sender<v1::AskReply>>,
    last_request_id: u64,
    /// Unsent deny list updates.
    denied: Vec<v1::Denied>,
    rates: RateSender,
    /// Asks the agent to renew its certificate after this many milliseconds.
    renew_after_ms: Option<u64>,
    /// Which side to upgrade, if the agent has another protocol.
    mismatch: Option<String>,
}

/// Why a session ends.
enum End {
    /// The agent ended the session, or its connection broke.
    Left,
    /// The agent should reconnect, to any hub.
    Move,
    Refused(Status),
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        Self::Refused(status)
    }
}

impl Session {
    /// Serves the session, and then sends the agent a last message: either to reconnect, or why it was refused.
    pub(super) async fn run(self, inbound: Streaming<v1::AgentMessage>) {
        let end = match Box::pin(self.serve(inbound)).await {
            Ok(end) | Err(end) => end,
        };
        let last = match end {
            End::Left => return tracing::debug!(cluster = self.cluster, "session over"),
            End::Move => Ok(message(ToAgent::MoveAfterMs(rand::random_range(0..MAX_RECONNECT_DELAY_MS)))),
            End::Refused(status) => {
                tracing::info!(cluster = self.cluster, code = ?status.code(), why = status.message(), "session refused");
                Err(status)
            }
        };
        // If the send times out, closing the stream is enough.
        let _ = self.outbound.send_timeout(Box::new(last), FINAL_MESSAGE_TIMEOUT).await;
    }

    /// Performs the handshake with the agent and then runs the event loop. Both `Ok` and `Err` say why the session
    /// ended; `Err` only allows `?` to end it early.
    async fn serve(&self, mut inbound: Streaming<v1::AgentMessage>) -> Result<End, End> {
        // Read the agent's `Hello`. The store's epoch grows with every restore, so an agent that has seen a later epoch
        // shows that this hub is obsolete.
        let hello = self.hello(&mut inbound).await?;
        let report = AgentReport::from_json(&hello.agent_report)
            .map_err(|error| Status::invalid_argument(format!("the agent's report cannot be read: {error}")))?;
        let epoch = epoch(&self.context.objects).await.map_err(|error| store_status(&error))?;
        if hello.newest_epoch > epoch {
            tracing::error!(
                cluster = self.cluster,
                "an agent has seen hubs that replaced this one: shut this hub down permanently"
            );
            return Err(Status::unavailable(
                "this hub is one of the hubs replaced by a restore, and this agent has already seen their \
                 replacement",
            )
            .into());
        }

        // Admit the agent as its cluster's only one, and register the session.
        let recovery_state =
            recovery::in_progress(&self.context.objects).await.map_err(|error| store_status(&error))?;
        let recovering = recovery_state.is_some();
        Box::pin(agent_identity::admit(&self.context, &self.cluster, &report)).await?;
        // Subscribe before reading, so that a concurrent change is seen twice rather than missed.
        let secrets = self.context.secrets.subscribe();
        let entry = self.context.registry.enter(&self.cluster, &report.instance);
        self.context.liveness.record_heartbeat(&self.cluster, Duration::ZERO);

        // Open the feed of assignments at the agent's cursor, and send `Welcome`.
        let cursor = Revision(hello.cursor);
        let same_history = hello.epoch == epoch;
        let feed = Box::pin(Feed::open(&self.context.objects, &self.cluster, same_history, cursor)).await;
        let feed = feed.map_err(|error| object_status(&error))?;
        tracing::info!(cluster = self.cluster, full = feed.full, cursor = cursor.0, "session begins");
        let hubs = self.context.peers.addresses_for_clients();
        self.send(ToAgent::Welcome(v1::Welcome { epoch, full: feed.full, hubs, recovering, protocol: PROTOCOL }))
            .await?;
        let caught_up = caught_up(self.context.recovering.clone(), recovering);
        let agent = format!("the agent of cluster \"{}\"", self.cluster);
        let mismatch = compatibility::mismatch("the hub", agent, report.protocol);
        mismatch.iter().for_each(|mismatch| tracing::warn!("{mismatch}"));
        self.run_loop(inbound, feed, secrets, entry, caught_up, mismatch).await
    }

    /// Waits for the agent's first message, which must be `Hello`.
    async fn hello(&self, inbound: &mut Streaming<v1::AgentMessage>) -> Result<v1::Hello, End> {
        let first = tokio::time::timeout(HELLO_TIMEOUT, inbound.message()).await;
        match first {
            Ok(Ok(Some(v1::AgentMessage { message: Some(FromAgent::Hello(hello)) }))) => Ok(hello),
            Ok(Ok(Some(_))) => Err(Status::invalid_argument("the first message must be a hello").into()),
            Ok(Ok(None) | Err(_)) => Err(End::Left),
            Err(_) => Err(Status::deadline_exceeded("no hello message received").into()),
        }
    }

    async fn send(&self, what: ToAgent) -> Result<(), End> {
        self.outbound.send(Box::new(Ok(message(what)))).await.map_err(|_| End::Left)
    }

    /// Exchanges messages with the agent until the session ends, and returns why it ended.
    async fn run_loop(
        &self,
        mut inbound: Streaming<v1::AgentMessage>,
        feed: Feed,
        mut secret_changes: broadcast::Receiver<Option<Arc<str>>>,
        mut entry: SessionEntry,
        caught_up: impl Future<Output = ()>,
        mismatch: Option<String>,
    ) -> Result<End, End> {
        // Set up the writer that stores the agent's reports. The loop below polls it.
        let Feed { mut watch, mut queue, .. } = feed;
        let inbox = Inbox::default();
        let writer =
            Writer { context: &self.context, cluster: &self.cluster, inbox: &inbox, outbound: self.outbound.clone() };
        let mut report_writer = std::pin::pin!(writer.run());
        let sends_work = mismatch.is_none();
        let mut control = ControlMessages { mismatch, ..ControlMessages::default() };
        let mut denied_changed = self.context.denied_changed.clone();
        // Queue the whole deny list and the current rates now. The loop below sends only their changes.
        denied_changed.mark_unchanged();
        let mut deny_list = self.context.denied.current();
        control.deny(&deny_list.identities, &BTreeMap::new());
        let mut rates = self.context.rates.subscribe();
        control.rates.enqueue(&rates.borrow_and_update(), &self.cluster);
        let mut ca_changes = self.context.issuer.keys.changed();
        // An agent whose certificate comes from an earlier CA is asked to renew it.
        if self.authority != Some(ca_changes.borrow_and_update().issuing.spki_pin()) {
            control.renew_after_ms = Some(self.renewal_delay_ms());
        }

        // Set up the timers. The session lasts 0.75 to 1.25 times `SESSION_LIFETIME`.
        let mut caught_up = std::pin::pin!(caught_up);
        let mut last_received = Instant::now();
        let mut tick = tokio::time::interval(HEARTBEAT);
        let mut session_expiry = std::pin::pin!(tokio::time::sleep(
            SESSION_LIFETIME.mul_f64(rand::random_range(1.0 - LIFETIME_JITTER..1.0 + LIFETIME_JITTER))
        ));
        loop {
            tokio::select! {
                received = inbound.message() => {
                    if let Err(status) = &received && status.code() == tonic::Code::OutOfRange {
                        tracing::warn!(cluster = self.cluster, "an agent is disconnected: {}", status.message());
                    }
                    let Ok(Some(received)) = received else { return Ok(End::Left) };
                    last_received = Instant::now();
                    self.context.liveness.record_heartbeat(&self.cluster, Duration::ZERO);
                    self.receive(received, &inbox, &mut control)?;
                }
                events = watch.next() => queue.enqueue_changed(&events.map_err(|error| store_status(&error))?),
                change = secret_changes.recv() => match change {
                    Ok(key) => queue.enqueue_secret_users(key.as_deref()),
                    // It is unknown which Secrets have changed, so send every assignment that uses one again.
                    Err(broadcast::error::RecvError::Lagged(_)) => queue.enqueue_secret_users(None),
                    Err(broadcast::error::RecvError::Closed) => return Ok(End::Move),
                },
                // Build a message only once there is room for it, so that a slow agent does not block the loop.
                send_permit = self.outbound.reserve(), if control.has_work() || (sends_work && queue.has_work(watch.revision())) => {
                    let Ok(send_permit) = send_permit else { return Ok(End::Left) };
                    if let Some(next) = Box::pin(next_message(&mut control, &mut queue, watch.revision())).await? {
                        send_permit.send(Box::new(Ok(message(next))));
                    }
                }
                question = entry.questions.recv(), if control.pending_requests.len() < MAX_PENDING_REQUESTS => {
                    // The registry drops the sender only when this session is replaced.
                    let Some(question) = question else { return Err(superseded()) };
                    control.ask(question.ask, question.answer);
                }
                status = report_writer.as_mut() => return Err(status.into()),
                // Once per heartbeat interval, check that the agent is alive and do the housekeeping.
                _ = tick.tick() => {
                    if last_received.elapsed() > UNREACHABLE_AFTER {
                        return Err(Status::deadline_exceeded("the agent stopped responding").into());
                    }
                    control.forget_abandoned();
                    queue.schedule_synced();
                }
                Ok(()) = denied_changed.changed() => {
                    let new_deny_list = self.context.denied.current();
                    control.deny(&new_deny_list.identities, &deny_list.identities);
                    deny_list = new_deny_list;
                }
                Ok(()) = ca_changes.changed() => control.renew_after_ms = Some(self.renewal_delay_ms()),
                Ok(()) = rates.changed() => control.rates.enqueue(&rates.borrow_and_update(), &self.cluster),
                () = entry.replaced.cancelled() => return Err(superseded()),
                () = session_expiry.as_mut() => return Ok(End::Move),
                // The recovery is over: make the agent reconnect and resync.
                () = caught_up.as_mut() => return Ok(End::Move),
                () = self.ending.cancelled() => return Ok(End::Move),
            }
        }
    }

    /// Picks a random delay after which the agent should renew its certificate. The range grows with the number of
    /// sessions, so that agents do not all renew together.
    fn renewal_delay_ms(&self) -> u64 {
        let sessions = u64::try_from(self.context.registry.sessions()).unwrap_or(u64::MAX);
        rand::random_range(0..=sessions.saturating_mul(RENEWAL_MS))
    }

    /// Handles one message from the agent. Reports are only buffered in `inbox`, so this never waits for the store.
    fn receive(&self, message: v1::AgentMessage, inbox: &Inbox, control: &mut ControlMessages) -> Result<(), Status> {
        let unreadable =
            |what, error: serde_json::Error| Status::invalid_argument(format!("{what} cannot be read: {error}"));
        match message.message {
            Some(FromAgent::Heartbeat(heartbeat)) => control.heartbeat = Some(heartbeat.sequence),
            Some(FromAgent::Report(_)) if control.mismatch.is_some() => {}
            Some(FromAgent::Report(report)) => {
                let content = Report::from_json(&report.report).map_err(|error| unreadable("a report", error))?;
                let v1::WorkReport { id, generation, sequence, .. } = report;
                inbox.put(id, StoredReport { generation, sequence, report: content })?;
            }
            Some(FromAgent::AgentReport(report)) => {
                inbox.put_agent(
                    AgentReport::from_json(&report).map_err(|error| unreadable("the agent's report", error))?,
                );
            }
            Some(FromAgent::Ack(ack)) if !ack.refused.is_empty() => {
                tracing::warn!(
                    cluster = self.cluster,
                    id = ack.id,
                    generation = ack.generation,
                    why = ack.refused,
                    "the agent refused an assignment"
                );
            }
            Some(FromAgent::Ack(ack)) => fluvial_runtime::acknowledged(&self.cluster, &ack.id, ack.generation),
            Some(FromAgent::Reply(reply)) => control.answer(reply),
            Some(FromAgent::Hello(_)) => return Err(Status::invalid_argument("a second hello")),
            // Only an agent of another protocol sends an unknown message.
            None => {}
        }
        Ok(())
    }
}

/// Waits for the recovery to end if the session began during it; otherwise never returns.
async fn caught_up(mut recovering: watch::Receiver<bool>, began_in_recovery: bool) {
    // The sender is dropped at shutdown, which ends the session anyway.
    if !began_in_recovery || recovering.wait_for(|recovering| !recovering).await.is_err() {
        std::future::pending().await
    }
}

/// Returns the end of a session that a newer session of the same agent has replaced.
fn superseded() -> End {
    End::Refused(Status::aborted("a newer session of this agent took over"))
}

/// Takes the next message for the agent, control messages before assignments. `at` is the store revision that the watch
/// has reached. `None` means that the next assignment was skipped.
async fn next_message(
    control: &mut ControlMessages,
    queue: &mut Queue,
    at: Revision,
) -> Result<Option<ToAgent>, Status> {
    if let Some(next) = control.next() {
        return Ok(Some(next));
    }
    queue.next(at).await.map_err(|error| object_status(&error))
}

fn message(message: ToAgent) -> v1::HubMessage {
    v1::HubMessage { message: Some(message) }
}

impl ControlMessages {
    fn has_work(&self) -> bool {
        self.heartbeat.is_some()
            || !self.questions.is_empty()
            || !self.denied.is_empty()
            || self.rates.has_unsent()
            || self.renew_after_ms.is_some()
    }

    /// Takes the most urgent pending message: a heartbeat, then the deny list, a renewal, rates, and finally requests.
    fn next(&mut self) -> Option<ToAgent> {
        let heartbeat = self.heartbeat.take().map(|sequence| ToAgent::Heartbeat(v1::Heartbeat { sequence }));
        let denied = || self.denied.pop().map(ToAgent::Denied);
        let rates = || self.rates.take().map(ToAgent::Rates);
        let renew = || self.renew_after_ms.take().map(ToAgent::RenewAfterMs);
        heartbeat.or_else(denied).or_else(renew).or_else(rates).or_else(|| self.questions.pop().map(ToAgent::Ask))
    }

    /// Queues, in batches, the deny list entries that are new or changed since `already_sent`. An entry maps an
    /// identity to the time up to which its certificates are revoked.
    fn deny(&mut self, current: &BTreeMap<String, Timestamp>, already_sent: &BTreeMap<String, Timestamp>) {
        let changes = current.iter().filter(|(identity, before)| already_sent.get(*identity) != Some(*before));
        let identities: Vec<v1::DeniedIdentity> = changes
            .map(|(identity, before)| v1::DeniedIdentity {
                identity: identity.clone(),
                before_ns: i64::try_from(before.as_nanosecond()).unwrap_or(i64::MAX),
            })
            .collect();
        self.denied.extend(identities.chunks(DENY_LIST_BATCH).map(|batch| v1::Denied { identities: batch.to_vec() }));
    }

    /// Queues a request under a session-local id, which routes the reply back to the requester. An agent of another
    /// protocol is asked only who it is.
    fn ask(&mut self, mut ask: v1::Ask, answer: oneshot::Sender<v1::AskReply>) {
        if let Some(message) =
            self.mismatch.clone().filter(|_| !matches!(ask.question, Some(Question::WhichProcess(_))))
        {
            let problem = Problem { reason: Reason::NeedsUpgrade, message, retrying: false };
            let problem = serde_json::to_vec(&problem).unwrap_or_default().into();
            let _ = answer.send(v1::AskReply { problem, ..v1::AskReply::default() });
            return;
        }
        self.last_request_id += 1;
        ask.id = self.last_request_id;
        self.pending_requests.insert(self.last_request_id, answer);
        self.questions.push(ask);
    }

    /// Passes the agent's reply to the requester, unless it has stopped waiting.
    fn answer(&mut self, reply: v1::AskReply) {
        if let Some(answer) = self.pending_requests.remove(&reply.id) {
            let _ = answer.send(reply);
        }
    }

    /// Drops the requests whose requesters have stopped waiting.
    fn forget_abandoned(&mut self) {
        self.pending_requests.retain(|_, answer| !answer.is_closed());
        self.questions.retain(|ask| self.pending_requests.contains_key(&ask.id));
    }
}
