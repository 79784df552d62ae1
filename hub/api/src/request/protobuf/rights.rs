//! Roles, bindings and access reviews in Kubernetes' protobuf, as `kubectl create rolebinding` and `kubectl auth` send
//! them.

use fluvial_kinds::access::{PolicyRule, RoleRef, Subject};
use prost::Message;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Message)]
struct Rules {
    #[prost(message, repeated, tag = "2")]
    rules: Vec<Rule>,
}

#[derive(Message)]
struct Rule {
    #[prost(string, repeated, tag = "1")]
    verbs: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    api_groups: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    resources: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    resource_names: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    non_resource_urls: Vec<String>,
}

#[derive(Message)]
struct BindingBody {
    #[prost(message, repeated, tag = "2")]
    subjects: Vec<RbacSubject>,
    #[prost(message, optional, tag = "3")]
    role_ref: Option<Ref>,
}

#[derive(Message)]
struct RbacSubject {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    api_group: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    namespace: String,
}

#[derive(Message)]
struct Ref {
    #[prost(string, tag = "1")]
    api_group: String,
    #[prost(string, tag = "2")]
    kind: String,
    #[prost(string, tag = "3")]
    name: String,
}

#[derive(Message)]
struct AccessReview {
    #[prost(message, optional, tag = "2")]
    spec: Option<AccessReviewSpec>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
struct AccessReviewSpec {
    #[prost(message, optional, tag = "1")]
    resource_attributes: Option<ResourceAttributes>,
    #[prost(message, optional, tag = "2")]
    non_resource_attributes: Option<NonResourceAttributes>,
    #[prost(string, tag = "3")]
    user: String,
    #[prost(string, repeated, tag = "4")]
    groups: Vec<String>,
}

#[derive(Message, Serialize)]
struct ResourceAttributes {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(string, tag = "2")]
    verb: String,
    #[prost(string, tag = "3")]
    group: String,
    #[prost(string, tag = "5")]
    resource: String,
    #[prost(string, tag = "6")]
    subresource: String,
    #[prost(string, tag = "7")]
    name: String,
}

#[derive(Message, Serialize)]
struct NonResourceAttributes {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(string, tag = "2")]
    verb: String,
}

#[derive(Message)]
struct RulesReview {
    #[prost(message, optional, tag = "2")]
    spec: Option<RulesReviewSpec>,
}

#[derive(Message, Serialize)]
struct RulesReviewSpec {
    #[prost(string, tag = "1")]
    namespace: String,
}

/// Decodes the rules of a protobuf role into JSON. Returns `None` if the message is malformed.
pub(super) fn rules(raw: &[u8]) -> Option<Value> {
    let rule = |rule: Rule| PolicyRule {
        verbs: rule.verbs,
        api_groups: rule.api_groups,
        resources: rule.resources,
        resource_names: rule.resource_names,
        non_resource_urls: rule.non_resource_urls,
    };
    let rules: Vec<PolicyRule> = Rules::decode(raw).ok()?.rules.into_iter().map(rule).collect();
    Some(json!(rules))
}

/// Decodes a protobuf role binding, and returns its `subjects` and its `roleRef` as JSON. Returns `None` if the message
/// is malformed.
pub(super) fn binding(raw: &[u8]) -> Option<(Value, Value)> {
    let BindingBody { subjects, role_ref } = BindingBody::decode(raw).ok()?;
    let subject = |RbacSubject { kind, api_group, name, namespace }| Subject { kind, api_group, name, namespace };
    let subjects: Vec<Subject> = subjects.into_iter().map(subject).collect();
    let Ref { api_group, kind, name } = role_ref.unwrap_or_default();
    Some((json!(subjects), json!(RoleRef { api_group, kind, name })))
}

/// Decodes the spec of a protobuf access or identity review into JSON. Returns `None` if the message is malformed.
pub(super) fn review(kind: &str, raw: &[u8]) -> Option<Value> {
    if kind == "SelfSubjectRulesReview" {
        return Some(json!(RulesReview::decode(raw).ok()?.spec.unwrap_or_default()));
    }
    if kind == "SelfSubjectReview" {
        return Some(json!({}));
    }
    Some(json!(AccessReview::decode(raw).ok()?.spec.unwrap_or_default()))
}
