//! Clients that operate on a few registers and record a history of every call and response.
//!
//! A register is a Link, whose bandwidth is the value. A write is a merge patch, a compare-and-swap is a patch with a
//! `resourceVersion`, and a read is a GET, as with `kubectl`. Each client is one task with one connection to one hub
//! and one call in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fluvial_simulation::history::watches::{self, Notification};
use fluvial_simulation::history::{Kind, Operation, linear, revisions};
use http::{Method, StatusCode};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connection::{Call, Connection, Protocol};
use crate::federation::{DEADLINE, Federation};

const LINKS: &str = "/apis/fluvial.io/v1alpha1/links";
const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";
/// Request timeout. Short relative to a fault, so that clients make many calls during one.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Reconnect delay.
const REST: Duration = Duration::from_millis(100);
/// Delay between a client's calls.
const PAUSE: Duration = Duration::from_millis(60);
const THROTTLED_PAUSE: Duration = Duration::from_millis(250);
/// A longer gap between acknowledged writes counts as an outage, since nine clients write continuously.
const OUTAGE: Duration = Duration::from_millis(300);
/// A Link's minimum bandwidth, where register values start.
const LEAST: u64 = 64 << 10;

/// What all clients share.
struct Shared {
    tls: ClientConfig,
    registers: Vec<String>,
    began: Instant,
    next_value: AtomicU64,
    acknowledged: AtomicU64,
    stop: AtomicBool,
    throttled: AtomicBool,
    has_short_history: AtomicBool,
    /// The highest revision that any client saw, set once all have stopped. Watchers run until they reach it.
    latest: AtomicU64,
}

/// Running clients.
pub struct Clients {
    runtime: Runtime,
    shared: Arc<Shared>,
    tasks: JoinSet<Vec<(usize, Operation)>>,
    watchers: JoinSet<Vec<Vec<Stretch>>>,
    /// Each register's initial value.
    initial: Vec<u64>,
    /// The revision at the start of the run.
    from: u64,
}

/// The events of one register that a watcher received while the hub's history had no gap.
#[derive(Clone)]
struct Stretch {
    /// The watcher must get every change of the register after this revision.
    from: u64,
    notifications: Vec<Notification>,
}

impl Stretch {
    fn after(from: u64) -> Self {
        Self { from, notifications: Vec::new() }
    }
}

/// The statistics of a run.
#[derive(Debug)]
pub struct Outcome {
    /// Acknowledged writes and successful swaps.
    pub writes: usize,
    /// Reads that were answered.
    pub reads: usize,
    /// Operations with an unknown outcome.
    pub unknown: usize,
    /// Events delivered to watchers.
    pub notifications: usize,
    /// Gaps between acknowledged writes that exceeded [`OUTAGE`].
    pub outages: Vec<Duration>,
}

fn register(object: &Value) -> Result<(u64, u64)> {
    let value =
        object.pointer("/spec/bandwidthBytesPerSecond").and_then(Value::as_u64).context("the register has no value")?;
    Ok((value, revision_of(object).context("the register has no resourceVersion")?))
}

fn revision_of(object: &Value) -> Option<u64> {
    object.pointer("/metadata/resourceVersion")?.as_str()?.parse().ok()
}

fn call(method: Method, path: String, content_type: &'static str, body: Option<&Value>) -> Call {
    let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
    Call { method, path, content_type, body }
}

impl Clients {
    /// Creates the registers, and starts `clients` clients across these hubs plus one watcher per hub.
    ///
    /// # Panics
    /// If a register cannot be created.
    #[track_caller]
    pub fn start(federation: &Federation, hubs: &[usize], clients: usize, registers: usize) -> Self {
        let runtime = Runtime::new().expect("failed to start a runtime");
        let urls = hubs.iter().map(|hub| &federation.urls[hub - 1]);
        let addresses: Vec<String> = urls.map(|url| url.trim_start_matches("https://").to_owned()).collect();
        let tls = crate::connection::kubeconfig_tls(&federation.api.kubeconfig)
            .expect("the kubeconfig should have client credentials");
        let shared = Arc::new(Shared {
            tls,
            registers: (0..registers).map(|number| format!("register-{number}")).collect(),
            began: Instant::now(),
            next_value: AtomicU64::new(LEAST + 1),
            acknowledged: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            throttled: AtomicBool::new(false),
            has_short_history: AtomicBool::new(false),
            latest: AtomicU64::new(u64::MAX),
        });
        let made = runtime.block_on(make(&shared, &addresses[0]));
        let initial = made.unwrap_or_else(|error| panic!("failed to create the registers: {error:#}"));
        let mut tasks = JoinSet::new();
        let mut watchers = JoinSet::new();
        let from = initial.iter().map(|(_, revision)| *revision).max().unwrap_or_default();
        for client in 0..clients {
            let address = addresses[client % addresses.len()].clone();
            tasks.spawn_on(work(shared.clone(), client, address, initial.clone()), runtime.handle());
        }
        for address in addresses {
            watchers.spawn_on(watch(shared.clone(), address, from), runtime.handle());
        }
        let initial = initial.into_iter().map(|(value, _)| value).collect();
        Self { runtime, shared, tasks, watchers, initial, from }
    }

    /// Slows the clients down, for a test that mostly waits for timers. At full speed they keep two cores busy.
    #[must_use]
    pub fn throttled(self) -> Self {
        self.shared.throttled.store(true, Ordering::Relaxed);
        self
    }

    /// Lets a watcher list the registers and watch from there when the hub says that its revision has expired. Hubs
    /// that are low on space keep only seconds of history, which a watcher of a stopped hub can miss. The events before
    /// and after that gap are checked.
    pub fn expect_short_history(&self) {
        self.shared.has_short_history.store(true, Ordering::Relaxed);
    }

    /// Writes that were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients and checks their history.
    ///
    /// # Panics
    /// If it is not linearizable, revisions contradict real-time order, or a watcher missed an event.
    #[track_caller]
    pub fn judge(mut self) -> Outcome {
        self.shared.stop.store(true, Ordering::Relaxed);
        let (histories, watched) = self.runtime.block_on(async {
            let mut histories = vec![Vec::new(); self.shared.registers.len()];
            while let Some(ended) = self.tasks.join_next().await {
                for (register, operation) in ended.expect("a client panicked") {
                    histories[register].push(operation);
                }
            }
            let latest = histories.iter().flatten().filter_map(|one: &Operation| one.revision).max();
            self.shared.latest.store(latest.unwrap_or(self.from), Ordering::Relaxed);
            let watched = timeout(DEADLINE, self.watchers.join_all()).await;
            (histories, watched.expect("a watcher did not receive the latest change"))
        });
        let mut outcome = Outcome { writes: 0, reads: 0, unknown: 0, notifications: 0, outages: outages(&histories) };
        for (number, history) in histories.iter().enumerate() {
            let name = &self.shared.registers[number];
            let value = self.initial[number];
            outcome.writes += history.iter().filter(|one| one.wrote().is_some()).count();
            outcome.reads += history.iter().filter(|one| matches!(one.kind, Kind::Read { .. })).count();
            outcome.unknown += history.iter().filter(|one| one.answered.is_none()).count();
            if let Err(wrong) = revisions::check(history) {
                panic!("{name}: {wrong}");
            }
            if let Err(wrong) = linear::check(history, value) {
                let of: Vec<String> = history.iter().map(ToString::to_string).collect();
                panic!(
                    "{name} is not linearizable: {} of {} operations can be ordered, but not {}\n{}",
                    wrong.valid_prefix,
                    of.len(),
                    wrong.stuck,
                    of.join("\n")
                );
            }
            for stretch in watched.iter().flat_map(|registers| &registers[number]) {
                outcome.notifications += stretch.notifications.len();
                if let Err(wrong) = watches::check(history, stretch.from, &stretch.notifications) {
                    panic!("a watcher of {name}: {wrong}");
                }
            }
        }
        outcome
    }
}

/// The pauses between acknowledged writes that were outages.
fn outages(histories: &[Vec<Operation>]) -> Vec<Duration> {
    let written = histories.iter().flatten().filter(|one| one.wrote().is_some());
    let mut moments: Vec<Duration> = written.filter_map(|one| one.answered).collect();
    moments.sort_unstable();
    moments.windows(2).map(|pair| pair[1] - pair[0]).filter(|pause| *pause > OUTAGE).collect()
}

async fn make(shared: &Shared, address: &str) -> Result<Vec<(u64, u64)>> {
    let mut connection = Connection::open(address, &shared.tls, Protocol::Http1).await?;
    let mut initial = Vec::new();
    for name in &shared.registers {
        let object = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": name },
            "spec": { "from": "*", "to": "*", "bandwidthBytesPerSecond": LEAST },
        });
        let made = connection.succeed(call(Method::POST, LINKS.to_owned(), JSON, Some(&object))).await?;
        initial.push(register(&serde_json::from_slice(&made)?)?);
    }
    Ok(initial)
}

/// A call's outcome.
enum Answer {
    Now(u64, u64),
    Conflict,
    /// The request was never sent.
    NotSent,
    /// The call failed, or its outcome is unknown.
    None,
}

async fn ask(shared: &Shared, connection: &mut Option<Connection>, address: &str, asked: Call) -> Result<Answer> {
    if connection.is_none() {
        let opened = timeout(TIMEOUT, Connection::open(address, &shared.tls, Protocol::Http1)).await;
        *connection = opened.ok().and_then(Result::ok);
    }
    let Some(open) = connection else {
        tokio::time::sleep(REST).await;
        return Ok(Answer::NotSent);
    };
    let reply = timeout(TIMEOUT, open.call(asked)).await.context("no answer")??;
    match reply.status {
        StatusCode::OK => {
            let (value, revision) = register(&serde_json::from_slice(&reply.body)?)?;
            Ok(Answer::Now(value, revision))
        }
        StatusCode::CONFLICT => Ok(Answer::Conflict),
        status => {
            let body = String::from_utf8_lossy(&reply.body);
            let known = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            assert!(known, "a valid request returned {status}: {body}");
            Ok(Answer::None)
        }
    }
}

async fn work(
    shared: Arc<Shared>,
    client: usize,
    address: String,
    initial: Vec<(u64, u64)>,
) -> Vec<(usize, Operation)> {
    let mut operations = Vec::new();
    let mut connection = None;
    // The last observed state of each register, which the next compare-and-swap uses as its expected state.
    let mut seen = initial;
    let mut turn = client;
    // The registers whose last write has an unknown outcome. The next operation on such a register is a read.
    let mut unsure = vec![false; shared.registers.len()];
    while !shared.stop.load(Ordering::Relaxed) {
        turn += 1;
        let register = (turn / 3) % shared.registers.len();
        let path = format!("{LINKS}/{}", shared.registers[register]);
        let (expected, revision) = seen[register];
        let value = shared.next_value.fetch_add(1, Ordering::Relaxed);
        let mut patch = json!({ "spec": { "bandwidthBytesPerSecond": value } });
        let (kind, asked) = match if unsure[register] { 1 } else { turn % 3 } {
            0 => (Kind::Write { value }, call(Method::PATCH, path, MERGE_PATCH, Some(&patch))),
            1 => (Kind::Read { value }, call(Method::GET, path, JSON, None)),
            _ => {
                patch["metadata"]["resourceVersion"] = revision.to_string().into();
                let kind = Kind::Swap { expected, value, done: None };
                (kind, call(Method::PATCH, path, MERGE_PATCH, Some(&patch)))
            }
        };
        let called = shared.began.elapsed();
        let answer = ask(&shared, &mut connection, &address, asked).await;
        let answered = shared.began.elapsed();
        let operation = |kind, answered, revision| Operation { client, kind, called, answered, revision };
        match (answer, kind) {
            (Ok(Answer::Now(now, revision)), Kind::Read { .. }) => {
                unsure[register] = false;
                seen[register] = (now, revision);
                operations.push((register, operation(Kind::Read { value: now }, Some(answered), Some(revision))));
            }
            (Ok(Answer::Now(now, revision)), kind) => {
                assert_eq!(now, value, "a write should return the written value");
                seen[register] = (now, revision);
                let kind = match kind {
                    Kind::Swap { expected, value, .. } => Kind::Swap { expected, value, done: Some(true) },
                    kind => kind,
                };
                operations.push((register, operation(kind, Some(answered), Some(revision))));
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            (Ok(Answer::Conflict), Kind::Swap { expected, value, .. }) => {
                let kind = Kind::Swap { expected, value, done: Some(false) };
                operations.push((register, operation(kind, Some(answered), None)));
            }
            (Ok(Answer::NotSent), _) => {}
            (_, Kind::Read { .. }) => connection = None,
            (_, kind) => {
                connection = None;
                unsure[register] = true;
                operations.push((register, operation(kind, None, None)));
            }
        }
        tokio::time::sleep(if shared.throttled.load(Ordering::Relaxed) { THROTTLED_PAUSE } else { PAUSE }).await;
    }
    operations
}

/// Why a watch has ended without an error.
enum Ending {
    /// The hub no longer has the events after the last revision.
    Expired,
    Closed,
}

/// Watches all registers on one hub from revision `from`, resuming after disconnects. Returns each register's events,
/// in stretches without gaps in the history.
async fn watch(shared: Arc<Shared>, address: String, from: u64) -> Vec<Vec<Stretch>> {
    let mut ended = vec![Vec::new(); shared.registers.len()];
    let mut current = vec![Stretch::after(from); shared.registers.len()];
    let mut last = from;
    while last < shared.latest.load(Ordering::Relaxed) {
        // Ignore errors: the next iteration resumes the watch, or finds it expired again.
        if let Ok(Ending::Expired) = watch_once(&shared, &address, &mut last, &mut current).await {
            eprintln!("the history after revision {last} has expired at {address}");
            assert!(shared.has_short_history.load(Ordering::Relaxed), "the hubs had no reason to drop that history");
            if let Ok(Ok(list)) = timeout(TIMEOUT, list_registers(&shared, &address)).await {
                for (number, name) in shared.registers.iter().enumerate() {
                    // Expect the events from the revision that the list shows for this register. If the list is stale,
                    // the changes that it lacks must then arrive through the watch.
                    let next =
                        Stretch::after(listed_revision(&list, name).expect("the list should have each register"));
                    ended[number].push(std::mem::replace(&mut current[number], next));
                }
                last = revision_of(&list).expect("the list should have a revision");
            }
        }
        tokio::time::sleep(REST).await;
    }
    for (stretches, stretch) in ended.iter_mut().zip(current) {
        stretches.push(stretch);
    }
    ended
}

async fn list_registers(shared: &Shared, address: &str) -> Result<Value> {
    let mut connection = Connection::open(address, &shared.tls, Protocol::Http1).await?;
    let list = connection.succeed(call(Method::GET, LINKS.to_owned(), JSON, None)).await?;
    Ok(serde_json::from_slice(&list)?)
}

/// The revision of a register's last change, according to a list.
fn listed_revision(list: &Value, name: &str) -> Option<u64> {
    revision_of(list["items"].as_array()?.iter().find(|item| item["metadata"]["name"] == name)?)
}

async fn watch_once(shared: &Shared, address: &str, last: &mut u64, stretches: &mut [Stretch]) -> Result<Ending> {
    use http_body_util::BodyExt as _;
    let path = format!("{LINKS}?watch=true&resourceVersion={last}");
    let mut connection = timeout(TIMEOUT, Connection::open(address, &shared.tls, Protocol::Http1)).await??;
    let answer = timeout(TIMEOUT, connection.begin(call(Method::GET, path, JSON, None))).await??;
    if answer.status() == StatusCode::GONE {
        return Ok(Ending::Expired);
    }
    ensure!(answer.status() == StatusCode::OK, "the watch request returned {}", answer.status());
    let mut body = answer.into_body();
    let mut rest = Vec::new();
    while *last < shared.latest.load(Ordering::Relaxed) {
        let Ok(frame) = timeout(PAUSE * 20, body.frame()).await else { continue };
        let Some(frame) = frame else { break };
        let Ok(data) = frame?.into_data() else { continue };
        rest.extend_from_slice(&data);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            let event: Value = serde_json::from_slice(&line)?;
            if event["object"]["code"] == StatusCode::GONE.as_u16() {
                return Ok(Ending::Expired);
            }
            ensure!(event["type"] != "ERROR", "the watch failed: {event}");
            if event["type"] == "BOOKMARK" {
                continue;
            }
            let (value, revision) = register(&event["object"])?;
            let name = event.pointer("/object/metadata/name").and_then(Value::as_str).unwrap_or_default();
            let at = shared.registers.iter().position(|known| known == name).context("an unknown register")?;
            stretches[at].notifications.push(Notification { revision, value });
            *last = revision;
        }
    }
    Ok(Ending::Closed)
}
