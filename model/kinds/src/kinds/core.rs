//! ① The core kinds that clients expect: Namespace, Secret and Event.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::meta::ObjectMeta;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};

/// The namespace for the Secrets of Storages and repositories, in which no team has a role.
pub const SYSTEM_NAMESPACE: &str = "fluvial-system";
/// Marks a Secret that the hub cannot decrypt. It is the key of both a label and an annotation, whose value says what
/// to do.
pub const UNREADABLE: &str = "fluvial.io/unreadable";
/// The maximum size of a Secret's decoded values, as in Kubernetes.
pub const MAX_SECRET_BYTES: usize = 1024 * 1024;

object!(
    /// A namespace.
    Namespace,
    NamespaceSpec,
    NamespaceStatus
);

/// The spec of a namespace, which has only finalizers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamespaceSpec {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub finalizers: Vec<String>,
}

/// The status of a namespace, whose phase is `Active` or `Terminating`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamespaceStatus {
    pub phase: String,
}

const CORE: KindInfo = KindInfo { group: "", version: "v1", categories: &[], status: false, ..KindInfo::FLUVIAL };

impl Resource for Namespace {
    const INFO: KindInfo = KindInfo {
        kind: "Namespace",
        plural: "namespaces",
        singular: "namespace",
        short_names: &["ns"],
        scope: Scope::Cluster,
        status: true,
        name_rule: NameRule::Dns1123Label,
        columns: &[PrinterColumn { name: "Status", kind: "string", pointer: "/status/phase", priority: 0 }, AGE],
        ..CORE
    };

    common_methods!();
}

/// A Secret. Its values are base64 text, encrypted before they are stored, and shown to nobody but those who may read
/// Secrets.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Secret {
    pub api_version: String,
    pub kind: String,
    pub metadata: ObjectMeta,
    #[serde(rename = "type", skip_serializing_if = "String::is_empty")]
    pub secret_type: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// Values in plain text, for convenience. When the Secret is written, they are encoded and moved to `data`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub string_data: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub immutable: Option<bool>,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secret")
            .field("metadata", &self.metadata)
            .field("keys", &self.data.keys().collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

impl Resource for Secret {
    const INFO: KindInfo = KindInfo {
        kind: "Secret",
        plural: "secrets",
        singular: "secret",
        columns: &[PrinterColumn { name: "Type", kind: "string", pointer: "/type", priority: 0 }, AGE],
        secret: true,
        ..CORE
    };

    common_methods!();

    /// Checks the total size of the values, the spelling of the keys, and that an immutable Secret keeps its data.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let data_path = Path::root("data");
        // Four characters of base64 encode three bytes.
        let decoded_sizes = self.data.values().map(|base64| base64.trim_end_matches('=').len() * 3 / 4);
        let bytes: usize = decoded_sizes.chain(self.string_data.values().map(String::len)).sum();
        if bytes > MAX_SECRET_BYTES {
            errors.push(&data_path, format!("too long: {bytes} bytes, at most {MAX_SECRET_BYTES}"));
        }
        let is_valid_key = |key: &str| {
            !key.is_empty()
                && key.len() <= 253
                && key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        };
        for key in self.data.keys().chain(self.string_data.keys()).filter(|key| !is_valid_key(key)) {
            errors.invalid(&data_path, key, "key must be letters, digits, '-', '_' or '.', at most 253 characters");
        }
        if let Some(old) = old
            && old.immutable == Some(true)
            && old.data != self.data
        {
            errors.immutable(&data_path);
        }
    }
}

/// Something that happened to an object, in the shape of Kubernetes' core Event.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Event {
    pub api_version: String,
    pub kind: String,
    pub metadata: ObjectMeta,
    pub involved_object: ObjectReference,
    pub reason: String,
    pub message: String,
    /// `Normal` or `Warning`.
    #[serde(rename = "type")]
    pub event_type: String,
    pub count: i32,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub first_timestamp: Option<Timestamp>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub last_timestamp: Option<Timestamp>,
    pub source: EventSource,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_time: Option<Value>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reporting_component: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reporting_instance: String,
}

/// The object that an event is about.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectReference {
    pub api_version: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub field_path: String,
}

/// The component that reported an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventSource {
    pub component: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
}

impl Resource for Event {
    const INFO: KindInfo = KindInfo {
        kind: "Event",
        plural: "events",
        singular: "event",
        short_names: &["ev"],
        columns: &[
            PrinterColumn { name: "Last Seen", kind: "date", pointer: "/lastTimestamp", priority: 0 },
            PrinterColumn { name: "Type", kind: "string", pointer: "/type", priority: 0 },
            PrinterColumn { name: "Reason", kind: "string", pointer: "/reason", priority: 0 },
            PrinterColumn { name: "Object", kind: "string", pointer: "/involvedObject/name", priority: 0 },
            PrinterColumn { name: "Message", kind: "string", pointer: "/message", priority: 0 },
        ],
        ..CORE
    };

    common_methods!();
}
