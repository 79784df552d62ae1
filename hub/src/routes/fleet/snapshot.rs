//! Saving a snapshot of the hub, and the recovery after a restore.

use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_base::store::{Op, Txn};
use fluvial_hub_core::status::ApiError;
use fluvial_hub_fleet::recovery;
use fluvial_hub_fleet::snapshot::key::{Derivation, KEY_BYTES};
use fluvial_hub_fleet::snapshot::save::SaveError;
use fluvial_kinds::catalog::hub_snapshots::{self, SavedSnapshot};
use fluvial_raft::store::Consistency;
use serde::Deserialize;
use serde_json::json;
use tokio_stream::wrappers::ReceiverStream;
use zeroize::Zeroizing;

use crate::routes::document::Document;
use crate::routes::state::RoutesState;

/// Maximum request size.
const MAX_BODY: usize = 4096;
/// The content type of a snapshot.
const MEDIA_TYPE: &str = "application/vnd.fluvial.hub-snapshot";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SaveRequest {
    /// The parameters with which the key was derived from the password.
    derivation: Derivation,
    /// The key, in base64.
    key: String,
    /// Save what this hub has applied, without asking for a majority.
    #[serde(default)]
    stale: bool,
}

/// `POST hubs/snapshot`: streams a snapshot of the hub, encrypted with the key in the request.
///
/// The body is `{"derivation": {…}, "key": KEY}`. With `"stale": true`, the hub saves its own replica and needs no
/// majority.
pub(crate) async fn save(State(state): State<RoutesState>, body: Document) -> Result<Response, ApiError> {
    let bad_request = |message: &str| ApiError::BadRequest(message.to_owned());
    if body.len() > MAX_BODY {
        return Err(ApiError::TooLarge { limit: MAX_BODY });
    }
    // Do not echo the parse error: it may contain the key.
    let request: SaveRequest =
        serde_json::from_slice(&body).map_err(|_| bad_request("expected {\"derivation\": {…}, \"key\": KEY}"))?;
    let key_base64 = Zeroizing::new(request.key);
    request.derivation.check().map_err(|error| bad_request(&error.to_string()))?;
    let key_bytes = STANDARD.decode(key_base64.as_bytes()).map(Zeroizing::new).ok();
    let key = key_bytes.and_then(|bytes| <[u8; KEY_BYTES]>::try_from(bytes.as_slice()).ok()).map(Zeroizing::new);
    let key = key.ok_or_else(|| bad_request("key: must be 32 bytes in base64"))?;
    let consistency = if request.stale { Consistency::Stale } else { Consistency::Linearizable };
    let chunks = state.saver.begin(request.derivation, key, consistency).await.map_err(refused)?;
    Ok(([(CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(ReceiverStream::new(chunks))).into_response())
}

/// `POST hubs/snapshot/saved`: records that a snapshot was saved, for the alert about old snapshots.
///
/// The body is `{"created": TIME, "revision": N}`, from the snapshot's header. The client reports this, because the hub
/// cannot know whether the snapshot has reached a disk.
pub(crate) async fn record(State(state): State<RoutesState>, body: Document) -> Result<Response, ApiError> {
    let mut saved: SavedSnapshot = serde_json::from_slice(&body)
        .map_err(|_| ApiError::BadRequest("expected {\"created\": TIME, \"revision\": NUMBER}".to_owned()))?;
    // A time in the future would silence the alert about old snapshots until then.
    saved.created = saved.created.min(state.issuer.clock.now());
    let value = json!(saved);
    let put = Op::Put { key: hub_snapshots::KEY.to_owned(), value: value.to_string().into_bytes() };
    state.objects.store.txn(Txn { ops: vec![put], ..Txn::default() }).await?;
    Ok(axum::Json(value).into_response())
}

fn refused(error: SaveError) -> ApiError {
    match error {
        SaveError::Busy => ApiError::TooManyRequests { message: error.to_string() },
        SaveError::Store(source) => source.into(),
        error @ (SaveError::Write(_) | SaveError::Vault(_)) => {
            ApiError::Internal { message: fluvial_base::reporting::causes::chain(&error) }
        }
    }
}

/// `GET hubs/recovery`: whether the grace period after a restore is running, and when it ends.
pub(crate) async fn recovery(State(state): State<RoutesState>) -> Result<Response, ApiError> {
    let recovery = recovery::in_progress(&state.objects).await?.map(|(recovery, _)| recovery);
    let until = recovery.as_ref().and_then(|recovery| recovery.until);
    Ok(axum::Json(json!({ "recovering": recovery.is_some(), "until": until })).into_response())
}

/// `DELETE hubs/recovery`: ends the recovery, so that agents drop the work that is no longer assigned to them.
pub(crate) async fn settle(State(state): State<RoutesState>) -> Result<Response, ApiError> {
    let was_recovering = recovery::end(&state.objects).await?;
    Ok(axum::Json(json!({ "recovering": false, "ended": was_recovering })).into_response())
}
