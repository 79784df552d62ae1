//! Startup configuration of a store node.

use std::path::PathBuf;
use std::time::Duration;

use fluvial_base::table::Projection;

/// Default log entries between snapshots: about 15 s at the peak write rate, and a few seconds of replay after a crash.
pub const SNAPSHOT_AFTER: u64 = 50_000;
/// Default number of log entries retained behind the snapshot.
pub const KEEP_LOG: u64 = 5_000;
/// Default number of revisions of history retained.
pub const HISTORY: u64 = 100_000;

/// One node's settings. All nodes of a cluster should have the same timings.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node's id, never used by another node of the cluster, not even a removed one.
    pub node_id: u64,
    /// The cluster's name or id. Nodes and data directories that belong to another cluster are refused.
    pub cluster_id: String,
    /// The directory of the log, the catalog and the snapshots. It is created if it is missing.
    pub data_dir: PathBuf,
    /// The address at which other nodes reach this node, in the format of the [`PeerConnector`](crate::PeerConnector).
    pub address: String,
    /// The SQL tables to keep up to date.
    pub projection: Projection,
    pub timings: Timings,
    /// Applied log entries after which a snapshot is due. A large catalog waits longer: see `snapshot.rs`.
    pub snapshot_after: u64,
    /// Log entries retained behind the snapshot, for followers that were briefly offline.
    pub keep_log: u64,
    /// The number of revisions kept in the history, unless they exceed its limit in bytes.
    pub history: u64,
}

impl Config {
    /// The defaults for a node.
    pub fn new(
        node_id: u64,
        cluster_id: impl Into<String>,
        data_dir: impl Into<PathBuf>,
        address: impl Into<String>,
        projection: Projection,
    ) -> Self {
        Self {
            node_id,
            cluster_id: cluster_id.into(),
            data_dir: data_dir.into(),
            address: address.into(),
            projection,
            timings: Timings::default(),
            snapshot_after: SNAPSHOT_AFTER,
            keep_log: KEEP_LOG,
            history: HISTORY,
        }
    }
}

/// Intervals and timeouts.
#[derive(Debug, Clone, Copy)]
pub struct Timings {
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The lower bound of an election's random delay. A follower starts an election after `election_max` of silence
    /// plus a random time between `election_min` and `election_max`.
    pub election_min: Duration,
    pub election_max: Duration,
    /// How long a call waits for a leader, a quorum or the state machine before it gives up.
    pub request: Duration,
    /// The node stops if one disk write takes longer than this. It exceeds a busy disk's worst latency, but leaves time
    /// for an election before waiting requests time out.
    pub disk: Duration,
}

impl Default for Timings {
    /// The default timings usually replace a dead leader within a second, and tolerate half-second stalls on a loaded
    /// machine.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(450),
            request: Duration::from_secs(10),
            disk: Duration::from_secs(5),
        }
    }
}
