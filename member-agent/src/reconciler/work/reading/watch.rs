//! Watch work: reports changes in folders, notifications from queues, or the fingerprint of listings. It runs until it
//! is cancelled.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::sources::loans::Access;
use fluvial_model::datasets::notification::QUEUE_WAIT_SECONDS;
use fluvial_model::protocol::desired::{WatchTask, WatchWork};
use fluvial_model::protocol::report::Report;
use fluvial_model::protocol::watch::{Pace, WatchReport};
use fluvial_stores::access::sqs::Queue;
use fluvial_transfer::hashing::fingerprint::fingerprint;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::machine::watch::folders::{self, Interruption, Place, Watch};
use crate::machine::watch::inbox::Inbox;
use crate::machine::watch::queues::Subscriber;
use crate::reconciler::report::{WorkError, blocking};
use crate::reconciler::work::context::Core;
use crate::reconciler::work::store_turns::StoreTurns;
use crate::reconciler::work::tasks::WatchTasks;
use crate::state::ledger::Secrets;
use crate::state::locate;

/// How often a watch checks that the sources' paths still lead to the folders that it watches.
const PLACE_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a failed watch is tried again. It is long because each attempt walks the whole tree, and may
/// briefly use up the machine's inotify watches.
const WATCH_RETRY: Duration = Duration::from_mins(10);
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_QUEUE_DELAY: Duration = Duration::from_secs(QUEUE_WAIT_SECONDS);

/// Builds a problem that is retried.
fn problem(reason: Reason, message: String) -> Problem {
    Problem { reason, message, retrying: true }
}

/// Builds the report of a watch that has a problem.
pub(crate) fn failed(problem: Problem) -> WatchReport {
    WatchReport { problem: Some(problem), ..WatchReport::default() }
}

/// Builds the first report of a new watch, with a random session id that distinguishes it from earlier watches.
fn new_session() -> WatchReport {
    WatchReport { session: format!("{:x}", rand::random::<u64>()), ..WatchReport::default() }
}

impl WatchTasks {
    /// Reports changes until the task is cancelled or fails.
    pub(crate) async fn watch(
        &self,
        id: &str,
        generation: u64,
        work: &WatchWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let watcher = Watcher { core: &self.core, poll_permits: &self.poll_permits, id, generation, work, secrets };
        Box::pin(watcher.run()).await
    }
}

/// One attempt at watching the sources of a dataset for changes.
struct Watcher<'a> {
    core: &'a Core,
    poll_permits: &'a StoreTurns,
    id: &'a str,
    generation: u64,
    work: &'a WatchWork,
    secrets: &'a Secrets,
}

impl Watcher<'_> {
    /// Runs the kind of watch that the work asks for. It returns only with an error.
    async fn run(self) -> Result<Report, WorkError> {
        let Err(error) = match self.work.task {
            WatchTask::Folders => self.watch_folders().await,
            WatchTask::Queues => self.read_queues().await,
            WatchTask::Poll { pace, quiet_seconds } => self.poll(pace, quiet_seconds).await,
        };
        Err(error)
    }

    /// Reports to the hub. Repeating a report is cheap, because the ledger drops one that equals the last.
    async fn publish(&self, report: WatchReport) -> Result<(), WorkError> {
        Ok(self.core.publish(self.id, self.generation, Report::Watch(report)).await?)
    }

    /// Reports the events of the source folders, and starts a new watch after each interruption. Returns only with an
    /// error.
    async fn watch_folders(&self) -> Result<Infallible, WorkError> {
        if !self.core.env.caches {
            let why = "the folders are on the cluster's nodes, where they are not watched".to_owned();
            self.publish(failed(problem(Reason::NotWatched, why))).await?;
            return std::future::pending().await;
        }
        let inbox = Arc::default();
        let mut remark = None;
        loop {
            let places = self.places().await?;
            let interruption = tokio::select! {
                ended = self.report_events(places.clone(), &inbox, remark.take()) => ended?,
                moved = self.until_moved(&places) => moved.map(|()| Interruption::Replaced)?,
            };
            match interruption {
                Interruption::Replaced => {}
                Interruption::Overflow => {
                    tracing::warn!(id = self.id, "the kernel's queue of events has overflowed");
                    remark = Some(format!(
                        "an overflow of their events at {:.0} took a full pass (the limit is fs.inotify.max_queued_events)",
                        jiff::Timestamp::now()
                    ));
                }
                Interruption::Failed(why) => {
                    tracing::info!(id = self.id, "{why}");
                    self.publish(failed(problem(Reason::NotWatched, why))).await?;
                    // Retry after a long delay, or as soon as the sources lead to other folders.
                    timeout(WATCH_RETRY, self.until_moved(&places)).await.unwrap_or(Ok(()))?;
                }
            }
            sleep(MIN_DELAY).await;
        }
    }

    /// Resolves the sources to the directories that they lead to now. Fails if one is outside the allowed directory.
    async fn places(&self) -> Result<Vec<Place>, WorkError> {
        let sources = self.work.sources.clone();
        let places = blocking(move || folders::places(&sources)).await?;
        // Check the allowed directory again, because a symbolic link may have changed since the work began.
        let allowed = self.core.env.folder.as_deref();
        if allowed.is_some_and(|allowed| places.iter().any(|place| !locate::is_below(&place.root, allowed))) {
            let why = "a folder has left the only host directory that this cluster allows".to_owned();
            return Err(WorkError::Problem(problem(Reason::AccessDenied, why)));
        }
        Ok(places)
    }

    /// Waits until the sources no longer lead to `places`, as after a new mount or a changed link.
    async fn until_moved(&self, places: &[Place]) -> Result<(), WorkError> {
        loop {
            sleep(PLACE_INTERVAL).await;
            if self.places().await? != places {
                return Ok(());
            }
        }
    }

    /// Starts watching the folders, and reports their events until the watch is interrupted. `remark` is a note for the
    /// user that each report carries.
    async fn report_events(
        &self,
        places: Vec<Place>,
        inbox: &Arc<Inbox>,
        remark: Option<String>,
    ) -> Result<Interruption, WorkError> {
        let sources = self.work.sources.clone();
        let watch_inbox = inbox.clone();
        let mut watch_result = blocking(move || Watch::start(&sources, &places, watch_inbox)).await?;
        let mut report = WatchReport { remark, ..new_session() };
        loop {
            let mut watch = match watch_result {
                Ok(watch) => watch,
                Err(why) => return Ok(Interruption::Failed(why)),
            };
            self.publish(report.clone()).await?;
            tokio::select! {
                biased;
                interruption = watch.interruptions.recv() => return Ok(interruption.unwrap_or(Interruption::Replaced)),
                batch = inbox.next() => report.push(batch),
            }
            watch_result = blocking(move || watch.caught_up()).await?;
        }
    }

    /// Reads the notification queue of each source, and reports the changed paths. If queues fail, the report has the
    /// problem of the first of them. Returns only with an error.
    async fn read_queues(&self) -> Result<Infallible, WorkError> {
        let (problems, mut latest_problems) = watch::channel(vec![None; self.work.sources.len()]);
        let inbox = Arc::<Inbox>::default();
        let mut readers = Vec::new();
        for (index, source) in self.work.sources.iter().enumerate() {
            let queue =
                Queue::open(&locate::location_for(Access::Read, source, self.secrets, &self.core.env.transfer)?)?;
            let subscriber = Subscriber::new(queue, source.clone(), inbox.clone());
            let problems = &problems;
            readers.push(read_queue(subscriber, move |problem| {
                problems.send_modify(|problem_by_source| problem_by_source[index] = problem);
            }));
        }
        let mut readers = futures::future::join_all(readers);
        let mut report = new_session();
        loop {
            tokio::select! {
                _ = &mut readers => return Err(WorkError::Cancelled),
                batch = inbox.next() => report.push(batch),
                _ = latest_problems.changed() => {}
            }
            report.problem = latest_problems.borrow().iter().flatten().next().cloned();
            self.publish(report.clone()).await?;
        }
    }

    /// Lists the sources repeatedly, and reports a hash of each round's listings. Returns only with an error.
    ///
    /// `pace` derives the pauses and time limits from how long the sources have been unchanged. `quiet_before` is that
    /// time, in seconds, at the start.
    async fn poll(&self, pace: Pace, quiet_before: u64) -> Result<Infallible, WorkError> {
        let began = Instant::now();
        let quiet_seconds = || quiet_before + began.elapsed().as_secs();
        loop {
            let limit = pace.time_limit(quiet_seconds());
            let report = match timeout(Duration::from_secs(limit), Box::pin(self.fingerprint())).await {
                Ok(Ok(fingerprint)) => WatchReport { fingerprint: Some(fingerprint), ..WatchReport::default() },
                Ok(Err(WorkError::Problem(problem))) => failed(problem),
                Ok(Err(cancelled)) => return Err(cancelled),
                Err(_) => failed(problem(Reason::Unreachable, format!("the listings took over {limit} s"))),
            };
            self.publish(report).await?;
            sleep(Duration::from_secs(pace.pause(quiet_seconds()))).await;
        }
    }

    /// Lists the sources and the mirrors as a pass would, and returns a hash of the listings.
    async fn fingerprint(&self) -> Result<String, WorkError> {
        let _permit = self.poll_permits.take(&self.work.dataset.namespace, &self.work.sources).await;
        let mut hashes = Vec::new();
        for source in self.core.open_sources(&self.work.dataset, &self.work.sources, self.secrets)? {
            hashes.push(fingerprint(&*source.backend, source.backend.source_detail()).await?);
        }
        for mirror in &self.work.mirrors {
            let mirror =
                locate::location_for(Access::Read, mirror, self.secrets, &self.core.env.transfer)?.open_in_place()?;
            hashes.push(fingerprint(&*mirror, mirror.verify_detail()).await?);
        }
        Ok(short_hash(&format!("{hashes:?}"), 32))
    }
}

/// Reads a queue forever. After each attempt, `on_attempt` receives the problem, or `None` on success.
async fn read_queue(subscriber: Arc<Subscriber>, on_attempt: impl Fn(Option<Problem>)) {
    let new_backoff = || Backoff::new(MIN_DELAY, MAX_QUEUE_DELAY);
    let mut backoff = new_backoff();
    // The first call does not wait for messages, so that users see immediately whether the queue can be read.
    let mut wait_seconds = 0;
    loop {
        let started_at = Instant::now();
        match Box::pin(subscriber.pull(wait_seconds)).await {
            Ok(has_messages) => {
                on_attempt(None);
                backoff = new_backoff();
                wait_seconds = QUEUE_WAIT_SECONDS;
                if !has_messages {
                    // Avoid a busy loop if the server answers immediately instead of waiting for messages.
                    tokio::time::sleep_until(started_at + MIN_DELAY).await;
                }
            }
            Err(error) => {
                on_attempt(Some(problem(Reason::QueueUnreadable, chain(&error))));
                wait_seconds = 0;
                sleep(backoff.next_delay()).await;
            }
        }
    }
}
