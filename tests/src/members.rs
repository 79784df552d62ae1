//! Thousands of simulated members in one process, with the agent's connection, protocol and backoff but no engine or
//! disk.
//!
//! A [`Member`] holds an mTLS session, sends heartbeats, acknowledges assignments, and fakes scan, cache and claim
//! reports; its state is in memory only. Its certificate is issued directly from the CA in the hub's data directory,
//! because hubs allow one join per second per address, so that 10,000 members would need three hours. The Cluster
//! object is created through the API.
//!
//! Deliberately absent: caches, mounts and a ledger, none of which the hub sees.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow, bail};
use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_base::compatibility::PROTOCOL;
use fluvial_base::copies::storage_check::{CheckReport, CheckedCopy};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::Identity;
use fluvial_certs::keys::KeyPair;
use fluvial_certs::tls::{ALPN_H2, client_config};
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_member_agent::network::connect::connect;
use fluvial_member_agent::uplink::backoff;
use fluvial_model::fleet::liveness::HEARTBEAT;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{AgentReport, ClaimReport, Report, ScanReport, Totals, Version};
use fluvial_proto::v1;
use fluvial_proto::v1::agent_message::Message as FromAgent;
use fluvial_proto::v1::agent_service_client::AgentServiceClient;
use fluvial_proto::v1::hub_message::Message as FromHub;
use jiff::Timestamp;
use rustls::ClientConfig;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// The idle and session-open timeouts, the same as the real agent's.
const SILENCE: Duration = Duration::from_secs(15);
const OPENING: Duration = Duration::from_secs(10);
/// A session that lasts this long resets the backoff.
const STABLE_SESSION: Duration = Duration::from_secs(15);
/// How many messages a simulated member can queue for the hub.
const OUTBOUND: usize = 64;
/// Reports are spread over this window, so that members do not all send at once.
const FILLS_WITHIN: Duration = Duration::from_secs(5);
/// Maximum session length of a flapping member.
const FLAPS_WITHIN: Duration = Duration::from_secs(20);
/// Timeout after which an unacknowledged report is resent.
const REPORT_RESEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Issues certificates with a hub's CA.
#[derive(Debug)]
pub struct CertificateIssuer {
    authority: Authority,
}

impl CertificateIssuer {
    /// Reads the certificate authority from the data directory of a hub on this machine.
    pub fn of_hub(folder: &Path) -> Result<Self> {
        Ok(Self { authority: DataDirectory::new(folder).authority().context("reading the hub's authority")? })
    }

    /// The TLS client configuration for the agent of `cluster`, with a new certificate.
    pub fn tls(&self, cluster: &str) -> Result<Arc<ClientConfig>> {
        let key = KeyPair::generate()?;
        let identity = Identity::Cluster { name: cluster.to_owned() };
        let life = Duration::from_secs(24 * 3600);
        let leaf = self.authority.issue_for_key(&key, &identity, &[], Timestamp::now(), life)?;
        let bundle = Bundle::new(&leaf.cert_pem, &key, &self.authority.cert_pem())?;
        Ok(Arc::new(client_config(Some(&bundle), bundle.roots(), &[ALPN_H2])?))
    }
}

/// State and counters shared by one process's members.
#[derive(Debug)]
pub struct MemberStats {
    /// Currently established sessions.
    connected: AtomicUsize,
    /// Total sessions established.
    welcomes: AtomicUsize,
    /// Reports that a hub has stored.
    stored: AtomicUsize,
    /// The text by which members recognize the assignment that the test is waiting for.
    marker: watch::Sender<String>,
    /// When each non-flapping member acknowledged the awaited assignment, in Unix microseconds.
    seen: Mutex<Vec<u64>>,
    /// Whether flapping is enabled, which makes some members disconnect and reconnect repeatedly.
    flapping: AtomicBool,
}

impl Default for MemberStats {
    fn default() -> Self {
        Self {
            connected: AtomicUsize::new(0),
            welcomes: AtomicUsize::new(0),
            stored: AtomicUsize::new(0),
            marker: watch::Sender::new(String::new()),
            seen: Mutex::default(),
            flapping: AtomicBool::new(false),
        }
    }
}

/// A snapshot of the members' counters.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct Count {
    pub connected: usize,
    pub welcomes: usize,
    pub stored: usize,
    /// When each member acknowledged the awaited assignment, in Unix microseconds.
    pub seen: Vec<u64>,
}

impl MemberStats {
    /// Clears the recorded times, and from now on records when members acknowledge an assignment that contains
    /// `marker`.
    pub fn expect(&self, marker: &str) {
        self.seen().clear();
        self.marker.send_replace(marker.to_owned());
    }

    /// Enables or disables flapping, which makes some members disconnect and reconnect repeatedly.
    pub fn flap(&self, whether: bool) {
        self.flapping.store(whether, Ordering::Relaxed);
    }

    /// Returns the current counters.
    pub fn count(&self) -> Count {
        let read = |counter: &AtomicUsize| counter.load(Ordering::Relaxed);
        Count {
            connected: read(&self.connected),
            welcomes: read(&self.welcomes),
            stored: read(&self.stored),
            seen: self.seen().clone(),
        }
    }

    fn seen(&self) -> std::sync::MutexGuard<'_, Vec<u64>> {
        self.seen.locked()
    }
}

/// Microseconds since the epoch: one clock for all processes of this machine.
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// A member's simulated Storage. It claims to have every copy that the hub asks about.
#[derive(Debug, Default)]
pub struct SimulatedStorage {
    /// Whether the Storage is unreachable.
    pub is_down: AtomicBool,
    /// How many health checks the hub has requested.
    pub health_checks: AtomicUsize,
    /// How many scans the Storage's member was assigned.
    pub scans: AtomicUsize,
}

impl SimulatedStorage {
    /// The answer to [`v1::CheckStorage`].
    fn check(&self, question: &v1::CheckStorage) -> Result<v1::AskReply> {
        self.health_checks.fetch_add(1, Ordering::Relaxed);
        let mut reply = v1::AskReply::default();
        if self.is_down.load(Ordering::Relaxed) {
            let reason = Reason::Unreachable;
            let message = "connection refused".to_owned();
            reply.problem = serde_json::to_vec(&Problem { reason, message, retrying: true })?.into();
        } else if question.copies.is_empty() {
            reply.data = serde_json::to_vec(&CheckReport::default())?.into();
        } else {
            let mut copies: Vec<CheckedCopy> = serde_json::from_slice(&question.copies)?;
            copies.iter_mut().for_each(|copy| copy.file = Some("file".to_owned()));
            reply.data = serde_json::to_vec(&copies)?.into();
        }
        Ok(reply)
    }
}

/// A simulated member agent, which keeps a session with a hub but does no real work.
pub struct Member {
    pub cluster: String,
    pub tls: Arc<ClientConfig>,
    /// HOST:PORT of every hub.
    pub hubs: Vec<String>,
    /// Whether this member repeatedly reconnects while flapping is enabled.
    pub flaps: bool,
    pub crowd: Arc<MemberStats>,
    /// The member's Storage, if it has one.
    pub storage: Option<Arc<SimulatedStorage>>,
}

/// An open session, which the hub has accepted with its welcome message.
pub struct Opened {
    pub out: mpsc::Sender<v1::AgentMessage>,
    pub inbound: Streaming<v1::HubMessage>,
    pub welcome: v1::Welcome,
}

/// Why a session ended.
enum End {
    Move(Duration),
    Flap,
}

/// A member's in-memory state, kept across sessions.
#[derive(Default)]
struct Known {
    epoch: u64,
    cursor: u64,
    /// Unacknowledged reports by assignment: generation, body and next send time.
    reports: HashMap<String, (u64, Vec<u8>, Instant)>,
}

/// Counts a session as connected until this value is dropped.
struct Present<'a>(&'a MemberStats);

impl Drop for Present<'_> {
    fn drop(&mut self) {
        self.0.connected.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Member {
    /// Creates a non-flapping member for a cluster.
    pub fn of(cluster: &str, issuing: &CertificateIssuer, hubs: &[String], crowd: &Arc<MemberStats>) -> Result<Self> {
        let tls = issuing.tls(cluster)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            tls,
            hubs: hubs.to_vec(),
            flaps: false,
            crowd: crowd.clone(),
            storage: None,
        })
    }

    /// Reconnects forever, with the real uplink's backoff.
    pub async fn run(self) {
        let mut known = Known::default();
        let mut failures: u32 = 0;
        let mut hub: usize = rand::random_range(0..self.hubs.len().max(1));
        loop {
            let started = Instant::now();
            let address = self.hubs[hub % self.hubs.len()].clone();
            let wait = match Box::pin(self.session(&address, &mut known)).await {
                Ok(End::Move(wait)) => wait,
                Ok(End::Flap) => backoff::after(0, rand::random()),
                Err(_) => {
                    failures = if started.elapsed() >= STABLE_SESSION { 0 } else { failures.saturating_add(1) };
                    backoff::after(failures, rand::random())
                }
            };
            hub = hub.wrapping_add(1);
            tokio::time::sleep(wait).await;
        }
    }

    fn profile(&self) -> AgentReport {
        AgentReport {
            platform: "host".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            instance: format!("instance-of-{}", self.cluster),
            process: format!("process-of-{}", self.cluster),
            machine: self.cluster.clone(),
            engines: vec!["nodecache".to_owned()],
            protocol: PROTOCOL,
            ..AgentReport::default()
        }
    }

    /// Opens a session that resumes from `epoch` and `cursor`. The caller handles all further messages.
    pub async fn open(&self, address: &str, epoch: u64, cursor: u64) -> Result<Opened> {
        let channel = connect(address, self.tls.clone()).await?;
        let (out, queue) = mpsc::channel(OUTBOUND);
        let agent_report = serde_json::to_vec(&self.profile())?.into();
        let hello = v1::Hello { epoch, cursor, agent_report, ..Default::default() };
        out.try_send(envelope(FromAgent::Hello(hello)))?;
        let mut client = AgentServiceClient::new(channel);
        let open = Box::pin(client.session(ReceiverStream::new(queue)));
        let mut inbound = tokio::time::timeout(OPENING, open).await??.into_inner();
        let first = tokio::time::timeout(SILENCE, inbound.message()).await??;
        let Some(FromHub::Welcome(welcome)) = first.and_then(|first| first.message) else {
            bail!("the hub's first message was not a welcome")
        };
        Ok(Opened { out, inbound, welcome })
    }

    async fn session(&self, address: &str, known: &mut Known) -> Result<End> {
        let Opened { out, inbound, welcome } = self.open(address, known.epoch, known.cursor).await?;
        known.epoch = welcome.epoch;
        self.crowd.welcomes.fetch_add(1, Ordering::Relaxed);
        self.crowd.connected.fetch_add(1, Ordering::Relaxed);
        let _present = Present(&self.crowd);
        self.run_session(inbound, out, known).await
    }

    async fn run_session(
        &self,
        mut inbound: Streaming<v1::HubMessage>,
        out: mpsc::Sender<v1::AgentMessage>,
        known: &mut Known,
    ) -> Result<End> {
        // Randomize the heartbeat phase, as real agents connect at different times.
        let first = Instant::now() + HEARTBEAT.mul_f64(rand::random());
        let mut beat = tokio::time::interval_at(first, HEARTBEAT);
        let mut beats = 0;
        let silence = tokio::time::sleep(SILENCE);
        tokio::pin!(silence);
        let life = tokio::time::sleep(FLAPS_WITHIN.mul_f64(rand::random()));
        tokio::pin!(life);
        loop {
            let due = known.reports.values().map(|(.., at)| *at).min();
            tokio::select! {
                message = inbound.message() => {
                    silence.as_mut().reset(Instant::now() + SILENCE);
                    let message = message?.context("the hub closed the session")?;
                    if let Some(FromHub::MoveAfterMs(wait)) = message.message {
                        return Ok(End::Move(Duration::from_millis(wait)));
                    }
                    self.receive(message, &out, known).await?;
                }
                () = &mut silence => bail!("timed out waiting for a message from the hub"),
                () = &mut life, if self.flaps => {
                    if self.crowd.flapping.load(Ordering::Relaxed) {
                        return Ok(End::Flap);
                    }
                    life.as_mut().reset(Instant::now() + FLAPS_WITHIN);
                }
                _ = beat.tick() => {
                    beats += 1;
                    send(&out, FromAgent::Heartbeat(v1::Heartbeat { sequence: beats })).await?;
                }
                () = at(due) => {
                    let now = Instant::now();
                    for (id, (generation, report, again)) in &mut known.reports {
                        if *again <= now {
                            *again = now + REPORT_RESEND_TIMEOUT;
                            let id = id.clone();
                            let generation = *generation;
                            let report = report.clone().into();
                            send(&out, FromAgent::Report(v1::WorkReport { id, generation, sequence: 0, report })).await?;
                        }
                    }
                }
            }
        }
    }

    async fn receive(
        &self,
        message: v1::HubMessage,
        out: &mpsc::Sender<v1::AgentMessage>,
        known: &mut Known,
    ) -> Result<()> {
        match message.message {
            Some(FromHub::Assign(assign)) => {
                let marker = self.crowd.marker.borrow().clone();
                let awaited = !marker.is_empty() && contains(&assign.work, marker.as_bytes());
                let work: Work = serde_json::from_slice(&assign.work)?;
                if let (Work::Scan(_), Some(storage)) = (&work, &self.storage) {
                    storage.scans.fetch_add(1, Ordering::Relaxed);
                }
                if let Some(report) = done(&work) {
                    let at = Instant::now() + FILLS_WITHIN.mul_f64(rand::random());
                    known.reports.insert(assign.id.clone(), (assign.generation, serde_json::to_vec(&report)?, at));
                }
                let ack = v1::Ack { id: assign.id, generation: assign.generation, refused: String::new() };
                send(out, FromAgent::Ack(ack)).await?;
                if awaited && !(self.flaps && self.crowd.flapping.load(Ordering::Relaxed)) {
                    self.crowd.seen().push(now_us());
                }
            }
            Some(FromHub::Withdraw(withdraw)) => {
                known.reports.remove(&withdraw.id);
                let ack = v1::Ack { id: withdraw.id, generation: withdraw.generation, refused: String::new() };
                send(out, FromAgent::Ack(ack)).await?;
            }
            Some(FromHub::Synced(synced)) => known.cursor = synced.revision,
            Some(FromHub::ReportStored(stored))
                if known.reports.get(&stored.id).is_some_and(|(generation, ..)| *generation == stored.generation) =>
            {
                known.reports.remove(&stored.id);
                self.crowd.stored.fetch_add(1, Ordering::Relaxed);
            }
            Some(FromHub::Ask(ask)) => {
                let reply = match (ask.question, &self.storage) {
                    (Some(v1::ask::Question::WhichProcess(_)), _) => {
                        v1::AskReply { data: self.profile().process.into(), ..Default::default() }
                    }
                    (Some(v1::ask::Question::CheckStorage(question)), Some(storage)) => storage.check(&question)?,
                    (Some(v1::ask::Question::CheckStorage(question)), None) if question.copies.is_empty() => {
                        v1::AskReply { data: serde_json::to_vec(&CheckReport::default())?.into(), ..Default::default() }
                    }
                    _ => v1::AskReply::default(),
                };
                send(out, FromAgent::Reply(v1::AskReply { id: ask.id, ..reply })).await?;
            }
            _ => {}
        }
        Ok(())
    }
}

fn envelope(message: FromAgent) -> v1::AgentMessage {
    v1::AgentMessage { message: Some(message) }
}

async fn send(out: &mpsc::Sender<v1::AgentMessage>, message: FromAgent) -> Result<()> {
    tokio::time::timeout(SILENCE, out.send(envelope(message)))
        .await
        .map_err(|_| anyhow!("the hub is not accepting messages"))??;
    Ok(())
}

async fn at(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// The report that an agent would send after completing the work.
pub fn done(work: &Work) -> Option<Report> {
    let totals = Totals { files: 1000, directories: 10, bytes: 1 << 30 };
    match work {
        Work::Scan(scan) => Some(Report::Scan(ScanReport {
            generation: scan.generation,
            request: scan.request.clone(),
            found: Some(Version {
                root: scan.current_root.clone().unwrap_or_else(|| "ab".repeat(32)),
                totals,
                digested: scan.current_root.is_some(),
            }),
            problem: None,
            ..ScanReport::default()
        })),
        Work::Cache(cache) => Some(Report::Cache(CacheReport {
            phase: CachePhase::Ready,
            root: cache.root.clone(),
            cached_bytes: totals.bytes,
            total_bytes: totals.bytes,
            cached_files: totals.files,
            total_files: totals.files,
            ..CacheReport::default()
        })),
        Work::Claim(_) => Some(Report::Claim(ClaimReport::default())),
        _ => None,
    }
}

/// The name of the member of that number.
pub fn name(number: usize) -> String {
    format!("m-{number:05}")
}

/// Creates a simulated member for each number in the range. Every tenth one reconnects repeatedly while flapping is
/// enabled.
pub fn members(
    issuing: &CertificateIssuer,
    hubs: &[String],
    numbers: std::ops::Range<usize>,
    crowd: &Arc<MemberStats>,
) -> Result<Vec<Member>> {
    let member = |number| {
        let member = Member::of(&name(number), issuing, hubs, crowd)?;
        Ok(Member { flaps: number % 10 == 0, ..member })
    };
    numbers.map(member).collect()
}
