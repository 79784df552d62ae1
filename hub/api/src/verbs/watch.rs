//! ① watch: streams the changes after a revision as JSON lines.
//!
//! Invariants: events arrive in revision order without gaps. A watcher that falls behind compaction gets an `ERROR`
//! event with code 410, and a watcher that loses permission gets an `ERROR` event with code 403; the stream then ends.
//! Rights are checked before each event. The stream runs only when it is read, so a slow reader slows only itself; a
//! watch that has events to send and is not read ends ([`crate::sending`]).
//!
//! When a cluster falls silent or returns, the objects with its reports are sent again as `MODIFIED`. They keep their
//! resource versions, which updates must name, so a bookmark follows them.

use std::collections::VecDeque;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use fluvial_base::memory::Reservation;
use fluvial_base::store::{Event, Revision};
use fluvial_hub_core::access::{Bearer, Verb};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::stored;
use fluvial_hub_core::unreadable::unless_rotated;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::status::unreachable::SilentClusters;
use fluvial_raft::store::{Consistency, ListRequest, Watch};
use futures::stream::{BoxStream, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Extensions, HeaderValue};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::pages::Pages;
use super::read::shown;
use super::silences::Silences;
use crate::request::checks::{allowed, caller};
use crate::request::negotiate::{Shape, shape};
use crate::request::options::{Options, VersionMatch};
use crate::request::selection::Selection;
use crate::sending::until_stalled;
use crate::state::ApiState;
use crate::table::{self, Include};
use crate::watches::WatchSlot;

/// Interval between bookmarks on an idle watch.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(10);
/// Default and maximum watch duration: half an hour, as in Kubernetes.
const MAX_DURATION: Duration = Duration::from_secs(30 * 60);
/// The annotation that marks the end of the initial events.
const INITIAL_END: &str = "k8s.io/initial-events-end";

/// The state of a watch stream.
struct WatchState {
    state: ApiState,
    target: Target,
    selection: Selection,
    shape: Shape,
    include: Include,
    bookmarks: bool,
    /// The objects that exist already, until they have all been queued.
    initial: Option<Pages>,
    marks_initial_end: bool,
    watch: Watch,
    silences: Silences,
    /// The clusters that have just fallen silent or returned, and the objects that are yet to be searched for their
    /// reports.
    repeating: Option<Box<(SilentClusters, Pages)>>,
    /// The newest revision whose events have all been queued. Bookmarks report it to the client.
    seen: Revision,
    next_bookmark: Instant,
    deadline: Instant,
    /// Triggers reauthorization, so that a watcher who lost permission gets no more events.
    rights_changed: tokio::sync::watch::Receiver<u64>,
    extensions: Extensions,
    waiting: VecDeque<Bytes>,
    /// The memory of the waiting events, and of the one that is being sent.
    memory: Reservation,
    over: bool,
    /// Counts against the watch limits until dropped.
    _slot: Option<WatchSlot>,
}

/// Handles `GET` with `watch=true`: streams the changes to a collection, after its existing objects if the client wants
/// them.
///
/// # Errors
/// Invalid options, or a store error before the first event. Later errors are sent as events.
pub async fn watch(state: &ApiState, target: &Target, options: &Options, parts: &Parts) -> Result<Response, ApiError> {
    let shape = shape(&parts.headers)?;
    // The number of watches per caller is limited. The slot counts this one until the stream ends.
    let (watcher, _) = caller(&parts.extensions);
    let slot = match watcher.0 {
        Some(identity) => Some(state.watches.enter(&identity.path())?),
        None => None,
    };
    let selection = Selection::read(options, &target.kind.info)?;
    let sends_initial_events = options.flag("sendInitialEvents")?;
    let bookmarks = options.flag("allowWatchBookmarks")?;
    // As in Kubernetes, version 0 means that the client accepts any starting point.
    let version = options.resource_version()?.filter(|version| *version != Revision(0));
    if sends_initial_events && (options.version_match()? != Some(VersionMatch::NotOlderThan) || !bookmarks) {
        let message = "sendInitialEvents needs resourceVersionMatch=NotOlderThan and allowWatchBookmarks=true";
        return Err(ApiError::BadRequest(message.into()));
    }

    // Choose the revision from which to watch.
    let prefix = selection.prefix(target);
    let mut initial_pages = None;
    let mut first_page = Vec::new();
    let start_revision = match version {
        // The client continues from a version that it has seen.
        Some(version) if !sends_initial_events => version,
        // The client has said `sendInitialEvents=false`, and so wants only the changes from now on.
        None if !sends_initial_events && options.text("sendInitialEvents").is_some() => {
            // A linearizable read makes this replica apply every acknowledged write.
            state.objects.store.get("/registry", Consistency::Linearizable).await?;
            state.objects.store.revision()
        }
        _ => {
            // List the current objects, then watch for changes.
            let first_request =
                ListRequest { prefix: prefix.clone(), consistency: Consistency::Linearizable, ..Default::default() };
            let pages = initial_pages.insert(Pages::new(state, target, selection.clone(), first_request, None));
            first_page = pages.next(state).await?.unwrap_or_default();
            let revision = pages.position.revision;
            if version.is_some_and(|version| version > revision) {
                return Err(ApiError::FutureVersion { asked: version.map_or(0, |v| v.0), newest: revision.0 });
            }
            revision
        }
    };
    let watch = match state.objects.store.watch(&prefix, start_revision).await {
        Ok(watch) => watch,
        // Clients expect compaction as an event, even at the start of a watch.
        Err(error @ fluvial_raft::store::StoreError::Compacted { .. }) => {
            return Ok(stream_response(futures::stream::iter([error_line(&error.into())]).boxed()));
        }
        Err(error) => return Err(error.into()),
    };
    let silences = Box::pin(Silences::follow(state, target.kind, start_revision)).await?;

    // Queue the first page of existing objects. The stream produces everything else as the client reads it.
    let now = Instant::now();
    let mut stream = WatchState {
        state: state.clone(),
        target: target.clone(),
        selection,
        shape,
        include: Include::parse(options.text("includeObject")),
        bookmarks,
        initial: initial_pages,
        marks_initial_end: sends_initial_events,
        watch,
        silences,
        repeating: None,
        seen: start_revision,
        next_bookmark: now + BOOKMARK_INTERVAL,
        deadline: now + options.timeout()?.map_or(MAX_DURATION, |timeout| timeout.min(MAX_DURATION)),
        rights_changed: caller(&parts.extensions).1.changed(),
        extensions: parts.extensions.clone(),
        waiting: VecDeque::new(),
        memory: state.memory.empty("unread events of watches"),
        over: false,
        _slot: slot,
    };
    stream.push_existing(first_page)?;
    Ok(stream_response(futures::stream::unfold(stream, next).boxed()))
}

/// A response that streams these lines of JSON, and ends early if the client stops reading.
fn stream_response(lines: BoxStream<'static, Bytes>) -> Response {
    let mut response = Response::new(until_stalled(lines));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// One step of a watch's stream: returns the next line with the updated state, or `None` at the end. An error becomes
/// the last line.
async fn next(mut stream: WatchState) -> Option<(Bytes, WatchState)> {
    match stream.next_line().await {
        Ok(line) => line.map(|line| (line, stream)),
        Err(error) => {
            stream.waiting.clear();
            stream.over = true;
            Some((error_line(&error), stream))
        }
    }
}

impl WatchState {
    /// Waits for the next event or bookmark, and checks the caller's rights again before returning it. Returns `None`
    /// when the watch has ended.
    async fn next_line(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            if self.over && self.waiting.is_empty() {
                return Ok(None);
            }
            self.reauthorize()?;
            if let Some(line) = self.waiting.pop_front() {
                return Ok(Some(line));
            }
            self.memory.shrink_to(0);
            if self.initial.is_some() {
                self.push_initial().await?;
                continue;
            }
            if self.repeating.is_some() {
                Box::pin(self.push_repeated()).await?;
                continue;
            }
            tokio::select! {
                biased;
                Ok(()) = self.rights_changed.changed() => {}
                () = tokio::time::sleep_until(self.deadline) => {
                    self.push_bookmark()?;
                    self.over = true;
                }
                changed = self.silences.changed() => self.repeat(changed?),
                events = self.watch.next() => self.push_events(&events?)?,
                () = tokio::time::sleep_until(self.next_bookmark) => {
                    self.push_bookmark()?;
                    self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                }
            }
        }
    }

    /// Checks that the caller is still authenticated and authorized.
    fn reauthorize(&self) -> Result<(), ApiError> {
        if let Some(bearer) = self.extensions.get::<Bearer>() {
            bearer.check(&caller(&self.extensions).1, self.state.clock.now())?;
        }
        let subject = Subject::new(&self.target.kind.info, self.target.name.as_deref().unwrap_or_default());
        allowed(&self.extensions, Verb::Watch, self.target.on(), Some(subject))
    }

    /// Queues an event of the type `kind`, such as `ADDED`, and reserves memory for it.
    fn push(&mut self, kind: &str, object: &Value) -> Result<(), ApiError> {
        let line = line(&self.state, &self.target, self.shape, self.include, kind, object);
        self.memory.grow(line.len())?;
        self.waiting.push_back(line);
        Ok(())
    }

    /// Queues a page of the objects that existed when the watch began.
    fn push_existing(&mut self, objects: Vec<Value>) -> Result<(), ApiError> {
        objects.into_iter().try_for_each(|object| self.push_marked("ADDED", object))
    }

    /// Queues an event whose object shows the reports of unreachable clusters as such.
    fn push_marked(&mut self, kind: &str, mut object: Value) -> Result<(), ApiError> {
        self.silences.current.mark(self.target.kind.info.kind, &mut object);
        self.push(kind, &object)
    }

    /// Begins to send the objects with reports of the `changed` clusters again, as the client last got them.
    fn repeat(&mut self, changed: SilentClusters) {
        let request = ListRequest {
            prefix: self.selection.prefix(&self.target),
            revision: Some(self.seen.max(self.watch.revision())),
            consistency: Consistency::Stale,
            ..Default::default()
        };
        // Few datasets have an engine.
        let text = is::<Dataset>(&self.target.kind.info).then_some("\"engines\"");
        let pages =
            Pages::new(&self.state, &self.target, self.selection.in_any_phase(), request, None).containing(text);
        self.repeating = Some(Box::new((changed, pages)));
    }

    /// Queues the next page of the objects that [`Self::repeat`] has chosen.
    async fn push_repeated(&mut self) -> Result<(), ApiError> {
        let Some((changed, pages)) = self.repeating.as_deref_mut() else { return Ok(()) };
        let Some(mut objects) = pages.next(&self.state).await? else {
            self.repeating = None;
            return self.push_bookmark();
        };
        let kind = self.target.kind.info.kind;
        objects.retain(|object| changed.affects(kind, object));
        // A selection by phase gains or loses an object when its cluster falls silent or returns.
        let event_of = |object: Value| {
            let is_selected = |silent: &SilentClusters| self.selection.matches(&object, silent);
            let event_type = match (is_selected(changed), is_selected(&SilentClusters::default())) {
                (false, false) => return None,
                (true, true) => "MODIFIED",
                _ if is_selected(&self.silences.current) => "ADDED",
                _ => "DELETED",
            };
            Some((event_type, object))
        };
        let events: Vec<_> = objects.into_iter().filter_map(event_of).collect();
        for (event_type, object) in events {
            self.push_marked(event_type, object)?;
        }
        Ok(())
    }

    /// Queues the next page of the objects that existed when the watch began.
    async fn push_initial(&mut self) -> Result<(), ApiError> {
        let Some(pages) = &mut self.initial else { return Ok(()) };
        if let Some(objects) = pages.next(&self.state).await? {
            return self.push_existing(objects);
        }
        self.initial = None;
        if self.marks_initial_end {
            self.push("BOOKMARK", &bookmark(&self.target, self.seen, true))?;
        }
        Ok(())
    }

    /// Queues a bookmark event with the newest revision that the watch has reached, if the client accepts bookmarks.
    fn push_bookmark(&mut self) -> Result<(), ApiError> {
        if !self.bookmarks {
            return Ok(());
        }
        let reached = self.watch.revision();
        self.seen = self.seen.max(self.silences.revision().map_or(reached, |clusters| clusters.min(reached)));
        self.push("BOOKMARK", &bookmark(&self.target, self.seen, false))
    }

    /// Queues a watch event for each change in the store that concerns a selected object.
    fn push_events(&mut self, events: &[std::sync::Arc<Event>]) -> Result<(), ApiError> {
        for event in events {
            self.seen = self.seen.max(event.revision);
            let silent = &self.silences.current;
            // Decodes a value, if there is one, and pairs it with whether the selection matches it.
            let decode = |kv: &Option<fluvial_base::store::KeyValue>| {
                let object = kv.as_ref().map(|kv| {
                    let object = stored::decode(&self.state.objects, self.target.kind, kv, event.revision)?;
                    unless_rotated(&self.state.objects.vault, object, event.revision)
                });
                object.transpose().map(|object| object.map(|object| (self.selection.matches(&object, silent), object)))
            };
            // An object that leaves the selection is reported as deleted, and an object that enters it as added.
            let watch_event = match (decode(&event.previous)?, decode(&event.value)?) {
                (Some((true, _)), Some((true, new))) => Some(("MODIFIED", new)),
                (_, Some((true, new))) => Some(("ADDED", new)),
                (Some((true, old)), _) => Some(("DELETED", old)),
                _ => None,
            };
            if let Some((event_type, object)) = watch_event {
                self.push_marked(event_type, object)?;
            }
        }
        Ok(())
    }
}

/// The object of a bookmark event, which carries only a revision. With `initial_end`, an annotation says that all
/// existing objects have been sent.
fn bookmark(target: &Target, revision: Revision, initial_end: bool) -> Value {
    let info = &target.kind.info;
    let mut metadata = json!({ "resourceVersion": revision.to_string(), "creationTimestamp": null });
    if initial_end {
        metadata["annotations"] = json!({ INITIAL_END: "true" });
    }
    json!({ "kind": info.kind, "apiVersion": info.api_version(), "metadata": metadata })
}

/// Encodes a watch event of the type `kind` as a line of JSON, with its object in the requested representation.
fn line(state: &ApiState, target: &Target, shape: Shape, include: Include, kind: &str, object: &Value) -> Bytes {
    let object = match shape {
        Shape::Object if kind == "BOOKMARK" => object.clone(),
        Shape::Object => shown(target.kind, object.clone()),
        Shape::Metadata => table::metadata(object),
        Shape::Table => {
            let list = json!({ "resourceVersion": stored::meta(object, "resourceVersion") });
            let rows = if kind == "BOOKMARK" { &[][..] } else { std::slice::from_ref(object) };
            table::table(&target.kind.info, rows, &list, include, state.clock.now())
        }
    };
    json_line(&json!({ "type": kind, "object": object }))
}

fn error_line(error: &ApiError) -> Bytes {
    json_line(&json!({ "type": "ERROR", "object": error.status() }))
}

fn json_line(value: &Value) -> Bytes {
    let mut text = value.to_string();
    text.push('\n');
    text.shrink_to_fit();
    Bytes::from(text)
}
