//! The stores, limits and environment that all tasks share.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_engine::Engine;
use fluvial_model::description::FoundCopy;
use fluvial_model::report::Problem;
use fluvial_transfer::{BlockStore, Journal};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::MissedTickBehavior;

use crate::blocks::HubLink;
use crate::dial::Dialler;
use crate::engines::Engines;
use crate::journal_backups::JournalBackups;
use crate::ledger::Ledger;
use crate::listener::AgentHandler;
use crate::memory::{COPIES, MemoryLimit};
use crate::mounts::Mounts;
use crate::nodes::Nodes;
use crate::peer_cache::Sharing;
use crate::platform::kubernetes::Kubernetes;
use crate::processes::Processes;
use crate::rates::Rates;
use crate::relay::Relays;
use crate::stores::Stores;
use crate::volumes::Volumes;
use crate::workers::Workers;

/// Maximum concurrent scans: each is a listing with its database and a few connections.
const SCANS: usize = 4;
/// Maximum concurrent polls of quiet followers: each holds a few pages of a listing.
const POLLS: usize = 16;
/// Maximum concurrent cache fills; the engine bounds their total memory.
const LOADS: usize = 4;
/// Maximum descriptions that are written at a time; each holds a few MiB.
const DESCRIPTIONS: usize = 4;
/// Minimum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The tasks' environment: other agents, resource limits and the platform.
#[derive(Clone)]
pub struct TaskEnvironment {
    /// Connects to other agents.
    pub dialler: Dialler,
    /// Sources served to other agents.
    pub relays: Relays,
    /// Handles other agents' requests and expected reverse connections.
    pub handler: AgentHandler,
    /// The cluster's other machines. Empty on a node agent.
    pub nodes: Nodes,
    /// This machine's node name; `is_cluster_agent` is set on the cluster agent.
    pub node: String,
    pub is_cluster_agent: bool,
    /// Whether this machine caches, or leaves that to the others.
    pub caches: bool,
    /// Which nodes cache each dataset; `share` reads from them.
    pub workers: Arc<Workers>,
    pub share: Arc<Sharing>,
    /// The root that host directories are restricted to, if any.
    pub folder: Option<PathBuf>,
    /// Rate allocations on Links to other clusters.
    pub rates: Rates,
    /// The agent's memory limit.
    pub memory: MemoryLimit,
    /// External cache engines on this machine.
    pub engines: Engines,
    /// Jobs on this machine.
    pub processes: Processes,
    /// The cluster's API server, which has secrets of its own.
    pub kubernetes: Option<Kubernetes>,
    /// Only if the data directory ends with the agent's pod.
    pub(crate) journal_backups: Option<Arc<JournalBackups>>,
}

/// The survey of a Storage, between two requests of the hub. Dropping it ends its task.
pub(super) struct Survey {
    pub(super) found: mpsc::Receiver<Result<FoundCopy, Problem>>,
    pub(super) next_page: u32,
}

/// The context shared by all tasks.
pub struct WorkContext {
    pub(crate) ledger: Ledger,
    pub(crate) blocks: BlockStore,
    pub(super) journal: Journal,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) link: HubLink,
    pub(super) mounts: Mounts,
    pub(super) volumes: Volumes,
    pub(crate) env: TaskEnvironment,
    pub(super) scans: Semaphore,
    pub(super) polls: Semaphore,
    pub(super) copies: Semaphore,
    pub(super) loads: Semaphore,
    pub(super) descriptions: Semaphore,
    /// By their ids.
    pub(super) surveys: Mutex<HashMap<String, Survey>>,
    /// The reference count tracks how many caches are being monitored.
    pub(super) followed: Arc<()>,
    /// Why pinned versions are not filled, by dataset uid and root.
    pub(super) version_problems: Mutex<HashMap<String, HashMap<String, Problem>>>,
}

impl WorkContext {
    /// Creates the context from the agent's stores.
    #[must_use]
    pub fn new(
        stores: Stores,
        journal: Journal,
        engine: Arc<dyn Engine>,
        mounts: Mounts,
        volumes: Volumes,
        env: TaskEnvironment,
    ) -> Self {
        let Stores { ledger, blocks, link, .. } = stores;
        let (scans, copies, loads) = (Semaphore::new(SCANS), Semaphore::new(COPIES), Semaphore::new(LOADS));
        let followed = Arc::default();
        Self {
            ledger,
            blocks,
            journal,
            engine,
            link,
            mounts,
            volumes,
            env,
            scans,
            polls: Semaphore::new(POLLS),
            copies,
            loads,
            descriptions: Semaphore::new(DESCRIPTIONS),
            surveys: Mutex::default(),
            followed,
            version_problems: Mutex::default(),
        }
    }
}

pub(crate) fn ticker() -> tokio::time::Interval {
    let mut tick = tokio::time::interval(PROGRESS_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}
