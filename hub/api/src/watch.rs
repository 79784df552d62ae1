//! ① watch: streams the changes after a revision as JSON lines.
//!
//! Invariants: events arrive in revision order without gaps. A watcher that falls behind compaction gets an `ERROR`
//! event with code 410, and a watcher that loses permission gets an `ERROR` event with code 403; the stream then ends.
//! The stream has no task and runs only when polled, so a slow reader slows only itself.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use fluvial_base::store::{Event, Revision};
use fluvial_hub_core::access::Bearer;
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::stored;
use fluvial_raft::{Consistency, Watch};
use futures::Stream;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Extensions, HeaderValue};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::checks::{allowed, caller};
use super::negotiate::{Shape, shape};
use super::options::{Options, VersionMatch};
use super::read::shown;
use super::selection::Selection;
use super::state::ApiState;
use super::table::{self, Include};
use super::watches::WatchSlot;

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
    watch: Watch,
    /// The last revision that a bookmark may name.
    seen: Revision,
    next_bookmark: Instant,
    deadline: Instant,
    expires_at: Option<Timestamp>,
    /// Triggers reauthorization, so that a watcher who lost permission gets no more events.
    rights_changed: tokio::sync::watch::Receiver<u64>,
    extensions: Extensions,
    waiting: VecDeque<Bytes>,
    over: bool,
    /// Counts against the watch limits until dropped.
    _slot: Option<WatchSlot>,
}

/// `GET` with `watch=true`.
///
/// # Errors
/// Invalid options, or a store error before the first event. Later errors are sent as events.
pub async fn watch(state: &ApiState, target: &Target, options: &Options, parts: &Parts) -> Result<Response, ApiError> {
    let shape = shape(&parts.headers)?;
    let slot = match caller(&parts.extensions).0.0 {
        Some(identity) => Some(state.watches.enter(&identity.path())?),
        None => None,
    };
    let selection = Selection::read(options, &target.kind.info)?;
    let initial_events = options.flag("sendInitialEvents")?;
    let bookmarks = options.flag("allowWatchBookmarks")?;
    let version = options.resource_version()?.filter(|version| *version != Revision(0));
    if initial_events && (options.version_match()? != Some(VersionMatch::NotOlderThan) || !bookmarks) {
        let message = "sendInitialEvents needs resourceVersionMatch=NotOlderThan and allowWatchBookmarks=true";
        return Err(ApiError::BadRequest(message.into()));
    }
    let prefix = selection.prefix(target);
    let mut waiting = VecDeque::new();
    let show = |kind: &str, object: &Value| {
        line(state, target, shape, Include::parse(options.text("includeObject")), kind, object)
    };
    let from = match version {
        Some(version) if !initial_events => version,
        None if !initial_events && options.text("sendInitialEvents").is_some() => {
            // A linearizable read makes this replica apply every acknowledged write.
            state.objects.store.get("/registry", Consistency::Linearizable).await?;
            state.objects.store.revision()
        }
        _ => {
            // List the current objects, then watch for changes.
            let (items, revision) = stored::list_all(&state.objects.store, &prefix, Consistency::Linearizable).await?;
            if version.is_some_and(|version| version > revision) {
                return Err(ApiError::FutureVersion { asked: version.map_or(0, |v| v.0), newest: revision.0 });
            }
            for kv in &items {
                let object = stored::decode(&state.objects, target.kind, kv, kv.mod_revision)?;
                if selection.matches(&object) {
                    waiting.push_back(show("ADDED", &object));
                }
            }
            if initial_events {
                waiting.push_back(show("BOOKMARK", &bookmark(target, revision, true)));
            }
            revision
        }
    };
    let watch = match state.objects.store.watch(&prefix, from).await {
        Ok(watch) => watch,
        // Clients expect compaction as an event, even at the start of a watch.
        Err(error @ fluvial_raft::StoreError::Compacted { .. }) => {
            return Ok(stream_response(futures::stream::iter([Ok(error_line(&error.into()))])));
        }
        Err(error) => return Err(error.into()),
    };
    // Permissions may have changed since the request was authorized.
    let mut rights_changed = caller(&parts.extensions).1.changed();
    rights_changed.mark_changed();
    let now = Instant::now();
    let stage = WatchState {
        state: state.clone(),
        target: target.clone(),
        selection,
        shape,
        include: Include::parse(options.text("includeObject")),
        bookmarks,
        watch,
        seen: from,
        next_bookmark: now + BOOKMARK_INTERVAL,
        // The watch ends when its token expires.
        expires_at: parts.extensions.get::<Bearer>().map(|bearer| bearer.until),
        deadline: now + options.timeout()?.map_or(MAX_DURATION, |timeout| timeout.min(MAX_DURATION)),
        rights_changed,
        extensions: parts.extensions.clone(),
        waiting,
        over: false,
        _slot: slot,
    };
    Ok(stream_response(futures::stream::unfold(stage, next)))
}

fn stream_response<S>(stream: S) -> Response
where
    S: Stream<Item = Result<Bytes, Infallible>> + Send + 'static,
{
    let mut response = Response::new(Body::from_stream(stream));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

async fn next(mut stage: WatchState) -> Option<(Result<Bytes, Infallible>, WatchState)> {
    loop {
        if let Some(line) = stage.waiting.pop_front() {
            return Some((Ok(line), stage));
        }
        if stage.over {
            return None;
        }
        tokio::select! {
            biased;
            Ok(()) = stage.rights_changed.changed() => {
                if let Err(error) = stage.reauthorize() {
                    stage.waiting.clear();
                    stage.waiting.push_back(error_line(&error));
                    stage.over = true;
                }
            }
            () = tokio::time::sleep_until(stage.deadline) => {
                stage.push_bookmark();
                stage.over = true;
            }
            events = stage.watch.next() => match events {
                Ok(events) => {
                    if let Err(error) = stage.push_events(&events) {
                        stage.waiting.push_back(error_line(&error));
                        stage.over = true;
                    }
                }
                Err(error) => {
                    stage.waiting.push_back(error_line(&error.into()));
                    stage.over = true;
                }
            },
            () = tokio::time::sleep_until(stage.next_bookmark) => {
                if stage.expires_at.is_some_and(|until| until <= stage.state.clock.now()) {
                    stage.over = true;
                    continue;
                }
                stage.push_bookmark();
                stage.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
            }
        }
    }
}

impl WatchState {
    /// Checks that the caller is still authenticated and authorized.
    fn reauthorize(&self) -> Result<(), ApiError> {
        if let Some(bearer) = self.extensions.get::<Bearer>() {
            bearer.check(&caller(&self.extensions).1, self.state.clock.now())?;
        }
        let subject = Subject::new(&self.target.kind.info, self.target.name.as_deref().unwrap_or_default());
        allowed(&self.extensions, Verb::Watch, self.target.on(), Some(subject))
    }

    fn push_bookmark(&mut self) {
        if self.bookmarks {
            self.seen = self.seen.max(self.watch.revision());
            let object = bookmark(&self.target, self.seen, false);
            self.waiting.push_back(line(&self.state, &self.target, self.shape, self.include, "BOOKMARK", &object));
        }
    }

    fn push_events(&mut self, events: &[std::sync::Arc<Event>]) -> Result<(), ApiError> {
        for event in events {
            self.seen = self.seen.max(event.revision);
            let decode = |kv: &Option<fluvial_base::store::KeyValue>| {
                let object =
                    kv.as_ref().map(|kv| stored::decode(&self.state.objects, self.target.kind, kv, event.revision));
                object.transpose().map(|object| object.map(|object| (self.selection.matches(&object), object)))
            };
            // An object that leaves the selection is reported as deleted, and an object that enters it as added.
            let shown = match (decode(&event.previous)?, decode(&event.value)?) {
                (Some((true, _)), Some((true, new))) => Some(("MODIFIED", new)),
                (_, Some((true, new))) => Some(("ADDED", new)),
                (Some((true, old)), _) => Some(("DELETED", old)),
                _ => None,
            };
            if let Some((kind, object)) = shown {
                self.waiting.push_back(line(&self.state, &self.target, self.shape, self.include, kind, &object));
            }
        }
        Ok(())
    }
}

fn bookmark(target: &Target, revision: Revision, initial_end: bool) -> Value {
    let info = &target.kind.info;
    let mut metadata = json!({ "resourceVersion": revision.to_string(), "creationTimestamp": null });
    if initial_end {
        metadata["annotations"] = json!({ INITIAL_END: "true" });
    }
    json!({ "kind": info.kind, "apiVersion": info.api_version(), "metadata": metadata })
}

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
    Bytes::from(text)
}
