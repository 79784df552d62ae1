//! ① Untyped objects in the store: the API reads and writes every kind the same way.
//!
//! Invariant: `resourceVersion` is never stored; the vault encrypts Secrets on write and decrypts them on read.

use fluvial_base::reporting::causes::chain;
use fluvial_base::store::{KeyValue, Revision};
use fluvial_kinds::resource::{Kind, Resource};
use fluvial_raft::store::Consistency;
use futures::FutureExt as _;
use serde_json::{Value, json};

use crate::objects::{Objects, Stored};
use crate::status::{ApiError, Subject};
use crate::unreadable;

/// Maximum attempts before a conflict is returned. Each retry means that another write succeeded.
pub const MAX_ATTEMPTS: usize = 16;

/// The 409 error for a write that has met a conflict in each of its [`MAX_ATTEMPTS`] attempts.
pub fn too_busy(subject: Subject) -> ApiError {
    let message = format!("the object changed {MAX_ATTEMPTS} times while this write was computed; try again");
    ApiError::Conflict { subject, message }
}

/// Decodes a stored value, with `revision` as its resourceVersion. An [`unreadable`] Secret yields a placeholder.
///
/// # Errors
/// If the value is corrupt, or if this hub may lack its key.
pub fn decode(objects: &Objects, kind: &Kind, kv: &KeyValue, revision: Revision) -> Result<Value, ApiError> {
    let broken = |error: &dyn std::error::Error| ApiError::Internal {
        message: format!("the object stored at {} cannot be read: {}", kv.key, chain(error)),
    };
    let mut object: Value = if kind.info.secret {
        match objects.vault.open(&kv.key, &kv.value) {
            Ok(plain) => serde_json::from_slice(&plain).map_err(|error| broken(&error))?,
            // This hub has all the fleet's keys, so no hub can decrypt the Secret.
            Err(_) if objects.vault.complete_since().is_some() => unreadable::placeholder(&kv.key),
            Err(error) => {
                return Err(ApiError::try_again(format!(
                    "{error}, and this hub may not have all the fleet's keys yet"
                )));
            }
        }
    } else {
        serde_json::from_slice(&kv.value).map_err(|error| broken(&error))?
    };
    stamp(kind, &mut object, revision);
    Ok(object)
}

/// Sets `apiVersion`, `kind` and `resourceVersion` on an outgoing object.
pub fn stamp(kind: &Kind, object: &mut Value, revision: Revision) {
    let Value::Object(fields) = object else { return };
    fields.insert("apiVersion".into(), json!(kind.info.api_version()));
    fields.insert("kind".into(), json!(kind.info.kind));
    if let Value::Object(metadata) = fields.entry("metadata").or_insert_with(|| json!({})) {
        metadata.insert("resourceVersion".into(), json!(revision.to_string()));
    }
}

/// Encodes an object for the store: as JSON without its `resourceVersion`, and encrypted for `key` if it is a Secret.
pub fn encode(objects: &Objects, kind: &Kind, key: &str, object: &Value) -> Result<Vec<u8>, ApiError> {
    let plain = if object.pointer("/metadata/resourceVersion").is_none() {
        serde_json::to_vec(object)
    } else {
        serde_json::to_vec(&unversioned(object))
    };
    let plain = plain.map_err(ApiError::internal)?;
    if kind.info.secret {
        return objects.vault.seal(key, &plain).map_err(ApiError::internal);
    }
    Ok(plain)
}

fn unversioned(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("resourceVersion");
    }
    object
}

/// Whether two objects are equal, ignoring field order and revision.
pub fn same(one: &Value, other: &Value) -> bool {
    unversioned(one) == unversioned(other)
}

/// The object at a key, if there is one.
///
/// # Errors
/// If the store does not answer or the value is damaged.
pub async fn get(
    objects: &Objects,
    kind: &Kind,
    key: &str,
    consistency: Consistency,
) -> Result<Option<Stored<Value>>, ApiError> {
    let Some(kv) = objects.store.get(key, consistency).await? else { return Ok(None) };
    let object = decode(objects, kind, &kv, kv.mod_revision)?;
    Ok(Some(Stored { object, revision: kv.mod_revision }))
}

/// A text field of an object's metadata, empty if absent.
pub fn meta<'a>(object: &'a Value, field: &str) -> &'a str {
    object.get("metadata").and_then(|metadata| metadata.get(field)).and_then(Value::as_str).unwrap_or_default()
}

/// The finalizers of an object.
pub fn finalizers(object: &Value) -> Vec<&str> {
    let list = object.pointer("/metadata/finalizers").and_then(Value::as_array);
    list.map(|items| items.iter().filter_map(Value::as_str).collect()).unwrap_or_default()
}

/// Whether the object has a deletion timestamp.
pub fn is_deleting(object: &Value) -> bool {
    !meta(object, "deletionTimestamp").is_empty()
}

impl Objects {
    /// Reads the object that a request names. A missing object is a 404.
    pub fn require<'a, R: Resource>(
        &'a self,
        namespace: &str,
        name: &str,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Stored<R>, ApiError>> + use<'a, R> {
        let subject = Subject::new(&R::INFO, name);
        self.get::<R>(namespace, name, consistency).map(move |found| found?.ok_or(ApiError::NotFound(subject)))
    }
}
