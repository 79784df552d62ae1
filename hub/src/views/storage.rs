//! Checks a Storage: the agent of its cluster writes and deletes a small file there.

use axum::Json;
use axum::extract::{Path, State};
use fluvial_model::kinds::Storage;
use fluvial_model::resource::Resource as _;
use fluvial_model::route;
use fluvial_model::uri::Uri;
use fluvial_proto::v1::CheckStorage;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::Consistency;
use serde_json::{Value, json};

use super::agents::{AgentRequestError, ask};
use super::state::ViewsState;
use crate::reads::secrets;
use crate::status::{ApiError, Subject};

/// `POST check`. `writable` is null if the agent could not make the check.
pub(super) async fn check(State(state): State<ViewsState>, Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    let found = state.objects.get::<Storage>("", &name, Consistency::Linearizable).await?;
    let storage = found.ok_or_else(|| ApiError::NotFound(Subject::new(&Storage::INFO, &name)))?.object;
    let uri = Uri::parse(&storage.spec.uri).map_err(|error| ApiError::Internal { message: error.to_string() })?;
    let endpoint = route::storage_endpoint(&storage, uri);
    let secrets = secrets(&state.objects, std::slice::from_ref(&endpoint)).await?;
    let question = CheckStorage { endpoint: json!(endpoint).to_string().into_bytes().into(), secrets };
    let cluster = &storage.spec.cluster;
    let (writable, message) = match ask(&state, cluster, Question::CheckStorage(question)).await {
        Ok(_) => (Some(true), String::new()),
        // Older agents do not support the request.
        Err(AgentRequestError::Problem { problem, .. }) if problem.reason == "Unsupported" => (None, problem.message),
        Err(AgentRequestError::Problem { problem, .. }) => {
            (Some(false), format!("{}: {}", problem.reason, problem.message))
        }
        Err(AgentRequestError::NoAgent) => (None, format!("the agent of cluster \"{cluster}\" is not connected")),
        Err(error) => (None, error.to_string()),
    };
    Ok(Json(json!({ "writable": writable, "message": message })))
}
