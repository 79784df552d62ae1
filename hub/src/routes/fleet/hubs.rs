//! Lists and removes hubs.

use std::time::Duration;

use axum::Extension;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use fluvial_base::reporting::health::Machine;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_api::Starting;
use fluvial_hub_api::request::options::Options;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::status::ApiError;
use fluvial_hub_fleet::hub_registry::{AdmittedHub, admitted_hubs, hub_key};
use fluvial_hub_fleet::peers::Hub;
use fluvial_proto::v1;
use fluvial_raft::store::Consistency;
use futures::future::join_all;
use jiff::Timestamp;
use serde_json::json;

use crate::routes::state::RoutesState;

/// How long a removal may take to begin, unless the request says otherwise.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// `GET hubs?details=true`: lists the fleet's hubs with their roles. `changing` means that the set of voters is
/// changing.
///
/// With details, each hub is asked for its state, version and machine. `lag` is how many revisions it is behind the
/// most advanced hub.
pub(crate) async fn list(State(state): State<RoutesState>, RawQuery(query): RawQuery) -> Response {
    let leader = state.objects.store.confirmed_leadership().await.leader;
    let describe = |hub: &Hub| {
        json!({
            "id": hub.id,
            "name": format!("hub-{}", hub.id),
            "address": hub.address,
            "role": if hub.voter { "voter" } else { "learner" },
            "leader": leader == Some(hub.id),
        })
    };
    let hubs = state.peers.hubs();
    let mut items: Vec<_> = hubs.iter().map(describe).collect();
    if query.is_some_and(|query| query.split('&').any(|pair| pair == "details=true")) {
        let answers = join_all(hubs.iter().map(|hub| ask(&state, hub))).await;
        let newest_revision = answers.iter().flatten().map(|(hub, _)| hub.revision).max().unwrap_or_default();
        for (item, answer) in items.iter_mut().zip(answers) {
            let (hub_state, version, lag) = match answer {
                Ok((hub, machine)) => {
                    item["machine"] = json!(machine);
                    (
                        if hub.is_ready { "Ready" } else { "NotReady" },
                        Some(hub.version),
                        Some(newest_revision - hub.revision),
                    )
                }
                Err(status) if status.message() == Starting::MESSAGE => ("NotReady", None, None),
                Err(_) => ("Unreachable", None, None),
            };
            item["state"] = json!(hub_state);
            item["version"] = json!(version);
            item["lag"] = json!(lag);
        }
    }
    axum::Json(json!({
        "apiVersion": "fluvial.io/v1alpha1",
        "kind": "HubList",
        "changing": state.peers.is_changing(),
        "self": state.peers.own(),
        "publicAddresses": state.peers.public_addresses(),
        "pin": state.issuer.keys.trust().issuing.spki_pin().to_string(),
        "items": items,
    }))
    .into_response()
}

/// A hub's state and the measurements of its machine. This hub answers without a network call.
async fn ask(state: &RoutesState, hub: &Hub) -> Result<(v1::HubState, Option<Machine>), tonic::Status> {
    let is_own = hub.id == state.peers.own();
    let answer = if is_own { state.metrics.own.describe().await } else { state.peers.describe(hub).await? };
    let machine = serde_json::from_slice::<Machine>(&answer.machine).ok();
    Ok((answer, machine.map(|machine| machine.received_at(Timestamp::now()))))
}

/// `DELETE hubs/ID?timeoutSeconds=`: the leader removes the hub from the fleet and revokes its certificates. The
/// removal is cancelled unless it begins before the `deadline` in the response.
pub(crate) async fn leave(
    State(state): State<RoutesState>,
    origin: Option<Extension<Origin>>,
    Path(id): Path<u64>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let timeout = Options::parse(query.as_deref())?.timeout()?.unwrap_or(REMOVAL_TIMEOUT);
    let deadline = state.issuer.clock.now().checked_add(timeout).map_err(|_| {
        ApiError::BadRequest(format!(
            "timeoutSeconds {} is too long: it must end before the year 9999",
            timeout.as_secs()
        ))
    })?;

    // Refuse unless another voting hub stays in the fleet.
    let key = hub_key(id);
    let hubs = admitted_hubs(&state.objects, Consistency::Linearizable).await?;
    let is_staying = |other_id: u64| other_id != id && hubs.iter().any(|hub| hub.id == other_id && !hub.leaving);
    let is_voter = |other_id: u64| state.peers.hubs().iter().any(|hub| hub.id == other_id && hub.voter);
    if !hubs.iter().any(|hub| is_staying(hub.id) && is_voter(hub.id)) {
        // Refuse even if other hubs have joined: they may never start, and a removal that waited for them would
        // surprise the operator.
        let joined_hubs: Vec<String> =
            hubs.iter().filter(|hub| is_staying(hub.id)).map(|hub| format!("hub {}", hub.id)).collect();
        let joined_note = match joined_hubs.as_slice() {
            [] => String::new(),
            names => format!("; joined, but not voting until started: {}", names.join(", ")),
        };
        return Err(ApiError::BadRequest(format!(
            "hub {id} is the last one that votes, and removing it would make the fleet unusable{joined_note}"
        )));
    }

    // Mark the hub's record as leaving. The leader then carries out the removal.
    let no_such_hub = || ApiError::NoSuchPath { path: format!("hub {id}") };
    let stored = state.objects.store.get(&key, Consistency::Linearizable).await?.ok_or_else(no_such_hub)?;
    let mut hub: AdmittedHub = serde_json::from_slice(&stored.value).map_err(ApiError::internal)?;
    hub.leaving = true;
    hub.removal_deadline = Some(deadline);
    let value = serde_json::to_vec(&hub).map_err(ApiError::internal)?;
    let Extension(origin) = origin.unwrap_or_default();
    let action = AuditAction::of_fleet("delete", "hubs", &id.to_string());
    let objects = state.objects.recorded(&origin, action, 202, &state.issuer.clock);
    match objects.store.txn(Txn::replace(key, stored.mod_revision, value)).await? {
        TxnOutcome::Committed { .. } => {
            Ok((StatusCode::ACCEPTED, axum::Json(json!({ "id": id, "leaving": true, "deadline": deadline })))
                .into_response())
        }
        TxnOutcome::Conflict { .. } => {
            Err(ApiError::try_again(format!("hub {id} was modified concurrently: try again")))
        }
    }
}
