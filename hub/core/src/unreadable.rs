//! ① Secrets that none of the fleet's keys decrypts, such as those that a hub with a damaged key has written.
//!
//! The API shows a placeholder for such a Secret, so that it can be listed, watched, replaced and deleted. A Secret's
//! metadata is encrypted too, so the placeholder has only its name, and the label and annotation [`UNREADABLE`].

use fluvial_base::store::Revision;
use fluvial_kinds::kinds::core::{Secret, UNREADABLE};
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::clock::{fresh_uid, seconds};
use crate::status::{ApiError, Subject};
use crate::vault::Vault;

/// Builds the object that the API shows in place of the undecryptable Secret at a store key.
pub(crate) fn placeholder(key: &str) -> Value {
    let path = key.strip_prefix(&Secret::INFO.prefix()).unwrap_or(key);
    let (namespace, name) = path.split_once('/').unwrap_or(("", path));
    let message = format!("the Secret {path} cannot be decrypted with the fleet's key: replace it or delete it");
    json!({
        "metadata": {
            "namespace": namespace,
            "name": name,
            "labels": { UNREADABLE: "true" },
            "annotations": { UNREADABLE: message },
        },
    })
}

/// If `object` is the placeholder of an undecryptable Secret, returns its explanation for the user. A real object
/// cannot pass as a placeholder, because only placeholders have no uid.
pub fn problem(object: &Value) -> Option<&str> {
    let metadata = &object["metadata"];
    metadata["annotations"][UNREADABLE].as_str().filter(|_| metadata["uid"].is_null())
}

/// Returns `object`, unless it is the placeholder of an undecryptable Secret and `revision` predates the last key
/// rotation. Such a Secret may be intact, and merely encrypted with the retired key.
///
/// # Errors
/// 410 for such a placeholder, so that the client lists again.
pub fn unless_rotated(vault: &Vault, object: Value, revision: Revision) -> Result<Value, ApiError> {
    if problem(&object).is_some() && vault.complete_since().is_none_or(|since| revision < since) {
        let message = format!("the key that encrypts Secrets has been rotated since revision {revision}; list again");
        return Err(ApiError::Expired { message });
    }
    Ok(object)
}

/// If `old` is the placeholder of an unreadable Secret, turns `new` into a new Secret, with a fresh uid and without the
/// placeholder's marks.
///
/// # Errors
/// If the replacement has no data: a change of labels must not turn an unreadable Secret into an empty one.
pub fn replace(subject: &Subject, old: &Value, new: &mut Value, now: Timestamp) -> Result<(), ApiError> {
    let Some(problem) = problem(old) else { return Ok(()) };
    if new["data"].is_null() && new["stringData"].is_null() {
        return Err(ApiError::required(subject.clone(), "data", problem));
    }
    let Some(metadata) = new["metadata"].as_object_mut() else { return Ok(()) };
    for field in ["labels", "annotations"] {
        if let Some(Value::Object(entries)) = metadata.get_mut(field) {
            entries.remove(UNREADABLE);
            if entries.is_empty() {
                metadata.remove(field);
            }
        }
    }
    metadata.insert("uid".into(), json!(fresh_uid()));
    metadata.insert("creationTimestamp".into(), json!(seconds(now)));
    Ok(())
}
