//! What all waiting commands share: they print why they wait, and say what Ctrl-C leaves behind.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_api::kinds::Dataset;
use fluvial_api::kinds::dataset::scanned;
use fluvial_api::meta::ConditionStatus;
use kube::Client;
use tokio::time::Instant;

use crate::{objects, output};

/// Short waits print nothing, and long ones at most one line in this time.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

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
            eprintln!("waiting: {}", output::plain(reason));
            (self.printed, self.printed_at) = (reason.to_owned(), Instant::now());
        }
        self.changed_at.elapsed()
    }
}

/// Awaits `work`. Ctrl-C ends only the wait, with an error that says how to see the object: `object` is `KIND NAME`.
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
    let fallback = status.conditions.iter().find(|condition| condition.reason == fluvial_api::kinds::dataset::FALLBACK);
    let fallback = fallback.map(|condition| format!("; {}", condition.message)).unwrap_or_default();
    (scanned.status == ConditionStatus::False).then(|| format!("{}{fallback}", scanned.message))
}
