//! Creates join tokens, each with the command that uses it.

use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use fluvial_hub_api::allowed;
use fluvial_hub_api::request::body;
use fluvial_hub_api::request::options::Options;
use fluvial_hub_api::verbs::write::warn;
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::status::ApiError;
use fluvial_hub_fleet::enrol::tokens::{TokenError, TokenRequest, mint, validated_lifetime};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use http::Extensions;
use secrecy::ExposeSecret as _;
use serde_json::json;

use crate::routes::rights::fleet_part;
use crate::routes::state::RoutesState;

/// Maximum request size.
const MAX_BODY: usize = 64 * 1024;

/// `POST tokens`: creates a token with which a cluster or a hub can join the fleet, and responds with it and the join
/// command.
///
/// The body is `{"cluster": NAME}`, `{"hub": true}` or `{"policy": {…}}`, with an optional `"ttlSeconds"`. With
/// `dryRun=All`, the request is only checked.
pub(crate) async fn create(
    State(state): State<RoutesState>,
    extensions: Extensions,
    uri: Uri,
    body: Body,
) -> Result<Response, ApiError> {
    let body = body::read(body).await?;
    if body.len() > MAX_BODY {
        return Err(ApiError::TooLarge { limit: MAX_BODY });
    }
    let request: TokenRequest = serde_json::from_slice(&body).map_err(|error| {
        ApiError::BadRequest(format!("expected {{\"cluster\": NAME}} or {{\"hub\": true}}: {error}"))
    })?;
    if request.hub {
        // A hub receives the fleet's keys, so hub tokens need a separate permission.
        let hub_tokens = fleet_part("tokens", "", "hub");
        allowed(&extensions, Verb::Create, hub_tokens, None)?;
    }
    validated_lifetime(&request).map_err(refused)?;
    let warning = rejoin_warning(&state, &extensions, &request.cluster).await?;
    let created = |answer: serde_json::Value| {
        let mut response = (StatusCode::CREATED, axum::Json(answer)).into_response();
        warn(&mut response, warning.as_slice());
        response
    };
    if Options::parse(uri.query())?.dry_run()? {
        return Ok(created(json!({})));
    }
    let origin = Origin::of(&extensions);
    let action = AuditAction::of_fleet("create", "jointokens", "");
    let objects = state.objects.recorded(&origin, action, 201, &state.issuer.clock);
    let pin = state.issuer.keys.trust().issuing.spki_pin();
    let new_token = mint(&objects, &state.issuer.clock, pin, &request).await.map_err(refused)?;
    let token = new_token.text.expose_secret();
    let url = format!("https://{}", state.advertise);
    let command = if request.hub {
        format!("fluvial hub join --hub {url} --token {token} --data-dir fluvial-hub --listen HOST:PORT")
    } else if request.policy.is_some() {
        format!("fluvial member join --hub {url} --token {token} --data-dir fluvial-member")
    } else {
        format!("fluvial member join --hub {url} --token {token} --data-dir fluvial-{}", request.cluster)
    };
    Ok(created(json!({ "token": token, "command": command, "expiresAt": new_token.expires_at })))
}

/// A warning if the cluster `name` has already joined, and the caller may know that.
async fn rejoin_warning(state: &RoutesState, extensions: &Extensions, name: &str) -> Result<Option<String>, ApiError> {
    if name.is_empty() || allowed(extensions, Verb::Get, object_target(&Cluster::INFO, "", name), None).is_err() {
        return Ok(None);
    }
    let cluster = state.objects.find::<Cluster>("", name, Consistency::Stale).await?;
    let status = cluster.and_then(|cluster| cluster.status).filter(|status| status.state != ClusterState::Pending);
    Ok(status.map(|status| {
        format!(
            "cluster {name} has already joined and is {}: this token rejoins it, which works only once its agent has \
             stopped; to add a cluster, choose another name",
            status.state.as_str()
        )
    }))
}

fn refused(error: TokenError) -> ApiError {
    match error {
        TokenError::Store(source) => source.into(),
        TokenError::Collision => ApiError::try_again(error.to_string()),
        TokenError::Purpose | TokenError::Cluster { .. } | TokenError::Lifetime { .. } | TokenError::Policy(_) => {
            ApiError::BadRequest(error.to_string())
        }
    }
}
