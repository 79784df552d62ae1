//! ① Webhook for CloudEvents from other systems: `POST …/sourcehooks/NAME/events`.
//!
//! Events trigger operations with `policy: OnEvent`. Invariant: an event is acknowledged only once counted, and a
//! redelivery is not counted again.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::status::{ApiError, json_response};
use fluvial_kinds::cloudevent;
use fluvial_kinds::kinds::data::sourcehook::SourceHook;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use http::{HeaderMap, StatusCode};
use serde_json::json;

use super::receiver::{Hooks, MAX_ATTEMPTS, read};

/// The route of CloudEvents.
pub(crate) const ROUTE: &str = "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/sourcehooks/{name}/events";

/// Counts a request's CloudEvents in the hook's status, retrying after a conflict, and responds with how many were new.
pub(super) async fn record_events(
    State(hooks): State<Hooks>,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
    uri: http::Uri,
    body: Body,
) -> Result<Response, ApiError> {
    let mut hook = hooks.known_caller(&namespace, &name, &headers, &uri).await?;
    let body = read(body).await?;
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let events = cloudevent::events(header, &body).map_err(|error| ApiError::BadRequest(error.to_string()))?;
    for _ in 0..MAX_ATTEMPTS {
        let update = hook.object.record_events(&events, hooks.clock.now()).map_err(ApiError::BadRequest)?;
        let Some((status, new_count)) = update else { return Ok(json_response(StatusCode::OK, &json!({ "new": 0 }))) };
        let updated_hook = SourceHook { status: Some(status), ..hook.object };
        let txn = Txn::replace(updated_hook.key(), hook.revision, hooks.objects.encode(&updated_hook)?);
        if let TxnOutcome::Committed { .. } = hooks.objects.txn(txn).await? {
            return Ok(json_response(StatusCode::OK, &json!({ "new": new_count })));
        }
        let latest_hook = hooks.objects.get(&namespace, &name, Consistency::Linearizable).await?;
        // A hook that was deleted meanwhile gets the same answer as an unknown one.
        hook = latest_hook.ok_or(ApiError::BadToken)?;
    }
    Err(ApiError::try_again("too many events at once: try again"))
}
