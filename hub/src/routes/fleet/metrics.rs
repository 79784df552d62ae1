//! `GET /metrics`: the state of this hub, and the state of the fleet according to this hub's catalog.
//!
//! Invariant: a scrape needs no quorum, so metrics are still served while the fleet has lost its majority.

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_api::catalog::{Format, QueryEngine, QueryError};
use fluvial_kinds::catalog::attention;
use fluvial_model::fleet::metrics::{CONTENT_TYPE, Family, Scrape, families};
use jiff::Timestamp;
use serde_json::Value;

use crate::routes::state::RoutesState;

/// The fleet's metrics, each with the catalog query that computes it. A query returns one column for each of the
/// metric's labels, and the value in the column `n`.
const FLEET: &[(Family, &str)] = &[
    (families::CLUSTERS, "select state, count(*) as n from clusters group by state"),
    (families::DATASETS, "select phase, count(*) as n from datasets group by phase"),
    (families::DATASET_BYTES, "select sum(total_bytes) as n from datasets"),
    (families::OPERATIONS, "select kind, phase, count(*) as n from operations group by kind, phase"),
    (families::SYNC_LAG, "select storage, max(lag_seconds) as n from syncs group by storage"),
    // Agents report the phase of a cache as free text, so the number of label values must be limited.
    (families::CACHES, "select phase, count(*) as n from cache_locations group by phase order by n desc limit 16"),
    (families::MOUNTS, "select phase, count(*) as n from mounts group by phase"),
    (families::CLUSTER_USED, "select name as member, used_bytes as n from clusters"),
    (families::CLUSTER_CAPACITY, "select name as member, capacity_bytes as n from clusters"),
    (families::STORAGE_USED, "select name as storage, used_bytes as n from storages"),
    (families::STORAGES, "select state, count(*) as n from storages group by state"),
    (families::COPIES, "select state, count(*) as n from copies group by state"),
    (families::DATASETS_AT_RISK, "select count(*) as n from datasets where at_risk = 1"),
    (families::TAGS_AT_RISK, "select sum(json_array_length(tags_at_risk)) as n from datasets where at_risk = 1"),
];

/// Metrics that count, for each kind, the operations that meet an SQL condition.
const OPERATIONS: [(Family, &str); 3] = [
    (families::STUCK_OPERATIONS, attention::STUCK),
    (families::UNRESOLVED_FAILURES, attention::UNRESOLVED_FAILURE),
    (families::FAILING_SCHEDULES, attention::FAILING_SCHEDULE),
];

const TIMES: [(Family, &str); 3] = [
    (families::LAST_BACKUP, attention::LAST_BACKUP),
    (families::LAST_CHECK, attention::LAST_CHECK),
    (families::LAST_HUB_SNAPSHOT, attention::LAST_HUB_SNAPSHOT),
];

/// Serves the Prometheus metrics. If the catalog cannot be queried, the remaining metrics of the fleet are left out.
pub(crate) async fn scrape(State(state): State<RoutesState>) -> Response {
    let sources = &state.metrics;
    let certificate = sources.own.credentials.current().bundle.verified(state.issuer.keys.trust_domain());
    let process_status = tokio::fs::read_to_string("/proc/self/status").await.unwrap_or_default();
    let mut scrape =
        Scrape::of_process(sources.started, certificate.ok().map(|certificate| certificate.not_after), &process_status);
    scrape.disk(sources.own.disk().await.as_ref());
    own(&state, &mut scrape).await;
    sources.requests.write(&mut scrape);
    let fleet_result = fleet(&sources.catalog, &mut scrape).await;
    if let Err(error) = &fleet_result {
        tracing::warn!(error = error as &dyn std::error::Error, "fleet metrics are missing from a scrape");
    }
    scrape.sample(&families::CATALOG_UP, &[], u8::from(fleet_result.is_ok()));
    ([(http::header::CONTENT_TYPE, CONTENT_TYPE)], scrape.into_text()).into_response()
}

/// Adds this hub's own metrics: membership, sessions, disk, memory and leadership.
async fn own(state: &RoutesState, scrape: &mut Scrape) {
    let hubs = state.peers.hubs();
    for (role, voter) in [("voter", true), ("learner", false)] {
        scrape.sample(&families::HUBS, &[role], hubs.iter().filter(|hub| hub.voter == voter).count());
    }
    scrape.sample(&families::SESSIONS, &[], state.registry.sessions());
    scrape.sample(&families::REVISION, &[], state.objects.store.revision());
    if let Some(room) = state.objects.store.space().room() {
        scrape.sample(&families::DISK_ROOM, &[], room.bytes);
        // The pressure rises by 1 when space is low, and by 1 more when writes are refused.
        scrape.sample(&families::DISK_PRESSURE, &[], u8::from(room.is_low()) + u8::from(room.refuses_writes()));
    }
    let memory = &state.metrics.memory;
    scrape.sample(&families::MEMORY_BUDGET, &[], memory.total());
    scrape.sample(&families::MEMORY_RESERVED, &[], memory.used());
    scrape.sample(&families::MEMORY_REFUSALS, &[], memory.refusals());
    let leadership = state.objects.store.confirmed_leadership().await;
    scrape.sample(&families::HAS_LEADER, &[], u8::from(leadership.leader.is_some()));
    scrape.sample(&families::IS_LEADER, &[], u8::from(leadership.is_self));
    scrape.sample(&families::TERM, &[], leadership.term);
}

/// Adds the metrics of the fleet, each from an SQL query on the catalog.
async fn fleet(catalog: &QueryEngine, scrape: &mut Scrape) -> Result<(), QueryError> {
    // Put the condition into a `case`, because only there does SQLite skip the remaining terms after a false one.
    let count = |condition| {
        format!("select kind, sum(case when {condition} then 1 else 0 end) as n from operations o group by kind")
    };
    let counts = OPERATIONS.map(|(family, condition)| (family, count(condition)));
    let queries: Vec<_> = FLEET.iter().map(|(family, sql)| (*family, (*sql).to_owned())).chain(counts).collect();
    for (family, sql) in queries {
        for row in rows(catalog, &sql).await? {
            let labels: Vec<&str> =
                family.labels.iter().map(|label| row[*label].as_str().unwrap_or_default()).collect();
            scrape.sample(&family, &labels, row["n"].as_u64().unwrap_or_default());
        }
    }
    for (family, sql) in TIMES {
        let time = rows(catalog, sql).await?.first().and_then(|row| row["time"].as_str()?.parse::<Timestamp>().ok());
        scrape.sample(&family, &[], time.map_or(0, Timestamp::as_second));
    }
    Ok(())
}

async fn rows(catalog: &QueryEngine, sql: &str) -> Result<Vec<Value>, QueryError> {
    let answer = catalog.query(sql, Format::Json, &RowFilter::All).await?;
    serde_json::from_slice(&answer.bytes)
        .map_err(|error| QueryError::Encode { format: "metrics", source: error.into() })
}
