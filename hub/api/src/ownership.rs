//! ① Field ownership for server-side apply: which manager set which fields of an object.
//!
//! Tracking starts with an object's first apply. Invariants: an apply removes only fields that its manager alone
//! applied before; it changes another manager's field only with `force`; repeating it changes nothing.
//!
//! Deliberately absent: owners of the status, of finalizers and of owner references. An apply only adds to the last
//! two.

use fluvial_api::names::printable;
use fluvial_hub_core::status::ApiError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::field_set::FieldSet;
use super::options::Options;

/// The media type of an apply.
pub(super) const MEDIA_TYPE: &str = "application/apply-patch+yaml";
/// The longest name of a manager, as in Kubernetes.
const MAX_NAME: usize = 128;
/// Beyond this many managers, the fields of the earliest have no owner any more.
const MAX_MANAGERS: usize = 32;

/// An item of `metadata.managedFields`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    manager: String,
    operation: String,
    api_version: Value,
    fields_type: String,
    fields_v1: FieldSet,
}

/// The author of a write.
#[derive(Debug)]
pub(super) struct Manager {
    name: String,
    /// For an apply, the fields of its configuration.
    applied: Option<FieldSet>,
    force: bool,
}

fn entries(object: &Value) -> Vec<Entry> {
    object["metadata"].get("managedFields").and_then(|list| Vec::deserialize(list).ok()).unwrap_or_default()
}

/// The part of an object that can have owners.
fn ownable(object: &Value) -> Value {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.retain(|key, _| !matches!(key.as_str(), "apiVersion" | "kind" | "status"));
    if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
        metadata.retain(|key, _| key == "labels" || key == "annotations");
    }
    // A Secret stores these keys under `data`.
    if let Some(plain) = fields.remove("stringData") {
        json_patch::merge(fields.entry("data").or_insert(Value::Null), &plain);
    }
    Value::Object(fields)
}

impl Manager {
    /// The author of any write but an apply.
    pub(super) fn updating(options: &Options) -> Self {
        let name = options.text("fieldManager").unwrap_or("unknown").chars().take(MAX_NAME).collect();
        Self { name, applied: None, force: true }
    }

    /// The author of an apply.
    pub(super) fn applying(options: &Options, configuration: &Value) -> Result<Self, ApiError> {
        let name = options.text("fieldManager").filter(|name| name.len() <= MAX_NAME).ok_or_else(|| {
            ApiError::BadRequest(format!(
                "server-side apply needs the query parameter fieldManager, of at most {MAX_NAME} bytes"
            ))
        })?;
        Ok(Self {
            name: name.to_owned(),
            applied: Some(FieldSet::of(&ownable(configuration))),
            force: options.flag("force")?,
        })
    }

    fn operation(&self) -> &'static str {
        if self.applied.is_some() { "Apply" } else { "Update" }
    }

    fn is(&self, entry: &Entry) -> bool {
        entry.manager == self.name && entry.operation == self.operation()
    }

    /// Removes the fields that an apply no longer lists and that no other manager owns.
    pub(super) fn prune(&self, object: &mut Value) {
        let Some(applied) = &self.applied else { return };
        let (own, others): (Vec<_>, Vec<_>) = entries(object).into_iter().partition(|entry| self.is(entry));
        for Entry { fields_v1: mut dropped, .. } in own {
            dropped.subtract(applied);
            others.iter().for_each(|other| dropped.subtract(&other.fields_v1));
            dropped.remove_from(object);
        }
    }

    /// Sets the managed fields of `new`, which replaces `old` (null for a new object).
    ///
    /// # Errors
    /// The description of a conflict.
    pub(super) fn record(&self, old: &Value, new: &mut Value) -> Result<(), String> {
        let mut entries = entries(old);
        if entries.is_empty() && self.applied.is_none() {
            return Ok(());
        }
        let content = ownable(new);
        let changed = FieldSet::changed(&ownable(old), &content);
        for entry in &mut entries {
            if !self.force
                && !self.is(entry)
                && let Some(field) = entry.fields_v1.intersection(&changed).first()
            {
                return Err(format!(
                    "apply failed: conflict with \"{}\": {}; leave the field out, or force the apply to take it over",
                    printable(&entry.manager),
                    printable(&field)
                ));
            }
            entry.fields_v1.subtract(&changed);
        }
        let own = entries.iter().position(|entry| self.is(entry)).unwrap_or_else(|| {
            entries.push(Entry {
                manager: self.name.clone(),
                operation: self.operation().to_owned(),
                api_version: new["apiVersion"].clone(),
                fields_type: "FieldsV1".to_owned(),
                fields_v1: FieldSet::default(),
            });
            entries.len() - 1
        });
        match &self.applied {
            Some(applied) => entries[own].fields_v1.clone_from(applied),
            None => entries[own].fields_v1.extend(FieldSet::of(&content).intersection(&changed)),
        }
        entries.retain(|entry| !entry.fields_v1.is_empty());
        if !entries.is_empty() {
            new["metadata"]["managedFields"] = json!(entries[entries.len().saturating_sub(MAX_MANAGERS)..]);
        }
        Ok(())
    }
}
