//! [`Core`]: what every kind of work may use. The state of single kinds is in [`super::tasks`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::manifest::hash::Root;
use fluvial_engine::nodecache::NodeCache;
use fluvial_model::protocol::report::Report;
use fluvial_runtime::Turns;
use fluvial_stores::access::context::TransferContext;
use fluvial_transfer::ranges::RangeChecker;
use fluvial_transfer::records::blocks::BlockStore;
use tokio::time::MissedTickBehavior;

use super::super::report::WorkError;
use super::store_turns::StoreTurns;
use super::trace;
use crate::machine::engines::Engines;
use crate::machine::platform::kubernetes::Kubernetes;
use crate::peers::nodes::Nodes;
use crate::peers::peer_cache::Sharing;
use crate::state::blocks::{self, HubLink};
use crate::state::ledger::{self, Ledger};
use crate::state::stores::Stores;

/// The maximum number of concurrent scans of one store, each of which needs a database and a few connections. A single
/// namespace may run half of them.
const SCANS: usize = 8;
/// Maximum failures that are being recorded at once. Each occupies a thread while it waits for the ledger.
const RECORDED_FAILURES: usize = 2;
/// Minimum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Where the agent runs, and how it reaches the sources of datasets from there.
pub(crate) struct TaskEnvironment {
    /// The cluster's other machines. Empty on a node agent.
    pub nodes: Nodes,
    /// This machine's node name.
    pub node: String,
    pub is_cluster_agent: bool,
    /// Whether this machine caches data, or leaves caching to the cluster's other nodes.
    pub caches: bool,
    /// This machine's cache.
    pub cache: Arc<NodeCache>,
    /// Knows which objects this machine has served for files without a digest.
    pub checker: RangeChecker,
    /// Reads from the caches and the exported folders of the cluster's other nodes.
    pub share: Arc<Sharing>,
    /// The root that host directories are restricted to, if any.
    pub folder: Option<PathBuf>,
    /// The connections, tokens and other state that the agent's transfers share.
    pub transfer: TransferContext,
    /// External cache engines on this machine.
    pub engines: Engines,
    /// The Kubernetes cluster, if the agent manages one. Assignments may name its Secrets.
    pub kubernetes: Option<Kubernetes>,
}

/// What all kinds of work share: assignments with their secrets and reports, manifests, and the environment.
pub(crate) struct Core {
    pub(in crate::reconciler) ledger: Ledger,
    pub(in crate::reconciler) blocks: BlockStore,
    pub(in crate::reconciler) link: HubLink,
    pub(in crate::reconciler) env: TaskEnvironment,
    /// Limits scans, and the other work that only lists or compares, such as dry runs.
    pub(super) scan_permits: StoreTurns,
    /// Keeps a thousand assignments that fail together from queueing at the ledger ahead of all other work.
    pub(super) failure_permits: Turns,
}

impl Core {
    pub(crate) fn new(stores: Stores, env: TaskEnvironment) -> Self {
        let Stores { ledger, blocks, link, .. } = stores;
        Self {
            ledger,
            blocks,
            link,
            env,
            scan_permits: StoreTurns::new(SCANS),
            failure_permits: Turns::new(RECORDED_FAILURES),
        }
    }

    /// Stores the latest report of an assignment in the ledger, from which the uplink sends it.
    pub(in crate::reconciler) async fn publish(
        &self,
        id: &str,
        generation: u64,
        report: Report,
    ) -> Result<(), ledger::Error> {
        trace::reported(&report);
        let id = id.to_owned();
        let nodes = self.env.nodes.clone();
        self.ledger.call(move |ledger| nodes.publish(ledger, &id, generation, report)).await
    }

    /// Parses the root hash of a manifest, and pulls the manifest's missing blocks from the hub. Returns `None` if no
    /// root is given.
    pub(super) async fn pulled(&self, root: Option<&str>) -> Result<Option<Root>, WorkError> {
        let Some(root) = root.map(str::parse).transpose()? else { return Ok(None) };
        blocks::pull(&self.link, &self.blocks, root).await?;
        Ok(Some(root))
    }

    /// Parses roots, and pulls the missing blocks of their manifests from the hub. If the work covers only a few
    /// changed paths (`is_partial`), manifests that were pulled before are not checked again.
    pub(super) async fn pulled_all(&self, roots: &[String], is_partial: bool) -> Result<Vec<Root>, WorkError> {
        let roots = roots.iter().map(|root| root.parse()).collect::<Result<Vec<Root>, _>>()?;
        if is_partial {
            blocks::pull_once(&self.link, &self.blocks, &roots).await?;
        } else {
            blocks::pull_unless_intact(&self.link, &self.blocks, &roots).await?;
        }
        Ok(roots)
    }
}

/// Returns the timer that paces progress reports.
pub(crate) fn ticker() -> tokio::time::Interval {
    let mut tick = tokio::time::interval(PROGRESS_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}
