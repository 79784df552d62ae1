//! ⑧ Catches up with the copies that were written after the snapshot from which the hub was restored.
//!
//! The hub reads the description that is stored with each such copy and records the newer versions and tags, so that
//! users can read the copy again.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_model::datasets::adoption::{self, Inputs};
use fluvial_model::kinds::{Cluster, Dataset, Storage};
use fluvial_model::quoting::sql_literal;
use fluvial_raft::Consistency;
use serde::Deserialize;

use super::store::{query, update};
use crate::clock::fresh_uid;
use crate::routes::RoutesState;
use crate::routes::storages::adopt::inventory_page;
use crate::status::ApiError;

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
/// Such a copy shows up as a conflict, and only a new conflict starts an inventory of the Storage. `inventoried` holds
/// the URIs of the conflicting copies that an earlier inventory has covered.
pub(super) async fn run(
    state: &RoutesState,
    storage: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    inventoried: &mut BTreeSet<String>,
) -> Result<(), ApiError> {
    let conflicts = conflicts(state, storage).await?;
    if !conflicts.is_subset(inventoried) {
        let id = fresh_uid();
        for number in 0.. {
            let page = Box::pin(inventory_page(state, storage, clusters, (&id, number), false)).await?;
            for found in &page.copies {
                let Some(name) = adoption::name_of(found) else { continue };
                let catch_up = |dataset: &mut Dataset| {
                    let now = state.issuer.clock.now();
                    let inputs = Inputs { storage, existing: Some(dataset), occupants: &[], clusters, now };
                    let Some(newer) = adoption::catch_up(&inputs, found) else { return false };
                    *dataset = newer;
                    true
                };
                update(state, name, catch_up).await?;
            }
            if page.is_last {
                break;
            }
        }
    }
    *inventoried = conflicts;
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
    let mut found = BTreeSet::new();
    for Row { namespace, dataset } in rows {
        let stored = state.objects.get::<Dataset>(&namespace, &dataset, Consistency::Stale).await?;
        let homes = stored.and_then(|stored| stored.object.status).map(|status| status.homes).unwrap_or_default();
        let homes = homes.into_iter().filter(|copy| copy.is_in(storage) && copy.claim.conflict.is_some());
        found.extend(homes.map(|copy| copy.uri));
    }
    Ok(found)
}
