//! ① The Kubernetes-style REST API: discovery, CRUD and watch for every registered kind, and catalog queries.
//!
//! Reading order: [`path`] parses the URL, [`fluvial_hub_core::access`] authorizes, [`request::body`] decodes;
//! [`verbs::read`], [`verbs::watch`], [`mod@verbs::write`] and [`verbs::delete_request`] implement the verbs;
//! [`fluvial_hub_core::status`] renders errors. [`describing::discovery`], [`describing::openapi`] and [`table`]
//! describe the kinds to clients, and [`catalog`] answers SQL.
//!
//! Invariants: unauthenticated callers get only probes and the version; every replica serves every call; every error is
//! a `Status`.
//!
//! Deliberately absent: TLS and authentication (the server attaches a [`Caller`] and the current
//! [`AuthorizationCache`] to the request).

// `fluvial status`, the web page and the SDK show one list of what needs attention. The hub makes it with the caller's
// rights: `GET /apis/fluvial.io/v1alpha1/attention?namespace=&kind=&name=&check=&limit=`. Each of its `items` has a
// stable `check`, a `state`, a `message` and a `remedy`. `checks` has the totals, counted up to 10,000.
//
// Requests share a budget of memory. A list takes twice its size, a lineage event four times, and a version's
// description twelve times. Use `limit` to get a list in pages. Renames that do not fit show in a diff as removed and
// added.
//
// The other limits of a user's requests:
// - Any other request: 16 KiB of headers within 10 s, and 1.5 MiB of body within 30 s
// - Queries and searches at once: Half of the hub's `--query-connections` per user. A search has a query's time.
// - Reading manifests: 8 requests at once per user, for 60 s each. A diff's or report's client may pause for an hour,
//   or 30 s on a busy hub.
// - SQL: See the limits of statements and values.
// - Watches: 512 per user
// - Connections without a certificate: 2,048 per address or IPv6 network, and 4,096 in all. An anonymous connection
//   lasts 60 s.
// - An operation with its assignments: 2 MiB and 512 writes, of which each cluster takes one
// - An assignment with its Secrets: 4 MiB. A larger one is not sent, and only the hub's log says so.

pub mod catalog;
pub mod deleted_with_dataset;
pub mod describing;
mod fields;
mod grant_warnings;
pub mod guards;
pub mod left_running;
pub mod namespaces;
pub mod request;
pub mod sending;
mod sql;
mod state;
mod table;
pub mod verbs;
mod warnings;
pub mod watches;

#[cfg(test)]
mod tests;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, any};
use fluvial_base::helpers::text::printable;
use fluvial_hub_core::access::{Caller, Verb};
use fluvial_hub_core::audit::call::FailedDryRun;
use fluvial_hub_core::path::{self, Part, Target};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::{ApiError, Subject, json_response};
use fluvial_hub_core::{admission, shares};
use fluvial_kinds::access::ActionTarget;
use fluvial_kinds::decoding::names::FLUVIAL_GROUP;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::request::Parts;
use http::{Method, StatusCode};

pub use self::guards::trust::{is_administrator, withdraw as withdraw_trust};
use self::request::checks::wrong_method;
pub use self::request::checks::{allowed, caller};
use self::request::options::Options;
pub use self::sql::QUERY_PATH;
pub use self::state::{ApiState, RuntimeCheck, Starting, TriedDeletion};
use self::verbs::call::ApiCall;
use crate::catalog::row_filter::RowFilter;

/// The API router. Other routers may be merged into it; unmatched paths fall back to [`not_found`].
pub fn router(state: ApiState) -> Router {
    let router = routes().into_iter().fold(Router::new(), |router, (path, handler)| router.route(path, handler));
    router.fallback(not_found).with_state(state)
}

/// Lists every route, so that tests can check the authorization of each.
pub fn routes() -> Vec<(&'static str, MethodRouter<ApiState>)> {
    vec![
        ("/healthz", any(|| async { "ok" })),
        ("/livez", any(|| async { "ok" })),
        ("/readyz", any(ready)),
        ("/version", any(version)),
        ("/version/", any(version)),
        (QUERY_PATH, any(query)),
        (sql::SCHEMA_PATH, any(query_schema)),
        ("/api", any(serve)),
        ("/api/", any(serve)),
        ("/api/{*rest}", any(serve)),
        ("/apis", any(serve)),
        ("/apis/", any(serve)),
        ("/apis/{*rest}", any(serve)),
        ("/openapi/{*rest}", any(serve)),
    ]
}

/// Answers an unknown path with 404, or with an authorization error if the caller may not get that path.
pub async fn not_found(request: Request) -> Response {
    if let Err(error) = allowed(request.extensions(), Verb::Get, ActionTarget::Path(request.uri().path()), None) {
        return error.into_response();
    }
    ApiError::NoSuchPath { path: printable(request.uri().path()) }.into_response()
}

/// Serves `/readyz`. The hub is ready if its store works, a leader is known, and it has finished starting.
///
/// With `?rolling`, a hub that waits for the others to be upgraded passes too. It cannot have a leader before then, so
/// a rolling update would stop at the first hub.
async fn ready(State(state): State<ApiState>, request: Request) -> Response {
    let awaits_upgrades = request.uri().query() == Some("rolling") && state.objects.store.has_outdated_peer();
    let is_starting = request.into_parts().0.extensions.get::<Starting>().is_some();
    let message = match state.objects.store.failure() {
        Some(failure) => format!("this hub has stopped: {failure}"),
        None if awaits_upgrades => return "waiting until the other hubs are upgraded".into_response(),
        None if state.objects.store.confirmed_leadership().await.leader.is_none() => {
            "no leader is known: this hub cannot reach a majority of the store, or an election is under way".to_owned()
        }
        None if is_starting => {
            "this hub is starting, and has not caught up with the leader yet: if it never does, replace it".to_owned()
        }
        None => return "ok".into_response(),
    };
    let mut response = ApiError::Unavailable { message, retry_after_seconds: 1 }.into_response();
    // Remove `Retry-After`, with which kubectl would retry ten times before it shows the reason.
    response.headers_mut().remove(RETRY_AFTER);
    response
}

async fn version() -> Response {
    json_response(StatusCode::OK, &describing::discovery::version())
}

/// The RBAC resource for catalog queries. Callers see only the rows that they may list.
pub const QUERY_RESOURCE: ActionTarget<'_> =
    ActionTarget::Resource { group: FLUVIAL_GROUP, resource: "query", subresource: "", namespace: "", name: "" };

/// Authorizes an SQL query and runs it with the caller's row filter.
async fn query(State(state): State<ApiState>, request: Request) -> Response {
    let state = state.for_caller(request.extensions());
    let answer = async {
        allowed(request.extensions(), Verb::Query, QUERY_RESOURCE, None)?;
        if request.method() != Method::POST {
            return Err(wrong_method(request.method(), "query: send it with POST"));
        }
        let (parts, body) = request.into_parts();
        let bytes = request::body::read_document(body, &parts.headers, &state.memory).await?;
        let (caller, rights) = caller(&parts.extensions);
        sql::query(&state, &parts, bytes, &RowFilter::of(&rights, &caller)).await
    };
    answer.await.unwrap_or_else(ApiError::into_response)
}

/// Serves the list of SQL tables and their columns to a caller who may run queries.
async fn query_schema(State(state): State<ApiState>, request: Request) -> Response {
    let extensions = request.into_parts().0.extensions;
    let (caller, rights) = caller(&extensions);
    match allowed(&extensions, Verb::Query, QUERY_RESOURCE, None) {
        Ok(()) => sql::schema(&state, &RowFilter::of(&rights, &caller)).await,
        Err(error) => error.into_response(),
    }
}

/// Serves the paths under `/api`, `/apis` and `/openapi` within the caller's memory budget, and turns errors into
/// responses.
async fn serve(State(state): State<ApiState>, request: Request) -> Response {
    answer(&state.for_caller(request.extensions()), request).await.unwrap_or_else(ApiError::into_response)
}

/// Routes a request, authorizes it, and carries it out.
async fn answer(state: &ApiState, request: Request) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path().to_owned();
    // Checked before parsing the path, so unauthenticated callers cannot learn which paths exist.
    if parts.extensions.get::<Caller>().is_none_or(|caller| caller.0.is_none()) {
        return Err(ApiError::Unauthorized);
    }

    // Serve discovery documents and access reviews, which concern no stored object.
    let may_discover = || allowed(&parts.extensions, Verb::Get, ActionTarget::Path(&path), None);
    let segments = path::segments(&path)?;
    let segment_texts: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (group, version, prefix_segments) = match segment_texts.as_slice() {
        ["apis", describing::definitions::GROUP, describing::definitions::VERSION, describing::definitions::PLURAL] => {
            may_discover()?;
            return describe(&parts, &path, &segment_texts);
        }
        ["api", version, _, ..] => ("", *version, 2),
        ["apis", group, version, _, ..] => (*group, *version, 3),
        other => {
            may_discover()?;
            return describe(&parts, &path, other);
        }
    };
    let resource_segments = segments.get(prefix_segments..).unwrap_or_default();
    if let Some(review) = describing::reviews::requested_review(group, version, &segment_texts[prefix_segments..]) {
        return describing::reviews::answer(review, &parts, body, &state.memory).await;
    }
    // Find the object or collection and the verb. Only a caller who may use discovery learns that a path does not
    // exist.
    let target =
        path::target(group, version, resource_segments, &path).or_else(|error| may_discover().and(Err(error)))?;
    let options = Options::parse(parts.uri.query())?;
    let verb = verb(&parts.method, &target, &options)?;
    let name = target.name.as_deref().unwrap_or_default();
    // A request that the roles deny may still be allowed in three ways: for the Secrets that hold the keys of Storages,
    // for the visible part of a read, and for the mount of a shared dataset.
    let body = match allowed(&parts.extensions, verb, target.on(), Some(Subject::new(&target.kind.info, name))) {
        Ok(()) => body,
        Err(_) if guards::fleet_keys::allows(&parts.extensions, &target, verb) => body,
        Err(denied) if matches!(verb, Verb::Get | Verb::List) && options.flag("visible")? => {
            let call = ApiCall { state, target: &target, options: &options, parts: &parts };
            return Box::pin(verbs::visible::answer(call)).await?.ok_or(denied);
        }
        Err(denied) => {
            Box::pin(guards::shared_mounts::admit(&state.objects, &parts, &target, verb, body)).await?.ok_or(denied)?
        }
    };
    tracing::debug!(verb = verb.as_str(), kind = target.kind.info.kind, name = ?target.name, "API call");
    let recording_state = verb.changes().then(|| state.recorded(&parts.extensions, verb, &target));
    // The warning lists the Datasets that are deleted with the cluster, so build it before the removal begins.
    let removes_cluster =
        verb == Verb::Delete && admission::is::<fluvial_kinds::kinds::fleet::cluster::Cluster>(&target.kind.info);
    let warning = if removes_cluster {
        Box::pin(warnings::cluster_datasets::removal_warning(state, &parts.extensions, name)).await
    } else {
        None
    };
    let acting_state = recording_state.as_ref().unwrap_or(state);
    let call = ApiCall { state: acting_state, target: &target, options: &options, parts: &parts };
    let mut response = act(call, verb, body).await?;
    if response.extensions().get::<FailedDryRun>().is_some() {
        return Ok(response);
    }
    verbs::write::warn(&mut response, warning.as_slice());
    if verb.changes() && AuthorizationCache::holds(&target.kind.info.prefix()) {
        // The request has changed access rules. Wait until the cache has them, so that the caller's next request sees
        // them, and end the mounts of shares that no longer exist.
        caller(&parts.extensions).1.catch_up(&*state.objects.store).await;
        if verb != Verb::Create
            && let Err(error) = Box::pin(shares::end_mounts(&state.objects, state.clock.now())).await
        {
            tracing::debug!(%error, "the mounts of ended shares are left to garbage collection");
        }
    }

    // After a user is deleted, warn of their running work and of the roles that are still bound to their name.
    if verb == Verb::Delete && admission::is::<fluvial_kinds::kinds::identity::user::User>(&target.kind.info) {
        Box::pin(left_running::warn_of_work(&state.objects, &parts.extensions, name, &mut response)).await;
        let binding_warnings =
            Box::pin(warnings::left_bindings::warnings(&state.objects, &parts.extensions, name)).await;
        verbs::write::warn(&mut response, &binding_warnings);
    }
    Ok(response)
}

/// Maps an HTTP method and target to a verb.
fn verb(method: &Method, target: &Target, options: &Options) -> Result<Verb, ApiError> {
    let is_whole_object = target.part == Part::Whole;
    Ok(match (method, target.name.is_some()) {
        (&Method::GET, false) if options.flag("watch")? => Verb::Watch,
        (&Method::GET | &Method::HEAD, false) => Verb::List,
        (&Method::GET | &Method::HEAD, true) => Verb::Get,
        (&Method::POST, false) => Verb::Create,
        (&Method::PUT, true) => Verb::Update,
        (&Method::PATCH, true) => Verb::Patch,
        (&Method::DELETE, true) if is_whole_object => Verb::Delete,
        (&Method::DELETE, false) => Verb::DeleteCollection,
        _ => return Err(wrong_method(method, target.kind.info.plural)),
    })
}

/// Calls the handler of `verb` for an authorized request. The body is read only for verbs that take one.
async fn act(call: ApiCall<'_>, verb: Verb, body: axum::body::Body) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, parts } = call;
    let name = target.name.as_deref().unwrap_or_default();
    let document = request::body::read_document(body, &parts.headers, &state.memory);
    match verb {
        Verb::Get => verbs::read::get(call, name).await,
        Verb::List => verbs::read::list(call).await,
        Verb::Watch => verbs::watch::watch(state, target, options, parts).await,
        Verb::Create => verbs::write::create(call, &document.await?).await,
        Verb::Update => verbs::write::update(call, name, &document.await?).await,
        Verb::Patch => verbs::write::patch(call, name, &document.await?).await,
        Verb::Delete | Verb::DeleteCollection => verbs::delete_request::handle(call, &document.await?).await,
        Verb::Query | Verb::Bind | Verb::Escalate | Verb::Impersonate => {
            Err(wrong_method(&Method::POST, target.kind.info.plural))
        }
    }
}

/// Serves the discovery and OpenAPI documents.
fn describe(parts: &Parts, path: &str, segments: &[&str]) -> Result<Response, ApiError> {
    let method = &parts.method;
    if !matches!(*method, Method::GET | Method::HEAD) {
        return Err(wrong_method(method, path));
    }
    let document = match segments {
        ["api"] => Some(describing::discovery::core_versions()),
        ["apis"] => Some(describing::discovery::group_list()),
        ["api", version] => describing::discovery::resource_list("", version),
        ["apis", group] => describing::discovery::group(group),
        ["apis", group, version] => describing::discovery::resource_list(group, version),
        ["apis", describing::definitions::GROUP, describing::definitions::VERSION, describing::definitions::PLURAL] => {
            Some(describing::definitions::list())
        }
        ["openapi", "v2"] if request::negotiate::accepts(&parts.headers, describing::openapi::VERSION_2_MESSAGE) => {
            return Ok((
                [(CONTENT_TYPE, describing::openapi::VERSION_2_ANSWER)],
                describing::openapi::version_2_message(),
            )
                .into_response());
        }
        ["openapi", "v2"] => {
            return Ok(([(CONTENT_TYPE, "application/json")], describing::openapi::version_2()).into_response());
        }
        ["openapi", "v3"] => Some(describing::openapi::index().clone()),
        ["openapi", "v3", "api", version] => describing::openapi::document("", version),
        ["openapi", "v3", "apis", group, version] => describing::openapi::document(group, version),
        _ => None,
    };
    let document = document.ok_or_else(|| ApiError::NoSuchPath { path: printable(path) })?;
    Ok(json_response(StatusCode::OK, &document))
}
