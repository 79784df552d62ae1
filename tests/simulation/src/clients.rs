//! Simulated clients. They write, compare-and-swap, read, list and watch registers on any node, and record the
//! responses.
//!
//! A request runs on the node's runtime. If the node dies its outcome is unknown, as it would be over a network.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{Op, Revision, Txn, TxnOutcome};
use fluvial_raft::store::{Consistency, ListRequest, Store as _, StoreError};

use crate::history::{Kind, Operation};
use crate::shared::{ServingNode, SharedState, Watched};

/// The number of single-key registers, in addition to the pair of keys.
const REGISTERS: u64 = 3;
/// The two keys that are always written together, as one register.
const PAIR: [&str; 2] = ["r/pair-a", "r/pair-b"];
const PAIR_NAME: &str = "r/pair";
/// The request timeout.
const TIMEOUT: Duration = Duration::from_secs(6);

/// Runs `request` on the node. Returns `None` if the node died or the request timed out.
pub async fn ask<T: Send + 'static>(
    serving_node: &ServingNode,
    request: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let running = serving_node.runtime.spawn(request);
    tokio::time::timeout(TIMEOUT, running).await.ok()?.ok()
}

fn bytes(value: u64) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn number(bytes: &[u8]) -> u64 {
    std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX)
}

/// One client.
pub struct Client {
    pub shared: Arc<SharedState>,
    pub me: usize,
    /// The last observed value of each register, and the revision that wrote it.
    known: BTreeMap<String, (u64, Revision)>,
}

impl Client {
    pub fn new(shared: Arc<SharedState>, me: usize) -> Self {
        Self { shared, me, known: BTreeMap::new() }
    }

    /// Sends requests until the run ends.
    pub async fn run(mut self) {
        let slowest = 10 + self.shared.below(80);
        while !self.shared.stopping() {
            tokio::time::sleep(Duration::from_millis(1 + self.shared.below(slowest))).await;
            let Some(serving_node) = self.shared.serving_node() else { continue };
            let key = format!("r/{}", self.shared.below(REGISTERS));
            match self.shared.below(10) {
                0..=2 => self.write(&serving_node, &key).await,
                3..=4 => self.swap(&serving_node, &key).await,
                5..=7 => drop(self.read(&serving_node, &key).await),
                8 if self.shared.below(2) == 0 => self.write_pair(&serving_node).await,
                8 => drop(self.read_pair(&serving_node).await),
                _ => self.check_stale_list(&serving_node).await,
            }
        }
    }

    /// Reads every register a final time, at `serving_node`. Returns whether all reads succeeded.
    pub async fn read_all(&mut self, serving_node: &ServingNode) -> bool {
        let mut all = self.read_pair(serving_node).await;
        for register in 0..REGISTERS {
            all &= self.read(serving_node, &format!("r/{register}")).await;
        }
        all
    }

    fn record_operation(&self, key: &str, kind: Kind, called: Duration, answered: bool, revision: Option<Revision>) {
        let answered = answered.then(|| self.shared.moment());
        let revision = revision.map(|revision| revision.0);
        let operation = Operation { client: self.me, kind, called, answered, revision };
        self.shared.trace.record(format_args!("{key} {operation}"));
        self.shared.figures.count("operations");
        self.shared.records().operations.entry(key.to_owned()).or_default().push(operation);
    }

    /// Classifies a write's result: its outcome, `None` if unknown, or an error if it certainly did not happen.
    fn outcome(&self, value: u64, answer: Option<Result<TxnOutcome, StoreError>>) -> Result<Option<TxnOutcome>, ()> {
        match answer {
            Some(Ok(outcome)) => Ok(Some(outcome)),
            Some(Err(StoreError::Unavailable { .. })) => {
                self.shared.figures.count("writes refused");
                self.shared.records().refused.insert(value);
                Err(())
            }
            None | Some(Err(StoreError::UnknownOutcome { .. })) => {
                self.shared.figures.count("writes unknown");
                Ok(None)
            }
            Some(Err(error)) => {
                self.shared.violated(format!("a write failed unexpectedly: {error}"));
                Err(())
            }
        }
    }

    async fn write(&mut self, serving_node: &ServingNode, key: &str) {
        let value = self.shared.value();
        let txn =
            Txn { compares: vec![], ops: vec![Op::Put { key: key.to_owned(), value: bytes(value) }], audit: vec![] };
        self.put(serving_node, key, value, txn).await;
    }

    async fn write_pair(&mut self, serving_node: &ServingNode) {
        let value = self.shared.value();
        let put = |key: &str| Op::Put { key: key.to_owned(), value: bytes(value) };
        self.put(serving_node, PAIR_NAME, value, Txn { compares: vec![], ops: PAIR.map(put).to_vec(), audit: vec![] })
            .await;
    }

    async fn put(&mut self, serving_node: &ServingNode, register: &str, value: u64, txn: Txn) {
        let called = self.shared.moment();
        let store = serving_node.store.clone();
        let answer = ask(serving_node, async move { store.txn(txn).await }).await;
        let Ok(outcome) = self.outcome(value, answer) else { return };
        let kind = Kind::Write { value };
        match outcome {
            Some(TxnOutcome::Committed { revision }) => {
                self.record_operation(register, kind, called, true, Some(revision));
                self.known.insert(register.to_owned(), (value, revision));
            }
            Some(TxnOutcome::Conflict { .. }) => self.shared.violated("an unconditional write conflicted".into()),
            None => self.record_operation(register, kind, called, false, None),
        }
    }

    async fn swap(&mut self, serving_node: &ServingNode, key: &str) {
        let Some((expected, revision)) = self.known.get(key).copied() else {
            self.read(serving_node, key).await;
            return;
        };
        let value = self.shared.value();
        let txn = match expected {
            0 => Txn::create(key, bytes(value)),
            _ => Txn::replace(key, revision, bytes(value)),
        };
        let called = self.shared.moment();
        let store = serving_node.store.clone();
        let answer = ask(serving_node, async move { store.txn(txn).await }).await;
        let Ok(outcome) = self.outcome(value, answer) else { return };
        let kind = |done| Kind::Swap { expected, value, done };
        match outcome {
            Some(TxnOutcome::Committed { revision }) => {
                self.record_operation(key, kind(Some(true)), called, true, Some(revision));
                self.known.insert(key.to_owned(), (value, revision));
            }
            Some(TxnOutcome::Conflict { current, .. }) => {
                self.record_operation(key, kind(Some(false)), called, true, None);
                if let Some(current) = current {
                    self.known.insert(key.to_owned(), (number(&current.value), current.mod_revision));
                }
            }
            None => {
                self.record_operation(key, kind(None), called, false, None);
                self.known.remove(key);
            }
        }
    }

    async fn read(&mut self, serving_node: &ServingNode, key: &str) -> bool {
        let called = self.shared.moment();
        let store = serving_node.store.clone();
        let asked = key.to_owned();
        let answer = ask(serving_node, async move { store.get(&asked, Consistency::Linearizable).await }).await;
        match answer {
            Some(Ok(found)) => {
                let value = found.as_ref().map_or(0, |kv| number(&kv.value));
                let revision = found.map(|kv| kv.mod_revision);
                self.shared.figures.count("reads");
                self.record_operation(key, Kind::Read { value }, called, true, revision);
                self.known.insert(key.to_owned(), (value, revision.unwrap_or_default()));
                return true;
            }
            Some(Err(StoreError::Corrupt { what })) => self.shared.violated(format!("a read found corruption: {what}")),
            _ => self.shared.figures.count("reads refused"),
        }
        false
    }

    async fn read_pair(&mut self, serving_node: &ServingNode) -> bool {
        let called = self.shared.moment();
        let store = serving_node.store.clone();
        let request = ListRequest { prefix: PAIR_NAME.into(), ..ListRequest::default() };
        let Some(Ok(listing)) = ask(serving_node, async move { store.list(request).await }).await else {
            self.shared.figures.count("reads refused");
            return false;
        };
        let found: Vec<(u64, Revision)> =
            listing.items.iter().map(|item| (number(&item.value), item.mod_revision)).collect();
        let (value, revision) = match found[..] {
            [] => (0, None),
            [one, other] if one == other => (one.0, Some(one.1)),
            _ => {
                self.shared.violated(format!("a transaction's writes were not read atomically: {found:?}"));
                return false;
            }
        };
        self.shared.figures.count("reads");
        self.record_operation(PAIR_NAME, Kind::Read { value }, called, true, revision);
        true
    }

    /// Makes a stale list, and checks that the node's revision has not gone backwards.
    async fn check_stale_list(&mut self, serving_node: &ServingNode) {
        let shown = self.shared.records().shown.get(&serving_node.node).copied().unwrap_or(0);
        let store = serving_node.store.clone();
        let request = ListRequest { prefix: "r/".into(), consistency: Consistency::Stale, ..ListRequest::default() };
        if let Some(Ok(listing)) = ask(serving_node, async move { store.list(request).await }).await {
            let revision = listing.revision.0;
            if revision < shown {
                let node = serving_node.node;
                return self.shared.violated(format!("node {node} returned revision {shown}, then {revision}"));
            }
            self.shared.figures.count("stale reads");
            let mut records = self.shared.records();
            let newest = records.shown.entry(serving_node.node).or_default();
            *newest = revision.max(*newest);
        }
    }
}

/// Watches all registers, moving from node to node and resuming where the previous watch ended.
pub async fn watch(shared: Arc<SharedState>) {
    let mut at = 0;
    while !shared.stopping() {
        tokio::time::sleep(Duration::from_millis(1 + shared.below(300))).await;
        let Some(serving_node) = shared.serving_node() else { continue };
        let watched = {
            let mut records = shared.records();
            records.watched.push(Watched { from: at, upto: at, notifications: Vec::new() });
            records.watched.len() - 1
        };
        let telling = Arc::clone(&shared);
        let store = serving_node.store.clone();
        // The watch ends when its node dies, or after a random time, and resumes elsewhere.
        let limit = Duration::from_millis(200 + shared.below(8000));
        let running = serving_node.runtime.spawn(tokio::time::timeout(limit, follow(telling, store, watched)));
        let end = running.await;
        at = shared.records().watched[watched].upto;
        if let Ok(Ok(Some(oldest))) = end {
            // The history was compacted: relist and watch from there.
            shared.figures.count("watches compacted");
            let store = serving_node.store.clone();
            let Some(Ok(listing)) = ask(&serving_node, async move { store.list(ListRequest::default()).await }).await
            else {
                continue;
            };
            if listing.revision < oldest {
                shared.violated(format!("history begins at {oldest}, the listing is at {}", listing.revision));
            }
            at = at.max(listing.revision.0);
        }
    }
}

/// Records a watch's events until it ends. Returns the oldest available revision if it ended by compaction.
async fn follow(shared: Arc<SharedState>, store: fluvial_raft::node::RaftStore, watched: usize) -> Option<Revision> {
    let from = shared.records().watched[watched].from;
    let mut watch = match store.watch("r/", Revision(from)).await {
        Ok(watch) => watch,
        Err(StoreError::Compacted { oldest }) => return Some(oldest),
        Err(_) => return None,
    };
    loop {
        let events = match watch.next().await {
            Ok(events) => events,
            Err(StoreError::Compacted { oldest }) => return Some(oldest),
            Err(_) => return None,
        };
        let mut records = shared.records();
        let watched = &mut records.watched[watched];
        let notifications = events.iter().map(|event| {
            let value = event.value.as_ref().map_or(0, |kv| number(&kv.value));
            (event.revision.0, event.key.clone(), value)
        });
        let before = watched.notifications.len();
        watched.notifications.extend(notifications);
        shared.figures.add("events watched", (watched.notifications.len() - before) as u64);
        let early =
            watched.notifications[before..].iter().find(|notifications| notifications.0 <= watched.upto).cloned();
        let upto = watch.revision().0;
        let fault = match early {
            Some(early) => {
                Some(format!("{early:?} was delivered to a watcher that had already reached revision {}", watched.upto))
            }
            None if upto < watched.upto => Some(format!("a watch went back from {} to {upto}", watched.upto)),
            None => None,
        };
        watched.upto = upto;
        drop(records);
        if let Some(fault) = fault {
            shared.violated(fault);
        }
    }
}
