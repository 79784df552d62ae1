//! ① Webhook for object store change notifications: `POST …/namespaces/NS/sourcehooks/NAME/notifications`.
//!
//! Callers authenticate with the SourceHook's bearer token instead of a certificate. A notification is counted in the
//! status of each affected dataset ([`rescan::notice`]); the planner then rescans their sources to find what changed.
//! Stores call once per object, so one task batches the queued notifications and lists each namespace once per batch.
//!
//! Invariants: a notification is acknowledged only once stored, and retrying it repeats no work; callers without a
//! token cannot learn which hooks exist; tokens never appear in logs or responses.
//!
//! Memory: [`WAITING`] notifications of at most [`MAX_BODY`] bytes, 16 MiB.
//!
//! Other event types are handled in [`events`].

pub(crate) mod events;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::post;
use fluvial_model::causes::chain;
use fluvial_model::dataset_controller::rescan;
use fluvial_model::kinds::sourcehook::MIN_TOKEN_BYTES;
use fluvial_model::kinds::{Dataset, SourceHook};
use fluvial_model::names::printable;
use fluvial_model::notification::{ChangedObject, changed_objects, concerns, subscription_url};
use fluvial_model::resource::Resource as _;
use fluvial_model::store::{Txn, TxnOutcome};
use fluvial_raft::{Consistency, ListRequest, StoreError};
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use tokio::sync::{mpsc, oneshot};

use crate::api::body::BODY_TIMEOUT;
use crate::api::options::Options;
use crate::clock::SharedClock;
use crate::objects::{ObjectError, Objects, Stored};
use crate::status::{ApiError, json_response};

/// Maximum notification size: the largest that Amazon's services send.
pub const MAX_BODY: usize = 256 * 1024;
/// Capacity of the notification queue.
const WAITING: usize = 64;
/// Timeout for storing a notification.
const PATIENCE: Duration = Duration::from_secs(10);
/// Page size for listing datasets.
const PAGE: usize = 500;
/// Maximum attempts for a write that conflicts.
const MAX_ATTEMPTS: usize = 16;

/// The route of notifications.
pub(crate) const ROUTE: &str = "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/sourcehooks/{name}/notifications";

/// Whether the path is a webhook route, which needs no client certificate.
#[must_use]
pub fn is_hook(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    matches!(parts[..], ["", "apis", "fluvial.io", "v1alpha1", "namespaces", namespace, "sourcehooks", name, "notifications" | "events"]
        if !namespace.is_empty() && !name.is_empty())
}

/// A notification that is to be stored.
struct Notice {
    namespace: String,
    changed: Vec<ChangedObject>,
    /// Receives the names of the affected datasets.
    stored: oneshot::Sender<Result<Vec<String>, ApiError>>,
}

#[derive(Clone)]
struct Hooks {
    objects: Objects,
    clock: SharedClock,
    notices: mpsc::Sender<Notice>,
}

/// Returns the webhook router, with `rest` as its fallback, and the task that stores notifications.
pub fn router(
    objects: Objects,
    clock: SharedClock,
    rest: Router,
) -> (Router, impl Future<Output = ()> + Send + 'static) {
    let (notices, waiting) = mpsc::channel(WAITING);
    let keeping = keep(objects.clone(), waiting);
    let routes = Router::new().route(ROUTE, post(notified)).route(events::ROUTE, post(events::heard));
    let router = routes.with_state(Hooks { objects, clock, notices }).fallback_service(rest);
    (router, keeping)
}

async fn notified(
    State(hooks): State<Hooks>,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
    uri: http::Uri,
    body: Body,
) -> Result<Response, ApiError> {
    let mut hook = hooks.known_caller(&namespace, &name, &headers, &uri).await?;
    let body = read(body).await?;
    let message = serde_json::from_slice(&body)
        .map_err(|error| ApiError::BadRequest(format!("the notification is no JSON: {error}")))?;
    if let Some(url) = subscription_url(&message) {
        // The hub never calls a URL that a request names. This message is recorded however recent the last one is.
        hook.object.status.get_or_insert_default().called_time = None;
        hooks.note(hook, &format!("to confirm the SNS subscription, open {url}")).await;
        return Ok(json_response(StatusCode::OK, &serde_json::json!({ "datasets": [] })));
    }
    let changed =
        changed_objects(&message).map_err(|error| ApiError::BadRequest(format!("the notification: {error}")))?;
    let first = changed.first().map(|object| format!("{}/{}", printable(&object.bucket), printable(&object.key)));
    let datasets = hooks.store(namespace, changed).await?;
    let about = first.unwrap_or_else(|| "no object".to_owned());
    let received = match datasets.as_slice() {
        [] => format!("about {about}: no dataset of the namespace is mounted there"),
        names => format!("about {about}: datasets {}", names.join(", ")),
    };
    hooks.note(hook, &received).await;
    Ok(json_response(StatusCode::OK, &serde_json::json!({ "datasets": datasets })))
}

async fn read(body: Body) -> Result<Bytes, ApiError> {
    let read = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MAX_BODY)).await;
    let read = read.map_err(|_| ApiError::TooSlow { seconds: BODY_TIMEOUT.as_secs() })?;
    read.map_err(|_| ApiError::TooLarge { limit: MAX_BODY })
}

impl Hooks {
    /// The hook, if the caller has its token.
    async fn known_caller(
        &self,
        namespace: &str,
        name: &str,
        headers: &HeaderMap,
        uri: &http::Uri,
    ) -> Result<Stored<SourceHook>, ApiError> {
        let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let given = given.and_then(|text| text.strip_prefix("Bearer ")).map(str::trim);
        let unknown = || ApiError::BadToken;
        // Ceph and Amazon SNS can be given only a URL.
        let query = Options::parse(uri.query()).unwrap_or_default();
        let given = given.or_else(|| query.text("token")).ok_or_else(unknown)?;
        let hook: Option<Stored<SourceHook>> = self.objects.get(namespace, name, Consistency::Stale).await?;
        let hook = hook.ok_or_else(unknown)?;
        let reference = &hook.object.spec.token_secret_ref;
        let token = self.objects.secret_value(namespace, &reference.name, &reference.key).await?;
        let token = token.ok_or_else(unknown)?;
        if token.len() < MIN_TOKEN_BYTES {
            tracing::warn!(
                namespace,
                hook = name,
                "the hook's token is shorter than {MIN_TOKEN_BYTES} bytes: nobody may use it"
            );
            return Err(unknown());
        }
        // BLAKE3 hashes compare in constant time.
        if blake3::hash(given.as_bytes()) == blake3::hash(token.as_bytes()) { Ok(hook) } else { Err(unknown()) }
    }

    async fn store(&self, namespace: String, changed: Vec<ChangedObject>) -> Result<Vec<String>, ApiError> {
        let busy = || ApiError::Unavailable {
            message: "many notifications wait already: try again".to_owned(),
            retry_after_seconds: 1,
        };
        let (stored, answer) = oneshot::channel();
        self.notices.try_send(Notice { namespace, changed, stored }).map_err(|_| busy())?;
        match tokio::time::timeout(PATIENCE, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(ApiError::Unavailable {
                message: "this hub is shutting down: try again".to_owned(),
                retry_after_seconds: 1,
            }),
            Err(_) => {
                let message = format!(
                    "timed out after {PATIENCE:?}; it is unknown whether the notification was stored: send it again"
                );
                Err(ApiError::Timeout { message })
            }
        }
    }

    /// Records the call in the hook's status. A conflict is ignored, since the next call will be recorded.
    async fn note(&self, hook: Stored<SourceHook>, message: &str) {
        let Some(status) = hook.object.called(self.clock.now(), message) else { return };
        let object = SourceHook { status: Some(status), ..hook.object };
        let written = match self.objects.encode(&object) {
            Ok(value) => self.objects.txn(Txn::replace(object.key(), hook.revision, value)).await.map(drop),
            Err(error) => Err(error),
        };
        if let Err(error) = written {
            tracing::debug!(error = %chain(&error), "failed to note a call of a hook");
        }
    }
}

/// Stores queued notifications in batches until the channel closes.
async fn keep(objects: Objects, mut waiting: mpsc::Receiver<Notice>) {
    let mut together = Vec::with_capacity(WAITING);
    while waiting.recv_many(&mut together, WAITING).await > 0 {
        let mut by_namespace: BTreeMap<String, Vec<Notice>> = BTreeMap::new();
        for notice in together.drain(..) {
            by_namespace.entry(notice.namespace.clone()).or_default().push(notice);
        }
        for (namespace, notices) in by_namespace {
            let outcome = count(&objects, &namespace, &notices).await;
            for (notice, index) in notices.into_iter().zip(0..) {
                let answer = match &outcome {
                    Ok(concerned) => {
                        let of_it = concerned.iter().filter(|(_, notices)| notices.contains(&index));
                        Ok(of_it.map(|(name, _)| name.clone()).collect())
                    }
                    Err(error) => Err(ApiError::Unavailable { message: chain(error), retry_after_seconds: 1 }),
                };
                // The caller may have disconnected.
                let _ = notice.stored.send(answer);
            }
        }
    }
}

/// Counts a change for each affected dataset in the namespace. Returns those datasets with the indices of their
/// notices.
async fn count(
    objects: &Objects,
    namespace: &str,
    notices: &[Notice],
) -> Result<Vec<(String, Vec<usize>)>, ObjectError> {
    let mut concerned = Vec::new();
    let mut after = None;
    loop {
        let prefix = Dataset::INFO.namespace_prefix(namespace);
        // A stale read could show a change as already pending although its scan has started since.
        let consistency = Consistency::Linearizable;
        let request =
            ListRequest { prefix: prefix.clone(), after, limit: Some(PAGE), consistency, ..ListRequest::default() };
        let page = objects.store.list(request).await.map_err(|source| ObjectError::Store { key: prefix, source })?;
        for item in &page.items {
            let dataset = objects.decode::<Dataset>(item)?;
            let about = |(_, notice): &(usize, &Notice)| concerns(&dataset.object, &notice.changed);
            let numbers: Vec<usize> = notices.iter().enumerate().filter(about).map(|(index, _)| index).collect();
            if !numbers.is_empty() {
                let name = dataset.object.metadata.name.clone();
                notice(objects, dataset).await?;
                concerned.push((name, numbers));
            }
        }
        match page.items.last() {
            Some(last) if page.more => after = Some(last.key.clone()),
            _ => return Ok(concerned),
        }
    }
}

/// Counts a change for one dataset.
async fn notice(objects: &Objects, mut dataset: Stored<Dataset>) -> Result<(), ObjectError> {
    let (namespace, name) = (dataset.object.metadata.namespace.clone(), dataset.object.metadata.name.clone());
    for _ in 0..MAX_ATTEMPTS {
        // A dataset without a status will be scanned anyway.
        let Some(status) = &mut dataset.object.status else { return Ok(()) };
        if !rescan::notice(status) {
            return Ok(());
        }
        let value = objects.encode(&dataset.object)?;
        match objects.txn(Txn::replace(dataset.object.key(), dataset.revision, value)).await? {
            TxnOutcome::Committed { .. } => return Ok(()),
            TxnOutcome::Conflict { .. } => {}
        }
        match objects.get(&namespace, &name, Consistency::Linearizable).await? {
            Some(now) => dataset = now,
            None => return Ok(()),
        }
    }
    let source =
        StoreError::unavailable(format!("the dataset changed {MAX_ATTEMPTS} times while a change was counted"));
    Err(ObjectError::Store { key: dataset.object.key(), source })
}
