//! What all waiting commands share: they print why they wait, and say what Ctrl-C leaves behind.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_kinds::kinds::Dataset;
use fluvial_kinds::kinds::dataset::scanned;
use fluvial_kinds::meta::ConditionStatus;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::Method;
use http_body_util::BodyExt as _;
use kube::Client;
use serde_json::Value;
use tokio::time::Instant;

use crate::client::{self, Call, JSON};
use crate::{objects, output};

/// Short waits print nothing, and long ones at most one line in this time.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// An error that means that an object's settings are probably wrong, so that waiting longer will not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unusable(pub String);

/// The current reason for a wait. Changes are printed to stderr.
pub(crate) struct WaitReason {
    current: String,
    changed_at: Instant,
    printed: String,
    printed_at: Instant,
}

impl WaitReason {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { current: String::new(), changed_at: now, printed: String::new(), printed_at: now }
    }

    /// Records the reason and returns how long it has been the same.
    pub(crate) fn update(&mut self, reason: &str) -> Duration {
        if self.current != reason {
            (self.current, self.changed_at) = (reason.to_owned(), Instant::now());
        }
        if !reason.is_empty() && self.printed != reason && self.printed_at.elapsed() >= LINE_INTERVAL {
            let lead = if reason.starts_with("waiting ") { "" } else { "waiting: " };
            eprintln!("{lead}{}", output::plain(reason));
            (self.printed, self.printed_at) = (reason.to_owned(), Instant::now());
        }
        self.changed_at.elapsed()
    }
}

/// The pause between two polls of an object, which a change of the object ends early.
///
/// Changes are noticed through a watch, which is only an optimization. If the user may not watch, or the watch breaks,
/// every pause has its full length.
#[derive(Default)]
pub(crate) struct Pause(Option<BoxStream<'static, ()>>);

impl Pause {
    /// Starts to watch for changes to `object`, which was read from `path`. Later calls do nothing.
    pub(crate) fn watch(&mut self, client: &Client, path: &str, object: &Value) {
        let version = object["metadata"]["resourceVersion"].as_str();
        let (None, Some((all, name)), Some(version)) = (&self.0, path.rsplit_once('/'), version) else { return };
        let only = format!("metadata.name={name}");
        let query = [("watch", "true"), ("resourceVersion", version), ("fieldSelector", only.as_str())];
        let (client, path) = (client.clone(), client::with_query(all, query));
        let events = async move {
            let answer = client::open(&client, Call { method: Method::GET, path: &path, content: None, accept: JSON });
            stream::unfold(answer.await.ok(), |answer| async move {
                let mut answer = answer?;
                answer.body_mut().frame().await?.ok()?;
                Some(((), Some(answer)))
            })
        };
        self.0 = Some(stream::once(events).flatten().chain(stream::pending()).boxed());
    }

    pub(crate) async fn at_most(&mut self, limit: Duration) {
        match &mut self.0 {
            Some(changes) => _ = tokio::time::timeout(limit, changes.next()).await,
            None => tokio::time::sleep(limit).await,
        }
    }
}

/// Awaits `work`. Ctrl-C ends only the wait, with an error that tells the user to describe `object`, which is
/// `KIND NAME`.
pub(crate) async fn interruptible<T>(object: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        done = work => done,
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.context("listening for Ctrl-C")?;
            bail!("stopped waiting; the work continues: see `fluvial describe {object}`")
        }
    }
}

/// Why a dataset's sources have not been listed, if known. Mounts and operations wait for that listing.
pub(crate) async fn scan_problem(client: &Client, namespace: &str, dataset: &str) -> Option<String> {
    let status = objects::get::<Dataset>(client, namespace, dataset).await.ok()??.status?;
    let scanned = status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION)?;
    // A missing engine is often why the sources cannot be read.
    let fallback =
        status.conditions.iter().find(|condition| condition.reason == fluvial_kinds::kinds::dataset::FALLBACK);
    let fallback = fallback.map(|condition| format!("; {}", condition.message)).unwrap_or_default();
    (scanned.status == ConditionStatus::False).then(|| format!("{}{fallback}", scanned.message))
}
