//! One session with one hub.
//!
//! The agent sends a hello with its position. The hub sends a welcome, the changes since then and a sync marker, and
//! then streams updates. Each assignment is in the ledger before it is acknowledged. At most one report per assignment
//! is in flight, so an ack, which carries only id and generation, is unambiguous.
//!
//! With a hub of another [protocol](compatibility), the agent takes no assignments and sends no reports. It keeps the
//! work that it has.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use fluvial_base::compatibility;
use fluvial_certs::identity::Identity;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::fleet::liveness::HEARTBEAT;
use fluvial_model::protocol::desired::{Acceptance, Work};
use fluvial_model::protocol::report::AgentReport;
use fluvial_proto::clients::{AgentServiceClient, RequestStream};
use fluvial_proto::v1::agent_message::Message as Outbound;
use fluvial_proto::v1::hub_message::Message as Inbound;
use fluvial_proto::v1::{Ack, AgentMessage, Assign, Heartbeat, Hello, HubMessage, Synced, Welcome, WorkReport};
use fluvial_runtime::injected_bug;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, Sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::context::{Uplink, UplinkState};
use super::outcome::{Ended, SessionError};
use super::{queries, renew};
use crate::network::connect;
use crate::state::ledger::{Assignment, Ledger, Position, Secrets, Unsent};

/// Idle timeout (three heartbeats), after which the hub is considered dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a hub may take to open the session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Outbound queue length. Reports are a few KiB; at most [`MAX_CONCURRENT_QUERIES`] replies take up to 1 MiB each.
const OUTBOUND: usize = 64;
/// Maximum in-flight reports.
const REPORTS: usize = 32;
/// Timeout after which an unacknowledged report is resent.
const REPORT_RESEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The most queries that are answered at once. Each reply takes up to 1 MiB of memory.
const MAX_CONCURRENT_QUERIES: usize = 8;
/// Maximum queued queries: as many as a hub sends without waiting for replies.
const MAX_QUEUED_QUERIES: usize = 64;

/// The reason given for refusing a change from a recovering hub.
const RECOVERY_REFUSAL: &str = "it is kept as it is until the restored hub has caught up";

struct Session<'a> {
    uplink: &'a mut Uplink,
    address: &'a str,
    out: mpsc::Sender<AgentMessage>,
    welcomed: Option<Welcome>,
    /// The hub has welcomed the agent, and has the same protocol.
    exchanges_work: bool,
    /// Ids received so far in an unfinished full sync.
    mentioned: Option<HashSet<String>>,
    /// Whether generations can be compared with those in the ledger.
    same_history: bool,
    /// The hub is recovering from a restore: caches and mounts stay unchanged, and nothing is unassigned.
    hub_recovering: bool,
    /// Sequence and send time of in-flight reports, by assignment.
    reports: HashMap<String, (u64, Instant)>,
    heartbeats: u64,
    /// The hub's requested delay until certificate renewal.
    renew_after: Option<Duration>,
    /// In-flight queries, aborted when the session ends.
    asks: JoinSet<fluvial_proto::v1::AskReply>,
    queued_asks: VecDeque<fluvial_proto::v1::Ask>,
}

/// Opens a session and runs it until it ends.
pub(super) async fn hold(uplink: &mut Uplink, address: &str) -> Result<Ended, SessionError> {
    let cancel = uplink.cancel.clone();
    let (outbound, outbound_queue) = mpsc::channel(OUTBOUND);
    let opening = async {
        let channel = match uplink.agent.node {
            None => connect::connect(address, uplink.credentials.client_config()).await,
            Some(_) => {
                let cluster_agent = Identity::Cluster { name: uplink.agent.cluster.clone() };
                uplink.dialler.channel(address, &cluster_agent)
            }
        };
        let channel = channel.map_err(SessionError::Connect)?;
        let position = uplink.ledger.position();
        let newest_epoch = uplink.ledger.newest_epoch();
        let agent_report = encode_agent_report(&uplink.profile.borrow_and_update());
        let hello = Hello { epoch: position.epoch, cursor: position.cursor, agent_report, newest_epoch };
        outbound.try_send(envelope(Outbound::Hello(hello))).map_err(|_| SessionError::Stuck)?;
        let mut client = AgentServiceClient::new(channel.clone());
        let call = client.session(RequestStream::new(ReceiverStream::new(outbound_queue)));
        let opened = tokio::time::timeout(OPEN_TIMEOUT, call).await.map_err(|_| SessionError::Silent(OPEN_TIMEOUT))?;
        Ok::<_, SessionError>((channel, opened.map_err(|status| SessionError::Refused(Box::new(status)))?.into_inner()))
    };
    let (channel, inbound) = tokio::select! {
        biased;
        () = cancel.cancelled() => return Ok(Ended::Stop),
        opened = opening => opened?,
    };
    let session = Session {
        uplink,
        address,
        out: outbound,
        welcomed: None,
        exchanges_work: false,
        mentioned: None,
        same_history: true,
        hub_recovering: false,
        reports: HashMap::new(),
        heartbeats: 0,
        renew_after: None,
        asks: JoinSet::new(),
        queued_asks: VecDeque::new(),
    };
    session.run(channel, inbound).await
}

/// Whether the stored assignment `held` stays although a hub that is recovering from a restore sends different work for
/// its id. Only active caches and mounts stay.
fn keeps_existing(held: &Assignment, incoming: &Assignment) -> bool {
    !held.unassigned && held.work != incoming.work && matches!(held.work, Work::Cache(_) | Work::Mount(_))
}

fn envelope(message: Outbound) -> AgentMessage {
    AgentMessage { message: Some(message) }
}

fn encode_agent_report(report: &AgentReport) -> bytes::Bytes {
    report.to_json().expect("strings and numbers serialize to JSON").into()
}

impl Session<'_> {
    /// Handles the hub's messages, and sends heartbeats and reports, until the session ends.
    async fn run(mut self, channel: Channel, mut inbound: Streaming<HubMessage>) -> Result<Ended, SessionError> {
        let cancel = self.uplink.cancel.clone();
        let mut report_changes = self.uplink.ledger.report_changes();
        let mut agent_reports = self.uplink.profile.clone();
        let mut heartbeat_timer = tokio::time::interval(HEARTBEAT);
        heartbeat_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let idle_timer = tokio::time::sleep(IDLE_TIMEOUT);
        tokio::pin!(idle_timer);
        // The jitter of the renewal time is chosen once per session. That is once per certificate, because each new
        // certificate starts a new session.
        let jitter = rand::random();
        let (renewal_timer, mut renewal_retry_delay) = self.renewal(jitter);
        tokio::pin!(renewal_timer);
        loop {
            tokio::select! {
                // Poll for messages before the idle timer. If this process was paused, both are ready, and the hub must
                // not be taken for dead.
                biased;
                () = cancel.cancelled() => return Ok(Ended::Stop),
                message = inbound.message() => {
                    idle_timer.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
                    let message = message.map_err(|status| SessionError::Refused(Box::new(status)))?.ok_or(SessionError::Closed)?;
                    if let Some(ended) = self.receive(message, &channel).await? {
                        return Ok(ended);
                    }
                    if let Some(wait) = self.renew_after.take() {
                        renewal_timer.as_mut().reset(Instant::now() + wait);
                    }
                }
                () = &mut idle_timer => return Err(SessionError::Silent(IDLE_TIMEOUT)),
                Some(answer) = self.asks.join_next() => {
                    self.start_query();
                    if let Ok(answer) = answer {
                        self.send(Outbound::Reply(answer)).await?;
                    }
                }
                _ = heartbeat_timer.tick() => {
                    // Check the renewal time against the wall clock, because the monotonic timer misses system suspends
                    // and clock changes.
                    if renewal_timer.deadline() > Instant::now() + renewal_retry_delay
                        && let Ok(schedule) = renew::schedule(self.uplink, jitter)
                        && schedule.due_in.is_zero()
                    {
                        renewal_timer.as_mut().reset(Instant::now());
                        renewal_retry_delay = schedule.retry_delay;
                    }
                    self.heartbeats += 1;
                    self.send(Outbound::Heartbeat(Heartbeat { sequence: self.heartbeats })).await?;
                    self.send_reports().await?;
                }
                Ok(()) = report_changes.changed() => {
                    report_changes.borrow_and_update();
                    self.send_reports().await?;
                }
                Ok(()) = agent_reports.changed() => {
                    let report = encode_agent_report(&agent_reports.borrow_and_update());
                    self.send(Outbound::AgentReport(report)).await?;
                }
                () = &mut renewal_timer, if self.welcomed.is_some() => {
                    // A node's session is with its cluster's agent, which cannot renew certificates.
                    let hub_channel = self.uplink.agent.node.is_none().then(|| channel.clone());
                    match renew::renew(self.uplink, hub_channel).await {
                        Ok(()) => return Ok(Ended::Renewed),
                        Err(error) => {
                            let error = &error as &dyn std::error::Error;
                            tracing::warn!(error, "retrying in {renewal_retry_delay:?}");
                            renewal_timer.as_mut().reset(Instant::now() + renewal_retry_delay);
                            renewal_retry_delay = self.renewal(jitter).1;
                        }
                    }
                }
            }
        }
    }

    /// Returns a timer that fires when the certificate is due for renewal, and the delay before retrying a failed
    /// renewal. An unreadable certificate is due immediately.
    fn renewal(&self, jitter: f64) -> (Sleep, Duration) {
        let schedule = renew::schedule(self.uplink, jitter).unwrap_or_else(|error| {
            tracing::error!(error = &error as &dyn std::error::Error, "cannot read the current certificate");
            renew::Schedule { due_in: Duration::ZERO, retry_delay: Duration::from_secs(60) }
        });
        (tokio::time::sleep(schedule.due_in), schedule.retry_delay)
    }

    /// Queues a message for the hub. Fails if the queue stays full for `IDLE_TIMEOUT`, or the session is closed.
    async fn send(&self, message: Outbound) -> Result<(), SessionError> {
        let sent = tokio::time::timeout(IDLE_TIMEOUT, self.out.send(envelope(message))).await;
        sent.map_err(|_| SessionError::Stuck)?.map_err(|_| SessionError::Closed)
    }

    /// Handles one message from the hub. Returns a value only if the message ends the session.
    async fn receive(&mut self, message: HubMessage, channel: &Channel) -> Result<Option<Ended>, SessionError> {
        let is_welcomed = self.welcomed.is_some();
        match message.message {
            Some(Inbound::Welcome(welcome)) if !is_welcomed => self.welcome(welcome, channel).await?,
            Some(Inbound::Welcome(_)) => {
                return Err(SessionError::Protocol("the hub sent this agent a second welcome message"));
            }
            Some(Inbound::MoveAfterMs(wait)) => return Ok(Some(Ended::Move(Duration::from_millis(wait)))),
            Some(Inbound::Heartbeat(_)) => {}
            Some(Inbound::RenewAfterMs(wait)) => self.renew_after = Some(Duration::from_millis(wait)),
            Some(Inbound::Denied(denied)) => {
                let denials = self.uplink.denied.clone();
                fluvial_runtime::blocking(move || denials.add(&denied)).await.map_err(|_| SessionError::Closed)?;
            }
            Some(Inbound::Nodes(nodes)) => match serde_json::from_slice::<Vec<Node>>(&nodes) {
                // Only a node takes the list of nodes from its session. The cluster agent makes the list itself.
                Ok(nodes) if self.uplink.agent.node.is_some() => {
                    self.uplink
                        .sharing
                        .send_if_modified(|known_nodes| std::mem::replace(known_nodes, nodes) != *known_nodes);
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "the list of nodes cannot be read"),
            },
            // Only a hub of another protocol sends an unknown message.
            None => {}
            // The messages above may come at any time. Those below are valid only after the welcome.
            Some(_) if !is_welcomed => return Err(SessionError::Protocol("the hub did not begin with a welcome")),
            Some(Inbound::Assign(_) | Inbound::Withdraw(_) | Inbound::Synced(_)) if !self.exchanges_work => {}
            Some(Inbound::Assign(assign)) => self.assign(assign).await?,
            // A hub that was restored from a snapshot may not know of newer work. So keep the work until it has
            // recovered.
            Some(Inbound::Withdraw(withdraw)) if self.hub_recovering => {
                self.acknowledge(withdraw.id, withdraw.generation, RECOVERY_REFUSAL.to_owned()).await?;
            }
            Some(Inbound::Withdraw(withdraw)) => {
                if let Some(mentioned_ids) = &mut self.mentioned {
                    mentioned_ids.remove(&withdraw.id);
                }
                // The acknowledgement promises that the change is on disk, so the ledger comes first.
                let id = withdraw.id.clone();
                let generation = withdraw.generation;
                self.ledger(move |ledger| ledger.unassign(&id, generation)).await?;
                self.acknowledge(withdraw.id, withdraw.generation, String::new()).await?;
            }
            Some(Inbound::Rates(rates)) => self.uplink.rates.receive(rates),
            Some(Inbound::Synced(synced)) => self.synced(synced).await?,
            Some(Inbound::Ask(question)) if self.queued_asks.len() >= MAX_QUEUED_QUERIES => {
                self.send(Outbound::Reply(queries::busy(&question))).await?
            }
            Some(Inbound::Ask(question)) => {
                self.queued_asks.push_back(question);
                self.start_query();
            }
            Some(Inbound::ReportStored(stored)) => {
                if let Some((sequence, _)) = self.reports.remove(&stored.id) {
                    let Ack { id, generation, .. } = stored;
                    self.ledger(move |ledger| ledger.stored(&id, generation, sequence)).await?;
                }
                self.send_reports().await?;
            }
        }
        Ok(None)
    }

    /// Starts the oldest queued query, if there is room.
    fn start_query(&mut self) {
        if self.asks.len() < MAX_CONCURRENT_QUERIES
            && let Some(question) = self.queued_asks.pop_front()
        {
            let process = self.uplink.profile.borrow().process.clone();
            self.asks.spawn(queries::answer(
                question,
                process.into(),
                self.uplink.logs.clone(),
                self.uplink.dialler.splices.clone(),
                self.uplink.files.clone(),
                self.uplink.inspector.clone().map(|inspector| (inspector, self.uplink.agent.clone())),
            ));
        }
    }

    /// Runs a ledger call on a blocking thread.
    async fn ledger<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Ledger) -> Result<T, crate::state::ledger::Error> + Send + 'static,
    ) -> Result<T, SessionError> {
        self.uplink.ledger.call(call).await.map_err(SessionError::Ledger)
    }

    /// Handles the hub's welcome: refuses a hub of an older epoch, prepares for a full sync if one follows, and
    /// publishes the connection to the rest of the agent.
    async fn welcome(&mut self, welcome: Welcome, channel: &Channel) -> Result<(), SessionError> {
        let epoch = welcome.epoch;
        let position = self.uplink.ledger.position();
        let newest_epoch = self.ledger(move |ledger| ledger.record_epoch(epoch)).await?;
        if epoch < newest_epoch {
            return Err(SessionError::Protocol("the hub is one of the hubs replaced by a restore"));
        }
        self.same_history = epoch == position.epoch;
        self.hub_recovering = welcome.recovering && !self.same_history;
        if !self.same_history && !welcome.full {
            return Err(SessionError::Protocol("the hub has a different epoch but did not send a full sync"));
        }
        if welcome.full {
            self.mentioned = Some(HashSet::new());
            // A hub that lost this agent's position may have lost its reports too.
            self.ledger(|ledger| ledger.resend_reports()).await?;
        }
        self.learn_hubs(&welcome.hubs);
        self.uplink.dialler.splices.set_hub(self.address);
        let other = if self.uplink.agent.node.is_some() { "the cluster's agent" } else { "the hub" };
        let mismatch = compatibility::mismatch("this agent", other, welcome.protocol);
        self.exchanges_work = mismatch.is_none();
        self.welcomed = Some(welcome);
        self.uplink.channel.send_replace(Some(channel.clone()));
        tracing::info!(hub = self.address, "session established with the hub");
        if self.hub_recovering {
            tracing::warn!(
                hub = self.address,
                "the hub was restored: until it has caught up, caches and mounts stay as they are"
            );
        }
        self.uplink.state.send_replace(match mismatch {
            Some(message) => UplinkState::NeedsUpgrade { message },
            None => UplinkState::Connected { hub: self.address.to_owned() },
        });
        self.send_reports().await
    }

    /// Updates the hub list. If persisting fails, it still applies until the agent exits.
    fn learn_hubs(&mut self, hubs: &[String]) {
        let valid: Vec<String> = hubs.iter().filter_map(|hub| connect::address(hub).ok()).collect();
        if valid.is_empty() || valid == self.uplink.agent.hubs {
            return;
        }
        self.uplink.agent.hubs = valid;
        if let Err(error) = self.uplink.dir.set_agent(&self.uplink.agent) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot save the list of hubs");
        }
    }

    /// Stores an assignment in the ledger, and then acknowledges it. If the agent refuses it, the acknowledgement says
    /// why.
    async fn assign(&mut self, assign: Assign) -> Result<(), SessionError> {
        let Assign { id, generation, work, secrets } = assign;
        if let Some(mentioned_ids) = &mut self.mentioned {
            // Record the id even if the assignment is refused below. The hub still wants it, so the full sync must not
            // unassign it.
            mentioned_ids.insert(id.clone());
        }
        let work = match Work::from_json(&work) {
            Ok(work) if work.id() == id => work,
            Ok(work) => {
                return self.acknowledge(id, generation, format!("the work's id is \"{}\"", work.id())).await;
            }
            Err(error) => {
                return self
                    .acknowledge(id, generation, format!("this agent cannot parse the assignment: {error}"))
                    .await;
            }
        };
        let secrets = Secrets(secrets.into_iter().collect());
        let incoming = Assignment { id: id.clone(), generation, work, secrets, unassigned: false };
        if self.hub_recovering
            && self.uplink.ledger.assignment(&id).is_some_and(|existing| keeps_existing(&existing, &incoming))
        {
            return self.acknowledge(id, generation, RECOVERY_REFUSAL.to_owned()).await;
        }
        // A deliberate bug that tests can switch on: acknowledging before the assignment is on disk.
        if injected_bug!(AcknowledgeBeforeLedger) {
            self.acknowledge(id.clone(), generation, String::new()).await?;
        }
        let same_history = self.same_history;
        let acceptance = self.ledger(move |ledger| ledger.assign(&incoming, same_history)).await?;
        let refusal = match acceptance {
            Acceptance::Accept | Acceptance::Duplicate => String::new(),
            Acceptance::Stale => "a later generation is known".to_owned(),
            Acceptance::Contradiction => {
                tracing::error!(
                    id,
                    generation,
                    "refusing an assignment that has a known generation but different content"
                );
                "this generation is already known with different content".to_owned()
            }
        };
        self.acknowledge(id, generation, refusal).await
    }

    /// Acknowledges an assignment or its withdrawal. `refused` says why it was refused, and is empty if it was
    /// accepted.
    async fn acknowledge(&self, id: String, generation: u64, refused: String) -> Result<(), SessionError> {
        self.send(Outbound::Ack(Ack { id, generation, refused })).await
    }

    /// Records the position that the hub has reached. At the end of a full sync, every assignment that the hub has
    /// neither sent nor listed in `kept` is unassigned.
    async fn synced(&mut self, Synced { revision, kept }: Synced) -> Result<(), SessionError> {
        if self.hub_recovering {
            // Do not advance the position, so that the next session does a full sync and removes stale assignments.
            return Ok(());
        }
        let epoch = self.welcomed.as_ref().map_or(0, |welcome| welcome.epoch);
        let mentioned = self.mentioned.take().map(|mentioned| mentioned.into_iter().chain(kept).collect());
        let position = Position { epoch, cursor: revision };
        self.ledger(move |ledger| ledger.synced(position, mentioned.as_ref())).await?;
        self.same_history = true;
        Ok(())
    }

    /// Sends the reports that the hub has not stored, with at most `REPORTS` in flight. A report that has not been
    /// confirmed in time is sent again.
    async fn send_reports(&mut self) -> Result<(), SessionError> {
        if !self.exchanges_work {
            return Ok(());
        }
        let now = Instant::now();
        self.reports.retain(|_, (_, since)| now.duration_since(*since) < REPORT_RESEND_TIMEOUT);
        let busy: HashSet<String> = self.reports.keys().cloned().collect();
        let capacity = REPORTS.saturating_sub(busy.len());
        if capacity == 0 {
            return Ok(());
        }
        for unsent in self.uplink.ledger.unsent(capacity, &busy) {
            let Unsent { id, generation, sequence, report } = unsent;
            self.reports.insert(id.clone(), (sequence, now));
            self.send(Outbound::Report(WorkReport { id, generation, sequence, report: report.into() })).await?;
        }
        Ok(())
    }
}
