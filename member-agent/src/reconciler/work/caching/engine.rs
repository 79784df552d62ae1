//! Engine work: every node supervises its components, and the cluster agent also chooses the workers and merges the
//! nodes' reports.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::caching::peer_cache::WorkerRequirements;
use fluvial_model::engines::{EngineReport, EngineWork, NodeReport, Topology};
use fluvial_model::protocol::report::Report;
use fluvial_operator::engines::{EnginePods, PodHistory};
use fluvial_operator::runtime::NO_NODE_MATCHES;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::machine::engines::Supervisor;
use crate::peers::nodes::Nodes;
use crate::reconciler::work::WorkError;
use crate::reconciler::work::tasks::EngineTasks;
use crate::state::ledger::Secrets;

/// How long a worker may be disconnected before another node takes its place.
const WORKER_GRACE: Duration = Duration::from_secs(60);
/// How often the cluster agent merges its nodes' reports.
const MERGE_INTERVAL: Duration = Duration::from_millis(500);

/// Builds the retryable problem that work reports while its cache engine is not ready.
pub(crate) fn not_ready(message: String) -> Problem {
    Problem { reason: Reason::EngineNotReady, message, retrying: true }
}

/// Waits until no node reads through the engine pods of this assignment, if it has any. If a node's agent disconnects,
/// the node's readers still count for [`WORKER_GRACE`].
pub(crate) async fn until_engine_unused(nodes: &Nodes, id: &str) {
    let mut last_used = HashMap::new();
    loop {
        for node in nodes.engine_reports(id) {
            last_used.insert(node.node, node.in_use.then(Instant::now));
        }
        if !last_used.values().flatten().any(|at| at.elapsed() < WORKER_GRACE) {
            return;
        }
        tokio::time::sleep(MERGE_INTERVAL).await;
    }
}

impl EngineTasks {
    /// Runs an engine until cancelled, which leaves its components running.
    pub(crate) async fn run_engine(
        &self,
        id: &str,
        generation: u64,
        work: &EngineWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        // Two loops run side by side: `supervise` keeps this node's components running and sends their state through
        // this channel, and `publish_reports` publishes it. Either ends only with an error.
        let (node_state_sender, mut node_state) = watch::channel(None);
        // Adding zero makes the engine's metric appear before the first restart.
        self.core.env.engines.count_restarts(&work.engine, 0);
        let supervise = async {
            let env = &self.core.env;
            if !env.caches {
                return std::future::pending().await;
            }
            let supervisor = Supervisor::new(&env.engines, &env.node, work, &secrets.0, env.folder.as_deref());
            let mut supervisor = supervisor.map_err(|why| WorkError::Problem(not_ready(why)))?;
            loop {
                node_state_sender.send_replace(Some(Box::pin(supervisor.reconcile()).await));
                supervisor.wait().await;
            }
        };
        let publish_reports = async {
            let mut last_report = None;
            let mut absent_since = HashMap::new();
            let mut topology = self.last_topology(id, work);
            let mut history = PodHistory::default();
            let secret_values: Vec<&str> = secrets.0.values().map(String::as_str).collect();
            if self.core.env.caches {
                // Wait for this node's first state, so that the first report includes it. This cannot fail, because the
                // sender outlives this future.
                let _ = node_state.changed().await;
            }
            loop {
                let nodes = node_state.borrow_and_update().clone().into_iter().collect();
                let mut report = EngineReport { engine: work.engine.clone(), topology, nodes, problem: None };
                if self.core.env.is_cluster_agent {
                    self.coordinate(id, work, &mut report, &mut absent_since);
                    if let Some(pods) = self.engine_pods() {
                        let restarts = Box::pin(pods.reconcile(work, &secret_values, &mut report, &mut history)).await;
                        self.core.env.engines.count_restarts(&work.engine, restarts);
                    }
                    let is_worker = |name| report.topology.iter().any(|topology| topology.workers.contains(&name));
                    report.nodes.retain(|node| !node.components.is_empty() || is_worker(node.node.clone()));
                }
                topology = report.topology.clone();
                if last_report.as_ref() != Some(&report) {
                    self.core.publish(id, generation, Report::Engine(report.clone())).await?;
                    last_report = Some(report);
                }
                tokio::select! {
                    _ = node_state.changed() => {}
                    // The other nodes' reports do not wake this loop, so the cluster's agent polls them.
                    () = tokio::time::sleep(MERGE_INTERVAL), if self.core.env.is_cluster_agent => {}
                }
            }
        };
        tokio::select! {
            failure = supervise => failure,
            failure = publish_reports => failure,
        }
    }

    fn engine_pods(&self) -> Option<&EnginePods> {
        self.core.env.kubernetes.as_ref()?.engine_pods()
    }

    /// Waits until this machine and every connected node have deleted their engines' data. No timeout is needed here,
    /// because the hub has a deadline for a cluster that leaves.
    pub(crate) async fn until_engines_removed(&self) {
        while self.core.env.engines.has_data() || self.core.env.nodes.has_engine_data() {
            tokio::time::sleep(MERGE_INTERVAL).await;
        }
    }

    /// Returns the engine's workers and master as this agent last reported them, or else as the assignment has them.
    ///
    /// The report comes first because the assignment may lag behind. `None` on a node's agent, which does not choose
    /// them.
    fn last_topology(&self, id: &str, work: &EngineWork) -> Option<Topology> {
        match self.core.ledger.last_report(id).map(|stored| stored.report) {
            _ if !self.core.env.is_cluster_agent => None,
            Some(Report::Engine(report)) => report.topology,
            _ => work.topology.clone(),
        }
    }

    /// Adds the reports of the other nodes to `report`, and chooses the engine's workers. `absent_since` records since
    /// when each disconnected worker has been absent.
    fn coordinate(
        &self,
        id: &str,
        work: &EngineWork,
        report: &mut EngineReport,
        absent_since: &mut HashMap<String, Instant>,
    ) {
        report.nodes.extend(self.core.env.nodes.engine_reports(id));
        let report_of = |name: &str| report.nodes.iter().find(|node| node.node == name);
        let mut ranked_nodes =
            self.workers.ranked(&work.dataset.uid, WorkerRequirements::on(work.worker_nodes.as_ref()));
        // Prefer the cluster agent's machine as the first worker, because scans and migrations run there.
        ranked_nodes.sort_by_key(|node| !node.is_cluster_agent);
        let eligible_names: Vec<String> =
            ranked_nodes.into_iter().map(|node| node.name).filter(|name| report_of(name).is_some()).collect();
        // A disconnected worker keeps its role for `WORKER_GRACE`, in case it returns. A frozen one keeps it until
        // its upgrade.
        let mut topology = report.topology.clone().unwrap_or_default();
        absent_since.retain(|name, _| report_of(name).is_none() && topology.workers.contains(name));
        for absent_worker in topology.workers.iter().filter(|name| report_of(name).is_none()) {
            absent_since.entry(absent_worker.clone()).or_insert_with(Instant::now);
        }
        let may_return = |name: &str| {
            absent_since.get(name).is_some_and(|since| since.elapsed() < WORKER_GRACE)
                || self.core.env.nodes.needs_upgrade(|node| node == name).is_some()
        };
        topology.workers = topology.next_workers(&eligible_names, may_return, work.replicas() as usize);
        // The first worker is the engine's master.
        if let Some(NodeReport { host, port, .. }) = topology.workers.first().and_then(|master| report_of(master)) {
            topology.master_host = host.clone();
            topology.master_port = *port;
        }
        if topology.workers.is_empty() {
            let problem = match self.engine_pods() {
                Some(_) => NO_NODE_MATCHES,
                None => "no connected node has the engine enabled and may cache the dataset",
            };
            report.problem = Some(problem.to_owned());
        } else {
            self.workers.record_master(&work.dataset.uid, topology.workers.first());
            report.topology = Some(topology);
            report.update_worker_addresses();
        }
    }

    /// The report of an engine that cannot run. It keeps the topology, so that the workers stay the same.
    pub(crate) fn engine_failed(&self, id: &str, work: &EngineWork, problem: Problem) -> Report {
        let engine = work.engine.clone();
        let topology = self.last_topology(id, work);
        Report::Engine(EngineReport { engine, topology, nodes: Vec::new(), problem: Some(problem.message) })
    }

    /// Stops an engine and deletes its cache.
    pub(crate) async fn remove_engine(&self, work: &EngineWork) -> Result<(), WorkError> {
        self.workers.record_master(&work.dataset.uid, None);
        if let Some(pods) = self.engine_pods() {
            pods.remove(&work.dataset.uid).await.map_err(|error| WorkError::new(Reason::Unreachable, &error, true))?;
        }
        let removed = self.core.env.engines.remove(&work.dataset.uid).await;
        removed.map_err(|error| WorkError::Problem(not_ready(format!("remove engine {}: {error}", work.engine))))
    }
}
