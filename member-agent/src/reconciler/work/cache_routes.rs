//! Opens the relays through which caches read from other clusters, and probes their sources, so that the hub learns
//! which ones this cluster can reach.
//!
//! Only the cluster's agent connects to other clusters. It passes each relay on to its nodes under the same name.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::cache::{CacheReport, Reach};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::{CacheWork, RelayedSource, RelayedSources};
use fluvial_model::protocol::report::Report;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::open::OpenMount;
use futures::future::{join_all, try_join_all};
use tokio_util::task::AbortOnDropHandle;

use super::super::report::WorkError;
use super::context::Core;
use super::failover;
use crate::network::dial::Dialler;
use crate::peers::relay::Connections;
use crate::peers::relay::backend::RelayBackend;
use crate::peers::relay::reverse::ReverseConnections;
use crate::peers::relay::serve::{Relays, Served};
use crate::peers::relay::shared::Shared;
use crate::state::locate;

const FIRST_PROBE_DELAY: Duration = Duration::from_millis(250);
/// The longest pause between the probes of a relay. It is short because readers wait until a probe succeeds.
const MAX_RELAY_DELAY: Duration = Duration::from_secs(10);
/// The longest pause between the probes of sources that are read directly. It can be long, since a relay can replace
/// unreachable sources meanwhile.
const MAX_PLACE_DELAY: Duration = Duration::from_mins(5);
/// How often a cache's report is checked for a sign that its sources have become unreachable.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The number of connections that a node simulates on its single channel to the cluster's agent.
///
/// Reads in flight are limited per connection, and one connection would allow too few for a relay with a long round
/// trip.
const NODE_LANES: usize = 4;

/// A location of a dataset's files. The hub wants to know whether this cluster can reach it directly.
pub(super) struct Place {
    /// The sources and their fallbacks. It is enough to reach one of them.
    pub alternatives: Vec<Vec<OpenMount>>,
    /// Whether the assignment reads through a relay instead, because the hub last heard that these sources were
    /// unreachable.
    pub is_replaced: bool,
}

/// What the cluster's agent keeps running for one cache. It outlasts the cache's task, which ends once the agent itself
/// has nothing left to fetch.
struct Running {
    /// The generation of the assignment.
    generation: u64,
    _forwarded: Vec<Served>,
    _probes: AbortOnDropHandle<()>,
}

/// The relays through which this agent's caches read from other clusters, and the probes that test whether their
/// sources are reachable.
pub(crate) struct CacheRoutes {
    core: Arc<Core>,
    dialler: Dialler,
    awaited: ReverseConnections,
    relays: Relays,
    connections: Shared<Connections>,
    /// The forwarded relays and the probes of each cache, by the dataset's uid.
    running: Mutex<HashMap<String, Running>>,
}

impl CacheRoutes {
    pub(super) fn new(core: Arc<Core>, dialler: &Dialler, awaited: ReverseConnections, relays: Relays) -> Self {
        let dialler = dialler.for_other_clusters();
        Self { core, dialler, awaited, relays, connections: Shared::default(), running: Mutex::default() }
    }

    /// Opens the sources of a relay, without connecting yet. The cluster's agent reads from the other cluster, and a
    /// node reads through its cluster's agent.
    pub(super) fn open(&self, relayed: &RelayedSources) -> Result<Vec<OpenMount>, WorkError> {
        let RelayedSources { relay, connections: connections_name, operation, sources } = relayed;
        let connections = self.connections.get(&relay.cluster, connections_name, || {
            if self.core.env.is_cluster_agent {
                return self.awaited.connections(&self.dialler, relay, connections_name);
            }
            let channel = self.core.env.share.cluster_agent()?;
            Ok(Arc::new(Connections::new(connections_name, channel.clone(), vec![channel; NODE_LANES - 1])))
        });
        let connections = connections.map_err(|error| WorkError::new(Reason::Unreachable, &error, true))?;
        let open_source = |(number, source): (u32, &RelayedSource)| {
            let backend = RelayBackend::new(connections.clone(), source.name.clone(), number)
                .with_operation(operation)
                .with_scheme(&source.scheme);
            Ok(OpenMount { path: locate::path(&source.path)?, backend: Arc::new(ReadOnly(backend)) })
        };
        (0..).zip(sources).map(open_source).collect()
    }

    /// Starts forwarding a cache's relays to the cluster's nodes, and probing whether the relays and the sources in
    /// `places` are reachable.
    ///
    /// Does nothing on a node's agent, or if this generation was already started.
    pub(super) fn start(
        &self,
        generation: u64,
        work: &CacheWork,
        places: BTreeMap<String, Place>,
    ) -> Result<(), WorkError> {
        let uid = &work.dataset.uid;
        let id = work.dataset.cache_id();
        if !self.core.env.is_cluster_agent
            || self.running.locked().get(uid).is_some_and(|running| running.generation == generation)
        {
            return Ok(());
        }
        // Each probe starts from its last reported result, if there is one.
        let reported_reach = last_report(&self.core, &id).unwrap_or_default().reach;
        let new_probe = |key: &String, alternatives, kind, initial_reach| Probe {
            core: self.core.clone(),
            id: id.clone(),
            key: key.clone(),
            alternatives,
            kind,
            reach: reported_reach.get(key).cloned().unwrap_or(initial_reach),
        };
        let mut probes = Vec::new();
        for (key, Place { alternatives, is_replaced }) in places {
            let initial_reach =
                if is_replaced { Reach::Failed("an earlier probe failed".to_owned()) } else { Reach::Probing };
            let kind = if work.write_targets.is_empty() { Kind::Place } else { Kind::WrittenPlace };
            probes.push(new_probe(&key, alternatives, kind, initial_reach));
        }
        // Forward and probe each relay once, even if several versions use it.
        let mut forwarded_relays = Vec::new();
        for (operation, relayed) in BTreeMap::from_iter(work.relays().map(|relayed| (&relayed.operation, relayed))) {
            let sources = self.open(relayed)?;
            let backends = sources.iter().map(|source| source.backend.clone()).collect();
            forwarded_relays.push(self.relays.forward(operation, self.core.env.nodes.cluster(), backends));
            probes.push(new_probe(operation, vec![sources], Kind::Relay, Reach::Probing));
        }
        // Replace the previous generation's relays and probes.
        self.stop(uid);
        self.core
            .env
            .nodes
            .set_probes(&id, probes.iter().map(|probe| (probe.key.clone(), probe.reach.clone())).collect());
        if !probes.is_empty() {
            let probe_task = fluvial_runtime::spawn(async { drop(join_all(probes.into_iter().map(Probe::run)).await) });
            let running =
                Running { generation, _forwarded: forwarded_relays, _probes: AbortOnDropHandle::new(probe_task) };
            self.running.locked().insert(uid.clone(), running);
        }
        Ok(())
    }

    /// Ends what [`Self::start`] began for the dataset with this uid.
    pub(super) fn stop(&self, uid: &str) {
        self.running.locked().remove(uid);
    }
}

fn last_report(core: &Core, id: &str) -> Option<CacheReport> {
    if let Report::Cache(report) = core.ledger.last_report(id)?.report { Some(report) } else { None }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Relay,
    Place,
    /// Sources that pods write to. Once reached, they are not probed again, because falling back to a relay would make
    /// the pods' volumes read-only.
    WrittenPlace,
}

/// Tests repeatedly whether one set of sources, or one relay, can be read.
struct Probe {
    core: Arc<Core>,
    /// The id of the cache's assignment.
    id: String,
    /// The key under which the result appears in the cache's report.
    key: String,
    alternatives: Vec<Vec<OpenMount>>,
    kind: Kind,
    reach: Reach,
}

impl Probe {
    /// Probes with backoff until the sources are reached, and records each change of the result. Probing resumes
    /// whenever the cache reports that its source is unreachable. Never returns.
    async fn run(mut self) {
        let max_delay = if self.kind == Kind::Relay { MAX_RELAY_DELAY } else { MAX_PLACE_DELAY };
        let mut backoff = Backoff::new(FIRST_PROBE_DELAY, max_delay);
        loop {
            if self.reach == Reach::Reached {
                backoff.reset();
                tokio::time::sleep(RECHECK_INTERVAL).await;
                let problem = last_report(&self.core, &self.id).and_then(|report| report.problem);
                let reports_unreachable = problem.is_some_and(|problem| problem.reason == Reason::Unreachable);
                if self.kind == Kind::WrittenPlace || !reports_unreachable {
                    continue;
                }
            }
            let reach = self.attempt().await;
            if reach != self.reach {
                self.core.env.nodes.record_probe(&self.id, &self.key, reach.clone()).await;
                self.reach = reach;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Probes the alternatives in order until one is reached. Otherwise returns the first failure.
    async fn attempt(&self) -> Reach {
        let mut failure = None;
        for sources in &self.alternatives {
            // A relay has deadlines of its own, which leave it the time to try each way of connecting.
            let probed = if self.kind == Kind::Relay {
                try_join_all(sources.iter().map(|source| source.backend.probe(Access::Read))).await.map(drop)
            } else {
                failover::probe(sources).await
            };
            match probed {
                Err(error) if self.kind != Kind::Relay || error.is_transient() => failure = failure.or(Some(error)),
                // A lasting error that came over a relay shows that the relay is reached. The agent at its other end
                // reports what is wrong with the source.
                _ => return Reach::Reached,
            }
        }
        failure.map_or(Reach::Reached, |error| Reach::Failed(chain(&error)))
    }
}
