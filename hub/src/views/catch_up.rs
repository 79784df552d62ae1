//! ⑧ After a restore, has the hub take the newer descriptions of the copies that are ahead of it, so that they can be read.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_model::adoption::{self, Inputs};
use fluvial_model::kinds::{Cluster, Dataset, Storage};
use fluvial_raft::Consistency;
use serde::Deserialize;

use super::adopt::survey;
use super::lookup::update;
use super::state::ViewsState;
use crate::catalog::{Format, RowFilter};
use crate::clock::fresh_uid;
use crate::status::ApiError;

/// The damaged copies of a Storage that are looked through for a conflict. One survey then serves all of its copies.
const MAX_DAMAGED: usize = 64;

#[derive(Deserialize)]
struct Row {
    namespace: String,
    dataset: String,
}

/// Reads the descriptions in a Storage if it has a damaged copy with a conflict that is not in `surveyed`.
pub(super) async fn run(
    state: &ViewsState,
    storage: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    surveyed: &mut BTreeSet<String>,
) -> Result<(), ApiError> {
    let conflicts = conflicts(state, storage).await?;
    if !conflicts.is_subset(surveyed) {
        let id = fresh_uid();
        for number in 0.. {
            let page = Box::pin(survey(state, storage, clusters, (&id, number), false)).await?;
            for found in &page.copies {
                let Some(name) = adoption::name_of(found) else { continue };
                let catch_up = |dataset: &mut Dataset| {
                    let now = state.issuer.clock.now();
                    let inputs = Inputs { storage, existing: Some(dataset), occupants: &[], clusters, now };
                    adoption::catch_up(&inputs, found).map(|newer| *dataset = newer).is_some()
                };
                update(state, name, catch_up).await?;
            }
            if page.is_last {
                break;
            }
        }
    }
    *surveyed = conflicts;
    Ok(())
}

/// The URIs of the Storage's copies that are damaged because their claims disagree with the hub.
async fn conflicts(state: &ViewsState, storage: &Storage) -> Result<BTreeSet<String>, ApiError> {
    let failed = |error: &dyn std::error::Error| ApiError::Internal { message: error.to_string() };
    let sql = format!(
        "select namespace, dataset from copies where state = 'Damaged' and kind != 'kept' \
         and storage = '{}' limit {MAX_DAMAGED}",
        storage.metadata.name.replace('\'', "''")
    );
    let answer = state.metrics.catalog.query(&sql, Format::Json, &RowFilter::All).await.map_err(|it| failed(&it))?;
    let mut found = BTreeSet::new();
    for Row { namespace, dataset } in serde_json::from_slice::<Vec<Row>>(&answer.bytes).map_err(|it| failed(&it))? {
        let stored = state.objects.get::<Dataset>(&namespace, &dataset, Consistency::Stale).await?;
        let homes = stored.and_then(|stored| stored.object.status).map(|status| status.homes).unwrap_or_default();
        let homes = homes.into_iter().filter(|home| home.is_in(storage) && home.claim.conflict.is_some());
        found.extend(homes.map(|home| home.uri));
    }
    Ok(found)
}
