//! ① delete and deletecollection.
//!
//! Invariants: an object with finalizers is marked for deletion and stays until they are removed; the `default`
//! namespace cannot be deleted; uid and resourceVersion preconditions hold atomically with the deletion.

use axum::response::Response;
use fluvial_model::kinds::Namespace;
use fluvial_model::resource::{Kind, Resource as _, Writers};
use fluvial_model::store::{Revision, Txn, TxnOutcome};
use fluvial_raft::Consistency;
use http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use super::ApiState;
use super::body::{self, BodyFormat};
use super::defaults::DEFAULT_NAMESPACE;
use super::negotiate::content_type;
use super::options::Options;
use super::read::{answer, collect};
use super::stored;
use super::write::{MAX_ATTEMPTS, seconds, too_busy, warn};
use super::{copies, garbage};
use crate::admission;
use crate::objects::Objects;
use crate::path::Target;
use crate::status::{ApiError, Subject, deleted, json_response};

/// Keeps an object deleted with `propagationPolicy: Orphan` until its dependents have been orphaned.
pub const ORPHAN_FINALIZER: &str = "fluvial.io/orphan";
/// How many objects a namespace deletion removes before responding; the leader removes the rest.
const AT_ONCE: usize = 200;

/// Preconditions of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preconditions {
    pub uid: Option<String>,
    pub resource_version: Option<String>,
}

/// The fields of `DeleteOptions` that matter here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeleteOptions {
    kind: Option<String>,
    preconditions: Option<Preconditions>,
    propagation_policy: Option<String>,
    dry_run: Option<Vec<String>>,
}

/// Parsed deletion options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct How {
    pub preconditions: Preconditions,
    pub orphan: bool,
    pub dry_run: bool,
}

fn how(options: &Options, headers: &HeaderMap, bytes: &[u8]) -> Result<How, ApiError> {
    let body: DeleteOptions = if bytes.iter().all(u8::is_ascii_whitespace) {
        DeleteOptions::default()
    } else {
        let value = body::parse(bytes, BodyFormat::of(&content_type(headers))?, false)?;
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
                fluvial_model::names::printable(other)
            )));
        }
    };
    let dry_run = match body.dry_run.as_deref() {
        None | Some([]) => options.dry_run()?,
        Some([all]) if all == "All" => true,
        Some(_) => return Err(ApiError::BadRequest("dryRun must be [\"All\"]".into())),
    };
    Ok(How { preconditions: body.preconditions.unwrap_or_default(), orphan, dry_run })
}

/// The outcome of a deletion.
#[derive(Debug, Clone, PartialEq)]
pub enum DeleteOutcome {
    /// Deleted; holds the object's last state.
    Gone(Value),
    /// Marked for deletion, waiting for finalizers.
    Marked(Value),
}

fn may_delete(kind: &Kind) -> Result<(), ApiError> {
    let info = &kind.info;
    if matches!(info.writers, Writers::Users | Writers::HubUntilDeleted) {
        return Ok(());
    }
    Err(ApiError::MethodNotAllowed {
        message: format!("{} can be read but not modified: the hub alone writes them", info.plural),
    })
}

/// Deletes one object, or marks it for deletion.
///
/// # Errors
/// 404, 409 if a precondition fails, 403 for the `default` namespace, or a store error.
pub async fn delete_object(
    objects: &Objects,
    now: Timestamp,
    kind: &Kind,
    namespace: &str,
    name: &str,
    how: &How,
) -> Result<DeleteOutcome, ApiError> {
    let subject = Subject::new(&kind.info, name);
    let is_namespace = kind.info.plural == Namespace::INFO.plural && kind.info.group.is_empty();
    if is_namespace && name == DEFAULT_NAMESPACE {
        let message = format!("namespaces \"{name}\" is forbidden: this namespace may not be deleted");
        return Err(ApiError::Forbidden { subject: Some(subject), message });
    }
    let key = kind.info.key(namespace, name);
    for _ in 0..MAX_ATTEMPTS {
        let held = stored::get(objects, kind, &key, Consistency::Linearizable).await?;
        let held = held.ok_or_else(|| ApiError::NotFound(subject.clone()))?;
        let uid = stored::meta(&held.object, "uid");
        check(&subject, &how.preconditions, uid, held.revision)?;
        if stored::is_deleting(&held.object) && !stored::finalizers(&held.object).is_empty() {
            return Ok(DeleteOutcome::Marked(held.object));
        }
        let mut object = held.object;
        if how.orphan && !stored::finalizers(&object).contains(&ORPHAN_FINALIZER) {
            push_finalizer(&mut object, ORPHAN_FINALIZER);
        }
        let gone = stored::finalizers(&object).is_empty();
        let mut txn = if gone {
            let mut txn = Txn::delete(key.clone(), held.revision);
            txn.ops.extend(admission::deletion_side_effect(&kind.info, name, now));
            txn
        } else {
            mark(&mut object, now, is_namespace);
            Txn::replace(key.clone(), held.revision, stored::encode(objects, kind, &key, &object)?)
        };
        txn.audit.extend(copies::audit(&kind.info, &object, now));
        let revision = if how.dry_run {
            held.revision
        } else {
            match objects.store.txn(txn).await? {
                TxnOutcome::Committed { revision } => revision,
                TxnOutcome::Conflict { .. } => continue,
            }
        };
        stored::stamp(kind, &mut object, revision);
        return Ok(if gone { DeleteOutcome::Gone(object) } else { DeleteOutcome::Marked(object) });
    }
    Err(too_busy(subject))
}

fn check(subject: &Subject, wanted: &Preconditions, uid: &str, revision: Revision) -> Result<(), ApiError> {
    let conflict = |message: String| Err(ApiError::Conflict { subject: subject.clone(), message });
    if let Some(wanted) = &wanted.uid
        && wanted != uid
    {
        let wanted = fluvial_model::names::printable(wanted);
        return conflict(format!("the uid in the precondition ({wanted}) does not match the object's ({uid})"));
    }
    if let Some(wanted) = &wanted.resource_version
        && *wanted != revision.to_string()
    {
        let wanted = fluvial_model::names::printable(wanted);
        return conflict(format!(
            "the resourceVersion in the precondition ({wanted}) does not match the object's ({revision})"
        ));
    }
    Ok(())
}

fn push_finalizer(object: &mut Value, finalizer: &str) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut)
        && let Value::Array(list) = metadata.entry("finalizers").or_insert_with(|| json!([]))
    {
        list.push(json!(finalizer));
    }
}

/// Sets the deletion timestamp.
fn mark(object: &mut Value, now: Timestamp, is_namespace: bool) {
    if is_namespace && let Some(fields) = object.as_object_mut() {
        fields.insert("status".into(), json!({ "phase": "Terminating" }));
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.insert("deletionTimestamp".into(), json!(seconds(now)));
        metadata.insert("deletionGracePeriodSeconds".into(), json!(0));
        if let Some(generation) = metadata.get("generation").and_then(Value::as_i64) {
            metadata.insert("generation".into(), json!(generation + 1));
        }
    }
}

/// `DELETE` of one object.
///
/// # Errors
/// See [`delete_object`].
pub async fn delete(
    state: &ApiState,
    target: &Target,
    name: &str,
    options: &Options,
    headers: &HeaderMap,
    bytes: &[u8],
) -> Result<Response, ApiError> {
    may_delete(target.kind)?;
    let how = how(options, headers, bytes)?;
    let now = state.clock.now();
    let mut kept = copies::within(state, &target.kind.info, name).await;
    let fate = delete_object(&state.objects, now, target.kind, target.namespace_text(), name, &how).await?;
    let (DeleteOutcome::Gone(object) | DeleteOutcome::Marked(object)) = &fate;
    kept.extend(copies::of_dataset(&target.kind.info, object));
    let mut response = match fate {
        DeleteOutcome::Gone(object) => {
            let subject = Subject::new(&target.kind.info, name);
            json_response(StatusCode::OK, &deleted(&subject, stored::meta(&object, "uid")))
        }
        DeleteOutcome::Marked(object) => {
            if target.kind.info.plural == Namespace::INFO.plural && !how.dry_run {
                // Most namespaces are small enough to be fully deleted before the response.
                garbage::empty_namespace(&state.objects, now, name, AT_ONCE).await?;
            }
            answer(state, target, headers, options, StatusCode::OK, &object)?
        }
    };
    warn(&mut response, &copies::warnings(kept));
    Ok(response)
}

/// `DELETE` of a collection: everything that is selected.
///
/// # Errors
/// The first error of [`delete_object`]; what was deleted before it stays deleted.
pub async fn delete_collection(
    state: &ApiState,
    target: &Target,
    options: &Options,
    headers: &HeaderMap,
    bytes: &[u8],
) -> Result<Response, ApiError> {
    may_delete(target.kind)?;
    let how = how(options, headers, bytes)?;
    let info = &target.kind.info;
    let listed = collect(state, target, options).await?;
    let (mut items, mut kept) = (Vec::new(), Vec::new());
    for object in listed.objects {
        let (namespace, name) = (stored::meta(&object, "namespace"), stored::meta(&object, "name"));
        kept.extend(copies::within(state, info, name).await);
        match delete_object(&state.objects, state.clock.now(), target.kind, namespace, name, &how).await {
            Ok(DeleteOutcome::Gone(object) | DeleteOutcome::Marked(object)) => items.push(object),
            // Deleted concurrently.
            Err(ApiError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    kept.extend(items.iter().flat_map(|object| copies::of_dataset(info, object)));
    let metadata = json!({ "resourceVersion": state.objects.store.revision().to_string() });
    let list = json!({
        "kind": format!("{}List", info.kind), "apiVersion": info.api_version(), "metadata": metadata, "items": items,
    });
    let mut response = json_response(StatusCode::OK, &list);
    warn(&mut response, &copies::warnings(kept));
    Ok(response)
}
