//! ① Deletes an object, for the API and for the hub's own controllers.
//!
//! Invariants: an object with finalizers is marked for deletion and stays until they are removed; the default and
//! system namespaces cannot be deleted; uid and resourceVersion preconditions hold atomically with the deletion.

use fluvial_base::store::{Revision, Txn, TxnOutcome};
use fluvial_kinds::kinds::core::{Namespace, SYSTEM_NAMESPACE};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::clock::seconds;
use crate::defaults::DEFAULT_NAMESPACE;
use crate::objects::Objects;
use crate::status::{ApiError, Subject};
use crate::stored::{self, MAX_ATTEMPTS, too_busy};
use crate::{admission, copies};

/// The finalizer that keeps an object after a deletion with `propagationPolicy: Orphan`, until its dependents have been
/// detached from it.
pub const ORPHAN_FINALIZER: &str = "fluvial.io/orphan";

/// Preconditions of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preconditions {
    pub uid: Option<String>,
    pub resource_version: Option<String>,
}

/// Parsed deletion options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deletion {
    pub preconditions: Preconditions,
    pub orphan: bool,
    pub dry_run: bool,
}

/// The outcome of a deletion.
#[derive(Debug, Clone, PartialEq)]
pub enum DeleteOutcome {
    /// Deleted; holds the object's last state.
    Gone(Value),
    /// Marked for deletion, waiting for finalizers.
    Marked(Value),
}

/// Deletes one object, or marks it for deletion.
///
/// # Errors
/// 404, 409 if a precondition fails, 403 for the default and system namespaces, or a store error.
pub fn delete_object<'a>(
    objects: &'a Objects,
    now: Timestamp,
    kind: &'a Kind,
    namespace: &'a str,
    name: &'a str,
    deletion: &'a Deletion,
) -> BoxFuture<'a, Result<DeleteOutcome, ApiError>> {
    Box::pin(async move {
        let subject = Subject::new(&kind.info, name);
        let is_namespace = kind.info.plural == Namespace::INFO.plural && kind.info.group.is_empty();
        if is_namespace && [DEFAULT_NAMESPACE, SYSTEM_NAMESPACE].contains(&name) {
            let message = format!("namespaces \"{name}\" is forbidden: this namespace may not be deleted");
            return Err(ApiError::Forbidden { subject: Some(subject), message });
        }
        let key = kind.info.key(namespace, name);
        for _ in 0..MAX_ATTEMPTS {
            let current = stored::get(objects, kind, &key, Consistency::Linearizable).await?;
            let current = current.ok_or_else(|| ApiError::NotFound(subject.clone()))?;
            let uid = stored::meta(&current.object, "uid");
            check(&subject, &deletion.preconditions, uid, current.revision)?;
            // An earlier request has begun the deletion, which now only waits for finalizers.
            if stored::is_deleting(&current.object) && !stored::finalizers(&current.object).is_empty() {
                return Ok(DeleteOutcome::Marked(current.object));
            }
            let mut object = current.object;
            // The finalizer keeps the object until garbage collection has detached its dependents.
            if deletion.orphan {
                admission::add_finalizer(&mut object, ORPHAN_FINALIZER);
            }

            // Without finalizers, delete the object now. Otherwise only mark it as being deleted.
            let deletes_now = stored::finalizers(&object).is_empty();
            let mut txn = if deletes_now {
                let mut txn = Txn::delete(key.clone(), current.revision);
                txn.ops.extend(admission::deletion_side_effect(objects, &kind.info, &object, now).await?);
                txn
            } else {
                set_deletion_timestamp(&mut object, now, is_namespace);
                Txn::replace(key.clone(), current.revision, stored::encode(objects, kind, &key, &object)?)
            };
            txn.audit.extend(copies::audit(&kind.info, &object, now));
            let revision = if deletion.dry_run {
                current.revision
            } else {
                match objects.store.txn(txn).await? {
                    TxnOutcome::Committed { revision } => revision,
                    TxnOutcome::Conflict { .. } => continue,
                }
            };
            if deletes_now && !deletion.dry_run && admission::is::<Dataset>(&kind.info) {
                Box::pin(crate::usage::settle_dataset(objects, namespace, name, stored::meta(&object, "uid"))).await;
            }
            stored::stamp(kind, &mut object, revision);
            return Ok(if deletes_now { DeleteOutcome::Gone(object) } else { DeleteOutcome::Marked(object) });
        }
        Err(too_busy(subject))
    })
}

/// Fails with 409 unless the object's uid and revision match the deletion's preconditions.
fn check(subject: &Subject, expected: &Preconditions, uid: &str, revision: Revision) -> Result<(), ApiError> {
    let conflict = |message: String| Err(ApiError::Conflict { subject: subject.clone(), message });
    if let Some(expected) = &expected.uid
        && expected != uid
    {
        let expected = fluvial_base::helpers::text::printable(expected);
        return conflict(format!("the uid in the precondition ({expected}) does not match the object's ({uid})"));
    }
    if let Some(expected) = &expected.resource_version
        && *expected != revision.to_string()
    {
        let expected = fluvial_base::helpers::text::printable(expected);
        return conflict(format!(
            "the resourceVersion in the precondition ({expected}) does not match the object's ({revision})"
        ));
    }
    Ok(())
}

/// Marks an object as being deleted, and increases its generation. A namespace also gets the phase `Terminating`.
fn set_deletion_timestamp(object: &mut Value, now: Timestamp, is_namespace: bool) {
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
