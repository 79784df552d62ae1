//! ① DELETE requests for one object or a collection: their options and responses.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::{IntoResponse as _, Response};
use fluvial_base::footprint::Footprint;
use fluvial_base::memory::Account;
use fluvial_hub_core::audit::call::FailedDryRun;
use fluvial_hub_core::belongings::Belongings;
use fluvial_hub_core::copies::describe_copies;
use fluvial_hub_core::delete::{DeleteOutcome, Deletion, Preconditions, delete_object};
use fluvial_hub_core::status::{ApiError, Subject, deleted, json_response};
use fluvial_hub_core::{admission, garbage, namespaces, stored};
use fluvial_kinds::kinds::core::{Namespace, Secret};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::{Kind, Writers};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::call::ApiCall;
use super::read::{self, answer};
use super::write::warn;
use crate::guards::{fleet_keys, loss};
use crate::request::body::{self, BodyFormat};
use crate::request::negotiate::content_type;
use crate::request::options::Options;
use crate::request::protobuf;
use crate::state::{ApiState, TriedDeletion};
use crate::warnings::{copies, dependents};

/// How many objects a namespace deletion removes before responding; the leader removes the rest.
const MAX_INLINE_DELETES: usize = 200;
/// The most objects that a warning names as deleted with their datasets. Clients limit the size of headers.
const MAX_NAMED: usize = 10;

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
                fluvial_base::helpers::text::printable(other)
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

/// Whether the request has `preview=true`: a dry run that is not refused for a loss, and whose answer says what would
/// be lost.
fn is_preview(options: &Options, deletion: &Deletion) -> Result<bool, ApiError> {
    let is_preview = options.flag("preview")?;
    if is_preview && !deletion.dry_run {
        return Err(ApiError::BadRequest("preview=true needs dryRun=All".into()));
    }
    Ok(is_preview)
}

/// Runs the checks before the objects with these namespaces and names are deleted.
///
/// With `requireUnused`, it refuses to delete a Secret that is in use. Without consent, it refuses to lose anything.
async fn check_guards(
    state: &ApiState,
    kind: &Kind,
    names: &[[String; 2]],
    options: &Options,
    deletion: &Deletion,
) -> Result<loss::Permitted, ApiError> {
    let allow_loss = is_preview(options, deletion)? || options.flag("allowLoss")?;
    let mut leaving: Vec<ObjectMeta> = Vec::new();
    for [namespace, name] in names {
        if admission::is::<Secret>(&kind.info) && options.flag("requireUnused")? {
            Box::pin(fleet_keys::require_unused(&state.objects, namespace, name)).await?;
        }
        if fluvial_hub_core::loss::concerns(&kind.info) {
            leaving.extend(fluvial_hub_core::loss::metadata(&state.objects, kind, namespace, name).await?);
        }
    }
    if leaving.is_empty() {
        return Ok(loss::Permitted::default());
    }
    let request = loss::Request { allow_loss, dry_run: deletion.dry_run };
    loss::check_deletion(state, &kind.info, &leaving, request).await
}

/// If the deleted objects are datasets, deletes what belongs to them, and returns warnings that name it.
async fn delete_belongings(
    state: &ApiState,
    kind: &Kind,
    names: &[[String; 2]],
    deletion: &Deletion,
) -> Result<Vec<String>, ApiError> {
    if !admission::is::<Dataset>(&kind.info) || deletion.orphan {
        return Ok(Vec::new());
    }
    let mut by_namespace = BTreeMap::<&str, BTreeSet<String>>::new();
    for [namespace, name] in names {
        by_namespace.entry(namespace).or_default().insert(name.clone());
    }
    let [mut gone, mut shortened] = <[Vec<String>; 2]>::default();
    for (namespace, datasets) in &by_namespace {
        let (objects, dry_run, now) = (&state.objects, deletion.dry_run, state.clock.now());
        for belonging in (Belongings { objects, namespace, datasets, dry_run, now }).delete().await? {
            if belonging.is_deleted {
                gone.push(belonging.label);
                state.deleted_with_dataset.remember((!dry_run).then_some(belonging.key));
            } else if dry_run {
                shortened.push(belonging.label);
            }
        }
    }
    let warning = |(effect, mut labels): (&str, Vec<String>)| {
        if labels.len() > MAX_NAMED {
            let rest = labels.split_off(MAX_NAMED).len();
            labels.push(format!("and {rest} more"));
        }
        (!labels.is_empty()).then(|| format!("{effect}: {}", labels.join(", ")))
    };
    let groups = [("with the dataset go", gone), ("these go on without the dataset", shortened)];
    Ok(groups.into_iter().filter_map(warning).collect())
}

/// Handles `DELETE` of one object or of a collection. A dry run's error is returned as a response with
/// [`FailedDryRun`], because the audit log does not see the body.
pub async fn handle(call: ApiCall<'_>, bytes: &[u8]) -> Result<Response, ApiError> {
    let ApiCall { target, options, parts, .. } = call;
    may_delete(target.kind)?;
    let deletion = parse_deletion(options, &parts.headers, bytes)?;
    let is_dry_run = deletion.dry_run;
    let outcome = match target.name.as_deref() {
        Some(name) => delete(call, name, deletion).await,
        None => delete_collection(call, deletion).await,
    };
    match outcome {
        Err(error) if is_dry_run => {
            let mut response = error.into_response();
            response.extensions_mut().insert(FailedDryRun);
            Ok(response)
        }
        outcome => outcome,
    }
}

/// Handles `DELETE` of one object. The response warns about what the deletion loses or leaves behind, and a dry run
/// also about what depends on the object.
///
/// With `preview=true` the answer is `{"lost": …, "staying": […]}`: the last copies that need consent, or null, and the
/// copies that stay in Storages. These two are then not among the warnings.
async fn delete(call: ApiCall<'_>, name: &str, deletion: Deletion) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, parts } = call;
    let now = state.clock.now();

    // Collect the warnings, and the runtimes that are deleted with a Dataset, while the object still exists.
    let mut remaining_copies = copies::within(state, &target.kind.info, name).await;
    let info = &target.kind.info;
    let namespace = target.namespace_text();
    let names = [[namespace, name].map(str::to_owned)];
    let permitted = Box::pin(check_guards(state, target.kind, &names, options, &deletion)).await?;
    let deletes_runtimes = admission::is::<Dataset>(info) && !deletion.dry_run && !deletion.orphan;
    let runtimes =
        if deletes_runtimes { admission::runtimes_of(&state.objects, namespace, name).await? } else { Vec::new() };
    let is_namespace = admission::is::<Namespace>(info);
    let namespace_warnings =
        if is_namespace { namespaces::deletion_warnings(&state.objects, name).await? } else { Vec::new() };
    let outcome = match delete_object(&state.objects, now, target.kind, namespace, name, &deletion).await {
        // An object that was just deleted with its Dataset counts as deleted by this request.
        Err(ApiError::NotFound(subject)) if state.deleted_with_dataset.take(&info.key(namespace, name)) => {
            return Ok(json_response(StatusCode::OK, &deleted(&subject, "")));
        }
        outcome => outcome?,
    };
    state.deleted_with_dataset.remember(runtimes);
    let mut warnings = Box::pin(delete_belongings(state, target.kind, &names, &deletion)).await?;

    // Respond with a status if the object is gone, or with the object if it is only marked for deletion.
    let (DeleteOutcome::Gone(object) | DeleteOutcome::Marked(object)) = &outcome;
    remaining_copies.extend(describe_copies(&target.kind.info, object));
    if deletion.dry_run {
        warnings.extend(Box::pin(dependents::of(state, &parts.extensions, info, object)).await);
    }
    let finish = |mut response: Response| {
        if deletion.dry_run && admission::is::<Dataset>(info) {
            response.extensions_mut().insert(TriedDeletion { namespace: namespace.to_owned(), name: name.to_owned() });
        }
        response
    };
    if is_preview(options, &deletion)? {
        let preview = json!({ "lost": permitted.lost, "staying": remaining_copies });
        let mut response = json_response(StatusCode::OK, &preview);
        warn(&mut response, &namespace_warnings);
        warn(&mut response, permitted.kept.as_slice());
        warn(&mut response, &warnings);
        return Ok(finish(response));
    }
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
            answer(call, StatusCode::OK, &object)?
        }
    };
    warn(&mut response, &namespace_warnings);
    warn(&mut response, &permitted.warnings());
    warn(&mut response, &warnings);
    warn(&mut response, &copies::warnings(remaining_copies));
    Ok(finish(response))
}

/// `DELETE` of a collection: deletes every object that the selectors match.
///
/// # Errors
/// A refusal for any of the objects, or else the first error of [`delete_object`]. The objects that were deleted
/// before that error stay deleted.
async fn delete_collection(call: ApiCall<'_>, deletion: Deletion) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, .. } = call;
    let info = &target.kind.info;
    // Deleting frees memory and space, so it proceeds even if the user's memory budget is used up. In that case only
    // the response is shortened.
    let unbudgeted_state = ApiState { memory: Account::default(), ..state.clone() };
    let mut pages = read::pages(&unbudgeted_state, target, options).await?;
    let mut names = Vec::new();
    while let Some(objects) = pages.next(state).await? {
        let namespace_and_name = |object| ["namespace", "name"].map(|field| stored::meta(object, field).to_owned());
        names.extend(objects.iter().map(namespace_and_name));
    }
    // Check all objects first, so that a refused request deletes none.
    let mut warnings = Box::pin(check_guards(state, target.kind, &names, options, &deletion)).await?.warnings();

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
    warnings.extend(Box::pin(delete_belongings(state, target.kind, &names, &deletion)).await?);
    let metadata = json!({ "resourceVersion": state.objects.store.revision().to_string() });
    let list = json!({
        "kind": format!("{}List", info.kind), "apiVersion": info.api_version(), "metadata": metadata, "items": items,
    });
    let mut response = json_response(StatusCode::OK, &list);
    warn(&mut response, &warnings);
    warn(&mut response, &copies::warnings(remaining_copies));
    Ok(response)
}
