//! Has an agent run an inspection, for as long as that takes. Dropping the call stops the inspection.

use std::collections::HashMap;
use std::time::Duration;

use axum::http::StatusCode;
use fluvial_base::reporting::problem::Problem;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::status::ApiError;
use fluvial_model::protocol::inspection::Inspection;
use fluvial_proto::v1::Inspect;
use fluvial_proto::v1::ask::Question;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use crate::routes::agents::{AgentRequestError, ask};
use crate::routes::state::RoutesState;

/// How long failed requests to an agent are retried. It may be busy, have just started, or be changing its hub.
const PATIENCE: Duration = Duration::from_secs(10);
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum InspectError {
    #[error("the agent of cluster \"{cluster}\" gave no result: {why}")]
    NoResult { cluster: String, why: String },
    /// The inspection has run, and failed.
    #[error("{}", .0.message)]
    Failed(Problem),
}

impl From<InspectError> for ApiError {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::Failed(Problem { reason, message, .. }) => {
                Self::Refused { code: StatusCode::UNPROCESSABLE_ENTITY, reason: reason.to_string(), message }
            }
            other => Self::NotNow { message: other.to_string() },
        }
    }
}

struct StopOnDrop<'a> {
    state: &'a RoutesState,
    cluster: &'a str,
    id: &'a str,
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        let state = self.state.clone();
        let cluster = self.cluster.to_owned();
        let stop = Question::Inspect(Inspect { id: self.id.to_owned(), stop: true, ..Inspect::default() });
        // Errors are ignored, because the agent also stops the inspection once the hub no longer polls it.
        fluvial_runtime::spawn(async move { drop(ask(&state, &cluster, stop).await) });
    }
}

/// Starts an inspection at a cluster's agent and polls until it has a result. Errors are retried until the agent has
/// not answered for `PATIENCE`.
pub(super) async fn inspect<T: DeserializeOwned>(
    state: &RoutesState,
    cluster: &str,
    inspection: Inspection,
    secrets: HashMap<String, String>,
) -> Result<T, InspectError> {
    let no_result = |why: String| InspectError::NoResult { cluster: cluster.to_owned(), why };
    let id = fresh_uid();
    let _stop = StopOnDrop { state, cluster, id: &id };
    // Send the whole inspection until the agent has accepted it. After that, its id is enough.
    let poll_request = Inspect { id: id.clone(), ..Inspect::default() };
    let mut request = Inspect { inspection: json!(inspection).to_string().into(), secrets, ..poll_request.clone() };
    let started_at = Instant::now();
    let mut last_answer_at = started_at;
    loop {
        match Box::pin(ask(state, cluster, Question::Inspect(request.clone()))).await {
            // An empty reply means that the inspection is still running.
            Ok(data) if data.is_empty() => {
                request = poll_request.clone();
                last_answer_at = Instant::now();
            }
            Ok(data) => {
                let result = serde_json::from_slice::<Result<T, Problem>>(&data);
                return result.map_err(|error| no_result(error.to_string()))?.map_err(InspectError::Failed);
            }
            Err(_) if last_answer_at.elapsed() < PATIENCE => {}
            Err(AgentRequestError::Problem { problem, .. }) => return Err(no_result(problem.message)),
            Err(AgentRequestError::Ask { status, .. }) => return Err(no_result(status.message().to_owned())),
            Err(AgentRequestError::NoAgent) => return Err(no_result("it is not connected".to_owned())),
        }
        // Pause for a tenth of the time so far, so that long inspections are polled less often.
        tokio::time::sleep((started_at.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}
