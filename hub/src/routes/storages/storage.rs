//! Checks a Storage: an agent writes and deletes a small file there or, in a full check, tries every kind of request.
//! The result from the Storage's own agent becomes the Storage's condition `Ready`.

use axum::Json;
use axum::extract::{Path, Query, State};
use fluvial_base::copies::storage_check::CheckReport;
use fluvial_base::reporting::reason::Reason;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::sources::loans::Access;
use fluvial_kinds::status::readiness::{Health, Readiness};
use fluvial_kinds::uri::Uri;
use fluvial_model::routing::route;
use fluvial_model::tenancy::lending;
use fluvial_proto::v1::CheckStorage;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::reads::{clusters, lend, need_identity, secrets};
use crate::routes::agents::{AgentRequestError, ask};
use crate::routes::state::RoutesState;

/// The reason of the condition `Ready` if no agent could check the Storage.
const NOT_CHECKED: &str = "NotChecked";
/// The reason of the condition `Ready` if a check could not delete its test file.
pub(crate) const CANNOT_DELETE: &str = "CannotDelete";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct CheckQuery {
    /// Try every kind of request, not only a write and a delete.
    full: bool,
    /// The cluster that runs the check, instead of the Storage's own cluster.
    cluster: Option<String>,
}

/// `POST check`: has an agent test whether it can write to a Storage. A result from the Storage's own agent is also
/// stored in its condition `Ready`.
///
/// `writable` is null if the agent could not run the check. If the Storage asks for an agent's cloud identity, `lentOn`
/// names the clusters that lend it.
pub(crate) async fn check(
    State(state): State<RoutesState>,
    Path(name): Path<String>,
    Query(CheckQuery { full, cluster }): Query<CheckQuery>,
) -> Result<Json<Value>, ApiError> {
    let storage = state.objects.require::<Storage>("", &name, Consistency::Linearizable).await?.object;
    let answer = Box::pin(ask_agent(&state, &storage, cluster.as_ref(), full)).await?;
    if answer["cluster"] == storage.spec.cluster && answer["writable"].is_boolean() {
        record(&state, &storage, &readiness(&answer)).await;
    }
    Ok(Json(answer))
}

/// Asks the Storage's own agent to check the Storage, and records the result. Returns whether the agent ran the check.
pub(crate) async fn check_own(state: &RoutesState, storage: &Storage) -> bool {
    let cluster = &storage.spec.cluster;
    let result = match state.objects.get::<Cluster>("", cluster, Consistency::Stale).await {
        Ok(None) => Readiness::new(Health::Reconciling, "ClusterNotFound", format!("no cluster {cluster}")),
        Ok(Some(_)) => match Box::pin(ask_agent(state, storage, None, false)).await {
            Ok(answer) => readiness(&answer),
            Err(error) => Readiness::new(Health::Reconciling, NOT_CHECKED, error.to_string()),
        },
        Err(_) => return false,
    };
    record(state, storage, &result).await;
    result.health != Health::Reconciling
}

/// Converts the JSON result of a check into the Storage's readiness.
fn readiness(answer: &Value) -> Readiness {
    let message = answer["message"].as_str().unwrap_or_default();
    match answer["writable"].as_bool() {
        Some(true) => Readiness::new(Health::Ready, "Writable", "its agent has written and deleted a file"),
        Some(false) if answer["cannotDelete"] == true => Readiness::new(Health::Stalled, CANNOT_DELETE, message),
        Some(false) => Readiness::new(Health::Stalled, "NotWritable", message),
        None => Readiness::new(Health::Reconciling, NOT_CHECKED, message),
    }
}

/// Stores the result in the condition `Ready`, unless the Storage's spec has changed since it was read. A failure to
/// store is ignored, because a later check stores its own result.
async fn record(state: &RoutesState, checked_storage: &Storage, result: &Readiness) {
    let checked = &checked_storage.metadata;
    let record = |storage: &mut Storage| {
        let old_status = storage.status.clone();
        result.record(&mut storage.status.get_or_insert_default().conditions, checked.generation, Timestamp::now());
        let is_same_spec = (&storage.metadata.uid, storage.metadata.generation) == (&checked.uid, checked.generation);
        is_same_spec && storage.status != old_status
    };
    let _ = state.update(("", &checked.name), record).await;
}

/// Has the agent of `cluster`, by default the Storage's own, check the Storage. Returns the result as the JSON that
/// clients receive.
async fn ask_agent(
    state: &RoutesState,
    storage: &Storage,
    cluster: Option<&String>,
    full: bool,
) -> Result<Value, ApiError> {
    let uri = Uri::parse(&storage.spec.uri).map_err(ApiError::internal)?;
    let own_cluster = &storage.spec.cluster;
    let cluster = cluster.unwrap_or(&storage.spec.cluster);
    if uri.is_local() && cluster != own_cluster {
        return Err(ApiError::BadRequest(format!("only cluster \"{own_cluster}\" reaches {uri}")));
    }

    // If the Storage uses an agent's cloud identity, find the clusters that lend theirs for writing.
    let endpoints = lend(&state.objects, cluster, &[route::storage_endpoint(storage, uri)]).await?;
    let mut lenders = if need_identity(&endpoints) { clusters(&state.objects, true).await? } else { Vec::new() };
    lenders.retain(|cluster| {
        cluster.status.is_some() && lending::refusal_in(cluster, &endpoints, Access::Write).is_none()
    });

    // Ask the agent. `writable` is `None` if it could not run the check at all.
    let secrets = secrets(&state.objects, &endpoints).await?;
    let question = CheckStorage {
        endpoint: json!(endpoints[0]).to_string().into_bytes().into(),
        secrets,
        full,
        ..CheckStorage::default()
    };
    let mut report = CheckReport::default();
    let mut cannot_delete = false;
    let (writable, message) = match ask(state, cluster, Question::CheckStorage(question)).await {
        Ok(data) => {
            // The quick check only writes and deletes a file, and has no report.
            if full {
                report = serde_json::from_slice(&data).map_err(ApiError::internal)?;
            }
            cannot_delete = !report.left_behind.is_empty();
            let problem = report.problem();
            (Some(problem.is_none()), problem.unwrap_or_default())
        }
        Err(AgentRequestError::Problem { problem, .. }) if problem.reason == Reason::NeedsUpgrade => {
            (None, problem.message)
        }
        Err(AgentRequestError::Problem { problem, .. }) => {
            cannot_delete = problem.reason == Reason::NotCleanedUp;
            (Some(false), format!("{}: {}", problem.reason, problem.message))
        }
        Err(AgentRequestError::NoAgent) => (None, format!("the agent of cluster \"{cluster}\" is not connected")),
        Err(error) => (None, error.to_string()),
    };
    let lender_names: Vec<_> = lenders.iter().map(|cluster| &cluster.metadata.name).collect();
    Ok(json!({
        "cluster": cluster, "writable": writable, "message": message,
        "calls": report.calls, "leftBehind": report.left_behind, "cannotDelete": cannot_delete, "lentOn": lender_names,
    }))
}
