//! State shared by the world and its clients: available nodes, the time and the request history.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_hub_core::objects::Objects;
use fluvial_raft::node::RaftStore;
use tokio::runtime::Handle;

use crate::figures::Figures;
use crate::history::Operation;
use crate::random::Random;

/// The log of a simulation run: one line for each event, with its virtual time.
#[derive(Clone, Default)]
pub struct Trace(Arc<Mutex<(u64, String)>>);

impl Trace {
    pub fn at(&self, tick: u64) {
        self.0.locked().0 = tick;
    }

    pub fn record(&self, what: std::fmt::Arguments<'_>) {
        let (tick, text) = &mut *self.0.locked();
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{:>8.3} {what}", *tick as f64 / 1000.0);
    }

    pub fn take(&self) -> String {
        std::mem::take(&mut self.0.locked().1)
    }
}

/// A node that accepts requests.
#[derive(Clone)]
pub struct ServingNode {
    pub node: u64,
    pub runtime: Handle,
    pub store: RaftStore,
    pub objects: Objects,
}

/// The events of one uninterrupted watch.
#[derive(Debug, Clone, Default)]
pub struct Watched {
    /// The watch started after this revision.
    pub from: u64,
    /// The revision up to which the watch reports that it is complete.
    pub upto: u64,
    /// The revision, key and value of each event.
    pub notifications: Vec<(u64, String, u64)>,
}

/// Everything that the simulated clients have observed, which is checked at the end of the run.
#[derive(Debug, Default)]
pub struct Records {
    /// The history of operations on each register.
    pub operations: BTreeMap<String, Vec<Operation>>,
    pub watched: Vec<Watched>,
    /// Values of writes that were reported as definitely failed.
    pub refused: BTreeSet<u64>,
    /// The newest revision that each node has shown.
    pub shown: BTreeMap<u64, u64>,
    /// The first violation.
    pub violation: Option<String>,
}

/// The state that all simulated clients and checkers share. They all run on one thread.
pub struct SharedState {
    pub serving_nodes: Mutex<BTreeMap<u64, ServingNode>>,
    pub records: Mutex<Records>,
    pub random: Mutex<Random>,
    pub trace: Trace,
    pub figures: Figures,
    pub stopping: AtomicBool,
    tick: AtomicU64,
    moment: AtomicU64,
    values: AtomicU64,
}

impl SharedState {
    pub fn new(random: Random, trace: Trace, figures: Figures) -> Self {
        Self {
            serving_nodes: Mutex::default(),
            records: Mutex::default(),
            random: Mutex::new(random),
            trace,
            figures,
            stopping: AtomicBool::new(false),
            tick: AtomicU64::new(0),
            moment: AtomicU64::new(0),
            values: AtomicU64::new(0),
        }
    }

    pub fn records(&self) -> MutexGuard<'_, Records> {
        self.records.locked()
    }

    pub fn serving_nodes(&self) -> MutexGuard<'_, BTreeMap<u64, ServingNode>> {
        self.serving_nodes.locked()
    }

    pub fn below(&self, limit: u64) -> u64 {
        self.random.locked().below(limit)
    }

    pub fn set_tick(&self, tick: u64) {
        self.tick.store(tick, Ordering::Relaxed);
        self.trace.at(tick);
    }

    /// A strictly increasing timestamp. On one thread, it gives the exact order of calls and responses.
    pub fn moment(&self) -> Duration {
        let now = (self.tick.load(Ordering::Relaxed) * 1_000_000).max(self.moment.load(Ordering::Relaxed) + 1);
        self.moment.store(now, Ordering::Relaxed);
        Duration::from_nanos(now)
    }

    /// Returns a register value that no other write of this run uses.
    pub fn value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A random available node.
    pub fn serving_node(&self) -> Option<ServingNode> {
        let serving_nodes = self.serving_nodes();
        let skip = usize::try_from(self.below((serving_nodes.len() as u64).max(1))).unwrap_or(0);
        serving_nodes.values().nth(skip).cloned()
    }

    pub fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Records a violation.
    pub fn violated(&self, what: String) {
        self.trace.record(format_args!("VIOLATED {what}"));
        self.records().violation.get_or_insert(what);
    }
}
