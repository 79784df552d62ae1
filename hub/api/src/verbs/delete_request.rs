//! ① DELETE requests for one object or a collection: their options and responses.

use std::collections::BTreeSet;

use axum::response::Response;
use fluvial_base::footprint::Footprint;
use fluvial_base::memory::Account;
use fluvial_hub_core::admission;
use fluvial_hub_core::copies::describe_copies;
use fluvial_hub_core::delete::{DeleteOutcome, Deletion, Preconditions, delete_object};
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::{ApiError, Subject, deleted, json_response};
use fluvial_hub_core::stored;
use fluvial_hub_core::{garbage, namespaces};
use fluvial_kinds::kinds::{Cluster, Dataset, Namespace, Secret};
use fluvial_kinds::resource::{Kind, KindInfo, Writers};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::read::{self, answer};
use super::write::warn;
use crate::guards::{fleet_keys, last_caches};
use crate::request::body::{self, BodyFormat};
use crate::request::negotiate::content_type;
use crate::request::options::Options;
use crate::request::protobuf;
use crate::state::ApiState;
use crate::warnings::copies;

/// How many objects a namespace deletion removes before responding; the leader removes the rest.
const MAX_INLINE_DELETES: usize = 200;
/// The maximum number of warnings about lost last copies in the response to a collection's deletion. Clients limit the
/// size of headers.
const MAX_LOSS_WARNINGS: usize = 10;

/// The fields of `DeleteOptions` that matter here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeleteOptions {
    kind: Option<String>,
    preconditions: Option<Preconditions>,
    propagation_policy: Option<String>,
    dry_run: Option<Vec<String>>,
}

/// Reads a deletion's preconditions, propagation policy and dry-run flag. `DeleteOptions` in the body take precedence
/// over query parameters.
pub(crate) fn parse_deletion(options: &Options, headers: &HeaderMap, bytes: &[u8]) -> Result<Deletion, ApiError> {
    let body: DeleteOptions = if bytes.iter().all(u8::is_ascii_whitespace) {
        DeleteOptions::default()
    } else {
        let is_secret = false;
        let value = match content_type(headers).as_str() {
            protobuf::MEDIA_TYPE => protobuf::parse_delete_options(bytes).unwrap_or_default(),
            media_type => body::parse(bytes, BodyFormat::of(media_type)?, is_secret)?,
        };
        if !value.is_object() {
            return Err(ApiError::BadRequest("invalid DeleteOptions: the body contains no object".into()));
        }
        serde_json::from_value(value)
            .map_err(|error| ApiError::BadRequest(format!("the body is not valid DeleteOptions: {error}")))?
    };
    if body.kind.as_deref().is_some_and(|kind| kind != "DeleteOptions" && !kind.is_empty()) {
        return Err(ApiError::BadRequest("expected DeleteOptions, but the body is another kind".into()));
    }
    let orphan = match body.propagation_policy.as_deref().or_else(|| options.text("propagationPolicy")) {
        None | Some("" | "Background" | "Foreground") => false,
        Some("Orphan") => true,
        Some(other) => {
            return Err(ApiError::BadRequest(format!(
                "propagationPolicy \"{}\" must be Background, Foreground or Orphan",
                fluvial_kinds::names::printable(other)
            )));
        }
    };
    let dry_run = match body.dry_run.as_deref() {
        None | Some([]) => options.dry_run()?,
        Some([all]) if all == "All" => true,
        Some(_) => return Err(ApiError::BadRequest("dryRun must be [\"All\"]".into())),
    };
    Ok(Deletion { preconditions: body.preconditions.unwrap_or_default(), orphan, dry_run })
}

/// Fails with 405 if users may not delete objects of this kind.
fn may_delete(kind: &Kind) -> Result<(), ApiError> {
    let info = &kind.info;
    if matches!(info.writers, Writers::Users | Writers::HubUntilDeleted) {
        return Ok(());
    }
    Err(ApiError::MethodNotAllowed {
        message: format!("{} can be read but not modified: only the hub writes them", info.plural),
    })
}

/// Runs the checks before a deletion, and returns warnings about versions whose last copy is in a cache.
///
/// With `requireUnused`, it refuses to delete a Secret that is in use. With `allowLoss=false`, it refuses to lose a
/// version.
async fn check_guards(
    state: &ApiState,
    info: &KindInfo,
    namespace: &str,
    name: &str,
    leaving_too: &BTreeSet<String>,
    options: &Options,
) -> Result<Vec<String>, ApiError> {
    if admission::is::<Secret>(info) && options.flag("requireUnused")? {
        Box::pin(fleet_keys::require_unused(&state.objects, namespace, name)).await?;
    }
    last_caches::check_deletion(state, info, namespace, name, leaving_too, options).await
}

/// Handles `DELETE` of one object. The response warns about what the deletion loses or leaves behind.
pub async fn delete(
    state: &ApiState,
    target: &Target,
    name: &str,
    options: &Options,
    headers: &HeaderMap,
    bytes: &[u8],
) -> Result<Response, ApiError> {
    may_delete(target.kind)?;
    let deletion = parse_deletion(options, headers, bytes)?;
    let now = state.clock.now();

    // Collect the warnings, and the runtimes that are deleted with a Dataset, while the object still exists.
    let mut remaining_copies = copies::within(state, &target.kind.info, name).await;
    let info = &target.kind.info;
    let namespace = target.namespace_text();
    let loss_warnings = Box::pin(check_guards(state, info, namespace, name, &BTreeSet::new(), options)).await?;
    let deletes_runtimes = admission::is::<Dataset>(info) && !deletion.dry_run && !deletion.orphan;
    let runtimes =
        if deletes_runtimes { admission::runtimes_of(&state.objects, namespace, name).await? } else { Vec::new() };
    let is_namespace = admission::is::<Namespace>(info);
    let namespace_warnings =
        if is_namespace { namespaces::deletion_warnings(&state.objects, name).await? } else { Vec::new() };
    let outcome = match delete_object(&state.objects, now, target.kind, namespace, name, &deletion).await {
        // A runtime that was just deleted with its Dataset counts as deleted by this request.
        Err(ApiError::NotFound(subject)) if state.deleted_runtimes.take(&info.key(namespace, name)) => {
            return Ok(json_response(StatusCode::OK, &deleted(&subject, "")));
        }
        outcome => outcome?,
    };
    state.deleted_runtimes.remember(runtimes);

    // Respond with a status if the object is gone, or with the object if it is only marked for deletion.
    let (DeleteOutcome::Gone(object) | DeleteOutcome::Marked(object)) = &outcome;
    remaining_copies.extend(describe_copies(&target.kind.info, object));
    let mut response = match outcome {
        DeleteOutcome::Gone(object) => {
            let subject = Subject::new(&target.kind.info, name);
            json_response(StatusCode::OK, &deleted(&subject, stored::meta(&object, "uid")))
        }
        DeleteOutcome::Marked(object) => {
            if is_namespace && !deletion.dry_run {
                // Most namespaces are small enough to be fully deleted before the response.
                garbage::empty_namespace(&state.objects, now, name, MAX_INLINE_DELETES).await?;
            }
            answer(state, target, headers, options, StatusCode::OK, &object)?
        }
    };
    warn(&mut response, &namespace_warnings);
    warn(&mut response, &loss_warnings);
    warn(&mut response, &copies::warnings(remaining_copies));
    Ok(response)
}

/// `DELETE` of a collection: deletes every object that the selectors match.
///
/// # Errors
/// A refusal for any of the objects, or else the first error of [`delete_object`]. The objects that were deleted
/// before that error stay deleted.
pub async fn delete_collection(
    state: &ApiState,
    target: &Target,
    options: &Options,
    headers: &HeaderMap,
    bytes: &[u8],
) -> Result<Response, ApiError> {
    may_delete(target.kind)?;
    let deletion = parse_deletion(options, headers, bytes)?;
    let info = &target.kind.info;
    // Deleting frees memory and space, so it proceeds even if the user's memory budget is used up. In that case only
    // the response is shortened.
    let unbudgeted_state = ApiState { memory: Account::default(), ..state.clone() };
    let mut pages = read::pages(&unbudgeted_state, target, options).await?;
    let mut names = Vec::new();
    // A dataset's status refers to clusters by name, and to Placements by uid.
    let id_field = if admission::is::<Cluster>(info) { "name" } else { "uid" };
    let mut leaving_ids = BTreeSet::new();
    while let Some(objects) = pages.next(state).await? {
        let namespace_and_name = |object| ["namespace", "name"].map(|field| stored::meta(object, field).to_owned());
        names.extend(objects.iter().map(namespace_and_name));
        leaving_ids.extend(objects.iter().map(|object| stored::meta(object, id_field).to_owned()));
    }
    // Check all objects first, so that a refused request deletes none.
    let mut loss_warnings = Vec::new();
    for [namespace, name] in &names {
        loss_warnings.extend(Box::pin(check_guards(state, info, namespace, name, &leaving_ids, options)).await?);
    }
    if loss_warnings.len() > MAX_LOSS_WARNINGS {
        let omitted_count = loss_warnings.split_off(MAX_LOSS_WARNINGS).len();
        loss_warnings.push(format!("{omitted_count} more warnings about last copies in caches are left out"));
    }

    // Delete each object. The response lists it in full if the memory budget allows, and otherwise only by name and
    // uid.
    let mut memory = state.memory.empty("deleted objects");
    let mut items = Vec::new();
    let mut remaining_copies = Vec::new();
    for [namespace, name] in &names {
        remaining_copies.extend(copies::within(state, info, name).await);
        let object =
            match delete_object(&state.objects, state.clock.now(), target.kind, namespace, name, &deletion).await {
                Ok(DeleteOutcome::Gone(object) | DeleteOutcome::Marked(object)) => object,
                // Another request has deleted the object meanwhile.
                Err(ApiError::NotFound(_)) => continue,
                Err(error) => return Err(error),
            };
        remaining_copies.extend(describe_copies(info, &object));
        let fits_budget = memory.grow(3 * Footprint::of_value(&object).memory).is_ok();
        let metadata = json!({ "namespace": namespace, "name": name, "uid": stored::meta(&object, "uid") });
        items.push(if fits_budget {
            object
        } else {
            json!({ "kind": info.kind, "apiVersion": info.api_version(), "metadata": metadata })
        });
    }
    let metadata = json!({ "resourceVersion": state.objects.store.revision().to_string() });
    let list = json!({
        "kind": format!("{}List", info.kind), "apiVersion": info.api_version(), "metadata": metadata, "items": items,
    });
    let mut response = json_response(StatusCode::OK, &list);
    warn(&mut response, &loss_warnings);
    warn(&mut response, &copies::warnings(remaining_copies));
    Ok(response)
}
