//! ① Kubernetes' access and identity reviews, used by `kubectl auth`. They are never stored.
//!
//! | call | answer |
//! |---|---|
//! | `POST …/authorization.k8s.io/v1/selfsubjectaccessreviews` | whether the caller is allowed |
//! | `POST …/authorization.k8s.io/v1/subjectaccessreviews`, `…/namespaces/NS/localsubjectaccessreviews` | whether a subject is allowed |
//! | `POST …/authorization.k8s.io/v1/selfsubjectrulesreviews` | the caller's rules in a namespace |
//! | `POST …/authentication.k8s.io/v1/selfsubjectreviews` | the caller's identity |

use axum::body::Body;
use axum::response::Response;
use fluvial_base::memory::Account;
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::{ApiError, json_response};
use fluvial_kinds::access::{AUTHENTICATED, Action, ActionTarget, Allowed, PolicyRule, Refusal, UserInfo};
use fluvial_kinds::tenancy::default_roles::{AUTHENTICATION_GROUP, AUTHORIZATION_GROUP};
use http::request::Parts;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::request::body::{self, BodyFormat};
use crate::request::checks::{allowed, caller, wrong_method};
use crate::request::negotiate::content_type;
use crate::request::protobuf;

/// The kind of access or identity review that a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Review<'a> {
    SelfAccess,
    Access,
    LocalAccess { namespace: &'a str },
    SelfRules,
    Myself,
}

impl Review<'_> {
    /// The review's API group, plural name and kind.
    const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::SelfAccess => (AUTHORIZATION_GROUP, "selfsubjectaccessreviews", "SelfSubjectAccessReview"),
            Self::Access => (AUTHORIZATION_GROUP, "subjectaccessreviews", "SubjectAccessReview"),
            Self::LocalAccess { .. } => (AUTHORIZATION_GROUP, "localsubjectaccessreviews", "LocalSubjectAccessReview"),
            Self::SelfRules => (AUTHORIZATION_GROUP, "selfsubjectrulesreviews", "SelfSubjectRulesReview"),
            Self::Myself => (AUTHENTICATION_GROUP, "selfsubjectreviews", "SelfSubjectReview"),
        }
    }
}

/// Returns the access or identity review that a URL asks for, if any. `rest` holds the path's segments after the
/// version.
pub fn requested_review<'a>(group: &str, version: &str, rest: &[&'a str]) -> Option<Review<'a>> {
    if version != "v1" {
        return None;
    }
    match (group, rest) {
        (AUTHORIZATION_GROUP, ["selfsubjectaccessreviews"]) => Some(Review::SelfAccess),
        (AUTHORIZATION_GROUP, ["subjectaccessreviews"]) => Some(Review::Access),
        (AUTHORIZATION_GROUP, ["namespaces", namespace, "localsubjectaccessreviews"]) => {
            Some(Review::LocalAccess { namespace })
        }
        (AUTHORIZATION_GROUP, ["selfsubjectrulesreviews"]) => Some(Review::SelfRules),
        (AUTHENTICATION_GROUP, ["selfsubjectreviews"]) => Some(Review::Myself),
        _ => None,
    }
}

/// The spec fields of all review kinds.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    resource_attributes: Option<Resource>,
    non_resource_attributes: Option<Path>,
    user: String,
    groups: Vec<String>,
    namespace: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Resource {
    namespace: String,
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    name: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Path {
    path: String,
    verb: String,
}

/// Answers an access or identity review: returns the posted object with the answer in its `status`.
///
/// # Errors
/// 403 without permission to create the review, 400 if it is malformed.
pub async fn answer(review: Review<'_>, parts: &Parts, body: Body, memory: &Account) -> Result<Response, ApiError> {
    let (group, resource, kind) = review.names();
    if parts.method != Method::POST {
        return Err(wrong_method(&parts.method, resource));
    }
    let namespace = if let Review::LocalAccess { namespace } = review { namespace } else { "" };
    let action_target = ActionTarget::Resource { group, resource, subresource: "", namespace, name: "" };
    allowed(&parts.extensions, Verb::Create, action_target, None)?;

    // Parse the body, which may be protobuf or a text format.
    let bytes = body::read_document(body, &parts.headers, memory).await?;
    let media_type = content_type(&parts.headers);
    let mut object = if media_type == protobuf::MEDIA_TYPE {
        let malformed = || ApiError::BadRequest(format!("the body is not a valid protobuf encoding of a {kind}"));
        protobuf::parse_review(kind, &bytes).ok_or_else(malformed)?
    } else {
        let is_secret = false;
        body::parse(&bytes, BodyFormat::of(&media_type)?, is_secret)?
    };
    if !object.is_object() {
        return Err(ApiError::BadRequest(format!("the body is not a valid {kind}: expected an object")));
    }
    let spec = object.get("spec").filter(|spec| !spec.is_null()).cloned().unwrap_or_else(|| json!({}));
    let spec: Spec = serde_json::from_value(spec)
        .map_err(|error| ApiError::BadRequest(format!("the body is not a valid {kind}: spec: {error}")))?;

    // Compute the answer from the current roles and bindings.
    let (caller, rights) = caller(&parts.extensions);
    let caller_info = caller.user_info().ok_or(ApiError::Unauthorized)?;
    let status = match review {
        Review::SelfAccess => access_status(&rights, caller_info, &spec, None)?,
        Review::Access | Review::LocalAccess { .. } => {
            if spec.user.is_empty() && spec.groups.is_empty() {
                return Err(ApiError::BadRequest(
                    "spec.user or spec.groups must specify who the review is about".into(),
                ));
            }
            let reviewed_user = UserInfo { user: &spec.user, groups: &spec.groups };
            access_status(&rights, reviewed_user, &spec, (!namespace.is_empty()).then_some(namespace))?
        }
        Review::SelfRules => rules(&rights, caller_info, &spec.namespace),
        Review::Myself => {
            let groups: Vec<&str> = caller_info.groups.iter().map(String::as_str).chain([AUTHENTICATED]).collect();
            json!({ "userInfo": { "username": caller_info.user, "groups": groups } })
        }
    };
    object["apiVersion"] = json!(format!("{group}/v1"));
    object["kind"] = json!(kind);
    object["status"] = status;
    if object.get("metadata").is_none_or(Value::is_null) {
        object["metadata"] = json!({});
    }
    Ok(json_response(StatusCode::CREATED, &object))
}

/// Decides whether `who` may perform the action in `spec`, and returns the status of the access review. If
/// `required_namespace` is given, the action must be in that namespace.
fn access_status(
    rights: &AuthorizationCache,
    who: UserInfo<'_>,
    spec: &Spec,
    required_namespace: Option<&str>,
) -> Result<Value, ApiError> {
    let bad_request = |message: &str| Err(ApiError::BadRequest(message.to_owned()));
    let action = match (&spec.resource_attributes, &spec.non_resource_attributes) {
        (Some(attributes), None) => {
            if required_namespace.is_some_and(|namespace| attributes.namespace != namespace) {
                return bad_request("spec.resourceAttributes.namespace must be the namespace of the review");
            }
            let on = ActionTarget::Resource {
                group: &attributes.group,
                resource: &attributes.resource,
                subresource: &attributes.subresource,
                namespace: &attributes.namespace,
                name: &attributes.name,
            };
            Action { verb: &attributes.verb, on }
        }
        (None, Some(attributes)) if required_namespace.is_none() => {
            Action { verb: &attributes.verb, on: ActionTarget::Path(&attributes.path) }
        }
        _ => return bad_request("exactly one of spec.resourceAttributes and spec.nonResourceAttributes must be given"),
    };
    Ok(match rights.policy().decide(who, action) {
        Ok(Allowed::Master) => json!({ "allowed": true, "reason": "by the group system:masters" }),
        Ok(Allowed::Binding { namespace, name }) if namespace.is_empty() => {
            json!({ "allowed": true, "reason": format!("by ClusterRoleBinding \"{name}\"") })
        }
        Ok(Allowed::Binding { namespace, name }) => {
            json!({ "allowed": true, "reason": format!("by RoleBinding \"{namespace}/{name}\"") })
        }
        Err(Refusal { .. }) => json!({ "allowed": false }),
    })
}

/// The status of a rules review: the rules that apply to `who` in `namespace`, split into resource rules and path
/// rules.
fn rules(rights: &AuthorizationCache, who: UserInfo<'_>, namespace: &str) -> Value {
    let policy = rights.policy();
    let wildcard_rules = [
        PolicyRule {
            verbs: vec!["*".into()],
            api_groups: vec!["*".into()],
            resources: vec!["*".into()],
            ..PolicyRule::default()
        },
        PolicyRule { verbs: vec!["*".into()], non_resource_urls: vec!["*".into()], ..PolicyRule::default() },
    ];
    let mut user_rules: Vec<&PolicyRule> = policy.rules(who, namespace).collect();
    if who.is_master() {
        user_rules.extend(&wildcard_rules);
    }
    let (path_rules, resource_rules): (Vec<&PolicyRule>, Vec<&PolicyRule>) =
        user_rules.into_iter().partition(|rule| !rule.non_resource_urls.is_empty());
    json!({ "resourceRules": resource_rules, "nonResourceRules": path_rules, "incomplete": false })
}
