//! ⑤ Backs up the journal of each copy to the copy's Storage. This is for an agent whose data directory is lost when
//! its pod ends.
//!
//! Without the journal, the next agent would read the source and the target of every mirror again, and could not
//! continue a migration. A backup reads all rows of a job, so backups may take only a small share of the time. Files
//! that were copied after the last backup are compared again.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyReport, Phase, Progress};
use fluvial_transfer::gate::Gate;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the queue is checked for due backups, and how often a running copy requests a backup.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two backups of one job: at least this long, and at least this many times as long as the last
/// backup took.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 20;
/// How long the last backups may delay a shutdown. Kubernetes kills a pod after 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
struct State {
    /// The jobs whose rows have changed since their last backup, each with the `Gate` through which its Storage is
    /// written.
    changed: HashMap<String, Gate>,
    /// For each job that this process has backed up, the earliest time of the next backup.
    not_before: HashMap<String, Instant>,
}

/// The queue of backups.
#[derive(Default)]
pub struct JournalBackups(Mutex<State>);

impl JournalBackups {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.locked()
    }

    /// Makes the due backups until `cancel`, and then all remaining ones.
    pub(crate) async fn run(&self, cancel: CancellationToken) {
        let regularly = async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                self.save_changed(false).await;
            }
        };
        cancel.run_until_cancelled(Box::pin(regularly)).await;
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, Box::pin(self.save_changed(true))).await.is_err() {
            tracing::warn!("the journal was not saved in time, so the next agent will compare the newest files again");
        }
    }

    /// Backs up the journal of each changed job whose pause has passed, or of all changed jobs if `is_last`. After a
    /// transient failure, a job stays in the queue.
    async fn save_changed(&self, is_last: bool) {
        let due_jobs: Vec<(String, Gate)> = {
            let mut state = self.state();
            let now = Instant::now();
            state.not_before.retain(|_, time| *time > now && !is_last);
            let due_jobs = state.changed.iter().filter(|(job, _)| !state.not_before.contains_key(*job));
            due_jobs.map(|(job, gate)| (job.clone(), gate.clone())).collect()
        };
        for (job, gate) in due_jobs {
            let started = Instant::now();
            // Take the job out of the queue. Dropping `retry` puts it back, unless `retry.forget()` was called.
            let retry = Retry { backups: self, job: &job, gate: self.state().changed.remove(&job) };
            match gate.save_journal(&job).await {
                Ok(()) => retry.forget(),
                Err(error) => {
                    if !error.is_transient() {
                        retry.forget();
                    }
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(
                        error,
                        "cannot save a copy's journal in its Storage; the next agent may have to read the copy again"
                    );
                }
            }
            let pause = MIN_PAUSE.max(started.elapsed() * PAUSE_FACTOR);
            self.state().not_before.insert(job.clone(), Instant::now() + pause);
        }
    }
}

/// Requests backups of one job's journal.
pub(crate) struct Backup<'a> {
    /// `None` if the job is not backed up.
    pub queue: Option<&'a JournalBackups>,
    pub job: String,
    pub gate: Gate,
}

impl Backup<'_> {
    /// Runs a pass, and queues backups of its journal: periodically once the listing has ended, and again at the end
    /// unless the pass found nothing to do.
    pub(crate) async fn during(
        &self,
        mut pass: impl Future<Output = Result<CopyReport, TransferError>> + Unpin,
        progress: &watch::Receiver<Progress>,
    ) -> Result<CopyReport, TransferError> {
        let Some(queue) = self.queue else { return pass.await };
        let request = || drop(queue.state().changed.insert(self.job.clone(), self.gate.clone()));
        let ended = loop {
            match tokio::time::timeout(INTERVAL, &mut pass).await {
                Ok(ended) => break ended,
                Err(_) if progress.borrow().phase == Phase::Listing => {}
                Err(_) => request(),
            }
        };
        if !ended.as_ref().is_ok_and(|report| report.changes.is_empty() && report.changes.compared == 0) {
            request();
        }
        ended
    }
}

/// Puts a request back into the queue if its backup fails or is interrupted.
struct Retry<'a> {
    backups: &'a JournalBackups,
    job: &'a str,
    gate: Option<Gate>,
}

impl Retry<'_> {
    /// Disarms the guard, so that the request is not put back into the queue.
    fn forget(mut self) {
        self.gate = None;
    }
}

impl Drop for Retry<'_> {
    fn drop(&mut self) {
        if let Some(gate) = self.gate.take() {
            self.backups.state().changed.entry(self.job.to_owned()).or_insert(gate);
        }
    }
}
