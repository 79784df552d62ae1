//! ① Warns of the copies left behind when a dataset, a namespace, a Storage or a cluster is deleted.
//!
//! Invariants: a deletion never removes files from a Storage; a warning names no dataset but the one being deleted,
//! because the caller may have no right to list others.

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use serde::Deserialize;

use crate::catalog::row_filter::RowFilter;
use crate::state::ApiState;

/// Maximum warnings per response: clients limit the number and size of headers.
const MAX_WARNINGS: usize = 20;

/// The number and total size of the dataset copies in one Storage.
#[derive(Deserialize)]
struct Total {
    storage: String,
    cluster: String,
    uri: String,
    copies: u64,
    bytes: u64,
}

/// Describes the dataset copies that will remain after the named namespace, Storage or cluster is deleted, with one
/// line for each Storage. Other kinds get no lines.
///
/// Call this before the deletion.
pub(crate) async fn within(state: &ApiState, info: &KindInfo, name: &str) -> Vec<String> {
    if ![Namespace::INFO.kind, Storage::INFO.kind, Cluster::INFO.kind].contains(&info.kind) {
        return Vec::new();
    }
    let line = |Total { storage, cluster, uri, copies, bytes }| {
        let copies =
            if copies == 1 { "1 dataset copy stays".to_owned() } else { format!("{copies} dataset copies stay") };
        format!("{copies} under {uri} ({}, Storage {storage}, cluster {cluster})", human_bytes(bytes))
    };
    let lines = async {
        let totals = totals(state, info.singular, name).await?;
        let sources = cut_over(state, info, name).await?;
        Ok::<_, ApiError>(sources.into_iter().chain(totals.into_iter().map(line)).collect())
    };
    match lines.await {
        Ok(lines) => lines,
        // A busy catalog must not block the removal of a cluster.
        Err(error) => vec![format!("dataset copies may stay in Storages; they could not be counted: {error}")],
    }
}

/// Returns a warning if the named Storage or cluster holds the source of a dataset. That is the case after a cutover,
/// which makes a copy in a Storage the dataset's new source.
async fn cut_over(state: &ApiState, info: &KindInfo, name: &str) -> Result<Option<String>, ApiError> {
    #[derive(Deserialize)]
    struct Mirror {
        namespace: String,
        dataset: String,
        storage: String,
    }
    let effect = match info.singular {
        "storage" => {
            "the files stay, but their keys can no longer be changed, and reads and writes fail once the Storage's Secret is gone"
        }
        "cluster" => "the files stay, but those in its directories can no longer be read or written",
        _ => return Ok(None),
    };
    let kind = info.singular;
    let name_literal = sql_literal(name);
    let sql = format!(
        "select distinct namespace, dataset, storage from homes where kind = 'mirror' and {kind} = {name_literal}"
    );
    let mirrors: Vec<Mirror> = state.catalog.rows(&sql, &RowFilter::All).await?;
    for Mirror { namespace, dataset, storage } in mirrors {
        let stored_dataset =
            state.objects.get::<Dataset>(&namespace, &dataset, fluvial_raft::store::Consistency::Stale).await?;
        if stored_dataset.is_some_and(|stored_dataset| {
            stored_dataset.object.cutover().is_some_and(|cutover| cutover.storage == storage)
        }) {
            return Ok(Some(format!(
                "{kind} {name} holds the source of a dataset that was cut over: {effect}; cut over to another Storage"
            )));
        }
    }
    Ok(None)
}

/// The number and size of the copies in each Storage, counting only the copies whose `column` equals `name`.
async fn totals(state: &ApiState, column: &str, name: &str) -> Result<Vec<Total>, ApiError> {
    // A linearizable read makes sure that the catalog has every acknowledged write.
    state.objects.store.get("/registry", fluvial_raft::store::Consistency::Linearizable).await?;
    let sql = format!(
        "select h.storage as storage, s.cluster as cluster, s.uri as uri, count(*) as copies, sum(h.bytes) as bytes \
         from homes h join storages s on s.name = h.storage where h.{column} = {} group by h.storage",
        sql_literal(name)
    );
    state.catalog.rows(&sql, &RowFilter::All).await
}

/// Turns lines about remaining copies into a response's warnings: keeps the first `MAX_WARNINGS`, counts the rest, and
/// adds how to remove copies.
pub(crate) fn warnings(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(MAX_WARNINGS);
    lines.truncate(MAX_WARNINGS);
    if omitted > 0 {
        lines.push(format!("copies stay in {omitted} more locations"));
    }
    if !lines.is_empty() {
        lines.push("`fluvial delete --remove-copies` removes copies, except one that has become a source".to_owned());
    }
    lines
}
