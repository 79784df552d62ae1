//! Sends requests to a cluster's agent, whichever hub it is connected to.

use axum::body::Bytes;
use fluvial_base::reporting::problem::Problem;
use fluvial_hub_fleet::sessions::AskError;
use fluvial_proto::v1::ask::Question;
use fluvial_proto::v1::{Ask, AskReply};
use thiserror::Error;
use tonic::{Code, Status};

use super::state::RoutesState;

/// The timeout of a request that goes through another hub: that hub's own timeout plus network time.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(35);

/// Why a request to an agent failed.
#[derive(Debug, Error)]
pub(crate) enum AgentRequestError {
    #[error("no connected agent can read it")]
    NoAgent,
    #[error("the agent of cluster \"{cluster}\" could not read it: {}: {}", .problem.reason, .problem.message)]
    Problem { cluster: String, problem: Problem },
    #[error("querying the agent of cluster \"{cluster}\": {}", .status.message())]
    Ask { cluster: String, status: Status },
}

/// Sends a question to a cluster's agent and returns the data of its reply. If the agent is connected to another hub,
/// the question goes through that hub.
pub(crate) async fn ask(state: &RoutesState, cluster: &str, question: Question) -> Result<Bytes, AgentRequestError> {
    let failed = |status| AgentRequestError::Ask { cluster: cluster.to_owned(), status };
    let ask = Ask { id: 0, question: Some(question) };
    let reply: AskReply = match state.registry.ask(cluster, ask.clone()).await {
        Ok(reply) => reply,
        Err(AskError::NotHere { .. }) => match state.peers.ask_agent(cluster, &ask, TIMEOUT).await {
            Ok(Some(reply)) => reply,
            Ok(None) => return Err(AgentRequestError::NoAgent),
            Err(status) => return Err(failed(status)),
        },
        Err(error) => return Err(failed(error.into())),
    };
    if reply.problem.is_empty() {
        return Ok(reply.data);
    }
    let unreadable = |error| failed(Status::new(Code::Internal, format!("cannot read its error response: {error}")));
    let problem = serde_json::from_slice(&reply.problem).map_err(unreadable)?;
    Err(AgentRequestError::Problem { cluster: cluster.to_owned(), problem })
}
