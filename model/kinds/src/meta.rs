//! ① What every object carries: metadata and conditions, in Kubernetes' shape.

use std::collections::BTreeMap;

use fluvial_base::helpers::defaults::is_default;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::{NameRule, label_key_problem, label_value_problem};

/// The annotation in which client-side apply keeps the manifest that it applied.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The annotation in which the hub records the user who created an object.
pub const CREATOR: &str = "fluvial.io/creator";
/// The annotation in which the hub records the namespaces, joined by commas, whose snapshots the creator may restore.
pub const RESTORE_SCOPE: &str = "fluvial.io/restore-scope";
/// The annotation, `true` or `false`, in which the hub records whether an administrator created an object. It is set on
/// objects that run programs or name clusters, Storages or folders.
pub const TRUSTED: &str = "fluvial.io/trusted";
/// The value of [`TRUSTED`] on a dataset that an administrator has adopted into `default`. It is not trusted, because a
/// user may have chosen its sources, but it needs no grant as long as `default` has none.
pub const ADOPTED: &str = "adopted";
/// The annotation in which the hub records the datasets of other namespaces that a job or a flow was admitted to read.
pub const SHARED_INPUTS: &str = "fluvial.io/shared-inputs";
/// What the hub records of an object's creator. Clients cannot set, change or remove these annotations.
pub const OF_CREATOR: [&str; 4] = [CREATOR, RESTORE_SCOPE, SHARED_INPUTS, TRUSTED];
/// The labels, or label prefixes, by which deployment tools find and prune the objects that they have applied.
const TRACKING_LABELS: [&str; 15] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "applyset.kubernetes.io/",
    "argocd.argoproj.io/",
    "cli-utils.sigs.k8s.io/",
    "configmanagement.gke.io/",
    "configsync.gke.io/",
    "helm.sh/",
    "helm.toolkit.fluxcd.io/",
    "kapp.k14s.io/",
    "kluctl.io/",
    "kustomize.toolkit.fluxcd.io/",
    "objectset.rio.cattle.io/",
    "resourceset.fluxcd.controlplane.io/",
    "tanka.dev/",
];
/// The annotation that says what a dataset holds.
pub const DESCRIPTION: &str = "fluvial.io/description";
/// The annotation that says whom to ask about a dataset. It is free text, and grants nothing.
pub const OWNER: &str = "fluvial.io/owner";
/// The maximum total size of an object's annotations, as in Kubernetes.
pub const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

/// Standard object metadata. `resourceVersion` is never stored: the hub fills in the store's revision when it returns
/// an object.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectMeta {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// A prefix to which the hub adds a random suffix when no name is given.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub generate_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    /// Counts the changes of `spec`; starts at 1.
    #[serde(skip_serializing_if = "is_default")]
    pub generation: i64,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub creation_timestamp: Option<Timestamp>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub deletion_timestamp: Option<Timestamp>,
    pub deletion_grace_period_seconds: Option<i64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Deletion waits until this list is empty.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub finalizers: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub owner_references: Vec<OwnerReference>,
    /// Records which field manager owns which fields. Tracking starts with the first write that names a field manager.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    #[schemars(skip)]
    pub managed_fields: Vec<serde_json::Value>,
    /// Accepted and dropped, as Kubernetes does.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(skip)]
    pub self_link: String,
}

/// Reads `null` as an empty collection, because clients write `null` to mean "none".
fn null_is_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// The owner of an object. Deleting the owner deletes the object.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OwnerReference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    pub controller: Option<bool>,
    pub block_owner_deletion: Option<bool>,
}

/// Returns the annotations that SQL and searches may show. It omits the hub's own `CREATOR` and `TRUSTED`, and any copy
/// of the manifest kept by a deployment tool, which may hold credentials.
pub(crate) fn shown_annotations(meta: &ObjectMeta) -> impl Iterator<Item = (&String, &String)> {
    meta.annotations.iter().filter(|(key, value)| {
        let is_manifest = *key == LAST_APPLIED || key.ends_with("applied") || value.contains("\"spec\"");
        !is_manifest && *key != CREATOR && *key != TRUSTED
    })
}

impl ObjectMeta {
    /// The user who created the object, if that was recorded.
    pub fn creator(&self) -> Option<&str> {
        self.annotations.get(CREATOR).map(String::as_str)
    }

    /// Whom to ask about the object: the annotation [`OWNER`], or else its creator.
    pub fn owner(&self) -> Option<&str> {
        self.annotations
            .get(OWNER)
            .map(String::as_str)
            .filter(|owner| !owner.trim().is_empty())
            .or_else(|| self.creator())
    }

    /// Whether an administrator created the object, according to the annotation `TRUSTED`. `None` if the hub has not
    /// recorded this.
    pub fn trusted(&self) -> Option<bool> {
        self.annotations.get(TRUSTED).map(|value| value == "true")
    }

    /// Copies the creator's annotations from `from`, so that an object which the hub makes is attributed to the user
    /// who caused it.
    pub fn inherit_creator(&mut self, from: &Self) {
        for key in OF_CREATOR {
            self.annotations.remove(key);
            self.annotations.extend(from.annotations.get(key).map(|value| (key.to_owned(), value.clone())));
        }
    }

    /// The labels to pass on to an operation that this operation starts. The tracking labels of deployment tools are
    /// left out, because those tools would otherwise prune the new operation.
    pub fn inheritable_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.labels.clone();
        labels.retain(|key, _| !TRACKING_LABELS.iter().any(|tracking| key.starts_with(tracking)));
        labels
    }

    /// Reports every rule that the metadata breaks.
    pub fn validate(&self, rule: NameRule, errors: &mut FieldErrors) {
        let path = Path::root("metadata");
        errors.check_name(&path.key("name"), &self.name, rule);
        for (key, value) in &self.labels {
            let label_path = path.key("labels").key(key);
            if let Some(problem) = label_key_problem(key) {
                errors.invalid(&path.key("labels"), key, format!("key {problem}"));
            }
            if let Some(problem) = label_value_problem(value) {
                errors.invalid(&label_path, value, problem);
            }
        }
        for key in self.annotations.keys() {
            if let Some(problem) = label_key_problem(key) {
                errors.invalid(&path.key("annotations"), key, format!("key {problem}"));
            }
        }
        let annotation_bytes: usize = self.annotations.iter().map(|(k, v)| k.len() + v.len()).sum();
        if annotation_bytes > MAX_ANNOTATION_BYTES {
            errors.push(
                &path.key("annotations"),
                format!("too long: {annotation_bytes} bytes, at most {MAX_ANNOTATION_BYTES}"),
            );
        }
        for (i, finalizer) in self.finalizers.iter().enumerate() {
            if label_key_problem(finalizer).is_some() || !finalizer.contains('/') {
                errors.invalid(&path.key("finalizers").index(i), finalizer, "must be DOMAIN/NAME".to_owned());
            }
        }
    }
}

/// `True`, `False` or `Unknown`, as Kubernetes spells them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConditionStatus {
    True,
    False,
    Unknown,
}

/// One observed aspect of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: ConditionStatus,
    #[serde(default, skip_serializing_if = "is_default")]
    pub observed_generation: i64,
    #[serde(default)]
    pub reason: String,
    #[serde(default)]
    pub message: String,
    /// When `status` last changed. Conditions that Fluid's controllers wrote may lack it.
    #[serde(default)]
    #[schemars(with = "crate::decoding::schema::Time")]
    pub last_transition_time: Timestamp,
}

/// Sets a condition by type; the transition time moves only when the status does.
pub fn set_condition(conditions: &mut Vec<Condition>, new: Condition) {
    match conditions.iter_mut().find(|c| c.kind == new.kind) {
        Some(old) => {
            let since = if old.status == new.status { old.last_transition_time } else { new.last_transition_time };
            *old = Condition { last_transition_time: since, ..new };
        }
        None => conditions.push(new),
    }
}
