//! The parameters that a seed selects before a run: cluster size, settings and fault types.

use std::path::PathBuf;
use std::time::Duration;

use fluvial_hub::run::{HubConfig, LogLimits};

use crate::random::Random;

/// Fault types. Each seed enables a subset, because one fault can mask bugs that another would expose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A node loses power and its unsynced data.
    PowerCut,
    /// All nodes lose their power within a few milliseconds.
    PowerCutOfAll,
    /// A process is killed; its written data survives.
    Kill,
    /// The nodes are partitioned into two groups.
    Partition,
    /// Traffic between two nodes is blocked in one direction.
    OneWay,
    /// The leader is cut off, in one direction or both.
    LeaderCutOff,
    /// An isolated leader returns with unreplicated entries after the others have moved on.
    LeaderDeposed,
    /// A process is suspended.
    Pause,
    /// A disk has high latency.
    SlowDisk,
    /// A disk refuses syncs, or is full.
    FailingDisk,
    /// Streams between two nodes break.
    Reset,
    /// RPCs are delayed or reordered, or their requests or responses are dropped.
    UnkindCalls,
    /// A node joins or leaves the cluster.
    Membership,
    /// A node is asked to build a snapshot immediately.
    Snapshot,
}

impl Fault {
    pub const ALL: [Self; 14] = [
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::Kill,
        Self::Partition,
        Self::OneWay,
        Self::LeaderCutOff,
        Self::LeaderDeposed,
        Self::Pause,
        Self::SlowDisk,
        Self::FailingDisk,
        Self::Reset,
        Self::UnkindCalls,
        Self::Membership,
        Self::Snapshot,
    ];
}

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub nodes: u64,
    /// The number of member clusters, each with an agent.
    pub clusters: u64,
    pub clients: usize,
    pub watchers: usize,
    /// The length of the run's phase in which faults are injected, in virtual milliseconds.
    pub ticks: u64,
    /// The mean time between two faults, in virtual milliseconds.
    pub pause: u64,
    pub faults: Vec<Fault>,
    /// The maximum normal network latency, in milliseconds.
    pub slowest: u64,
    /// The speed of each machine's clock, by machine id, in thousandths of the normal speed.
    pub clocks: [u64; 16],
    pub snapshot_after: u64,
    pub keep_log: u64,
    pub history: u64,
    pub request: Duration,
}

impl Plan {
    /// The plan for this seed, for a run of about `seconds` virtual seconds.
    pub fn new(random: &mut Random, seconds: u64) -> Self {
        let mut faults: Vec<Fault> = Vec::new();
        for fault in Fault::ALL {
            if random.below(10) < 6 {
                faults.push(fault);
            }
        }
        // Ensure at least one fault that stops or isolates a node, or the run would test nothing.
        if !faults.iter().any(|fault| *fault <= Fault::Pause) {
            faults.push(Fault::ALL[usize::try_from(random.below(8)).unwrap_or(0)]);
        }
        let clocks = std::array::from_fn(|_| 1000);
        let mut plan = Self {
            nodes: if random.below(3) == 0 { 5 } else { 3 },
            clusters: 1 + random.below(3),
            clients: usize::try_from(3 + random.below(4)).unwrap_or(3),
            watchers: 2,
            ticks: seconds * 1000 / 2 + random.below(seconds * 1000),
            pause: 200 + random.below(1200),
            faults,
            slowest: 1 + random.below(8),
            clocks,
            snapshot_after: 20 + random.below(200),
            keep_log: random.below(60),
            history: 50 + random.below(500),
            request: Duration::from_millis(1500 + random.below(2500)),
        };
        if random.below(2) == 0 {
            plan.clocks = std::array::from_fn(|_| 900 + random.below(200));
        }
        plan
    }

    /// The configuration of the hub whose data directory is `home`.
    pub fn config(&self, home: PathBuf) -> HubConfig {
        let mut config = HubConfig::new(home);
        config.plans = false;
        config.indexes_files = false;
        config.log = LogLimits { snapshot_after: self.snapshot_after, keep: self.keep_log, history: self.history };
        config.timings.request = self.request;
        config
    }
}
