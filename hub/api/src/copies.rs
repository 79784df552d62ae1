//! ① Warns of the copies left behind when a dataset, a namespace, a Storage or a cluster is deleted.
//!
//! Invariants: a deletion never removes files from a Storage; a warning names no dataset but the one being deleted,
//! because the caller may have no right to list others.

use fluvial_api::display::human_bytes;
use fluvial_api::kinds::{Cluster, Namespace, Storage};
use fluvial_api::resource::{KindInfo, Resource as _};
use fluvial_hub_core::status::ApiError;
use serde::Deserialize;

use super::state::ApiState;
use crate::catalog::{Format, RowFilter};

/// Maximum warnings per response: clients limit the number and size of headers.
const MAX_WARNINGS: usize = 20;

/// The copies in one Storage.
#[derive(Deserialize)]
struct Total {
    storage: String,
    cluster: String,
    uri: String,
    copies: u64,
    bytes: u64,
}

/// One line for each Storage with copies that belong to a namespace, a Storage or a cluster. Call it before the
/// deletion.
pub(super) async fn within(state: &ApiState, info: &KindInfo, name: &str) -> Vec<String> {
    if ![Namespace::INFO.kind, Storage::INFO.kind, Cluster::INFO.kind].contains(&info.kind) {
        return Vec::new();
    }
    let line = |Total { storage, cluster, uri, copies, bytes }| {
        let copies =
            if copies == 1 { "1 dataset copy stays".to_owned() } else { format!("{copies} dataset copies stay") };
        format!("{copies} under {uri} ({}, Storage {storage}, cluster {cluster})", human_bytes(bytes))
    };
    match totals(state, info.singular, name).await {
        Ok(totals) => totals.into_iter().map(line).collect(),
        // A busy catalog must not block the removal of a cluster.
        Err(error) => vec![format!("dataset copies may stay in Storages; they could not be counted: {error}")],
    }
}

async fn totals(state: &ApiState, column: &str, name: &str) -> Result<Vec<Total>, ApiError> {
    // After this read the catalog has everything that was acknowledged.
    state.objects.store.get("/registry", fluvial_raft::Consistency::Linearizable).await?;
    let sql = format!(
        "select h.storage as storage, s.cluster as cluster, s.uri as uri, count(*) as copies, sum(h.bytes) as bytes \
         from homes h join storages s on s.name = h.storage where h.{column} = '{}' group by h.storage",
        name.replace('\'', "''")
    );
    let answer = state.catalog.query(&sql, Format::Json, &RowFilter::All).await?;
    serde_json::from_slice(&answer.bytes).map_err(|error| ApiError::Internal { message: error.to_string() })
}

/// Converts the lines to response warnings.
pub(super) fn warnings(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(MAX_WARNINGS);
    lines.truncate(MAX_WARNINGS);
    if omitted > 0 {
        lines.push(format!("copies stay in {omitted} more locations"));
    }
    if !lines.is_empty() {
        lines.push("copies are kept unless the deletion is made with `fluvial delete --remove-copies`".to_owned());
    }
    lines
}
