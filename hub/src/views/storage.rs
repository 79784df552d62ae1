//! Checks a Storage: an agent writes and deletes a small file there, or tries every call.

use axum::Json;
use axum::extract::{Path, Query, State};
use fluvial_model::kinds::Storage;
use fluvial_model::lending::{self, Access};
use fluvial_model::resource::Resource as _;
use fluvial_model::storage_check::CheckReport;
use fluvial_model::uri::Uri;
use fluvial_model::{features, route};
use fluvial_proto::v1::CheckStorage;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::Consistency;
use serde::Deserialize;
use serde_json::{Value, json};

use super::agents::{AgentRequestError, ask};
use super::state::ViewsState;
use crate::reads::{clusters, lend, need_identity, secrets};
use crate::status::{ApiError, Subject};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct CheckQuery {
    /// Try every call.
    full: bool,
    /// The cluster that checks, in place of the Storage's own.
    cluster: Option<String>,
}

/// `POST check`. `writable` is null if the agent could not make the check. `lentOn` names the clusters that lend their identity
/// to the Storage, if it asks for one.
pub(super) async fn check(
    State(state): State<ViewsState>,
    Path(name): Path<String>,
    Query(CheckQuery { full, cluster }): Query<CheckQuery>,
) -> Result<Json<Value>, ApiError> {
    let found = state.objects.get::<Storage>("", &name, Consistency::Linearizable).await?;
    let storage = found.ok_or_else(|| ApiError::NotFound(Subject::new(&Storage::INFO, &name)))?.object;
    let uri = Uri::parse(&storage.spec.uri).map_err(|error| ApiError::Internal { message: error.to_string() })?;
    let (own, cluster) = (&storage.spec.cluster, cluster.as_ref().unwrap_or(&storage.spec.cluster));
    if uri.is_local() && cluster != own {
        return Err(ApiError::BadRequest(format!("only cluster \"{own}\" reaches {uri}")));
    }
    let endpoints = lend(&state.objects, cluster, &[route::storage_endpoint(&storage, uri)]).await?;
    let mut lent_on = if need_identity(&endpoints) { clusters(&state.objects, true).await? } else { Vec::new() };
    lent_on.retain(|it| it.status.is_some() && lending::refusal_in(it, &endpoints, Access::Write).is_none());
    let checker = lent_on.iter().find(|it| it.metadata.name == *cluster);
    if let Some(message) = checker.and_then(|it| features::cluster_too_old(it, &features::needed_to_read(&endpoints))) {
        return Err(ApiError::NotNow { message });
    }
    let secrets = secrets(&state.objects, &endpoints).await?;
    let question = CheckStorage { endpoint: json!(endpoints[0]).to_string().into_bytes().into(), secrets, full };
    let mut report = CheckReport::default();
    let (writable, message) = match ask(&state, cluster, Question::CheckStorage(question)).await {
        Ok(data) => {
            // An older agent only writes and deletes, and answers with nothing.
            if !data.is_empty() {
                report =
                    serde_json::from_slice(&data).map_err(|error| ApiError::Internal { message: error.to_string() })?;
            }
            let problem = report.problem();
            (Some(problem.is_none()), problem.unwrap_or_default())
        }
        // Older agents do not support the request.
        Err(AgentRequestError::Problem { problem, .. }) if problem.reason == "Unsupported" => (None, problem.message),
        Err(AgentRequestError::Problem { problem, .. }) => {
            (Some(false), format!("{}: {}", problem.reason, problem.message))
        }
        Err(AgentRequestError::NoAgent) => (None, format!("the agent of cluster \"{cluster}\" is not connected")),
        Err(error) => (None, error.to_string()),
    };
    let lent_on: Vec<_> = lent_on.iter().map(|it| &it.metadata.name).collect();
    Ok(Json(json!({
        "cluster": cluster, "writable": writable, "message": message,
        "calls": report.calls, "leftBehind": report.left_behind, "lentOn": lent_on,
    })))
}
