//! ① get and list.
//!
//! Invariants: all pages of a list show one revision; a read without `resourceVersion` is linearizable.

use axum::response::Response;
use fluvial_base::reason::Reason;
use fluvial_base::store::Revision;
use fluvial_hub_core::objects::PAGE;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::{ApiError, Subject, json_response};
use fluvial_hub_core::stored;
use fluvial_kinds::kinds::Dataset;
use fluvial_kinds::readiness::{self, Server};
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_raft::{Consistency, ListRequest, StoreError};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::as_written;
use super::catalog::PendingOutage;
use super::continuation::Continuation;
use super::negotiate::{Shape, shape};
use super::options::{Options, VersionMatch};
use super::selection::Selection;
use super::state::ApiState;
use super::table::{self, Include};

/// A stored object as clients see it.
pub(super) fn shown(kind: &Kind, mut object: Value) -> Value {
    as_written::restore(kind, &mut object);
    readiness::derive(kind.info.kind, Server::Hub, &mut object);
    object
}

/// Adds the outages of Storages to the copies in datasets' statuses. The planner writes an outage into each status only
/// later.
async fn add_outages(state: &ApiState, kind: &Kind, objects: &mut [Value]) {
    if kind.info.kind != Dataset::INFO.kind || objects.iter().all(|object| object["status"]["homes"].is_null()) {
        return;
    }
    // If the catalog cannot be read, show the stored status unchanged.
    let outages = state.catalog.pending_outages().await.unwrap_or_default();
    let homes = objects.iter_mut().filter_map(|object| object.pointer_mut("/status/homes")?.as_array_mut());
    for home in homes.flatten().filter(|home| home["absence"].is_null()) {
        if let Some(PendingOutage { message, since, .. }) =
            outages.iter().find(|outage| home["storage"] == outage.storage)
        {
            home["absence"] = json!({ "reason": Reason::Unreachable, "message": message, "since": since });
        }
    }
}

/// Renders one object in the requested representation.
///
/// # Errors
/// 406 if the representation is unsupported.
pub fn answer(
    state: &ApiState,
    target: &Target,
    headers: &HeaderMap,
    options: &Options,
    code: StatusCode,
    object: &Value,
) -> Result<Response, ApiError> {
    if let Some(paths) = target.scale() {
        return Ok(json_response(code, &super::scale::of(paths, object)));
    }
    Ok(match shape(headers)? {
        Shape::Object => json_response(code, &shown(target.kind, object.clone())),
        Shape::Metadata => json_response(code, &table::metadata(object)),
        Shape::Table => {
            let list = json!({ "resourceVersion": stored::meta(object, "resourceVersion") });
            let include = Include::parse(options.text("includeObject"));
            let objects = std::slice::from_ref(object);
            let mut table = table::table(&target.kind.info, objects, &list, include, state.clock.now());
            table::format_sizes(&mut table, headers);
            json_response(code, &table)
        }
    })
}

/// Makes sure that this replica has applied the revision `requested`.
async fn at_least(state: &ApiState, requested: Revision) -> Result<(), ApiError> {
    let store = &state.objects.store;
    if store.revision() < requested {
        // A linearizable read makes this replica apply every acknowledged write.
        store.get("/registry", Consistency::Linearizable).await?;
    }
    let newest = store.revision();
    if newest < requested {
        return Err(StoreError::FutureRevision { asked: requested, newest }.into());
    }
    Ok(())
}

/// The freshness that a `resourceVersion` asks for.
async fn consistency(state: &ApiState, version: Option<Revision>) -> Result<Consistency, ApiError> {
    match version {
        None => Ok(Consistency::Linearizable),
        Some(version) => {
            at_least(state, version).await?;
            Ok(Consistency::Stale)
        }
    }
}

/// `GET` of one object.
///
/// # Errors
/// 404, or a store error.
pub async fn get(
    state: &ApiState,
    target: &Target,
    name: &str,
    options: &Options,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let key = target.kind.info.key(target.namespace_text(), name);
    let consistency = consistency(state, options.resource_version()?).await?;
    let held = stored::get(&state.objects, target.kind, &key, consistency).await?;
    let mut held = held.ok_or_else(|| ApiError::NotFound(Subject::new(&target.kind.info, name)))?;
    add_outages(state, target.kind, std::slice::from_mut(&mut held.object)).await;
    answer(state, target, headers, options, StatusCode::OK, &held.object)
}

/// The result of a list.
pub struct Listed {
    pub objects: Vec<Value>,
    pub revision: Revision,
    /// The token of the next page, empty at the end.
    pub next: String,
    pub remaining: Option<u64>,
}

/// `GET` of a collection.
///
/// # Errors
/// 400 for invalid options, 410 for a compacted revision, or a store error.
pub async fn list(
    state: &ApiState,
    target: &Target,
    options: &Options,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    shape(headers)?;
    answer_list(state, target, options, headers, collect(state, target, options).await?).await
}

/// Renders a list in the requested representation.
pub(super) async fn answer_list(
    state: &ApiState,
    target: &Target,
    options: &Options,
    headers: &HeaderMap,
    mut listed: Listed,
) -> Result<Response, ApiError> {
    let shape = shape(headers)?;
    add_outages(state, target.kind, &mut listed.objects).await;
    let mut metadata = json!({ "resourceVersion": listed.revision.to_string() });
    if !listed.next.is_empty() {
        metadata["continue"] = json!(listed.next);
        if let Some(remaining) = listed.remaining {
            metadata["remainingItemCount"] = json!(remaining);
        }
    }
    let info = &target.kind.info;
    let body = match shape {
        Shape::Object => {
            let items: Value = listed.objects.into_iter().map(|object| shown(target.kind, object)).collect();
            json!({ "kind": format!("{}List", info.kind), "apiVersion": info.api_version(), "metadata": metadata, "items": items })
        }
        Shape::Metadata => table::metadata_list(&listed.objects, &metadata),
        Shape::Table => {
            let include = Include::parse(options.text("includeObject"));
            let mut table = table::table(info, &listed.objects, &metadata, include, state.clock.now());
            table::format_sizes(&mut table, headers);
            table
        }
    };
    Ok(json_response(StatusCode::OK, &body))
}

/// Builds the store request for a list's first read: its fixed revision if any, its consistency, and the key to begin
/// after.
async fn start(state: &ApiState, prefix: &str, options: &Options, limited: bool) -> Result<ListRequest, ApiError> {
    let version = options.resource_version()?;
    let how = options.version_match()?;
    let mut request = ListRequest { prefix: prefix.to_owned(), ..ListRequest::default() };
    let bad = |message: &str| Err(ApiError::BadRequest(message.to_owned()));
    if let Some(token) = options.text("continue") {
        if how.is_some() {
            return bad("resourceVersionMatch is forbidden when continue is provided");
        }
        if version.is_some_and(|version| version != Revision(0)) {
            return bad("specifying resourceVersion is not allowed when using continue");
        }
        let continuation = Continuation::open(token, &state.objects.vault, prefix)?;
        at_least(state, continuation.revision).await?;
        request.after = Some(continuation.after);
        request.revision = Some(continuation.revision);
        request.consistency = Consistency::Stale;
        return Ok(request);
    }
    match (version, how) {
        (None, Some(_)) => return bad("resourceVersionMatch is forbidden unless resourceVersion is provided"),
        (Some(Revision(0)), Some(VersionMatch::Exact)) => {
            return bad("resourceVersionMatch Exact is forbidden for resourceVersion 0");
        }
        (Some(exact), how)
            if exact != Revision(0) && (how == Some(VersionMatch::Exact) || (how.is_none() && limited)) =>
        {
            at_least(state, exact).await?;
            request.revision = Some(exact);
            request.consistency = Consistency::Stale;
        }
        (version, _) => request.consistency = consistency(state, version).await?,
    }
    Ok(request)
}

/// Reads the objects of a collection that the selectors match. If the request has a `limit`, returns only one page.
///
/// # Errors
/// See [`list`].
pub async fn collect(state: &ApiState, target: &Target, options: &Options) -> Result<Listed, ApiError> {
    let selection = Selection::read(options, &target.kind.info)?;
    let prefix = selection.prefix(target);
    let limit = options.limit()?;
    let mut request = start(state, &prefix, options, limit.is_some()).await?;
    request.counts_remaining = limit.is_some() && selection.is_everything();
    let mut objects = Vec::new();
    loop {
        // Without a selector, read only as many objects as are returned.
        let requested = limit.map_or(PAGE, |limit| limit - objects.len());
        request.limit = Some(if selection.is_everything() { requested.min(PAGE) } else { PAGE });
        let page = state.objects.store.list(request.clone()).await.map_err(|error| expired(error, options))?;
        let count = page.items.len();
        request.revision = Some(page.revision);
        request.consistency = Consistency::Stale;
        for (position, kv) in page.items.iter().enumerate() {
            let object = stored::decode(&state.objects, target.kind, kv, kv.mod_revision)?;
            if selection.matches(&object) {
                objects.push(object);
            }
            let unread = position + 1 < count || page.more;
            if limit.is_some_and(|limit| objects.len() >= limit) && unread {
                let continuation = Continuation { revision: page.revision, after: kv.key.clone() };
                let next = continuation.seal(&state.objects.vault, &prefix)?;
                return Ok(Listed { objects, revision: page.revision, next, remaining: page.remaining });
            }
        }
        if !page.more {
            return Ok(Listed { objects, revision: page.revision, next: String::new(), remaining: None });
        }
        request.after = page.items.last().map(|kv| kv.key.clone());
    }
}

/// Like [`collect`], with the same selectors and `resourceVersion` options, but reads only the object with this name.
pub(super) async fn select_by_name(
    state: &ApiState,
    target: &Target,
    name: &str,
    options: &Options,
) -> Result<Option<Value>, ApiError> {
    let selection = Selection::read(options, &target.kind.info)?;
    let key = target.kind.info.key(target.namespace_text(), name);
    // A key sorts before all longer keys that begin with it.
    let request = ListRequest { limit: Some(1), ..start(state, &key, options, false).await? };
    let page = state.objects.store.list(request).await?;
    let Some(kv) = page.items.iter().find(|kv| kv.key == key) else { return Ok(None) };
    let object = stored::decode(&state.objects, target.kind, kv, kv.mod_revision)?;
    if selection.matches(&object) { Ok(Some(object)) } else { Ok(None) }
}

/// Reports compaction during a paged list as an expired continue token.
fn expired(error: StoreError, options: &Options) -> ApiError {
    match error {
        StoreError::Compacted { .. } if options.text("continue").is_some() => ApiError::Expired {
            message: "the provided continue token is too old: begin the list again without it".into(),
        },
        other => other.into(),
    }
}
