//! For each kind × verb × subresource and each other route: who may call it, and the status an administrator gets.

use axum::http::StatusCode;
use fluvial_hub_api as api;
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::Scope;

use super::callers::{Callers, Outcome, TestIdentity};
use crate::{hooks, routes};

/// Who may call a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Open {
    /// Everybody: the response reveals only that the hub is up.
    Anyone,
    /// Callers with the token of the bucket notification hook. No identity in this test has that token.
    Hook,
    /// Every user.
    Users,
    /// Authorized users, including administrators.
    Authorized,
}

/// Method, path, route, allowed callers, and the status an administrator gets.
type Line = (&'static str, &'static str, &'static str, Open, u16);

const FLEET: &str = "/apis/fluvial.io/v1alpha1";
const DATASET: &str = "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}";

const LINES: &[Line] = &[
    ("GET", "/healthz", "/healthz", Open::Anyone, 200),
    ("GET", "/livez", "/livez", Open::Anyone, 200),
    ("GET", "/readyz", "/readyz", Open::Anyone, 200),
    ("GET", "/version", "/version", Open::Anyone, 200),
    ("GET", "/version/", "/version/", Open::Anyone, 200),
    ("GET", "/ui", "/ui", Open::Anyone, 307),
    ("GET", "/ui/", "/ui/", Open::Anyone, 200),
    ("GET", "/ui/config", "/ui/{file}", Open::Anyone, 200),
    ("GET", "/ui/none", "/ui/{file}", Open::Anyone, 404),
    ("POST", "/ui/config", "/ui/{file}", Open::Anyone, 405),
    ("GET", "/ui/none/none", "", Open::Authorized, 404),
    ("GET", "/api", "/api", Open::Users, 200),
    ("GET", "/api/", "/api/", Open::Users, 200),
    ("GET", "/api/v1", "/api/{*rest}", Open::Users, 200),
    ("GET", "/apis", "/apis", Open::Users, 200),
    ("GET", "/apis/", "/apis/", Open::Users, 200),
    ("GET", "/apis/fluvial.io", "/apis/{*rest}", Open::Users, 200),
    ("GET", "/apis/data.fluid.io/v1alpha1", "/apis/{*rest}", Open::Users, 200),
    ("GET", "/openapi/v2", "/openapi/{*rest}", Open::Users, 200),
    ("GET", "/openapi/v3", "/openapi/{*rest}", Open::Users, 200),
    ("GET", "/openapi/v3/api/v1", "/openapi/{*rest}", Open::Users, 200),
    ("GET", "/openapi/v3/apis/fluvial.io/v1alpha1", "/openapi/{*rest}", Open::Users, 200),
    ("POST", "/apis/fluvial.io/v1alpha1/query", "{fleet}/query", Open::Users, 400),
    ("GET", "/apis/fluvial.io/v1alpha1/query", "{fleet}/query", Open::Users, 405),
    ("GET", "/apis/fluvial.io/v1alpha1/query/schema", "{fleet}/query/schema", Open::Users, 200),
    ("GET", "/apis/fluvial.io/v1alpha1/search?text=a", "{fleet}/search", Open::Users, 200),
    ("GET", "/apis/fluvial.io/v1alpha1/attention", "{fleet}/attention", Open::Users, 200),
    ("POST", "/api/v1/lineage", "/api/v1/lineage", Open::Users, 400),
    ("POST", "/apis/fluvial.io/v1alpha1/tokens", "{fleet}/tokens", Open::Authorized, 400),
    ("GET", "/apis/fluvial.io/v1alpha1/hubs", "{fleet}/hubs", Open::Authorized, 200),
    ("DELETE", "/apis/fluvial.io/v1alpha1/hubs/7", "{fleet}/hubs/{id}", Open::Authorized, 404),
    (
        "POST",
        "/apis/fluvial.io/v1alpha1/users/none/credentials",
        "{fleet}/users/{name}/credentials",
        Open::Authorized,
        404,
    ),
    (
        "DELETE",
        "/apis/fluvial.io/v1alpha1/users/none/credentials",
        "{fleet}/users/{name}/credentials",
        Open::Authorized,
        200,
    ),
    ("GET", "/apis/fluvial.io/v1alpha1/users/none/credentials", "{fleet}/users/{name}/credentials", Open::Users, 405),
    ("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", "/apis/{*rest}", Open::Users, 400),
    ("POST", "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", "/apis/{*rest}", Open::Users, 201),
    ("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", "/apis/{*rest}", Open::Users, 201),
    ("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", "/apis/{*rest}", Open::Authorized, 400),
    (
        "POST",
        "/apis/authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews",
        "/apis/{*rest}",
        Open::Authorized,
        400,
    ),
    ("POST", "/apis/fluvial.io/v1alpha1/hubs/snapshot", "{fleet}/hubs/snapshot", Open::Authorized, 400),
    ("POST", "{fleet}/hubs/snapshot/saved", "{fleet}/hubs/snapshot/saved", Open::Authorized, 400),
    ("GET", "/apis/fluvial.io/v1alpha1/hubs/recovery", "{fleet}/hubs/recovery", Open::Authorized, 200),
    ("DELETE", "/apis/fluvial.io/v1alpha1/hubs/recovery", "{fleet}/hubs/recovery", Open::Authorized, 200),
    ("GET", "/apis/fluvial.io/v1alpha1/hubs/keys", "{fleet}/hubs/keys", Open::Authorized, 200),
    ("POST", "/apis/fluvial.io/v1alpha1/hubs/keys/authority", "{fleet}/hubs/keys/{key}", Open::Authorized, 400),
    ("GET", "{fleet}/accessgrants/open/impact", "{fleet}/accessgrants/{name}/impact", Open::Authorized, 200),
    ("GET", "/metrics", "/metrics", Open::Authorized, 200),
    ("DELETE", "{dataset}/copies", "{dataset}/copies", Open::Authorized, 404),
    ("POST", "{dataset}/copies?to=other", "{dataset}/copies", Open::Authorized, 404),
    ("GET", "{dataset}/versions", "{dataset}/versions", Open::Authorized, 404),
    ("DELETE", "{dataset}/versions?path=a", "{dataset}/versions", Open::Authorized, 404),
    ("GET", "{dataset}/about", "{dataset}/about", Open::Authorized, 404),
    ("GET", "{dataset}/lineage", "{dataset}/lineage", Open::Authorized, 404),
    ("GET", "{dataset}/loss?version=1", "{dataset}/loss", Open::Authorized, 404),
    ("GET", "/apis/fluvial.io/v1alpha1/lostsources?cloud=x", "{fleet}/lostsources", Open::Authorized, 200),
    (
        "GET",
        "/apis/fluvial.io/v1alpha1/namespaces/default/lostsources?cloud=x",
        "{fleet}/namespaces/{namespace}/lostsources",
        Open::Authorized,
        200,
    ),
    ("POST", "{dataset}/scan", "{dataset}/scan", Open::Authorized, 404),
    ("GET", "{dataset}/scan", "{dataset}/scan", Open::Authorized, 404),
    ("PUT", "{dataset}/tags?tag=t", "{dataset}/tags", Open::Authorized, 404),
    ("DELETE", "{dataset}/tags?tag=t", "{dataset}/tags", Open::Authorized, 404),
    ("PUT", "{dataset}/rollback?version=1", "{dataset}/rollback", Open::Authorized, 404),
    ("DELETE", "{dataset}/rollback", "{dataset}/rollback", Open::Authorized, 404),
    ("GET", "{dataset}/tree", "{dataset}/tree", Open::Authorized, 404),
    (
        "GET",
        "{fleet}/namespaces/default/locations/none/report",
        "{fleet}/namespaces/{namespace}/locations/{name}/report",
        Open::Authorized,
        404,
    ),
    ("GET", "{dataset}/report", "{dataset}/report", Open::Authorized, 404),
    (
        "GET",
        "/apis/data.fluid.io/v1alpha1/namespaces/default/datamigrates/none/report",
        "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datamigrates/{name}/report",
        Open::Authorized,
        404,
    ),
    (
        "GET",
        "/apis/data.fluid.io/v1alpha1/namespaces/default/databackups/none/report",
        "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/databackups/{name}/report",
        Open::Authorized,
        404,
    ),
    (
        "GET",
        "{fleet}/namespaces/default/datarestores/none/report",
        "{fleet}/namespaces/{namespace}/datarestores/{name}/report",
        Open::Authorized,
        404,
    ),
    ("GET", "{dataset}/diff?from=x", "{dataset}/diff", Open::Authorized, 404),
    ("GET", "{dataset}/clusters?machine=x", "{dataset}/clusters", Open::Authorized, 200),
    ("GET", "/apis/fluvial.io/v1alpha1/clusters/none/health", "{fleet}/clusters/{name}/health", Open::Authorized, 404),
    ("POST", "/apis/fluvial.io/v1alpha1/storages/none/adopt", "{fleet}/storages/{name}/adopt", Open::Authorized, 404),
    (
        "POST",
        "/apis/fluvial.io/v1alpha1/namespaces/default/copyrules/none/plan",
        "{fleet}/namespaces/{namespace}/copyrules/{name}/plan",
        Open::Authorized,
        422,
    ),
    (
        "POST",
        "/apis/fluvial.io/v1alpha1/namespaces/default/locations",
        "{fleet}/namespaces/{namespace}/locations",
        Open::Authorized,
        400,
    ),
    ("POST", "/apis/fluvial.io/v1alpha1/storages/none/check", "{fleet}/storages/{name}/check", Open::Authorized, 404),
    ("POST", "/apis/fluvial.io/v1alpha1/storages/none/export", "{fleet}/storages/{name}/export", Open::Authorized, 404),
    ("GET", "{dataset}/source/file?path=x&tag=t&offset=0&length=1", "{dataset}/source/file", Open::Authorized, 404),
    ("PUT", "{dataset}/source/file?path=x", "{dataset}/source/file", Open::Authorized, 404),
    ("DELETE", "{dataset}/source/file?path=x", "{dataset}/source/file", Open::Authorized, 404),
    ("GET", "{dataset}/source/tree", "{dataset}/source/tree", Open::Authorized, 404),
    ("PUT", "{dataset}/source/tree?path=x", "{dataset}/source/tree", Open::Authorized, 404),
    ("POST", "{dataset}/source/rename?path=x&to=y", "{dataset}/source/rename", Open::Authorized, 404),
    ("DELETE", "{dataset}/source/upload?path=x&upload=u", "{dataset}/source/upload", Open::Authorized, 404),
    ("POST", "{dataset}/source/scan", "{dataset}/source/scan", Open::Authorized, 404),
    ("POST", "{dataset}/access", "{dataset}/access", Open::Authorized, 404),
    ("GET", "{dataset}/file?path=x", "{dataset}/file", Open::Authorized, 404),
    (
        "GET",
        "/apis/data.fluid.io/v1alpha1/namespaces/default/dataprocesses/none/log",
        "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/dataprocesses/{name}/log",
        Open::Authorized,
        404,
    ),
    ("POST", "/apis/fluvial.io/v1alpha1/namespaces/default/sourcehooks/h/notifications", hooks::ROUTE, Open::Hook, 401),
    (
        "POST",
        "/apis/fluvial.io/v1alpha1/namespaces/default/sourcehooks/h/events",
        hooks::events::ROUTE,
        Open::Hook,
        401,
    ),
    // Unserved paths, including lookalikes of served ones.
    ("GET", "/", "", Open::Authorized, 404),
    ("GET", "/healthz/x", "", Open::Authorized, 404),
    ("GET", "//livez", "", Open::Authorized, 404),
    ("GET", "/apis/fluvial.io/v1alpha1/nothing", "/apis/{*rest}", Open::Users, 404),
];

/// Who may write each kind, by the kind's resource name.
const EXPECTED_WRITERS: &[(&str, Writer)] = &[
    ("namespaces", Writer::Users),
    ("secrets", Writer::Users),
    ("events", Writer::Users),
    ("datasets.data.fluid.io", Writer::Users),
    ("datamigrates.data.fluid.io", Writer::Users),
    ("databackups.data.fluid.io", Writer::Users),
    ("datarestores.fluvial.io", Writer::Users),
    ("dataloads.data.fluid.io", Writer::Users),
    ("dataprocesses.data.fluid.io", Writer::Users),
    ("dataflows.fluvial.io", Writer::Users),
    ("alluxioruntimes.data.fluid.io", Writer::Users),
    ("jindoruntimes.data.fluid.io", Writer::Users),
    ("juicefsruntimes.data.fluid.io", Writer::Users),
    ("efcruntimes.data.fluid.io", Writer::Users),
    ("goosefsruntimes.data.fluid.io", Writer::Users),
    ("vineyardruntimes.data.fluid.io", Writer::Users),
    ("thinruntimes.data.fluid.io", Writer::Users),
    ("thinruntimeprofiles.data.fluid.io", Writer::Users),
    ("cacheruntimes.data.fluid.io", Writer::Users),
    ("cacheruntimeclasses.data.fluid.io", Writer::Users),
    ("nodecacheruntimes.fluvial.io", Writer::Users),
    ("clusters.fluvial.io", Writer::Users),
    ("storages.fluvial.io", Writer::Users),
    ("identitygrants.fluvial.io", Writer::Users),
    ("accessgrants.fluvial.io", Writer::Users),
    ("clusterissuers.fluvial.io", Writer::Users),
    ("links.fluvial.io", Writer::Users),
    ("backuprepositories.fluvial.io", Writer::Users),
    ("placements.fluvial.io", Writer::Users),
    ("copyrules.fluvial.io", Writer::Users),
    ("cachelocations.fluvial.io", Writer::Hub),
    ("datasetmounts.fluvial.io", Writer::Users),
    ("sourcehooks.fluvial.io", Writer::Users),
    ("jointokens.fluvial.io", Writer::HubButDelete),
    ("roles.rbac.authorization.k8s.io", Writer::Users),
    ("rolebindings.rbac.authorization.k8s.io", Writer::Users),
    ("clusterroles.rbac.authorization.k8s.io", Writer::Users),
    ("clusterrolebindings.rbac.authorization.k8s.io", Writer::Users),
    ("identityproviders.fluvial.io", Writer::Users),
    ("quotas.fluvial.io", Writer::Users),
    ("users.fluvial.io", Writer::Users),
    ("usertokens.fluvial.io", Writer::HubButDelete),
];

/// Who writes the objects of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    Users,
    Hub,
    /// Only the hub writes these objects, but users may delete them.
    HubButDelete,
}

fn resource(kind: &fluvial_kinds::resource::Kind) -> String {
    let info = &kind.info;
    if info.group.is_empty() { info.plural.to_owned() } else { format!("{}.{}", info.plural, info.group) }
}

fn filled(template: &str) -> String {
    template.replace("{fleet}", FLEET).replace("{dataset}", DATASET)
}

#[test]
fn matrix_covers_every_kind_and_route() {
    let missing: Vec<String> = KINDS
        .iter()
        .map(resource)
        .filter(|resource| !EXPECTED_WRITERS.iter().any(|(line, _)| line == resource))
        .collect();
    assert!(missing.is_empty(), "add a row to EXPECTED_WRITERS for {missing:?}");
    assert_eq!(EXPECTED_WRITERS.len(), KINDS.len(), "EXPECTED_WRITERS has an entry for an unknown kind");
    let api = api::routes().into_iter().map(|(path, _)| path);
    let own_routes = routes::routes().into_iter().map(|(path, _)| path).chain(crate::web::ROUTES);
    let has_line = |path: &str| LINES.iter().any(|(_, _, route, ..)| filled(route) == path);
    let missing: Vec<&str> =
        api.chain(own_routes).chain([hooks::ROUTE, hooks::events::ROUTE]).filter(|path| !has_line(path)).collect();
    assert!(missing.is_empty(), "add a row to the matrix for {missing:?}");
}

/// Method, path and an administrator's expected status for every verb and subresource of a kind. No object exists or is
/// created, since an empty body has no name. Any user may discover which methods and subresources exist.
fn calls(kind: &fluvial_kinds::resource::Kind, writer: Writer) -> Vec<(&'static str, String, Open, u16)> {
    let info = &kind.info;
    let base = if info.group.is_empty() {
        format!("/api/{}", info.version)
    } else {
        format!("/apis/{}/{}", info.group, info.version)
    };
    let namespaced = info.scope == Scope::Namespaced;
    let collection = if namespaced {
        format!("{base}/namespaces/default/{}", info.plural)
    } else {
        format!("{base}/{}", info.plural)
    };
    let object = format!("{collection}/none");
    let users = writer == Writer::Users;
    let written = |code| if users { code } else { 405 };
    let deleted = |code| if writer == Writer::Hub { 405 } else { code };
    let none = "labelSelector=none%3Dnone";
    let mut calls = vec![
        ("GET", collection.clone(), Open::Authorized, 200),
        ("GET", format!("{collection}?watch=true&timeoutSeconds=1"), Open::Authorized, 200),
        ("POST", collection.clone(), Open::Authorized, written(422)),
        ("DELETE", format!("{collection}?{none}"), Open::Authorized, deleted(200)),
        ("PUT", collection.clone(), Open::Users, 405),
        ("PATCH", collection.clone(), Open::Users, 405),
        ("GET", object.clone(), Open::Authorized, 404),
        ("HEAD", object.clone(), Open::Authorized, 404),
        ("PUT", object.clone(), Open::Authorized, written(404)),
        ("PATCH", object.clone(), Open::Authorized, written(404)),
        ("DELETE", object.clone(), Open::Authorized, deleted(404)),
        ("POST", object.clone(), Open::Users, 405),
        ("OPTIONS", object.clone(), Open::Users, 405),
    ];
    if namespaced {
        calls.push(("GET", format!("{base}/{}", info.plural), Open::Authorized, 200));
        calls.push(("GET", format!("{base}/{}?watch=true&timeoutSeconds=1", info.plural), Open::Authorized, 200));
        calls.push(("DELETE", format!("{base}/{}?{none}", info.plural), Open::Authorized, deleted(200)));
    }
    if info.status {
        calls.push(("GET", format!("{object}/status"), Open::Authorized, 404));
        calls.push(("PUT", format!("{object}/status"), Open::Authorized, written(404)));
        calls.push(("PATCH", format!("{object}/status"), Open::Authorized, written(404)));
        calls.push(("DELETE", format!("{object}/status"), Open::Users, 405));
    }
    calls.push((
        "GET",
        format!("{object}/scale"),
        if kind.scale.is_some() { Open::Authorized } else { Open::Users },
        404,
    ));
    calls
}

/// The expected outcome for `who`.
fn expected(who: TestIdentity, open: Open, administrator: u16) -> Outcome {
    let code = match (who, open) {
        (TestIdentity::Foreign | TestIdentity::Expired, _) => return Outcome::ConnectionRefused,
        // A revoked identity gets 403 on every route, even on those that are open to anyone.
        (TestIdentity::Revoked | TestIdentity::RemovedHub, _) => 403,
        (_, Open::Anyone | Open::Hook)
        | (TestIdentity::Administrator, _)
        | (TestIdentity::UserWithoutRights, Open::Users) => administrator,
        (TestIdentity::Nobody, _) => 401,
        _ => 403,
    };
    Outcome::Answer { status: StatusCode::from_u16(code).unwrap(), grpc: None }
}

async fn check(callers: &Callers, who: TestIdentity, calls: &[(&str, String, Open, u16)], wrong: &mut Vec<String>) {
    let mut connection = None;
    for (method, path, open, administrator) in calls {
        let media_type = if *method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let body: &[u8] = if matches!(*method, "POST" | "PUT" | "PATCH") { b"{}" } else { b"" };
        let headers = [("content-type", media_type)];
        let received = callers.call(&mut connection, who, (method, path), &headers, body).await;
        let expected = expected(who, *open, *administrator);
        if received != expected {
            wrong.push(format!("{method} {path} as {who:?}: {received:?} instead of {expected:?}"));
        }
    }
}

// Promise: security/default-deny
#[tokio::test(flavor = "multi_thread")]
async fn every_kind_and_route_admits_only_its_allowed_callers() {
    let callers = Callers::new().await;
    let concrete = |path: &str| filled(path).replace("{namespace}", "default").replace("{name}", "none");
    let mut all: Vec<(&str, String, Open, u16)> =
        LINES.iter().map(|(method, path, _, open, code)| (*method, concrete(path), *open, *code)).collect();
    for kind in KINDS {
        let (_, writer) = EXPECTED_WRITERS.iter().find(|(line, _)| *line == resource(kind)).unwrap();
        all.extend(calls(kind, *writer));
    }
    let mut wrong = Vec::new();
    for who in TestIdentity::ALL {
        // An identity that fails the TLS handshake never gets to send a path, so one call is enough for it.
        let calls = if who.fails_handshake() { &all[..1] } else { &all[..] };
        check(&callers, who, calls, &mut wrong).await;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    callers.hub.hub.shutdown().await;
}
