//! ⑤ Saves the journal of each copy in the copy's Storage, for an agent whose data directory ends with its pod.
//!
//! Without its journal, the next agent would read both ends of every mirror again, and could not continue a migration. Saving reads
//! all rows of a job, so it gets a small share of the time. What is newer than the last backup is compared again.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fluvial_transfer::{CopyReport, Gate, Phase, Progress, TransferError};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often due backups are looked for, and how often a running copy asks for one.
const INTERVAL: Duration = Duration::from_secs(1);
/// The least pause between two backups of one job, and the pause as a multiple of the time that a backup took.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 20;
/// How long the last backups may delay a shutdown. Kubernetes kills a pod after 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
struct State {
    /// The jobs whose rows have changed since their backup, with the gates of their copies.
    changed: HashMap<String, Gate>,
    /// When each job that this process has saved may be saved again.
    not_before: HashMap<String, Instant>,
}

/// The queue of backups.
#[derive(Default)]
pub struct JournalBackups(Mutex<State>);

impl JournalBackups {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Saves what is due until `cancel`, and then whatever is left.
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

    async fn save_changed(&self, is_last: bool) {
        let due: Vec<(String, Gate)> = {
            let (mut state, now) = (self.state(), Instant::now());
            state.not_before.retain(|_, time| *time > now && !is_last);
            let due = state.changed.iter().filter(|(job, _)| !state.not_before.contains_key(*job));
            due.map(|(job, gate)| (job.clone(), gate.clone())).collect()
        };
        for (job, gate) in due {
            let started = Instant::now();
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

/// Asks for the backups of one job.
pub(crate) struct Backup<'a> {
    /// `None` if there are to be none.
    pub queue: Option<&'a JournalBackups>,
    pub job: String,
    pub gate: Gate,
}

impl Backup<'_> {
    /// Runs a pass, and asks for a backup while it copies and after it, unless it has found nothing to do.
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
