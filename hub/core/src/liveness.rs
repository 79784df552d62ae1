//! ⑦ When each cluster was last seen by any hub.
//!
//! Each hub records activity on its sessions and forwards it to the leader, which decides liveness (`model::liveness`).
//!
//! Invariants: last-seen times only move forward; nothing is persisted, so a restarted hub has no data rather than
//! wrong data.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use tokio::time::Instant;

/// When each cluster was last heard from. Only authenticated clusters are recorded.
#[derive(Debug, Default)]
pub struct Liveness {
    last_heartbeat: Mutex<HashMap<String, Instant>>,
}

impl Liveness {
    /// Records that `cluster` was seen `age` ago, unless it was seen more recently.
    pub fn record_heartbeat(&self, cluster: &str, age: Duration) {
        let Some(at) = Instant::now().checked_sub(age) else { return };
        let mut last_heartbeat = self.last_heartbeat.locked();
        match last_heartbeat.get_mut(cluster) {
            Some(last) => *last = at.max(*last),
            None => {
                last_heartbeat.insert(cluster.to_owned(), at);
            }
        }
    }

    /// How long ago `cluster` was last heard from; `None` if not since this hub started.
    pub fn time_since_heartbeat(&self, cluster: &str) -> Option<Duration> {
        self.last_heartbeat.locked().get(cluster).map(Instant::elapsed)
    }

    /// The clusters that were heard from within `age`, each with the time since its last heartbeat.
    pub fn within(&self, age: Duration) -> Vec<(String, Duration)> {
        let entries = self.last_heartbeat.locked();
        let ages = entries.iter().map(|(cluster, at)| (cluster.clone(), at.elapsed()));
        ages.filter(|(_, silence)| *silence <= age).collect()
    }

    /// Removes the entry of a deleted cluster.
    pub fn forget(&self, cluster: &str) {
        self.last_heartbeat.locked().remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_seen_never_moves_backwards() {
        let liveness = Liveness::default();
        assert_eq!(liveness.time_since_heartbeat("a"), None);
        liveness.record_heartbeat("a", Duration::ZERO);
        liveness.record_heartbeat("a", Duration::from_secs(20));
        assert!(liveness.time_since_heartbeat("a").unwrap() < Duration::from_secs(10));
    }

    #[test]
    fn within_returns_only_recently_seen_clusters() {
        let liveness = Liveness::default();
        liveness.record_heartbeat("near", Duration::from_secs(1));
        liveness.record_heartbeat("far", Duration::from_secs(100));
        let names: Vec<_> = liveness.within(Duration::from_secs(60)).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["near"]);
    }
}
