//! Measures write unavailability after the leader is killed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::hubs::load::fresh_name;
use crate::hubs::side::Side;

/// Interval between attempts. A leaderless server may drop or hold requests, so fresh attempts detect recovery sooner
/// than waiting on one.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout per attempt, which bounds in-flight attempts to 100 for each of two survivors.
const ATTEMPT: Duration = Duration::from_secs(5);
/// After this long the cluster is considered broken.
const LIMIT: Duration = Duration::from_secs(60);

/// Measures the time from killing the leader until a surviving server acknowledges a write.
///
/// `kill` must kill the leader, which has the first of the side's addresses.
pub(crate) async fn measure(side: &Side, kill: impl FnOnce()) -> Result<Duration> {
    kill();
    let killed = Instant::now();
    let mut attempts = JoinSet::new();
    let mut next = tokio::time::interval(ATTEMPT_INTERVAL);
    let written = async {
        loop {
            tokio::select! {
                Some(ended) = attempts.join_next() => {
                    if matches!(ended?, Ok(Ok(()))) {
                        return Ok(killed.elapsed());
                    }
                }
                _ = next.tick() => {
                    for survivor in 1..side.addresses.len() {
                        let side = side.clone();
                        attempts.spawn(timeout(ATTEMPT, async move { write(&side, survivor).await }));
                    }
                }
            }
        }
    };
    timeout(LIMIT, written).await.with_context(|| {
        format!("{} accepted no write within {LIMIT:?} after its leader was killed", side.api.name())
    })?
}

async fn write(side: &Side, survivor: usize) -> Result<()> {
    let mut connection = side.connect(survivor).await?;
    connection.succeed(side.api.write(&fresh_name())).await.map(drop)
}
