//! Periodically checks that reports confirmed to an agent are still in the store.
//!
//! Reports carry an increasing sequence number in place of the cached byte count.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::KeyValue;
use fluvial_model::protocol::desired::assignment_key;
use fluvial_model::protocol::report::{Report, StoredReport, report_key};
use fluvial_raft::node::RaftStore;
use fluvial_raft::store::{Consistency, Store as _, StoreError};

use crate::clients::ask;
use crate::promises::Promises;
use crate::shared::SharedState;

/// Returns a report's generation and sequence number, which the simulation stores in its `cached_bytes`.
pub fn number(report: &StoredReport) -> (u64, u64) {
    match &report.report {
        Report::Cache(cache) => (report.generation, cache.cached_bytes),
        _ => (report.generation, 0),
    }
}

/// Repeats the check until the run ends.
pub async fn watch(shared: Arc<SharedState>, promises: Arc<Mutex<Promises>>) {
    while !shared.stopping() {
        tokio::time::sleep(Duration::from_millis(100 + shared.below(600))).await;
        let Some(serving_node) = shared.serving_node() else { continue };
        let (cluster, reported) = {
            let promises = promises.locked();
            (promises.cluster.clone(), promises.stored.clone())
        };
        let asking = missing(serving_node.store.clone(), cluster, reported);
        match ask(&serving_node, asking).await {
            Some(Ok(Some(missing))) => shared.violated(missing),
            Some(Ok(None)) => shared.figures.count("looks at stored reports"),
            _ => {}
        }
    }
}

/// Looks for a report that a hub has confirmed as stored but that the store lacks, and returns the first one.
async fn missing(
    store: RaftStore,
    cluster: String,
    reported: BTreeMap<String, (u64, u64)>,
) -> Result<Option<String>, StoreError> {
    for (id, reported) in reported {
        let report = store.get(&report_key(&cluster, &id), Consistency::Linearizable).await?;
        // Read the assignment after the report. If the assignment is unchanged, it existed throughout, so its report
        // must have existed too.
        let assigned = store.get(&assignment_key(&cluster, &id), Consistency::Linearizable).await?;
        let found = report.as_ref().and_then(read).map(|report| number(&report));
        let concerned = assigned.is_some_and(|kv| kv.create_revision.0 <= reported.0);
        if concerned && found.is_none_or(|found| found < reported) {
            return Ok(Some(format!(
                "{cluster}: the report {reported:?} on {id} was acknowledged as stored, but the store has {found:?}"
            )));
        }
    }
    Ok(None)
}

fn read(kv: &KeyValue) -> Option<StoredReport> {
    serde_json::from_slice(&kv.value).ok()
}
