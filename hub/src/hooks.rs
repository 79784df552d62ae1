//! ① Webhook for object store change notifications: `POST …/namespaces/NS/sourcehooks/NAME/notifications`.
//!
//! Callers authenticate with the SourceHook's bearer token instead of a certificate. The changed paths of a
//! notification are recorded in the status of each affected dataset ([`rescan::record_paths`]), and the planner then
//! schedules a scan of those paths. Object stores call once per changed object, so one task batches the queued
//! notifications and lists each namespace once per batch.
//!
//! Invariants: a notification is acknowledged only once stored, and retrying it repeats no work; callers without a
//! token cannot learn which hooks exist; tokens never appear in logs or responses.
//!
//! Memory: [`WAITING`] notifications of at most [`MAX_BODY`] bytes, 16 MiB.
//!
//! Other event types are handled in [`events`].

pub(crate) mod events;
mod receiver;

use std::collections::BTreeMap;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::post;
use fluvial_base::helpers::text::printable;
use fluvial_base::reporting::causes::chain;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_hub_core::status::{ApiError, json_response};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::datasets::dataset_controller::rescan;
use fluvial_model::datasets::notification::{changed_objects, changed_paths, subscription_url};
use fluvial_raft::store::{Consistency, ListRequest, StoreError};
use http::{HeaderMap, StatusCode};
use tokio::sync::mpsc;

pub use self::receiver::MAX_BODY;
use self::receiver::{Hooks, MAX_ATTEMPTS, Notice, read};

/// Capacity of the notification queue.
const WAITING: usize = 64;
/// Page size for listing datasets.
const PAGE: usize = 500;

/// The route of notifications.
pub(crate) const ROUTE: &str = "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/sourcehooks/{name}/notifications";

/// Whether the path is a webhook route, which needs no client certificate.
pub fn is_hook(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    matches!(parts[..], ["", "apis", "fluvial.io", "v1alpha1", "namespaces", namespace, "sourcehooks", name, "notifications" | "events"]
        if !namespace.is_empty() && !name.is_empty())
}

/// Returns the webhook router, with `rest` as its fallback, and the task that stores notifications.
pub fn router(
    objects: Objects,
    clock: SharedClock,
    rest: Router,
) -> (Router, impl Future<Output = ()> + Send + 'static) {
    let (notices, waiting) = mpsc::channel(WAITING);
    let storing_task = store_notifications(objects.clone(), waiting);
    let routes = Router::new().route(ROUTE, post(notified)).route(events::ROUTE, post(events::record_events));
    let router = routes.with_state(Hooks { objects, clock, notices }).fallback_service(rest);
    (router, storing_task)
}

/// Handles an object store's change notification: checks the hook's token, records the changed paths, and responds with
/// the affected datasets.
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
        .map_err(|error| ApiError::BadRequest(format!("the notification is not valid JSON: {error}")))?;
    if let Some(url) = subscription_url(&message) {
        // Amazon SNS asks to confirm a subscription by opening a URL. The hub never calls a URL from a request, so it
        // shows the URL in the hook's status. Clearing `called_time` makes sure that this message is recorded even if
        // the previous call was recent.
        hook.object.status.get_or_insert_default().called_time = None;
        hooks.record_call(hook, &format!("to confirm the SNS subscription, open {url}")).await;
        return Ok(json_response(StatusCode::OK, &serde_json::json!({ "datasets": [] })));
    }
    let changes =
        changed_objects(&message).map_err(|error| ApiError::BadRequest(format!("the notification: {error}")))?;
    let first_object =
        changes.first().map(|object| format!("{}/{}", printable(&object.bucket), printable(&object.key)));
    let datasets = hooks.store(namespace, changes).await?;

    // Tell the user in the hook's status which object was reported first, and which datasets were affected.
    let subject = first_object.unwrap_or_else(|| "no object".to_owned());
    let summary = match datasets.as_slice() {
        [] => format!("about {subject}: no dataset of the namespace is mounted there"),
        names => format!("about {subject}: datasets {}", names.join(", ")),
    };
    hooks.record_call(hook, &summary).await;
    Ok(json_response(StatusCode::OK, &serde_json::json!({ "datasets": datasets })))
}

/// Stores queued notifications in batches, one namespace at a time, until the channel closes. Each sender receives the
/// names of the datasets that its notification affected, or the error.
async fn store_notifications(objects: Objects, mut waiting: mpsc::Receiver<Notice>) {
    let mut batch = Vec::with_capacity(WAITING);
    while waiting.recv_many(&mut batch, WAITING).await > 0 {
        let mut by_namespace: BTreeMap<String, Vec<Notice>> = BTreeMap::new();
        for notice in batch.drain(..) {
            by_namespace.entry(notice.namespace.clone()).or_default().push(notice);
        }
        for (namespace, notices) in by_namespace {
            let outcome = record_changes(&objects, &namespace, &notices).await;
            for (notice, index) in notices.into_iter().zip(0..) {
                let answer = match &outcome {
                    Ok(datasets) => {
                        let affected = datasets.iter().filter(|(_, notices)| notices.contains(&index));
                        Ok(affected.map(|(name, _)| name.clone()).collect())
                    }
                    Err(error) => Err(ApiError::try_again(chain(error))),
                };
                // The caller may have disconnected.
                let _ = notice.stored.send(answer);
            }
        }
    }
}

/// Records a source change on each affected dataset in the namespace. Returns the names of those datasets, each with
/// the indices of the notices that affect it.
async fn record_changes(
    objects: &Objects,
    namespace: &str,
    notices: &[Notice],
) -> Result<Vec<(String, Vec<usize>)>, ObjectError> {
    let mut affected_datasets = Vec::new();
    let mut last_key = None;
    loop {
        let prefix = Dataset::INFO.namespace_prefix(namespace);
        // Read the latest state. A stale status could list a path as waiting for a scan that has already started, and
        // the new change would then be lost.
        let consistency = Consistency::Linearizable;
        let request = ListRequest { prefix: prefix.clone(), after: last_key, consistency, ..ListRequest::page(PAGE) };
        let page = objects.store.list(request).await.map_err(|source| ObjectError::Store { key: prefix, source })?;
        for item in &page.items {
            let dataset = objects.decode::<Dataset>(item)?;
            let paths_by_notice: Vec<_> =
                notices.iter().map(|notice| changed_paths(&dataset.object, &notice.changed)).collect();
            let notice_indices: Vec<usize> =
                (0..paths_by_notice.len()).filter(|index| !paths_by_notice[*index].is_empty()).collect();
            if !notice_indices.is_empty() {
                let name = dataset.object.metadata.name.clone();
                record_change(objects, dataset, &paths_by_notice.concat()).await?;
                affected_datasets.push((name, notice_indices));
            }
        }
        match page.items.last() {
            Some(last) if page.more => last_key = Some(last.key.clone()),
            _ => return Ok(affected_datasets),
        }
    }
}

/// Records the changed paths in the status of one dataset, and retries after a conflict. Does nothing if the paths are
/// already recorded or the dataset is gone.
async fn record_change(objects: &Objects, mut dataset: Stored<Dataset>, paths: &[String]) -> Result<(), ObjectError> {
    let namespace = dataset.object.metadata.namespace.clone();
    let name = dataset.object.metadata.name.clone();
    for _ in 0..MAX_ATTEMPTS {
        // A dataset without a status will be scanned anyway.
        let Some(status) = &mut dataset.object.status else { return Ok(()) };
        if !rescan::record_paths(status, paths) {
            return Ok(());
        }
        let value = objects.encode(&dataset.object)?;
        match objects.txn(Txn::replace(dataset.object.key(), dataset.revision, value)).await? {
            TxnOutcome::Committed { .. } => return Ok(()),
            TxnOutcome::Conflict { .. } => {}
        }
        match objects.get(&namespace, &name, Consistency::Linearizable).await? {
            Some(latest) => dataset = latest,
            None => return Ok(()),
        }
    }
    let source = StoreError::unavailable(format!(
        "the dataset changed {MAX_ATTEMPTS} times while a source change was being recorded"
    ));
    Err(ObjectError::Store { key: dataset.object.key(), source })
}
