//! ① Kubernetes' protobuf bodies, for the kinds that `kubectl create` and `kubectl auth` send in no other form.
//!
//! Only the fields that clients set are read; the numbers are those of Kubernetes' published `generated.proto`
//! files. Answers are JSON, which every client accepts.

mod rights;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_kinds::access::RBAC_GROUP;
use fluvial_kinds::kinds::core::{Namespace, Secret};
use fluvial_kinds::kinds::identity::rbac::{ClusterRole, Role};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use prost::Message;
use serde::Serialize;
use serde_json::{Value, json};

/// The prefix of every Kubernetes protobuf body.
const MAGIC: &[u8] = b"k8s\0";

/// The media type of Kubernetes' protobuf bodies.
pub const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";

#[derive(Message)]
struct Envelope {
    #[prost(message, optional, tag = "1")]
    type_meta: Option<TypeMeta>,
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = "1")]
    api_version: String,
    #[prost(string, tag = "2")]
    kind: String,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct Meta {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    generate_name: String,
    #[prost(string, tag = "3")]
    namespace: String,
    #[prost(string, tag = "5")]
    uid: String,
    #[prost(string, tag = "6")]
    resource_version: String,
    #[prost(btree_map = "string, string", tag = "11")]
    labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "12")]
    annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "13")]
    owner_references: Vec<OwnerReference>,
    #[prost(string, repeated, tag = "14")]
    finalizers: Vec<String>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct OwnerReference {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    uid: String,
    #[prost(string, tag = "5")]
    api_version: String,
    #[prost(bool, optional, tag = "6")]
    controller: Option<bool>,
    #[prost(bool, optional, tag = "7")]
    block_owner_deletion: Option<bool>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct DeleteOptions {
    #[prost(message, optional, tag = "2")]
    preconditions: Option<Preconditions>,
    #[prost(string, optional, tag = "4")]
    propagation_policy: Option<String>,
    #[prost(string, repeated, tag = "5")]
    dry_run: Vec<String>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct Preconditions {
    #[prost(string, optional, tag = "1")]
    uid: Option<String>,
    #[prost(string, optional, tag = "2")]
    resource_version: Option<String>,
}

/// The metadata field common to Secrets and Namespaces.
#[derive(Message)]
struct Body {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Meta>,
}

#[derive(Message)]
struct SecretBody {
    #[prost(btree_map = "string, bytes", tag = "2")]
    data: BTreeMap<String, Vec<u8>>,
    #[prost(string, tag = "3")]
    secret_type: String,
    #[prost(btree_map = "string, string", tag = "4")]
    string_data: BTreeMap<String, String>,
    #[prost(bool, optional, tag = "5")]
    immutable: Option<bool>,
}

/// Whether a request may send this kind as protobuf. That is true of Namespaces, Secrets, roles and bindings.
pub fn is_read(info: &KindInfo) -> bool {
    let core = info.plural == Namespace::INFO.plural || info.plural == Secret::INFO.plural;
    info.group == RBAC_GROUP || (info.group.is_empty() && core)
}

/// Decodes a protobuf body into JSON. Returns `None` if it is malformed, with no details because the body may hold a
/// secret.
pub fn parse(info: &KindInfo, bytes: &[u8]) -> Option<Value> {
    let envelope = Envelope::decode(bytes.strip_prefix(MAGIC)?).ok()?;
    let type_meta = envelope.type_meta?;
    let meta = Body::decode(envelope.raw.as_slice()).ok()?.metadata.unwrap_or_default();
    let mut object = json!({ "apiVersion": type_meta.api_version, "kind": type_meta.kind, "metadata": meta });
    if info.plural == Secret::INFO.plural {
        let secret = SecretBody::decode(envelope.raw.as_slice()).ok()?;
        let data: BTreeMap<String, String> =
            secret.data.into_iter().map(|(key, value)| (key, STANDARD.encode(value))).collect();
        object["type"] = json!(secret.secret_type);
        object["data"] = json!(data);
        object["stringData"] = json!(secret.string_data);
        object["immutable"] = json!(secret.immutable);
    }
    if info.group == RBAC_GROUP {
        if info.plural == Role::INFO.plural || info.plural == ClusterRole::INFO.plural {
            object["rules"] = rights::rules(&envelope.raw)?;
        } else {
            (object["subjects"], object["roleRef"]) = rights::binding(&envelope.raw)?;
        }
    }
    Some(object)
}

/// Decodes `DeleteOptions` to JSON, or `None` if they are malformed.
pub(crate) fn parse_delete_options(bytes: &[u8]) -> Option<Value> {
    let envelope = Envelope::decode(bytes.strip_prefix(MAGIC)?).ok()?;
    let mut options = json!(DeleteOptions::decode(envelope.raw.as_slice()).ok()?);
    options["kind"] = json!(envelope.type_meta?.kind);
    Some(options)
}

/// Decodes a review to JSON, or `None` if it is malformed.
pub fn parse_review(kind: &str, bytes: &[u8]) -> Option<Value> {
    let envelope = Envelope::decode(bytes.strip_prefix(MAGIC)?).ok()?;
    Some(json!({ "metadata": {}, "spec": rights::review(kind, &envelope.raw)? }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped(kind: &str, raw: Vec<u8>) -> Vec<u8> {
        let type_meta = Some(TypeMeta { api_version: "v1".into(), kind: kind.into() });
        let mut bytes = MAGIC.to_vec();
        bytes.extend(Envelope { type_meta, raw }.encode_to_vec());
        bytes
    }

    #[test]
    fn protobuf_secret_is_decoded() {
        let meta = Meta { name: "s".into(), ..Meta::default() };
        let mut raw = Body { metadata: Some(meta) }.encode_to_vec();
        let data = BTreeMap::from([("a".to_owned(), b"hunter2".to_vec())]);
        raw.extend(SecretBody { data, secret_type: "Opaque".into(), ..SecretBody::default() }.encode_to_vec());
        let secret = parse(&Secret::INFO, &wrapped("Secret", raw)).unwrap();
        assert_eq!((&secret["metadata"]["name"], &secret["kind"]), (&json!("s"), &json!("Secret")));
        assert_eq!((&secret["data"]["a"], &secret["type"]), (&json!("aHVudGVyMg=="), &json!("Opaque")));
    }

    #[test]
    fn malformed_protobuf_is_rejected() {
        for bytes in [&b""[..], b"k8s\0", b"{}", b"k8s\0\xff\xff\xff", &wrapped("Secret", vec![0xff; 9])] {
            assert_eq!(parse(&Secret::INFO, bytes), None, "{bytes:?}");
        }
    }
}
