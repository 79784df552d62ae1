//! ① Handles the verbs `get` and `list`.
//!
//! Invariants: all pages of a list show one revision; a read without `resourceVersion` is linearizable.

use axum::response::{IntoResponse as _, Response};
use fluvial_base::memory::Reservation;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::store::Revision;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::{ApiError, Subject, json_response};
use fluvial_hub_core::stored;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_kinds::status::readiness::{self, Server};
use fluvial_raft::store::{Consistency, ListRequest, StoreError};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::call::ApiCall;
use super::pages::{Pages, Position};
use super::silences::{silent_clusters, silent_clusters_for};
use crate::catalog::PendingOutage;
use crate::fields::as_written;
use crate::request::continuation::Continuation;
use crate::request::negotiate::{Shape, shape};
use crate::request::options::{Options, VersionMatch};
use crate::request::selection::Selection;
use crate::state::ApiState;
use crate::table::{self, Include};

/// Converts a stored object to the form that clients see: with the values as their manifest wrote them, and with the
/// derived status fields.
pub(crate) fn shown(kind: &Kind, mut object: Value) -> Value {
    as_written::restore(kind, &mut object);
    readiness::derive(kind.info.kind, Server::Hub, &mut object);
    object
}

/// Marks the reports of unreachable clusters. Also marks the copies in datasets' statuses as unreachable if their
/// Storage is down, which the planner writes into the stored statuses only after a delay.
async fn add_outages(state: &ApiState, kind: &Kind, objects: &mut [Value]) {
    // Most datasets have no engine, and reading one should cost no query.
    if kind.info.kind != Dataset::INFO.kind || objects.iter().any(|object| object["status"]["engines"][0].is_object()) {
        let silent = silent_clusters(state, kind).await;
        for object in &mut *objects {
            silent.mark(kind.info.kind, object);
        }
    }
    if kind.info.kind != Dataset::INFO.kind || objects.iter().all(|object| object["status"]["homes"].is_null()) {
        return;
    }
    // If the catalog cannot be read, show the stored status unchanged.
    let outages = state.catalog.pending_outages().await.unwrap_or_default();
    let homes = objects.iter_mut().filter_map(|object| object.pointer_mut("/status/homes")?.as_array_mut());
    for copy in homes.flatten().filter(|copy| copy["absence"].is_null()) {
        if let Some(PendingOutage { message, since, .. }) =
            outages.iter().find(|outage| copy["storage"] == outage.storage)
        {
            copy["absence"] = json!({ "reason": Reason::Unreachable, "message": message, "since": since });
        }
    }
}

/// Renders one object in the requested representation.
///
/// # Errors
/// 406 if the representation is unsupported.
pub fn answer(call: ApiCall<'_>, code: StatusCode, object: &Value) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, parts } = call;
    if let Some(paths) = target.scale() {
        return Ok(json_response(code, &super::scale::of(paths, object)));
    }
    Ok(match shape(&parts.headers)? {
        Shape::Object => json_response(code, &shown(target.kind, object.clone())),
        Shape::Metadata => json_response(code, &table::metadata(object)),
        Shape::Table => {
            let list = json!({ "resourceVersion": stored::meta(object, "resourceVersion") });
            let include = Include::parse(options.text("includeObject"));
            let objects = std::slice::from_ref(object);
            let mut table = table::table(&target.kind.info, objects, &list, include, state.clock.now());
            table::format_sizes(&mut table, &parts.headers);
            json_response(code, &table)
        }
    })
}

/// Makes sure that this replica has applied the revision `requested`. Fails if the store has not reached that revision
/// yet.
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

/// Chooses the consistency of a read from its `resourceVersion`. Without one, the read is linearizable. With one, this
/// replica catches up to that revision and is then read locally.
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
pub async fn get(call: ApiCall<'_>, name: &str) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, .. } = call;
    let key = target.kind.info.key(target.namespace_text(), name);
    let consistency = consistency(state, options.resource_version()?).await?;
    let current = stored::get(&state.objects, target.kind, &key, consistency).await?;
    let mut current = current.ok_or_else(|| ApiError::NotFound(Subject::new(&target.kind.info, name)))?;
    add_outages(state, target.kind, std::slice::from_mut(&mut current.object)).await;
    answer(call, StatusCode::OK, &current.object)
}

/// `GET` of a collection.
///
/// # Errors
/// 400 for invalid options, 410 for a compacted revision, or a store error.
pub async fn list(call: ApiCall<'_>) -> Result<Response, ApiError> {
    let ApiCall { state, target, options, .. } = call;
    let mut answer = ListAnswer::new(call)?;
    let mut pages = pages(state, target, options).await?;
    while let Some(objects) = pages.next(state).await? {
        answer.add(objects).await?;
    }
    answer.finish(&pages.position)
}

/// A list response that is being built in the requested representation. Each page is converted to JSON text
/// immediately, because text takes a tenth of the memory of parsed objects.
pub(crate) struct ListAnswer<'a> {
    state: &'a ApiState,
    kind: &'a Kind,
    headers: &'a HeaderMap,
    shape: Shape,
    include: Include,
    /// The items so far, separated by commas.
    items: String,
    memory: Reservation,
}

impl<'a> ListAnswer<'a> {
    pub fn new(call: ApiCall<'a>) -> Result<Self, ApiError> {
        let ApiCall { state, target, options, parts } = call;
        let headers = &parts.headers;
        Ok(Self {
            state,
            kind: target.kind,
            headers,
            shape: shape(headers)?,
            include: Include::parse(options.text("includeObject")),
            items: String::new(),
            memory: state.memory.empty("lists (page them with `limit`)"),
        })
    }

    /// Renders a page of objects and appends their JSON text to the list, reserving memory for it.
    pub async fn add(&mut self, mut objects: Vec<Value>) -> Result<(), ApiError> {
        add_outages(self.state, self.kind, &mut objects).await;
        let (list, field) = self.render(objects, &Value::Null);
        for item in list[field].as_array().into_iter().flatten() {
            let separator = if self.items.is_empty() { "" } else { "," };
            let text = item.to_string();
            // Reserve twice the length, because a string doubles its capacity when it grows.
            self.memory.grow(2 * (separator.len() + text.len()))?;
            self.items.extend([separator, &text]);
        }
        Ok(())
    }

    /// Builds the response by rendering an empty list with the final metadata, and splicing the collected items into
    /// its array.
    pub fn finish(self, position: &Position) -> Result<Response, ApiError> {
        let mut metadata = json!({ "resourceVersion": position.revision.to_string() });
        if !position.next.is_empty() {
            metadata["continue"] = json!(position.next);
            if let Some(remaining) = position.remaining {
                metadata["remainingItemCount"] = json!(remaining);
            }
        }
        let (empty, field) = self.render(Vec::new(), &metadata);
        let empty = empty.to_string();
        let opening = format!("\"{field}\":[");
        let missing = || ApiError::Internal { message: format!("a list has no field {field}") };
        let (before, after) = empty.split_at(empty.find(&opening).ok_or_else(missing)? + opening.len());
        let mut body = self.items;
        body.insert_str(0, before);
        body.push_str(after);
        body.shrink_to_fit();
        Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
    }

    /// Renders the objects as a list or table. Also returns the name of the field that holds the items or rows.
    fn render(&self, objects: Vec<Value>, metadata: &Value) -> (Value, &'static str) {
        let info = &self.kind.info;
        match self.shape {
            Shape::Object => {
                let kind = format!("{}List", info.kind);
                let mut list = json!({ "kind": kind, "apiVersion": info.api_version(), "metadata": metadata });
                list["items"] = objects.into_iter().map(|object| shown(self.kind, object)).collect();
                (list, "items")
            }
            Shape::Metadata => (table::metadata_list(&objects, metadata), "items"),
            Shape::Table => {
                let mut table = table::table(info, &objects, metadata, self.include, self.state.clock.now());
                table::format_sizes(&mut table, self.headers);
                (table, "rows")
            }
        }
    }
}

/// Builds the store request for a list's first read: its fixed revision if any, its consistency, and the key to begin
/// after. `has_limit` says whether the client has set a `limit`.
async fn start(state: &ApiState, prefix: &str, options: &Options, has_limit: bool) -> Result<ListRequest, ApiError> {
    let version = options.resource_version()?;
    let version_match = options.version_match()?;
    let mut request = ListRequest { prefix: prefix.to_owned(), ..ListRequest::default() };
    let bad_request = |message: &str| Err(ApiError::BadRequest(message.to_owned()));
    if let Some(token) = options.text("continue") {
        if version_match.is_some() {
            return bad_request("resourceVersionMatch is forbidden when continue is provided");
        }
        if version.is_some_and(|version| version != Revision(0)) {
            return bad_request("specifying resourceVersion is not allowed when using continue");
        }
        let continuation = Continuation::open(token, &state.objects.vault, prefix)?;
        at_least(state, continuation.revision).await?;
        request.after = Some(continuation.after);
        request.revision = Some(continuation.revision);
        request.consistency = Consistency::Stale;
        return Ok(request);
    }
    // As in Kubernetes, a version with a limit and no `resourceVersionMatch` also means exactly that version.
    let wants_exact_version = version_match == Some(VersionMatch::Exact) || (version_match.is_none() && has_limit);
    match (version, version_match) {
        (None, Some(_)) => return bad_request("resourceVersionMatch is forbidden unless resourceVersion is provided"),
        (Some(Revision(0)), Some(VersionMatch::Exact)) => {
            return bad_request("resourceVersionMatch Exact is forbidden for resourceVersion 0");
        }
        (Some(exact_version), _) if exact_version != Revision(0) && wants_exact_version => {
            at_least(state, exact_version).await?;
            request.revision = Some(exact_version);
            request.consistency = Consistency::Stale;
        }
        (version, _) => request.consistency = consistency(state, version).await?,
    }
    Ok(request)
}

/// Starts a paged read of the objects that the request's selectors match, up to the request's `limit`.
pub(crate) async fn pages(state: &ApiState, target: &Target, options: &Options) -> Result<Pages, ApiError> {
    let selection = Selection::read(options, &target.kind.info)?;
    let limit = options.limit()?;
    let first = start(state, &selection.prefix(target), options, limit.is_some()).await?;
    Ok(Pages::new(state, target, selection, first, limit))
}

/// Like [`pages`], with the same selectors and `resourceVersion` options, but reads only the object with this name.
pub(crate) async fn select_by_name(
    state: &ApiState,
    target: &Target,
    name: &str,
    options: &Options,
) -> Result<Option<Value>, ApiError> {
    let selection = Selection::read(options, &target.kind.info)?;
    let key = target.kind.info.key(target.namespace_text(), name);
    // The key is used as a prefix. One item is enough, because a key sorts before all longer keys that begin with it.
    let request = ListRequest { limit: Some(1), ..start(state, &key, options, false).await? };
    let page = state.objects.store.list(request).await?;
    let Some(kv) = page.items.iter().find(|kv| kv.key == key) else { return Ok(None) };
    let object = stored::decode(&state.objects, target.kind, kv, kv.mod_revision)?;
    let silent = silent_clusters_for(state, target.kind, &selection).await;
    if selection.matches(&object, &silent) { Ok(Some(object)) } else { Ok(None) }
}
