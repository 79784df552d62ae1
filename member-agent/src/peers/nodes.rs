//! ④⑦ The cluster's other machines. Each runs a node agent that gets its assignments from this one.
//!
//! This agent acts as the nodes' hub, with the same session protocol, ledger and work types. A node receives the
//! cluster's caches, its own mounts, the list of cache peers and the deny list. Its cache reports are merged into the
//! cluster's ([`merge`]).
//!
//! The session of a node with another protocol number is *frozen*. The node keeps its caches and mounts, but gets no
//! work and is no peer. Caches and loads are not complete until it is upgraded.
//!
//! Invariants: only nodes with a certificate of this cluster are served; a node is one process at a time; a node's
//! reports are dropped with its session and resent in the next. Deliberately absent: persisting node reports, and
//! deciding what a node should cache.

mod health;
mod per_node;
mod session;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::cache::{CachePhase, CacheReport, NodeUsage, Reach, VolumeWriters};
use fluvial_base::compatibility::{self, PROTOCOL};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::health::Machine;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::engines::NodeReport;
use fluvial_model::protocol::desired::{ScanWork, Work};
use fluvial_model::protocol::report::{
    AgentReport, LoadPhase, LoadReport, PodPins, Report, StoredReport, count_shares, merge, merge_loads,
};
use fluvial_operator::pods::machines::UNTAINTED;
use fluvial_transfer::records::blocks::BlockStore;
use jiff::Timestamp;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::machine::mounts::{FailedReads, VolumeHolds};
use crate::machine::platform::kubernetes::Kubernetes;
use crate::network::denied::Denials;
use crate::state::blocks::HubLink;
use crate::state::ledger::{self, Ledger};
use crate::state::stores::Stores;
use crate::state::usage::Meter;
use crate::state::workers::{Workers, folder_rules};

/// Time after startup within which all previous sessions have reconnected: maximum backoff plus session setup.
const RECONNECT_WINDOW: Duration = Duration::from_secs(25);

/// The state of a connected node.
struct NodeState {
    session: u64,
    report: AgentReport,
    /// The node's latest reports, by assignment id.
    reports: HashMap<String, StoredReport>,
}

impl NodeState {
    fn is_frozen(&self) -> bool {
        self.report.protocol != PROTOCOL
    }
}

/// The registry of connected nodes. Clones share state.
#[derive(Clone)]
pub struct Nodes {
    shared: Arc<Shared>,
}

impl fmt::Debug for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Nodes").field("cluster", &self.shared.cluster).finish_non_exhaustive()
    }
}

struct Shared {
    cluster: String,
    /// This machine's entry in the peer list, or `None` if it does not listen.
    own: Mutex<Option<Node>>,
    table: Mutex<Table>,
    /// Bumped on every node report, connect and disconnect.
    changed: watch::Sender<u64>,
    /// Broadcasts requests for diagnostics to all sessions. Each session asks its node to measure its machine, and
    /// sends the answer to the channel in the request.
    machine_questions: broadcast::Sender<mpsc::Sender<Machine>>,
    /// The list of the nodes that share their caches, including this machine.
    sharing: watch::Sender<Vec<Node>>,
    ledger: Ledger,
    blocks: BlockStore,
    link: HubLink,
    meter: Arc<Meter>,
    denied: Denials,
    tasks: TaskTracker,
    ending: CancellationToken,
    /// Whether this machine also caches.
    caches: bool,
    /// The cluster's API server, for secrets that the nodes need.
    kubernetes: Option<Kubernetes>,
    /// When this process started accepting node sessions.
    began: Instant,
    /// Which nodes cache which datasets. `None` unless this is the cluster agent.
    workers: Option<Arc<Workers>>,
    /// Held while a cluster report is merged and written.
    reporting: Mutex<()>,
}

#[derive(Default)]
struct Table {
    sessions: u64,
    nodes: BTreeMap<String, NodeState>,
    /// When each disconnected node left. Entries are kept for a day.
    disconnected: BTreeMap<String, Timestamp>,
    /// What [`Node::holds`] says, by node. The key `None` stands for this machine.
    holders: BTreeMap<Option<String>, BTreeSet<String>>,
    /// PVC exporter pods, by session.
    exporters: BTreeMap<u64, Node>,
    /// The dataset uid of each reader pod, by session.
    readers: BTreeMap<u64, String>,
    /// This machine's unmerged cache and load reports with their generations, by assignment.
    own: HashMap<String, (u64, Report)>,
    /// For each cache assignment, an opaque string that changes whenever local pods write to its dataset.
    written: BTreeMap<String, String>,
    /// The reads of local pods that fail or wait.
    failed_reads: FailedReads,
    /// Whether this agent can reach each of the sources that it was asked to test, by cache assignment and source id.
    reach: HashMap<String, BTreeMap<String, Reach>>,
    /// The holds (requests to stop writing) that this machine's writable volumes have confirmed. `None` if this machine
    /// serves no volumes.
    holds: Option<watch::Receiver<VolumeHolds>>,
}

impl Nodes {
    /// Creates an empty registry that publishes the peer list to `sharing`.
    pub fn new(
        cluster: &str,
        stores: Stores,
        denied: Denials,
        sharing: watch::Sender<Vec<Node>>,
        caches: bool,
        kubernetes: Option<Kubernetes>,
        workers: Option<Arc<Workers>>,
    ) -> Self {
        let Stores { ledger, blocks, link, meter } = stores;
        let shared = Shared {
            cluster: cluster.to_owned(),
            own: Mutex::default(),
            table: Mutex::default(),
            changed: watch::Sender::new(0),
            machine_questions: broadcast::Sender::new(8),
            sharing,
            ledger,
            blocks,
            link,
            meter,
            denied,
            tasks: TaskTracker::new(),
            ending: CancellationToken::new(),
            caches,
            kubernetes,
            began: Instant::now(),
            workers,
            reporting: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.shared.table.locked()
    }

    /// Sets this machine's entry in the peer list.
    pub fn set_own(&self, own: Option<Node>) {
        *self.shared.own.locked() = own;
        self.share();
    }

    /// Notifies on every node report, connect and disconnect.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.shared.changed.subscribe()
    }

    /// Capacity and usage of every connected node.
    pub fn usage(&self) -> Vec<NodeUsage> {
        self.table().nodes.values().flat_map(|node| node.report.nodes.clone()).collect()
    }

    /// Returns a node's report for this generation, or `None` if it is disconnected or has not reported.
    pub fn last_report(&self, node: &str, id: &str, generation: u64) -> Option<Report> {
        let table = self.table();
        let stored = table.nodes.get(node)?.reports.get(id)?;
        (stored.generation == generation).then(|| stored.report.clone())
    }

    /// The problem to report if the session of a node for which `is_involved` returns true is frozen.
    pub fn needs_upgrade(&self, is_involved: impl Fn(&str) -> bool) -> Option<Problem> {
        let message = self.table().nodes.iter().filter(|(name, _)| is_involved(name)).find_map(|(name, state)| {
            compatibility::mismatch("the cluster's agent", format_args!("node \"{name}\""), state.report.protocol)
        })?;
        Some(Problem { reason: Reason::NeedsUpgrade, message, retrying: true })
    }

    /// Each connected node's latest report on its own part of an engine.
    pub fn engine_reports(&self, id: &str) -> Vec<NodeReport> {
        let own = |(name, state): (&String, &NodeState)| match &state.reports.get(id)?.report {
            Report::Engine(report) => report.nodes.iter().find(|node| node.node == *name).cloned(),
            _ => None,
        };
        self.table().nodes.iter().filter_map(own).collect()
    }

    /// The name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.shared.cluster
    }

    /// The names of the connected nodes.
    pub fn names(&self) -> Vec<String> {
        self.table().nodes.keys().cloned().collect()
    }

    /// A connected node's latest report about itself.
    pub fn agent_report(&self, node: &str) -> Option<AgentReport> {
        Some(self.table().nodes.get(node)?.report.clone())
    }

    /// Chooses the connected node that scans a dataset's folders for this agent. The node must have the folders, and
    /// preferably has no taints. A frozen node is chosen only if there is no other, and the scan then waits for it.
    ///
    /// `None` if this machine caches data itself, or if no node qualifies yet.
    pub fn scanner(&self, work: &ScanWork) -> Option<String> {
        if self.shared.caches {
            return None;
        }
        let workers = self.shared.workers.as_ref()?;
        let has_operator = self.shared.kubernetes.as_ref().is_some_and(Kubernetes::serves_datasets);
        let unmet_rules_by_node = workers.subscribe_unmet().borrow().clone();
        // Choose no node until the operator has evaluated which nodes meet the rules.
        if has_operator && unmet_rules_by_node.is_none() {
            return None;
        }
        let unmet_rules_by_node = unmet_rules_by_node.unwrap_or_default();
        let rules = folder_rules(&work.dataset, &work.sources);
        let fails_rule = |node: &String, rule: &str| {
            unmet_rules_by_node.get(node).is_some_and(|unmet_rules| unmet_rules.contains(rule))
        };
        let eligible_nodes = self.names().into_iter().filter(|node| !rules.iter().any(|rule| fails_rule(node, rule)));
        let is_frozen = |node: &String| self.table().nodes.get(node).is_some_and(NodeState::is_frozen);
        eligible_nodes.min_by_key(|node| (is_frozen(node), fails_rule(node, UNTAINTED)))
    }

    /// Waits until the dataset has no reader pods.
    pub async fn until_no_readers(&self, uid: &str) {
        if !self.shared.caches {
            // After a restart of this agent, first give the reader pods time to reconnect.
            tokio::time::sleep_until(self.shared.began + RECONNECT_WINDOW).await;
        }
        let mut changed = self.changed();
        while self.table().readers.values().any(|read| read == uid) {
            // Cannot fail: `self` owns the sender.
            let _ = changed.changed().await;
        }
    }

    /// Whether any engine has a directory on a connected node.
    pub fn has_engine_data(&self) -> bool {
        self.table().nodes.values().any(|node| node.report.has_engine_data)
    }

    /// The uids of the datasets that pods have mounted. A uid appears once for each connected node that mounts it.
    pub fn mounted(&self) -> Vec<String> {
        self.table().nodes.values().flat_map(|node| node.report.mounted.iter().cloned()).collect()
    }

    /// The versions that the pods of each connected node keep.
    pub fn pod_pins(&self) -> Vec<(String, PodPins)> {
        self.table().nodes.iter().map(|(name, node)| (name.clone(), node.report.pod_pins.clone())).collect()
    }

    /// Whether a node has a session.
    pub fn is_connected(&self, node: &str) -> bool {
        self.table().nodes.contains_key(node)
    }

    /// Writes this machine's report `own` to the ledger. A cache or load report is remembered and first merged with the
    /// nodes' reports; any other is written as it is.
    pub fn publish(&self, ledger: &Ledger, id: &str, generation: u64, mut own: Report) -> Result<(), ledger::Error> {
        match &mut own {
            Report::Cache(report) => {
                if let Some(entry) = ledger.entry(id).filter(|entry| entry.assignment.generation == generation)
                    && let Work::Cache(work) = &entry.assignment.work
                {
                    report.paths_digest = work.paths_digest();
                }
            }
            Report::Load(_) => {}
            _ => return ledger.report(id, generation, &own),
        }
        let _guard = self.lock_merges();
        self.table().own.insert(id.to_owned(), (generation, own));
        self.write_merged_report(ledger, id)
    }

    /// Serializes merges, so that an older one cannot overwrite a newer one.
    fn lock_merges(&self) -> MutexGuard<'_, ()> {
        self.shared.reporting.locked()
    }

    /// Merges all reports for an assignment and writes the result to the ledger.
    fn write_merged_report(&self, ledger: &Ledger, id: &str) -> Result<(), ledger::Error> {
        let Some((generation, own_report)) = self.table().own.get(id).cloned() else { return Ok(()) };
        let mut merged = match own_report {
            Report::Cache(own_report) => {
                let mut merged = self.table().merge_caches(id, own_report, self.shared.caches);
                // A node passes its share on to the cluster's agent.
                if self.shared.workers.is_some() {
                    count_shares(&mut merged);
                }
                merged.writers = self.volume_writers(ledger, id).map(Box::new);
                self.add_claims(ledger, id, &mut merged);
                // What a frozen node has cached is unknown, so the cache is not ready.
                if let Some(problem) = self.needs_upgrade(|_| true) {
                    merged.problem.get_or_insert(problem);
                    let versions = merged.versions.iter_mut().map(|version| &mut version.phase);
                    for phase in versions.chain([&mut merged.phase]).filter(|phase| **phase == CachePhase::Ready) {
                        *phase = CachePhase::Filling;
                    }
                }
                Report::Cache(merged)
            }
            Report::Load(own_report) => {
                // A load is merged over the nodes that cache its dataset, unless Fluid runs it.
                let all_workers = self.shared.workers.as_ref();
                let work = ledger.assignment(id).map(|assignment| assignment.work);
                Report::Load(match all_workers.zip(work) {
                    Some((all_workers, Work::Load(load))) if !load.served_by_fluid => {
                        let workers = all_workers.of(&load.dataset.uid);
                        let merged = self.table().merge_loads(id, generation, own_report, &workers);
                        // A frozen node may be one of the workers again after its upgrade, so the load waits for it.
                        match self.needs_upgrade(|_| true) {
                            Some(problem) if merged.phase != LoadPhase::Failed => {
                                LoadReport { phase: LoadPhase::Loading, problem: Some(problem), ..merged }
                            }
                            _ => merged,
                        }
                    }
                    _ => own_report,
                })
            }
            own_report => own_report,
        };
        self.name_failing_nodes(id, &mut merged);
        ledger.report(id, generation, &merged)
    }

    /// Adds the state of a cache's PVCs to its report, if this agent creates PVCs.
    fn add_claims(&self, ledger: &Ledger, id: &str, report: &mut CacheReport) {
        let Some(claims) = self.shared.kubernetes.as_ref().and_then(Kubernetes::claims) else { return };
        let claims = claims.borrow().get(id).cloned().unwrap_or_default();
        if let Some(Work::Cache(work)) = ledger.assignment(id).map(|assignment| assignment.work) {
            report.claimed = work.claimed(&claims.unused);
            report.claimed.pinned.extend(claims.pod_pins);
        }
        report.claims = Some(claims.states);
        report.rescan_requested = claims.rescan_requested;
    }

    /// Rewrites a cache's report whenever the state of its PVCs changes. Returns immediately if this agent creates no
    /// PVCs.
    pub async fn report_claims(&self) {
        let Some(mut claims) = self.shared.kubernetes.as_ref().and_then(Kubernetes::claims) else { return };
        let mut reported = HashMap::new();
        loop {
            let current = claims.borrow_and_update().clone();
            let changed = current.keys().filter(|id| reported.get(*id) != current.get(*id)).cloned().collect();
            match self.remerge_reports(changed).await {
                Ok(()) => reported = current,
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "cannot report the state of claims")
                }
            }
            if claims.changed().await.is_err() {
                return;
            }
        }
    }

    /// Lists the nodes on which pods may write to a cache's dataset, and whether all have stopped writing on request.
    /// `None` if the dataset is not writable.
    ///
    /// Pods can also write on a disconnected node, so the list keeps the nodes of the previous report unless Kubernetes
    /// has deleted them.
    fn volume_writers(&self, ledger: &Ledger, id: &str) -> Option<VolumeWriters> {
        let entry = ledger.entry(id)?;
        let Work::Cache(work) = &entry.assignment.work else { return None };
        if work.write_targets.is_empty() {
            return None;
        }
        let earlier = entry.last_report.as_deref().and_then(writers_of).into_iter().flat_map(|writers| &writers.nodes);
        let exists = |node: &&String| !self.shared.workers.as_ref().is_some_and(|workers| workers.is_deleted(node));
        let earlier = earlier.filter(exists).cloned().collect();
        Some(self.table().merge_writers(id, work.hold.as_ref(), earlier))
    }

    /// Updates the cluster's reports whenever local volumes confirm or release a hold (a request to stop writing),
    /// until the channel closes.
    ///
    /// Reports take the holds into account from this call on, even before the returned future is polled.
    pub fn follow_holds(self, mut holds: watch::Receiver<VolumeHolds>) -> impl Future<Output = ()> {
        self.table().holds = Some(holds.clone());
        let mut previous_holds = holds.borrow_and_update().clone();
        async move {
            while holds.changed().await.is_ok() {
                let current_holds = holds.borrow_and_update().clone();
                let changed_ids = current_holds
                    .keys()
                    .chain(previous_holds.keys())
                    .filter(|id| current_holds.get(*id) != previous_holds.get(*id));
                let changed_ids = changed_ids.cloned().collect();
                if let Err(error) = self.remerge_reports(changed_ids).await {
                    tracing::error!(error = &error as &dyn std::error::Error, "failed to record a hold of pods");
                }
                previous_holds = current_holds;
            }
        }
    }

    /// Reflects writes through local volumes in the cluster's reports, until the channel closes.
    pub async fn follow(self, mut written: watch::Receiver<BTreeMap<String, String>>) {
        while written.changed().await.is_ok() {
            let now = written.borrow_and_update().clone();
            let before = std::mem::replace(&mut self.table().written, now.clone());
            let changes = now.into_iter().filter(|(id, text)| before.get(id) != Some(text)).map(|(id, _)| id).collect();
            if let Err(error) = self.remerge_reports(changes).await {
                tracing::error!(error = &error as &dyn std::error::Error, "failed to record writes by pods");
            }
        }
    }

    /// Reflects the failed reads of local pods in the cluster's reports, until the channel closes.
    pub async fn follow_failed_reads(self, mut failed: watch::Receiver<FailedReads>) {
        while failed.changed().await.is_ok() {
            let now = failed.borrow_and_update().clone();
            let before = std::mem::replace(&mut self.table().failed_reads, now.clone());
            let changes = now.keys().chain(before.keys()).filter(|key| now.get(*key) != before.get(*key));
            if let Err(error) = self.remerge_reports(changes.map(|(id, _)| id.clone()).collect()).await {
                tracing::error!(error = &error as &dyn std::error::Error, "failed to record a failed read of a pod");
            }
        }
    }

    /// Replaces the results of reachability checks that the reports of the cache `id` carry from now on.
    pub(crate) fn set_probes(&self, id: &str, probes: BTreeMap<String, Reach>) {
        let mut table = self.table();
        table.reach.remove(id);
        table.reach.extend((!probes.is_empty()).then(|| (id.to_owned(), probes)));
    }

    /// Records the result of the reachability check `key` of the cache `id`, and rewrites that cache's report. A check
    /// that `set_probes` has not listed is ignored.
    pub(crate) async fn record_probe(&self, id: &str, key: &str, reach: Reach) {
        if let Some(recorded) = self.table().reach.get_mut(id).and_then(|probes| probes.get_mut(key)) {
            *recorded = reach;
        }
        if let Err(error) = self.remerge_reports(vec![id.to_owned()]).await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to record the result of a probe");
        }
    }

    /// This machine's latest unmerged load report, at any generation.
    pub fn own_load(&self, id: &str) -> Option<LoadReport> {
        match self.table().own.get(id) {
            Some((_, Report::Load(load))) => Some(load.clone()),
            _ => None,
        }
    }

    /// Forgets an assignment.
    pub fn forget(&self, id: &str) {
        let mut table = self.table();
        table.own.remove(id);
        table.reach.remove(id);
        table.nodes.values_mut().for_each(|node| drop(node.reports.remove(id)));
    }

    /// Ends every session and waits for that.
    pub async fn shutdown(&self) {
        self.shared.ending.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }

    /// Ids of the loads, whose merged reports change when a node connects or disconnects.
    fn loads(&self) -> Vec<String> {
        let table = self.table();
        let is_load = |(id, (_, own)): (&String, &(u64, Report))| matches!(own, Report::Load(_)).then(|| id.clone());
        table.own.iter().filter_map(is_load).collect()
    }

    /// Ids of the caches and loads, whose merged reports change when a frozen node connects or disconnects.
    fn caches_and_loads(&self) -> Vec<String> {
        self.table().own.keys().cloned().collect()
    }

    /// Re-merges these assignments' reports after a node reported or disconnected.
    async fn remerge_reports(&self, ids: Vec<String>) -> Result<(), ledger::Error> {
        self.shared.changed.send_modify(|changes| *changes += 1);
        let nodes = self.clone();
        let remerge_reports = move |ledger: &Ledger| {
            let _guard = nodes.lock_merges();
            ids.iter().try_for_each(|id| nodes.write_merged_report(ledger, id))
        };
        self.shared.ledger.call(remerge_reports).await
    }

    /// Rebuilds the list of peers that share their caches (this machine, the nodes that are not frozen and the PVC
    /// exporters), and publishes it if it changed.
    fn share(&self) {
        let own_node = self.shared.own.locked().clone();
        let peer_of = |(name, state): (&String, &NodeState)| {
            let media = state.report.nodes.iter().flat_map(|node| &node.media);
            let capacity_bytes = media.map(|medium| medium.capacity_bytes).fold(0, u64::saturating_add);
            let address = state.report.address.clone();
            let is_draining = state.report.is_draining;
            (!state.is_frozen()).then(|| Node {
                name: name.clone(),
                address,
                capacity_bytes,
                is_draining,
                ..Node::default()
            })
        };
        let mut peers: Vec<Node> = own_node.into_iter().chain(self.table().nodes.iter().filter_map(peer_of)).collect();
        let holders = self.table().holders.clone();
        for peer in &mut peers {
            let name = (!peer.is_cluster_agent).then(|| peer.name.clone());
            peer.holds = holders.get(&name).cloned().unwrap_or_default();
        }
        if let Some(workers) = &self.shared.workers {
            let nodes_had_time_to_reconnect = self.shared.began.elapsed() > RECONNECT_WINDOW;
            workers.mark(&mut peers, nodes_had_time_to_reconnect);
        }
        peers.extend(self.table().exporters.values().cloned());
        self.shared.sharing.send_if_modified(|published| std::mem::replace(published, peers) != *published);
    }
}

fn writers_of(stored: &StoredReport) -> Option<&VolumeWriters> {
    if let Report::Cache(report) = &stored.report { report.writers.as_deref() } else { None }
}

impl Table {
    /// Finds for each dataset the node that has cached the most of it, if that is at least half of a version.
    fn find_holders(&mut self) {
        let own = self.own.iter().map(|(id, (_, report))| (None, id, report));
        let others = self
            .nodes
            .iter()
            .flat_map(|(name, state)| state.reports.iter().map(move |(id, stored)| (Some(name), id, &stored.report)));
        let mut fullest: HashMap<&str, (u64, Option<&String>)> = HashMap::new();
        for (node, id, report) in own.chain(others) {
            let Report::Cache(cache) = report else { continue };
            let versions = std::iter::once(cache).chain(&cache.versions);
            let held = versions.filter(|version| version.cached_bytes >= version.total_bytes / 2);
            let bytes = held.map(|version| version.cached_bytes).fold(0, u64::saturating_add);
            // A cache's id ends with the uid of its dataset.
            let uid = id.rsplit('/').next().unwrap_or_default();
            if bytes > fullest.get(uid).map_or(0, |(most, _)| *most) {
                fullest.insert(uid, (bytes, node));
            }
        }
        let mut holders = BTreeMap::<Option<String>, BTreeSet<String>>::new();
        for (uid, (_, node)) in fullest {
            holders.entry(node.cloned()).or_default().insert(uid.to_owned());
        }
        self.holders = holders;
    }

    /// Merges the confirmations of a hold, which is a request to stop writing. The hold counts as confirmed once this
    /// machine, every node in `nodes` and every connected node have confirmed it.
    fn merge_writers(&self, id: &str, hold: Option<&String>, mut nodes: BTreeSet<String>) -> VolumeWriters {
        nodes.extend(self.nodes.keys().cloned());
        let held_by = |node: &str| writers_of(self.nodes.get(node)?.reports.get(id)?)?.held.as_ref();
        let waiting_for = nodes.iter().find(|node| hold.is_some() && held_by(node) != hold).cloned();
        // This machine needs to confirm only if it has a writable volume of the dataset.
        let own = self.holds.as_ref().and_then(|holds| holds.borrow().get(id).cloned());
        let is_held = waiting_for.is_none() && own.is_none_or(|own| own.as_ref() == hold);
        VolumeWriters { nodes, held: if is_held { hold.cloned() } else { None }, waiting_for }
    }

    /// Merges this machine's cache report with the nodes'. `caches_here` is whether this machine caches too.
    fn merge_caches(&self, id: &str, mut own_report: CacheReport, caches_here: bool) -> CacheReport {
        let node_reports = self.nodes.values().filter_map(|state| match &state.reports.get(id)?.report {
            Report::Cache(report) => Some(report),
            _ => None,
        });
        own_report.written = self.written.get(id).cloned().unwrap_or_default();
        own_report.failed_read =
            self.failed_reads.iter().find(|((cache_id, _), _)| cache_id == id).map(|(_, read)| Box::new(read.clone()));
        own_report.reach = self.reach.get(id).cloned().unwrap_or_default();
        let mut node_reports = node_reports.peekable();
        if !caches_here && node_reports.peek().is_some() {
            // This machine does not cache, so its own report counts as ready and cannot delay the cluster's.
            let mark_ready = |cache: &mut CacheReport| {
                if cache.problem.is_none() && cache.phase == CachePhase::Filling {
                    cache.phase = CachePhase::Ready;
                }
            };
            mark_ready(&mut own_report);
            own_report.versions.iter_mut().for_each(mark_ready);
        }
        merge(own_report, node_reports)
    }

    /// Merges the load reports of `workers`, which may or may not include this machine.
    fn merge_loads(&self, id: &str, generation: u64, own_report: LoadReport, workers: &[Node]) -> LoadReport {
        if workers.is_empty() && own_report.problem.is_some() {
            return own_report;
        }
        let report_of = |node: &Node| {
            if node.is_cluster_agent {
                return own_report.clone();
            }
            match self.nodes.get(&node.name).and_then(|state| state.reports.get(id)) {
                Some(StoredReport { report: Report::Load(load), generation: reported_generation, .. })
                    if *reported_generation == generation =>
                {
                    load.clone()
                }
                // The node has not started this generation of the load, so it counts with an empty report.
                _ => LoadReport::default(),
            }
        };
        merge_loads(&own_report.root, &workers.iter().map(report_of).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // A load completes when all its nodes are done.
    #[test]
    fn load_is_done_when_all_workers_are_done() {
        let node = |name: &str, is_cluster_agent| Node {
            name: name.into(),
            capacity_bytes: 1,
            is_cluster_agent,
            ..Node::default()
        };
        let [own, a, b] = [node("own", true), node("a", false), node("b", false)];
        let load_report = |phase, idle| LoadReport { phase, idle, root: "r".into(), ..LoadReport::default() };
        let done = load_report(LoadPhase::Done, false);
        let idle = load_report(LoadPhase::Loading, true);
        let mut table = Table::default();
        let mut receive = |node: &str, load: &LoadReport| {
            let stored = StoredReport { generation: 2, sequence: 0, report: Report::Load(load.clone()) };
            let reports = HashMap::from([("load/1".to_owned(), stored)]);
            table.nodes.insert(node.to_owned(), NodeState { session: 1, report: AgentReport::default(), reports });
        };
        receive("a", &done);
        receive("b", &idle);
        let phase = |own: &LoadReport, workers: &[&Node], generation| {
            let workers: Vec<Node> = workers.iter().map(|node| (*node).clone()).collect();
            table.merge_loads("load/1", generation, own.clone(), &workers).phase
        };
        assert_eq!(phase(&idle, &[&a], 2), LoadPhase::Done, "the others have nothing to do");
        assert_eq!(phase(&idle, &[&a], 3), LoadPhase::Loading, "that was another load");
        assert_eq!(phase(&idle, &[&b], 2), LoadPhase::Loading, "it replaced a node that is gone");
        assert_eq!(phase(&done, &[&own, &a], 2), LoadPhase::Done);
        assert_eq!(phase(&idle, &[&own, &a], 2), LoadPhase::Loading);
        assert_eq!(phase(&idle, &[], 2), LoadPhase::Loading, "nobody is there");
    }

    // A cluster reports the cached size of the node with the most data, and is `Ready` only when all nodes are.
    #[test]
    fn cache_is_ready_when_all_nodes_are_and_has_the_size_of_the_fullest() {
        use CachePhase::{Filling, Ready};
        let cache =
            |(phase, cached_bytes)| CacheReport { phase, cached_bytes, root: "r".into(), ..CacheReport::default() };
        for (own, [a, b], expected) in [
            ((Ready, 10), [(Ready, 30), (Ready, 20)], (Ready, 30)),
            ((Ready, 10), [(Filling, 5), (Ready, 20)], (Filling, 20)),
            ((Ready, 40), [(Ready, 30), (Filling, 5)], (Filling, 40)),
            ((Filling, 5), [(Ready, 30), (Ready, 20)], (Filling, 30)),
        ] {
            let mut table = Table::default();
            for (node, held) in [("a", a), ("b", b)] {
                let stored = StoredReport { generation: 1, sequence: 0, report: Report::Cache(cache(held)) };
                let reports = HashMap::from([("cache/1".to_owned(), stored)]);
                table.nodes.insert(node.to_owned(), NodeState { session: 1, report: AgentReport::default(), reports });
            }
            let merged = table.merge_caches("cache/1", cache(own), true);
            assert_eq!((merged.phase, merged.cached_bytes), expected, "{own:?}, {a:?}, {b:?}");
        }
    }
}
