//! ⑧ Catches up with the copies that were written after the snapshot from which the hub was restored.
//!
//! The hub reads the description that is stored with each such copy and records the newer versions and tags, so that
//! users can read the copy again.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_model::datasets::adoption::{self, Inputs};
use fluvial_raft::store::Consistency;
use serde::Deserialize;

use super::store::query;
use crate::routes::RoutesState;
use crate::routes::storages::adopt::inventory_page;

/// How many damaged copies of a Storage are searched for a conflict. Finding one conflict is enough, because the
/// inventory that follows covers all copies in the Storage.
const MAX_DAMAGED: usize = 64;

#[derive(Deserialize)]
struct Row {
    namespace: String,
    dataset: String,
}

/// Updates datasets from the copies in a Storage that are newer than the hub's records, as after a restore of the hub.
///
/// Such a copy shows up as a conflict, and only a new conflict starts an inventory of the Storage. `inventoried_uris`
/// holds the conflicting copies that an earlier inventory has covered.
pub(super) async fn run(
    state: &RoutesState,
    storage: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    inventoried_uris: &mut BTreeSet<String>,
) -> Result<(), ApiError> {
    let conflicting_uris = conflicts(state, storage).await?;
    if !conflicting_uris.is_subset(inventoried_uris) {
        let inventory_id = fresh_uid();
        for page_number in 0.. {
            let page = Box::pin(inventory_page(state, storage, clusters, (&inventory_id, page_number), false)).await?;
            for found_copy in &page.copies {
                let Some(name) = adoption::name_of(found_copy) else { continue };
                let catch_up = |dataset: &mut Dataset| {
                    let now = state.issuer.clock.now();
                    let inputs = Inputs { storage, existing: Some(dataset), occupants: &[], clusters, now };
                    let Some(updated_dataset) = adoption::catch_up(&inputs, found_copy) else { return false };
                    *dataset = updated_dataset;
                    true
                };
                state.update(name, catch_up).await?;
            }
            if page.is_last {
                break;
            }
        }
    }
    *inventoried_uris = conflicting_uris;
    Ok(())
}

/// The URIs of the Storage's copies that count as damaged because their claim, the ownership record stored with a copy,
/// disagrees with the hub's record.
async fn conflicts(state: &RoutesState, storage: &Storage) -> Result<BTreeSet<String>, ApiError> {
    let sql = format!(
        "select namespace, dataset from copies where state = 'Damaged' and kind != 'kept' \
         and storage = {} limit {MAX_DAMAGED}",
        sql_literal(&storage.metadata.name)
    );
    let rows: Vec<Row> = query(state, &sql).await?;
    let mut uris = BTreeSet::new();
    for Row { namespace, dataset } in rows {
        let stored = state.objects.get::<Dataset>(&namespace, &dataset, Consistency::Stale).await?;
        let copies = stored.and_then(|stored| stored.object.status).map(|status| status.homes).unwrap_or_default();
        let conflicting_copies = copies.into_iter().filter(|copy| copy.is_in(storage) && copy.claim.conflict.is_some());
        uris.extend(conflicting_copies.map(|copy| copy.uri));
    }
    Ok(uris)
}
