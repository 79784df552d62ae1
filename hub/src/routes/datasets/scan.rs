//! Brings a dataset's current version up to date with its sources, before a client tags or compares it.
//!
//! A scan can take much longer than a request may. `POST` asks for the scan, and the client repeats `GET` until the
//! answer has `done`. If the sources cannot be scanned, the answer is `done` with a `warning`.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Extensions;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_model::datasets::dataset_controller::rescan::{self, Freshness};
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::versions;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

/// How long one request waits for the scan. This gives another cluster time to take over from one that is not Ready.
const PATIENCE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `POST scan`: requests a scan of the dataset's sources, even if the last one failed, and waits like `GET scan`.
pub(crate) async fn request(
    State(state): State<RoutesState>,
    Path(names): Path<(String, String)>,
    caller: Extensions,
) -> Result<Json<Value>, ApiError> {
    let freshness = rescan::freshness(&dataset(&state.objects, &names.0, &names.1).await?);
    if freshness != Freshness::Fixed {
        let edit = |dataset: &mut Dataset| {
            if let Some(status) = dataset.status.as_mut().filter(|status| status.source_problem().is_some()) {
                status.scan.request();
            }
            let request = format!("{}{}", rescan::BY_READER, state.issuer.clock.now());
            dataset.metadata.annotations.insert(rescan::REQUESTED.to_owned(), request);
            Ok(dataset.status.as_ref().map_or(0, |status| status.version))
        };
        let _ = Box::pin(versions::update(&state, Path(names.clone()), &caller, ("patch", "datasets"), &edit)).await?;
    }
    wait(State(state), Path(names)).await
}

/// `GET scan`: waits a few seconds for the dataset's scan. The response is also `done` if no scan is possible, and then
/// has a `warning`.
pub(crate) async fn wait(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    let deadline = Instant::now() + PATIENCE;
    // The loop returns while a scan is possible, and breaks with the reason if none is.
    let why = loop {
        let dataset = Box::new(dataset(&state.objects, &namespace, &name).await?);
        match rescan::freshness(&dataset) {
            Freshness::Fixed | Freshness::Scanned => return Ok(Json(json!({ "done": true }))),
            Freshness::Unknown(why) => break why,
            Freshness::Scanning if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            Freshness::Scanning => match absent_scanner(&state, &dataset).await? {
                Some(why) => break why,
                None => return Ok(Json(json!({ "done": false }))),
            },
        }
    };
    Ok(Json(json!({ "done": true, "warning": why })))
}

/// Returns why the scan cannot proceed if the dataset's scanning cluster is not Ready, and otherwise `None`.
async fn absent_scanner(state: &RoutesState, dataset: &Dataset) -> Result<Option<String>, ApiError> {
    let Some(name) = dataset.status.as_ref().and_then(|status| status.source_cluster.as_ref()) else { return Ok(None) };
    let cluster = state.objects.find::<Cluster>("", name, Consistency::Stale).await?;
    let absent = cluster.filter(|cluster| cluster.state() != ClusterState::Ready);
    Ok(absent.map(|cluster| format!("its cluster {name} is {}", cluster.describe_state())))
}
