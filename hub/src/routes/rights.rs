//! The permission required by each non-object endpoint.
//!
//! Invariant: an endpoint not listed here is denied to everybody.

use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use fluvial_base::helpers::text::printable;
use fluvial_hub_api::{QUERY_RESOURCE, allowed};
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::path::segments;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::access::ActionTarget;
use fluvial_kinds::decoding::names::{DATA_GROUP, FLUVIAL_GROUP};

/// The middleware that passes a request on only if the caller has the permission for its endpoint.
pub(crate) async fn check(request: Request, next: Next) -> Response {
    match authorize(&request) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

/// Checks that the caller has the permission that the request's endpoint requires. An unknown endpoint gets 405.
fn authorize(request: &Request) -> Result<(), ApiError> {
    let segments = segments(request.uri().path())?;
    let texts: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (verb, on) = required_permission(request.method(), &texts).ok_or_else(|| {
        let message = format!("the server does not allow {} on {}", request.method(), printable(request.uri().path()));
        ApiError::MethodNotAllowed { message }
    })?;
    let outcome = allowed(request.extensions(), verb, on, None);
    match on {
        // The permission for `tree` also allows `diff`: a caller who may list two versions can compare them anyway.
        ActionTarget::Resource { group, resource, subresource: "diff", namespace, name } => {
            let tree = ActionTarget::Resource { group, resource, subresource: "tree", namespace, name };
            allowed(request.extensions(), verb, tree, None).or(outcome)
        }
        _ => outcome,
    }
}

/// The permission that a request requires, or `None` if there is no such endpoint.
fn required_permission<'a>(method: &Method, segments: &[&'a str]) -> Option<(Verb, ActionTarget<'a>)> {
    fleet_permission(method, segments)
        .or_else(|| namespaced_permission(method, segments))
        .or_else(|| dataset_permission(method, segments))
}

/// The permission for the dataset endpoints that have no RBAC subresource of their own, and reuse another permission.
fn dataset_permission<'a>(method: &Method, segments: &[&'a str]) -> Option<(Verb, ActionTarget<'a>)> {
    match *segments {
        ["apis", DATA_GROUP, _, "namespaces", namespace, "datasets", name, "scan"] => {
            Some((if method.is_safe() { Verb::Get } else { Verb::Patch }, dataset_target(namespace, name, "")))
        }
        // Erasing a path deletes files from copies, so it needs the permission to delete copies.
        ["apis", DATA_GROUP, _, "namespaces", namespace, "datasets", name, "versions"] if !method.is_safe() => {
            Some((Verb::Delete, dataset_target(namespace, name, "copies")))
        }
        _ if !method.is_safe() => None,
        // The right to get the dataset is enough for `about`, which omits the parts that need further rights.
        ["apis", DATA_GROUP, _, "namespaces", namespace, "datasets", name, "about"] => {
            Some((Verb::Get, dataset_target(namespace, name, "")))
        }
        ["apis", FLUVIAL_GROUP, _, "lostsources"] => Some((Verb::List, dataset_target("", "", ""))),
        ["apis", FLUVIAL_GROUP, _, "namespaces", namespace, "lostsources"] => {
            Some((Verb::List, dataset_target(namespace, "", "")))
        }
        ["apis", DATA_GROUP, _, "namespaces", namespace, "datasets", name, "loss"] => {
            Some((Verb::Get, dataset_target(namespace, name, "diff")))
        }
        _ => None,
    }
}

/// The permissions for the endpoints outside namespaces.
fn fleet_permission<'a>(method: &Method, segments: &[&'a str]) -> Option<(Verb, ActionTarget<'a>)> {
    let fleet_target = |resource, name| fleet_part(resource, name, "");
    let hubs_target = |subresource| fleet_part("hubs", "", subresource);

    match (method, segments) {
        (&Method::POST, ["apis", FLUVIAL_GROUP, _, "tokens"]) => Some((Verb::Create, fleet_target("tokens", ""))),
        (&Method::GET | &Method::HEAD, ["apis", FLUVIAL_GROUP, _, "hubs"]) => {
            Some((Verb::List, fleet_target("hubs", "")))
        }
        // A snapshot contains the hub's whole state, so the right to create one amounts to full access.
        (
            &Method::POST,
            ["apis", FLUVIAL_GROUP, _, "hubs", "snapshot"] | ["apis", FLUVIAL_GROUP, _, "hubs", "snapshot", "saved"],
        ) => Some((Verb::Create, hubs_target("snapshot"))),
        (&Method::GET | &Method::HEAD, ["apis", FLUVIAL_GROUP, _, "hubs", "recovery"]) => {
            Some((Verb::Get, hubs_target("recovery")))
        }
        (&Method::DELETE, ["apis", FLUVIAL_GROUP, _, "hubs", "recovery"]) => {
            Some((Verb::Delete, hubs_target("recovery")))
        }
        (&Method::GET | &Method::HEAD, ["apis", FLUVIAL_GROUP, _, "hubs", "keys"]) => {
            Some((Verb::Get, hubs_target("keys")))
        }
        (&Method::POST, ["apis", FLUVIAL_GROUP, _, "hubs", "keys", _]) => Some((Verb::Update, hubs_target("keys"))),
        (&Method::DELETE, ["apis", FLUVIAL_GROUP, _, "hubs", id]) => Some((Verb::Delete, fleet_target("hubs", id))),
        (&Method::POST | &Method::DELETE, ["apis", FLUVIAL_GROUP, _, "users", name, subresource @ "credentials"]) => {
            let verb = if *method == Method::POST { Verb::Create } else { Verb::Delete };
            Some((verb, fleet_part("users", name, subresource)))
        }
        // The answer names folders of all namespaces, so only a caller who may delete the grant may read it.
        (&Method::GET | &Method::HEAD, ["apis", FLUVIAL_GROUP, _, "accessgrants", name, "impact"]) => {
            Some((Verb::Delete, fleet_target("accessgrants", name)))
        }
        (&Method::GET | &Method::HEAD, ["apis", FLUVIAL_GROUP, _, "search" | "attention"]) => {
            Some((Verb::Query, QUERY_RESOURCE))
        }
        // An OpenLineage event needs the right to query. The route itself checks the right to update each output.
        (&Method::POST, ["api", "v1", "lineage"]) => Some((Verb::Query, QUERY_RESOURCE)),
        (&Method::GET | &Method::HEAD, ["metrics"]) => Some((Verb::Get, ActionTarget::Path("/metrics"))),
        (&Method::GET | &Method::HEAD, ["apis", FLUVIAL_GROUP, _, "clusters", name, "health"]) => {
            Some((Verb::Get, fleet_target("clusters", name)))
        }
        (&Method::POST, ["apis", FLUVIAL_GROUP, _, "storages", name, "adopt" | "check"]) => {
            Some((Verb::Update, fleet_target("storages", name)))
        }
        (&Method::POST, ["apis", FLUVIAL_GROUP, _, "storages", name, "export"]) => {
            Some((Verb::Create, export_to(name)))
        }
        _ => None,
    }
}

/// The permissions for the endpoints of objects in a namespace.
fn namespaced_permission<'a>(method: &Method, segments: &[&'a str]) -> Option<(Verb, ActionTarget<'a>)> {
    let ["apis", group, _, "namespaces", namespace, ..] = *segments else { return None };
    let path_in_namespace = &segments[5..];
    let target =
        |group, resource, subresource, name| ActionTarget::Resource { group, resource, subresource, namespace, name };
    let get_or_update = if method.is_safe() { Verb::Get } else { Verb::Update };
    match (method, group, path_in_namespace) {
        (&Method::GET | &Method::HEAD, DATA_GROUP, &["datasets", name, subresource @ ("tree" | "diff" | "file")]) => {
            Some((Verb::Get, target(DATA_GROUP, "datasets", subresource, name)))
        }
        (&Method::GET | &Method::HEAD, DATA_GROUP, &["dataprocesses", name, "log"]) => {
            Some((Verb::Get, target(DATA_GROUP, "dataprocesses", "log", name)))
        }
        (&Method::DELETE | &Method::POST, DATA_GROUP, &["datasets", name, "copies"]) => {
            Some((Verb::Delete, target(DATA_GROUP, "datasets", "copies", name)))
        }
        (_, DATA_GROUP, &["datasets", name, "versions" | "lineage" | "tags" | "rollback"]) => {
            Some((get_or_update, target(DATA_GROUP, "datasets", "", name)))
        }
        (_, DATA_GROUP, &["datasets", name, "source", _]) => {
            Some((get_or_update, target(DATA_GROUP, "datasets", "source", name)))
        }
        // A report names files, so it needs the permission to list them. An operation's report may be about any dataset
        // in its namespace, so it needs that permission for all of them.
        (&Method::GET | &Method::HEAD, DATA_GROUP | FLUVIAL_GROUP, &[resource, name, "report"]) => {
            let dataset = if resource == "datasets" { name } else { "" };
            Some((Verb::Get, target(DATA_GROUP, "datasets", "tree", dataset)))
        }
        // Clients call `clusters` and `access` in order to read files, so both need the permission to download.
        (&Method::GET | &Method::HEAD, DATA_GROUP, &["datasets", name, "clusters"])
        | (&Method::POST, DATA_GROUP, &["datasets", name, "access"]) => {
            Some((Verb::Get, target(DATA_GROUP, "datasets", "file", name)))
        }
        // `locations` names datasets in its answer, so it needs the right to list them. Each object that it writes is
        // authorized separately.
        (&Method::POST, FLUVIAL_GROUP, &["locations"]) => Some((Verb::List, target(DATA_GROUP, "datasets", "", ""))),
        (&Method::POST, FLUVIAL_GROUP, &["copyrules", _, "plan"]) => {
            Some((Verb::Create, target(FLUVIAL_GROUP, "copyrules", "", "")))
        }
        _ => None,
    }
}

/// The resource that a caller must be allowed to create in order to export the catalog to the Storage `name`.
pub(crate) fn export_to(name: &str) -> ActionTarget<'_> {
    fleet_part("storages", name, "export")
}

/// A subresource of one of Fluvial's resources that lie outside namespaces.
pub(crate) fn fleet_part<'a>(resource: &'a str, name: &'a str, subresource: &'a str) -> ActionTarget<'a> {
    ActionTarget::Resource { group: FLUVIAL_GROUP, resource, subresource, namespace: "", name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_endpoint_maps_to_a_permission_and_unknown_ones_are_denied() {
        let right = |method: Method, path: &'static str| {
            let segments: Vec<&str> = path.split('/').collect();
            required_permission(&method, &segments)
                .map(|(verb, on)| fluvial_kinds::access::Action { verb: verb.as_str(), on }.to_string())
        };
        for (method, path, expected) in [
            (Method::POST, "apis/fluvial.io/v1alpha1/tokens", r#"create resource "tokens" in API group "fluvial.io""#),
            (Method::GET, "apis/fluvial.io/v1alpha1/hubs", r#"list resource "hubs" in API group "fluvial.io""#),
            (
                Method::POST,
                "apis/fluvial.io/v1alpha1/hubs/snapshot",
                r#"create resource "hubs/snapshot" in API group "fluvial.io""#,
            ),
            (
                Method::DELETE,
                "apis/fluvial.io/v1alpha1/hubs/recovery",
                r#"delete resource "hubs/recovery" in API group "fluvial.io""#,
            ),
            (
                Method::POST,
                "apis/fluvial.io/v1alpha1/hubs/keys/secrets",
                r#"update resource "hubs/keys" in API group "fluvial.io""#,
            ),
            (Method::DELETE, "apis/fluvial.io/v1alpha1/hubs/2", r#"delete resource "hubs" in API group "fluvial.io""#),
            (
                Method::POST,
                "apis/fluvial.io/v1alpha1/users/ann/credentials",
                r#"create resource "users/credentials" in API group "fluvial.io""#,
            ),
            (
                Method::DELETE,
                "apis/fluvial.io/v1alpha1/users/ann/credentials",
                r#"delete resource "users/credentials" in API group "fluvial.io""#,
            ),
        ] {
            assert_eq!(right(method, path), Some(format!("{expected} at the cluster scope")), "{path}");
        }
        for part in ["tree", "diff", "file"] {
            let path = format!("apis/data.fluid.io/v1alpha1/namespaces/a/datasets/d/{part}");
            let on = format!(r#"get resource "datasets/{part}" in API group "data.fluid.io" in the namespace "a""#);
            assert_eq!(right(Method::GET, path.leak()), Some(on));
        }
        assert_eq!(
            right(Method::GET, "apis/data.fluid.io/v1alpha1/namespaces/a/dataprocesses/p/log").as_deref(),
            Some(r#"get resource "dataprocesses/log" in API group "data.fluid.io" in the namespace "a""#)
        );
        for (method, path) in [
            (Method::DELETE, "apis/data.fluid.io/v1alpha1/namespaces/a/datasets/d/file"),
            (Method::GET, "apis/data.fluid.io/v1alpha1/namespaces/a/datasets/d/other"),
            (Method::POST, "apis/fluvial.io/v1alpha1/hubs"),
        ] {
            assert_eq!(right(method, path), None, "{path}");
        }
    }
}
