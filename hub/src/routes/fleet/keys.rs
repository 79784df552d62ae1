//! Shows and rotates the keys shared by all hubs.

use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use fluvial_base::helpers::text::printable;
use fluvial_certs::listen::Peer;
use fluvial_hub_core::audit::Origin;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_fleet::keys::{KeyError, audit_action, leader, stored};
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_model::fleet::rotation::{Finish, Step};
use http::Extensions;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::routes::document::Document;
use crate::routes::state::RoutesState;

/// Maximum request size.
const MAX_BODY: usize = 1024;

/// A rotation action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Rotate,
    Finish,
    Undo,
}

impl Action {
    fn verb(self) -> &'static str {
        match self {
            Self::Rotate => "rotate",
            Self::Finish => "finish",
            Self::Undo => "undo",
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RotationRequest {
    action: Action,
    /// For `finish`: do not wait until all machines have replaced their certificates from the former CA.
    #[serde(default)]
    now: bool,
}

/// `GET hubs/keys`: the id of each shared key, and the progress of its rotation.
pub(crate) async fn show(State(state): State<RoutesState>) -> Result<Response, ApiError> {
    let mut keys = serde_json::Map::new();
    for key in SharedKey::ALL {
        keys.insert(key.as_str().to_owned(), described(&state, key).await?);
    }
    Ok(axum::Json(Value::Object(keys)).into_response())
}

/// Describes a shared key as JSON: the id of the key in use and, during a rotation, its phase and what it is waiting
/// for.
async fn described(state: &RoutesState, key: SharedKey) -> Result<Value, ApiError> {
    let Some(progress) = leader::rotation_status(&state.objects, key, state.issuer.clock.now()).await? else {
        let id = state.issuer.keys.in_use(key);
        return Ok(json!({ "phase": "Steady", "inUse": id }));
    };
    let waiting = match progress.step {
        Step::Wait(reasons) => reasons,
        Step::Change(_) | Step::Finish => Vec::new(),
    };
    let rotation = progress.rotation;
    Ok(json!({
        "phase": rotation.phase, "inUse": rotation.in_use(), "former": rotation.former, "next": rotation.next,
        "began": rotation.began, "settlesAt": rotation.settles_at, "finish": rotation.finish, "waitingFor": waiting,
    }))
}

/// `POST hubs/keys/KEY`: begins, finishes or undoes the rotation of a shared key, and responds with its new state.
///
/// The body is `{"action": "rotate"}`, `{"action": "finish", "now": false}` or `{"action": "undo"}`.
pub(crate) async fn change(
    State(state): State<RoutesState>,
    Path(key): Path<String>,
    extensions: Extensions,
    body: Document,
) -> Result<Response, ApiError> {
    if body.len() > MAX_BODY {
        return Err(ApiError::TooLarge { limit: MAX_BODY });
    }
    let key = SharedKey::named(&key)
        .ok_or_else(|| ApiError::BadRequest(format!("key \"{}\": must be authority or secrets", printable(&key))))?;
    let request: RotationRequest = serde_json::from_slice(&body).map_err(|error| {
        ApiError::BadRequest(format!("expected {{\"action\": \"rotate\"}}, \"finish\" or \"undo\": {error}"))
    })?;
    let origin = Origin::of(&extensions);
    if request.now && request.action != Action::Finish {
        return Err(ApiError::BadRequest("now: is only valid with finish".into()));
    }
    let clock = &state.issuer.clock;
    let objects = state.objects.recorded(&origin, audit_action(request.action.verb(), key), 200, clock);
    let no_rotation = || ApiError::NotNow { message: format!("no rotation of the {key} key is under way") };
    match request.action {
        Action::Rotate => {
            state.issuer.keys.rotate(key, &objects, clock).await?;
        }
        Action::Finish => {
            check_finish(&state, key, request.now, &extensions).await?;
            // Only record the request. The leader then finishes the rotation.
            let when = if request.now { Finish::Now } else { Finish::WhenSettled };
            let was_requested = leader::request_finish(&objects, key, when).await.map_err(failed)?;
            if !was_requested {
                return Err(no_rotation());
            }
        }
        Action::Undo => {
            let was_undone = leader::undo(&objects, key).await.map_err(failed)?;
            if !was_undone {
                return Err(no_rotation());
            }
        }
    }
    Ok(axum::Json(described(&state, key).await?).into_response())
}

/// Checks a request to finish a key's rotation. Unless `now` is set, it is refused if the caller's own certificate is
/// from the CA that would be retired, since that would lock the caller out.
async fn check_finish(state: &RoutesState, key: SharedKey, now: bool, extensions: &Extensions) -> Result<(), ApiError> {
    if key == SharedKey::Secrets {
        return Err(ApiError::BadRequest("the rotation of the secrets key ends by itself".into()));
    }
    let verified = extensions.get::<Peer>().and_then(|peer| peer.verified.as_ref());
    let caller_ca = verified.and_then(|verified| verified.authority).map(fluvial_certs::pin::SpkiPin::to_hex);
    let rotation = stored(&state.objects, key).await?;
    let uses_former_ca = rotation.is_some_and(|(rotation, _)| caller_ca.is_some_and(|pin| pin == rotation.former));
    if uses_former_ca && !now {
        return Err(ApiError::NotNow {
            message: "your own certificate is from the CA that is being retired: create a new kubeconfig first \
                      (`fluvial user kubeconfig`, or `fluvial user create`), and use that one"
                .into(),
        });
    }
    Ok(())
}

fn failed(error: KeyError) -> ApiError {
    match error {
        KeyError::Store(source) => source.into(),
        error => ApiError::Internal { message: fluvial_base::reporting::causes::chain(&error) },
    }
}
