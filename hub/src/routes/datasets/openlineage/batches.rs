//! Stores the runs that end together in one transaction for each dataset, so that they do not conflict with each other.
//!
//! A request queues its run and waits for the dataset's turn. It then stores the queued runs along with its own, unless
//! an earlier request has done so. A batch has the runs of only one user, whom the audit log names.
//!
//! Invariant: a run that is refused, or whose request is cancelled, does not fail another.

use std::sync::atomic::Ordering;

use axum::extract::Path;
use axum::http::Extensions;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_model::copies::versions::reported_writes::{self, EndedRun};
use fluvial_model::copies::versions::requests::Refusal;
use fluvial_model::copies::versions::run_records;
use fluvial_model::datasets::dataset_controller::rescan;

use crate::routes::datasets::versions;
use crate::routes::state::RoutesState;

/// Stores a run in one of its output datasets, which the caller must be allowed to update.
pub(super) async fn store(
    state: &RoutesState,
    caller: &Extensions,
    (namespace, name): (&str, &str),
    ended: EndedRun,
) -> Result<(), ApiError> {
    let (own, _turn) = state.lineage_queues.join(&format!("{namespace}/{name}"), ended).await;
    if own.is_stored.load(Ordering::Relaxed) {
        return Ok(());
    }
    let others = state.lineage_queues.queued_with(&own);
    let edit = |dataset: &mut Dataset| -> Result<u64, Refusal> {
        let status = dataset.status.get_or_insert_default();
        reported_writes::record(status, &own.ended, rescan::request_soon)?;
        // A run that is refused here learns the reason in its own turn.
        for entry in &others {
            let outcome = reported_writes::record(status, &entry.ended, rescan::request_soon);
            entry.is_included.store(outcome.is_ok(), Ordering::Relaxed);
        }
        run_records::trim(status);
        Ok(status.version)
    };
    let path = Path((namespace.to_owned(), name.to_owned()));
    Box::pin(versions::store_edit(state, &path, caller, ("update", "datasets/lineage"), &edit)).await?;
    for entry in &others {
        entry.is_stored.store(entry.is_included.load(Ordering::Relaxed), Ordering::Relaxed);
    }
    Ok(())
}
