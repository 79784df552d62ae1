//! Lists the clusters that run on a reader's machine, so that mounting a dataset needs no right to list clusters.

use axum::Json;
use axum::extract::{Query, State};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_raft::store::Consistency;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::routes::state::RoutesState;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MachineQuery {
    /// The machine's identity, in the form that agents report: its boot ID and mount namespace.
    machine: String,
    /// Also list the clusters that are not Ready, because their mounts may still exist on the machine.
    #[serde(default)]
    any_state: bool,
}

/// `GET clusters`: the names of the clusters whose agents run on the given machine.
pub(crate) async fn clusters(
    State(state): State<RoutesState>,
    Query(MachineQuery { machine, any_state }): Query<MachineQuery>,
) -> Result<Json<Value>, ApiError> {
    let is_there = |cluster: &Cluster| {
        cluster.machine() == Some(machine.as_str()) && (any_state || cluster.state() == ClusterState::Ready)
    };
    let all = state.objects.all::<Cluster>(Consistency::Stale).await?.into_iter();
    let names: Vec<String> = all.filter(is_there).map(|cluster| cluster.metadata.name).collect();
    Ok(Json(json!({ "items": names })))
}
