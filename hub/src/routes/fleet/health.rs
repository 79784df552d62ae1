//! Reports the current state of a cluster's machines, as measured by its agent and nodes.

use axum::Json;
use axum::extract::{Path, State};
use fluvial_base::reporting::health::Machine;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_fleet::sessions::second_agent_refused_at;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::routing::relays;
use fluvial_proto::v1::DescribeMachine;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::{Consistency, ListRequest};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::routes::agents::{AgentRequestError, ask};
use crate::routes::state::RoutesState;

/// `GET health`: asks a cluster's agent for the measurements of its machine.
///
/// If the response has no `machine`, `problem` says why. `agentRefusedAt` is set while a second agent of the cluster is
/// being refused. `routes` lists the cluster's routes that are slow or missing.
pub(crate) async fn show(State(state): State<RoutesState>, Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    let cluster = state.objects.require::<Cluster>("", &name, Consistency::Stale).await?.object;
    let upgrade_advice = cluster.upgrade_advice();
    let status = cluster.status.unwrap_or_default();
    // Find out whether this is the fleet's only cluster, by listing a page of one.
    let one_cluster_page = ListRequest {
        prefix: Cluster::INFO.prefix(),
        limit: Some(1),
        consistency: Consistency::Stale,
        ..ListRequest::default()
    };
    let is_only_cluster = !state.objects.store.list(one_cluster_page).await?.more;
    let machine = if let Some(advice) = upgrade_advice {
        Err(advice)
    } else {
        match ask(&state, &name, Question::DescribeMachine(DescribeMachine {})).await {
            Ok(data) => serde_json::from_slice::<Machine>(&data).map_err(|error| error.to_string()),
            Err(AgentRequestError::NoAgent) => Err("its agent is not connected".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    };
    let machine = machine.map(|machine| machine.received_at(Timestamp::now()));
    let refused_at = second_agent_refused_at(&state.objects, &name, state.issuer.clock.now()).await;
    Ok(Json(json!({
        "machine": machine.as_ref().ok(),
        "problem": machine.as_ref().err(),
        "routes": if machine.is_ok() { relays::findings(&status, is_only_cluster) } else { Vec::new() },
        "agentRefusedAt": refused_at.map(fluvial_hub_core::clock::seconds),
    })))
}
