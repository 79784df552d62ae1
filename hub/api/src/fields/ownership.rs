//! ① Field ownership for server-side apply: which manager set which fields of an object.
//!
//! Tracking starts with the first write that names its manager, as kubectl, Helm and Flux do. Objects that programs
//! create by the million thus carry no `managedFields`.
//!
//! Invariants: an apply removes a field only if its manager had applied that field before and no other manager owns it;
//! an apply changes another manager's field only with `force`; repeating an apply changes nothing.
//!
//! Deliberately absent: ownership of the status, of finalizers and of owner references. An apply can only add
//! finalizers and owner references.

use fluvial_base::helpers::text::printable;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::parts::operation::AWAITS_REFERENCES;
use fluvial_kinds::meta::{LAST_APPLIED, OF_CREATOR};
use http::HeaderMap;
use http::header::USER_AGENT;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::as_written;
use super::field_set::FieldSet;
use crate::request::options::Options;

/// The media type of an apply.
pub(crate) const MEDIA_TYPE: &str = "application/apply-patch+yaml";
/// The longest name of a manager, as in Kubernetes.
const MAX_NAME: usize = 128;
/// The maximum number of managers per object. Beyond it, the earliest managers lose the ownership of their fields.
const MAX_MANAGERS: usize = 32;
/// The manager name of `kubectl apply --server-side`.
const KUBECTL: &str = "kubectl";
/// The manager name of `kubectl apply` without `--server-side`.
const KUBECTL_CLIENT_SIDE: &str = "kubectl-client-side-apply";
const APPLY: &str = "Apply";
const UPDATE: &str = "Update";

/// An item of `metadata.managedFields`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    manager: String,
    operation: String,
    api_version: String,
    fields_type: String,
    fields_v1: FieldSet,
    /// The explicit defaults and spellings of the applied manifest that the stored object lacks. See
    /// [`as_written::KEY`].
    #[serde(default, skip_serializing_if = "Value::is_null")]
    as_written: Value,
}

impl Entry {
    fn new(manager: &str, operation: &str, object: &Value, fields_v1: FieldSet) -> Self {
        Self {
            manager: manager.to_owned(),
            operation: operation.to_owned(),
            api_version: object["apiVersion"].as_str().unwrap_or_default().to_owned(),
            fields_type: "FieldsV1".to_owned(),
            fields_v1,
            as_written: Value::Null,
        }
    }

    /// Whether the entry comes from a client-side apply: it has kubectl's manager name for that, or owns the
    /// last-applied annotation.
    fn applies_client_side(&self) -> bool {
        let has_annotation = || !self.fields_v1.intersection(&last_applied_field()).is_empty();
        self.operation == UPDATE && (self.manager == KUBECTL_CLIENT_SIDE || has_annotation())
    }
}

/// The field set that holds only kubectl's last-applied annotation.
fn last_applied_field() -> FieldSet {
    FieldSet::of(&json!({ "metadata": { "annotations": { LAST_APPLIED: "" } } }))
}

/// The author of a write, called a field manager in Kubernetes.
#[derive(Debug)]
pub(crate) struct Manager {
    name: String,
    /// Whether the request names its manager in `fieldManager`.
    is_named: bool,
    /// For a server-side apply, the applied configuration and the set of its fields.
    applied: Option<(Value, FieldSet)>,
    force: bool,
}

/// The entries of a stored object's `managedFields`. If the object was applied client-side before tracking began, an
/// entry is derived from its last-applied annotation.
fn entries(object: &Value) -> Vec<Entry> {
    let mut entries = Vec::<Entry>::deserialize(&object["metadata"]["managedFields"]).unwrap_or_default();
    let annotation = last_applied_field();
    if let Some(manifest) = object["metadata"]["annotations"][LAST_APPLIED].as_str()
        && entries.iter().all(|entry| entry.fields_v1.intersection(&annotation).is_empty())
        && let Ok(manifest) = serde_json::from_str(manifest)
    {
        let mut fields = FieldSet::of(&ownable(&manifest));
        fields.extend(annotation);
        entries.iter().for_each(|entry| fields.subtract(&entry.fields_v1));
        entries.push(Entry::new(KUBECTL_CLIENT_SIDE, UPDATE, object, fields));
    }
    entries
}

/// Parses the `managedFields` that an update asks for. Returns `None` to keep `stored_entries`. As in
/// Kubernetes, `[{}]` clears them, and an empty or invalid list changes nothing.
fn edited(requested: &Value, stored_entries: &[Entry]) -> Option<Vec<Entry>> {
    if *requested == json!([{}]) {
        return Some(Vec::new());
    }
    let mut entries = Vec::<Entry>::deserialize(requested).ok().filter(|entries| !entries.is_empty())?;
    for entry in &mut entries {
        if entry.manager.len() > MAX_NAME || ![APPLY, UPDATE].contains(&entry.operation.as_str()) {
            return None;
        }
        entry.fields_v1.normalize();

        // Clients never see `as_written`, so carry it over from the stored entry.
        let stored_entry =
            stored_entries.iter().find(|old| old.manager == entry.manager && old.operation == entry.operation);
        entry.as_written = stored_entry.map(|old| old.as_written.clone()).unwrap_or_default();
    }
    Some(entries)
}

/// Copies the part of an object whose fields a manager can own. That leaves out the type, the status, and all metadata
/// except labels and the user's annotations.
fn ownable(object: &Value) -> Value {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.retain(|key, _| !matches!(key.as_str(), "apiVersion" | "kind" | "status"));
    if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
        metadata.retain(|key, _| key == "labels" || key == "annotations");
        if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
            annotations.retain(|key, _| !OF_CREATOR.contains(&key.as_str()) && key != AWAITS_REFERENCES);
        }
    }
    // A Secret stores the keys of `stringData` under `data`.
    if let Some(string_data) = fields.remove("stringData") {
        json_patch::merge(fields.entry("data").or_insert(Value::Null), &string_data);
    }
    Value::Object(fields)
}

impl Manager {
    /// The manager of any write other than an apply. As in Kubernetes, its name defaults to the client's name in
    /// `User-Agent`.
    pub(crate) fn updating(options: &Options, headers: &HeaderMap) -> Self {
        let named = options.text("fieldManager");
        let client = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()?.split('/').next());
        let name = named.or(client.filter(|client| !client.is_empty())).unwrap_or("unknown");
        let name = name[..name.floor_char_boundary(MAX_NAME)].to_owned();
        Self { name, is_named: named.is_some(), applied: None, force: true }
    }

    /// The manager of a server-side apply.
    pub(crate) fn applying(options: &Options, configuration: &Value) -> Result<Self, ApiError> {
        let name = options.text("fieldManager").filter(|name| name.len() <= MAX_NAME).ok_or_else(|| {
            ApiError::BadRequest(format!(
                "server-side apply needs the query parameter fieldManager, of at most {MAX_NAME} bytes"
            ))
        })?;
        let content = ownable(configuration);
        let fields = FieldSet::of(&content);
        Ok(Self {
            name: name.to_owned(),
            is_named: true,
            applied: Some((content, fields)),
            force: options.flag("force")?,
        })
    }

    fn operation(&self) -> &'static str {
        if self.applied.is_some() { APPLY } else { UPDATE }
    }

    /// Whether `entry` belongs to this manager and its kind of operation.
    fn is(&self, entry: &Entry) -> bool {
        entry.manager == self.name && entry.operation == self.operation()
    }

    /// Whether this apply replaces `entry`. An apply replaces its manager's own entry, and
    /// `kubectl apply --server-side` also replaces the entry of a client-side apply.
    fn replaces(&self, entry: &Entry) -> bool {
        self.applied.is_some() && (self.is(entry) || (self.name == KUBECTL && entry.applies_client_side()))
    }

    /// Removes the fields that an apply no longer lists and that no other manager owns.
    pub(crate) fn prune(&self, object: &mut Value) {
        let Some((_, applied)) = &self.applied else { return };
        let (own, others): (Vec<_>, Vec<_>) = entries(object).into_iter().partition(|entry| self.replaces(entry));
        for Entry { fields_v1: mut dropped, .. } in own {
            dropped.subtract(applied);
            others.iter().for_each(|other| dropped.subtract(&other.fields_v1));
            dropped.remove_from(object);
        }
    }

    /// Sets the `managedFields` of `new`, which replaces `old` (null for a new object). `requested` is the value of
    /// `managedFields` in the request.
    ///
    /// # Errors
    /// The description of a conflict.
    pub(crate) fn record(&self, old: &Value, requested: &Value, new: &mut Value) -> Result<(), String> {
        // Ownership is not tracked until a write names its manager.
        if !self.is_named && old["metadata"]["managedFields"].is_null() {
            return Ok(());
        }

        // Start from the stored entries, or from those that an update sets. Drop other entries that this apply
        // replaces.
        let mut entries = entries(old);
        if self.applied.is_none()
            && let Some(edited) = edited(requested, &entries)
        {
            entries = edited;
        }
        entries.retain(|entry| self.is(entry) || !self.replaces(entry));
        // Take the changed fields from their earlier owners. Without `force`, taking one from another manager is a
        // conflict.
        let ownable_content = ownable(new);
        let changed_fields = FieldSet::changed(&ownable(old), &ownable_content);
        for entry in &mut entries {
            if !self.force
                && !self.is(entry)
                && let Some(field) = entry.fields_v1.intersection(&changed_fields).first()
            {
                return Err(format!(
                    "apply failed: conflict with \"{}\": {}; leave the field out, or force the apply to take it over",
                    printable(&entry.manager),
                    printable(&field)
                ));
            }
            entry.fields_v1.subtract(&changed_fields);
        }

        // Record what this manager owns: all applied fields after an apply, or the changed fields in addition after an
        // update.
        let own_index = entries.iter().position(|entry| self.is(entry)).unwrap_or_else(|| {
            entries.push(Entry::new(&self.name, self.operation(), new, FieldSet::default()));
            entries.len() - 1
        });
        let own_entry = &mut entries[own_index];
        match &self.applied {
            Some((configuration, applied_fields)) => {
                own_entry.fields_v1.clone_from(applied_fields);
                // Never copy a Secret's values into `managedFields`.
                own_entry.as_written = if new["kind"] == "Secret" {
                    Value::Null
                } else {
                    as_written::lost(configuration, &ownable_content)
                };
            }
            None => own_entry.fields_v1.extend(FieldSet::of(&ownable_content).intersection(&changed_fields)),
        }
        entries.retain(|entry| !entry.fields_v1.is_empty() || !entry.as_written.is_null());
        if !entries.is_empty() {
            new["metadata"]["managedFields"] = json!(entries[entries.len().saturating_sub(MAX_MANAGERS)..]);
        }
        Ok(())
    }
}
