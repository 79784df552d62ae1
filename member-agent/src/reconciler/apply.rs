//! Carries out the plan: one task per assignment, cancelled by a token and joined when it ends.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::CachePhase;
use fluvial_model::protocol::report::Report;
use fluvial_runtime::PendingCalls;
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

use super::gather::{Due, Ended};
use super::plan::{Running, Step, TaskKind};
use super::rotation::Rotation;
use super::work::{Dispatcher, Outcome};

/// How long shutdown waits before aborting tasks. They stop at the next await; only blocking I/O on a slow disk takes
/// longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a stopped task waits for its blocking calls. A hung disk or mount must not hold up the next task for ever.
const PENDING_TIMEOUT: Duration = Duration::from_secs(5);

struct Task {
    running: Running,
    cancel: CancellationToken,
    /// Set if cache space was freed while the task ran. The task then runs again after it ends.
    repeat: bool,
}

/// Starts and stops tasks.
pub struct Runner {
    dispatcher: Arc<Dispatcher>,
    pub(super) rotation: Arc<Rotation>,
    tasks: JoinSet<Outcome>,
    /// The running tasks, by assignment id. An assignment has at most one task.
    running: HashMap<String, Task>,
    /// The assignment id of each task.
    assignments: HashMap<Id, String>,
    ended: Ended,
}

impl Runner {
    /// Creates a runner whose tasks do their work through `dispatcher`.
    pub fn new(dispatcher: Arc<Dispatcher>) -> Self {
        let (running, assignments, ended) = Default::default();
        let rotation = Arc::new(Rotation::new(dispatcher.core.ledger.clone(), dispatcher.core.env.kubernetes.clone()));
        Self { dispatcher, rotation, tasks: JoinSet::new(), running, assignments, ended }
    }

    /// The tasks that ran to completion.
    pub fn ended(&self) -> &Ended {
        &self.ended
    }

    /// The running tasks among the assignments in `due`.
    pub fn running(&self, due: &Due) -> Vec<Running> {
        let tasks: Vec<&Task> = match due {
            Due::All => self.running.values().collect(),
            Due::Only(ids) => ids.iter().filter_map(|id| self.running.get(id)).collect(),
        };
        tasks.into_iter().map(|task| task.running.clone()).collect()
    }

    /// Performs the steps of a plan in order: cancels tasks, starts work or cleanups, and forgets assignments.
    pub async fn apply(&mut self, steps: Vec<Step>) {
        for step in steps {
            match step {
                Step::Stop { id } => self.cancel(&id),
                Step::Start { id, generation } => self.spawn(id, generation, TaskKind::Working),
                Step::Clean { id, generation } => self.spawn(id, generation, TaskKind::Cleaning),
                Step::Forget { id, generation } => {
                    self.ended.remove(&id);
                    self.dispatcher.forget(&id, generation).await;
                }
            }
        }
    }

    /// Stops work whose secrets have changed; the next round starts it again.
    pub(super) fn restart(&mut self, ids: &BTreeSet<String>) {
        for id in ids {
            tracing::info!(id, "restarting with changed secrets");
            self.ended.remove(id);
            self.cancel(id);
        }
    }

    fn cancel(&mut self, id: &str) {
        if let Some(task) = self.running.get_mut(id) {
            task.running.stopping = true;
            task.cancel.cancel();
        }
    }

    /// Starts the task that performs an assignment or cleans up after it, and records it as running.
    fn spawn(&mut self, id: String, generation: u64, task_kind: TaskKind) {
        let dispatcher = self.dispatcher.clone();
        let cancel = CancellationToken::new();
        let running = Running { id: id.clone(), generation, task_kind, stopping: false };
        let task_cancel = cancel.clone();
        let assignment_id = id.clone();
        let rotation = self.rotation.clone();
        let task = self.tasks.spawn(async move {
            let work = async {
                match task_kind {
                    TaskKind::Working => {
                        // Record the secrets that the work starts with, so that a change restarts it.
                        task_cancel.run_until_cancelled(Box::pin(rotation.record(&assignment_id))).await;
                        dispatcher.work(&assignment_id, generation, task_cancel).await
                    }
                    TaskKind::Cleaning => {
                        match task_cancel.run_until_cancelled(dispatcher.caches.until_evictable(&assignment_id)).await {
                            Some(true) => dispatcher.clean(&assignment_id, generation, task_cancel).await,
                            _ => Outcome::Stopped,
                        }
                    }
                }
            };
            let blocking_calls = PendingCalls::default();
            let outcome = blocking_calls.track(Box::pin(work)).await;
            // Wait for the task's blocking calls. A call that is left running could undo what the next task does, such
            // as pausing a job.
            if !blocking_calls.wait(PENDING_TIMEOUT).await {
                tracing::warn!(
                    id = assignment_id,
                    "stopped work is still blocked after {PENDING_TIMEOUT:?}; continuing without it"
                );
            }
            outcome
        });
        self.assignments.insert(task.id(), id.clone());
        self.running.insert(id, Task { running, cancel, repeat: false });
    }

    /// Waits for a task to exit and returns the assignments to reconcile. Pends forever if there are no tasks.
    pub async fn next_exit(&mut self) -> Due {
        let Some(joined) = self.tasks.join_next_with_id().await else { return std::future::pending().await };
        let (task, outcome) = match joined {
            Ok((task, outcome)) => (task, outcome),
            Err(error) => {
                // The same work would panic again, so it is not retried at this generation.
                tracing::error!(%error, "a work task panicked");
                (error.id(), Outcome::Settled)
            }
        };
        let exited_task = self.assignments.remove(&task).and_then(|id| self.running.remove(&id));
        let Some(Task { running, repeat, .. }) = exited_task else { return Due::All };
        let due = if running.task_kind == TaskKind::Cleaning {
            // The cleanup may have freed space for caches that did not fit. So rerun every finished cache task that is
            // not ready, and repeat the running ones after they end.
            let is_cache = |id: &str| id.starts_with("cache/");
            let is_ready = |id: &str, generation: u64| {
                let last_report = self.dispatcher.core.ledger.last_report(id);
                last_report.is_some_and(|stored| {
                    stored.generation == generation
                        && matches!(stored.report, Report::Cache(cache) if cache.phase == CachePhase::Ready)
                })
            };
            self.ended.retain(|id, (generation, _)| !is_cache(id) || is_ready(id, *generation));
            for task in self.running.values_mut() {
                task.repeat = task.running.task_kind == TaskKind::Working && is_cache(&task.running.id);
            }
            Due::All
        } else {
            Due::Only(BTreeSet::from([running.id.clone()]))
        };
        // Remember finished work, so that the next plan does not start it again.
        if outcome == Outcome::Settled && !repeat {
            self.ended.insert(running.id, (running.generation, running.task_kind));
        }
        due
    }

    /// Stops every task in a state from which it can resume.
    pub async fn stop(&mut self) {
        self.running.values().for_each(|task| task.cancel.cancel());
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_TIMEOUT, all).await.is_err() {
            tracing::warn!(tasks = self.tasks.len(), "some work did not stop in time and was dropped");
            self.tasks.shutdown().await;
        }
        self.running.clear();
    }
}
