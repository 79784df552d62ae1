//! ⑧ Fills in the versions that reported runs have read, once the scans that they await have ended.
//!
//! Everything that it needs is in the statuses of the datasets, so a new leader continues where the last one stopped.

// A run that OpenLineage reports finds its datasets in the table `addresses`, and waits in each output's status for the
// next scan. That scan also gives a version to the inputs of the runs that followed it.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::store::KeyValue;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::VersionId;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::copies::versions::reported_writes;
use fluvial_raft::store::Consistency;
use serde::Deserialize;

use crate::routes::RoutesState;

/// A dataset's namespace and name.
type Name = (String, String);

/// The datasets whose records have inputs without a version.
#[derive(Default)]
pub(super) struct AwaitedInputs {
    /// Those that have changed, or one of whose inputs has.
    due: BTreeSet<Name>,
    /// The others, with the store keys of the inputs that they await.
    waiting: BTreeMap<Name, BTreeSet<String>>,
}

impl AwaitedInputs {
    /// Notes the new value of the dataset with this store key, or its deletion.
    pub(super) fn note(&mut self, state: &RoutesState, key: &str, stored: Option<&KeyValue>) {
        let readers = self.waiting.iter().filter(|(_, keys)| keys.contains(key));
        self.due.extend(readers.map(|(name, _)| name.clone()));
        // A search of the JSON text saves decoding the many datasets that await nothing.
        if let Some(stored) = stored
            && str::from_utf8(&stored.value).is_ok_and(|text| text.contains("\"awaitedWrite\""))
            && let Ok(decoded) = state.objects.decode::<Dataset>(stored)
        {
            self.due.insert((decoded.object.metadata.namespace.clone(), decoded.object.metadata.name.clone()));
        }
    }

    /// Fills in the inputs that the noted changes may have made known.
    pub(super) async fn fill_in(&mut self, state: &RoutesState) -> Result<(), ApiError> {
        for name in std::mem::take(&mut self.due) {
            let keys = Box::pin(fill_in_dataset(state, &name.0, &name.1)).await?;
            if keys.is_empty() {
                self.waiting.remove(&name);
            } else {
                self.waiting.insert(name, keys);
            }
        }
        Ok(())
    }
}

/// Fills in the inputs of one dataset's records. Returns the store keys of the inputs that are still to be scanned.
async fn fill_in_dataset(state: &RoutesState, namespace: &str, name: &str) -> Result<BTreeSet<String>, ApiError> {
    let status = read(state, namespace, name).await?.and_then(|dataset| dataset.status);
    let awaited_inputs = status.map(|status| reported_writes::awaited_inputs(&status)).unwrap_or_default();
    let mut keys = BTreeSet::new();
    let mut scanned = BTreeMap::new();
    for awaited in awaited_inputs {
        let input_namespace = if awaited.namespace.is_empty() { namespace } else { &awaited.namespace };
        // The version of a deleted dataset stays unknown.
        let Some(input) = Box::pin(dataset_of(state, input_namespace, &awaited)).await? else { continue };
        if let Some(found) = reported_writes::scanned_input(&awaited, &input) {
            scanned.insert(awaited, found);
        } else {
            keys.insert(input.key());
        }
    }
    if !scanned.is_empty() {
        // If the dataset changes meanwhile, the watch brings it up again.
        let apply = |dataset: &mut Dataset| {
            let status = dataset.status.get_or_insert_default();
            let has_changed = reported_writes::fill_in(status, &scanned);
            reported_writes::correct_own_inputs(status, &dataset.metadata);
            has_changed
        };
        Box::pin(state.update((namespace, name), apply)).await?;
    }
    Ok(keys)
}

/// The dataset that an input belongs to, even if it has been renamed.
async fn dataset_of(state: &RoutesState, namespace: &str, input: &VersionId) -> Result<Option<Box<Dataset>>, ApiError> {
    #[derive(Deserialize)]
    struct Renamed {
        namespace: String,
        name: String,
    }
    let named = read(state, namespace, &input.dataset).await?.filter(|dataset| dataset.metadata.uid == input.uid);
    if named.is_some() {
        return Ok(named);
    }
    let uid = sql_literal(&input.uid);
    let sql =
        format!("select namespace, name from datasets where earlier_uids > '' and instr(earlier_uids, {uid}) > 0");
    let renamed: Vec<Renamed> = state.catalog.rows(&sql, &RowFilter::All).await?;
    match renamed.iter().find(|renamed| renamed.namespace == namespace) {
        Some(renamed) => read(state, namespace, &renamed.name).await,
        None => Ok(None),
    }
}

/// Reads a dataset as it is now. An outdated copy could lack the awaited write, and give the version before it.
async fn read(state: &RoutesState, namespace: &str, name: &str) -> Result<Option<Box<Dataset>>, ApiError> {
    Ok(state.objects.find::<Dataset>(namespace, name, Consistency::Linearizable).await?.map(Box::new))
}
