//! Watch work: reports the changes of folders, the notifications in queues, or the fingerprint of listings. It never ends.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fluvial_model::backoff::Backoff;
use fluvial_model::causes::chain;
use fluvial_model::desired::{WatchTask, WatchWork};
use fluvial_model::lending::Access;
use fluvial_model::manifest::short_hash;
use fluvial_model::notification::QUEUE_WAIT_SECONDS;
use fluvial_model::report::{Problem, Report};
use fluvial_model::watch::{Pace, WatchReport};
use fluvial_transfer::fingerprint::fingerprint;
use fluvial_transfer::sqs::Queue;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::super::report::WorkError;
use super::context::WorkContext;
use crate::ledger::Secrets;
use crate::locate;
use crate::watch::folders::{self, Interruption, Place, Watch};
use crate::watch::inbox::Inbox;
use crate::watch::queues::Subscriber;

/// How often it is checked that the folders are still where they are watched.
const PLACE_INTERVAL: Duration = Duration::from_secs(5);
/// When a watch that has failed is tried again. Each attempt walks the tree, and may use up the machine's watches for a moment.
const WATCH_RETRY: Duration = Duration::from_mins(10);
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_QUEUE_DELAY: Duration = Duration::from_secs(QUEUE_WAIT_SECONDS);

fn problem(reason: &str, message: String) -> Problem {
    Problem { reason: reason.to_owned(), message, retrying: true }
}

pub(super) fn failed(problem: Problem) -> WatchReport {
    WatchReport { problem: Some(problem), ..WatchReport::default() }
}

fn new_session() -> WatchReport {
    WatchReport { session: format!("{:x}", rand::random::<u64>()), ..WatchReport::default() }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, WorkError> {
    fluvial_runtime::spawn_blocking(work).await.map_err(|_| WorkError::Cancelled)
}

/// One attempt at an assignment.
pub(super) struct Watcher<'a> {
    pub(super) context: &'a WorkContext,
    pub(super) id: &'a str,
    pub(super) generation: u64,
    pub(super) work: &'a WatchWork,
    pub(super) secrets: &'a Secrets,
}

impl Watcher<'_> {
    pub(super) async fn run(self) -> Result<Report, WorkError> {
        let Err(error) = match self.work.task {
            WatchTask::Folders => self.watch_folders().await,
            WatchTask::Queues => self.read_queues().await,
            WatchTask::Poll { pace, quiet_seconds } => self.poll(pace, quiet_seconds).await,
        };
        Err(error)
    }

    /// The ledger drops a report that equals the last.
    async fn publish(&self, report: WatchReport) -> Result<(), WorkError> {
        Ok(self.context.publish(self.id, self.generation, Report::Watch(report)).await?)
    }

    async fn watch_folders(&self) -> Result<Infallible, WorkError> {
        if !self.context.env.caches {
            let why = "the folders are on the cluster's nodes, where they are not watched".to_owned();
            self.publish(failed(problem("NotWatched", why))).await?;
            return std::future::pending().await;
        }
        let (inbox, mut remark) = (Arc::default(), None);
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
                    self.publish(failed(problem("NotWatched", why))).await?;
                    timeout(WATCH_RETRY, self.until_moved(&places)).await.unwrap_or(Ok(()))?;
                }
            }
            sleep(MIN_DELAY).await;
        }
    }

    async fn places(&self) -> Result<Vec<Place>, WorkError> {
        let sources = self.work.sources.clone();
        let places = blocking(move || folders::places(&sources)).await?;
        // A link may lead elsewhere than when the work began.
        let allowed = self.context.env.folder.as_deref();
        if allowed.is_some_and(|allowed| places.iter().any(|place| !locate::is_below(&place.root, allowed))) {
            let why = "a folder has left the only host directory that this cluster allows".to_owned();
            return Err(WorkError::Problem(problem("AccessDenied", why)));
        }
        Ok(places)
    }

    async fn until_moved(&self, places: &[Place]) -> Result<(), WorkError> {
        loop {
            sleep(PLACE_INTERVAL).await;
            if self.places().await? != places {
                return Ok(());
            }
        }
    }

    /// One session of a watch.
    async fn report_events(
        &self,
        places: Vec<Place>,
        inbox: &Arc<Inbox>,
        remark: Option<String>,
    ) -> Result<Interruption, WorkError> {
        let (sources, events) = (self.work.sources.clone(), inbox.clone());
        let mut next = blocking(move || Watch::start(&sources, &places, events)).await?;
        let mut report = WatchReport { remark, ..new_session() };
        loop {
            let mut watch = match next {
                Ok(watch) => watch,
                Err(why) => return Ok(Interruption::Failed(why)),
            };
            self.publish(report.clone()).await?;
            tokio::select! {
                biased;
                interruption = watch.interruptions.recv() => return Ok(interruption.unwrap_or(Interruption::Replaced)),
                batch = inbox.next() => report.push(batch),
            }
            next = blocking(move || watch.caught_up()).await?;
        }
    }

    async fn read_queues(&self) -> Result<Infallible, WorkError> {
        let (problems, mut latest) = watch::channel(vec![None; self.work.sources.len()]);
        let (inbox, mut readers) = (Arc::<Inbox>::default(), Vec::new());
        for (at, source) in self.work.sources.iter().enumerate() {
            let queue = Queue::open(&locate::location_for(Access::Read, source, self.secrets)?)?;
            let (subscriber, problems) = (Subscriber::new(queue, source.clone(), inbox.clone()), &problems);
            readers.push(read_queue(subscriber, move |problem| problems.send_modify(|all| all[at] = problem)));
        }
        let (mut readers, mut report) = (futures::future::join_all(readers), new_session());
        loop {
            tokio::select! {
                _ = &mut readers => return Err(WorkError::Cancelled),
                batch = inbox.next() => report.push(batch),
                _ = latest.changed() => {}
            }
            report.problem = latest.borrow().iter().flatten().next().cloned();
            self.publish(report.clone()).await?;
        }
    }

    async fn poll(&self, pace: Pace, quiet_before: u64) -> Result<Infallible, WorkError> {
        let began = Instant::now();
        let quiet = || quiet_before + began.elapsed().as_secs();
        loop {
            let limit = pace.time_limit(quiet());
            let report = match timeout(Duration::from_secs(limit), Box::pin(self.fingerprint())).await {
                Ok(Ok(fingerprint)) => WatchReport { fingerprint: Some(fingerprint), ..WatchReport::default() },
                Ok(Err(WorkError::Problem(problem))) => failed(problem),
                Ok(Err(cancelled)) => return Err(cancelled),
                Err(_) => failed(problem(Problem::UNREACHABLE, format!("the listings took over {limit} s"))),
            };
            self.publish(report).await?;
            sleep(Duration::from_secs(pace.pause(quiet()))).await;
        }
    }

    /// Lists all ends as a pass does.
    async fn fingerprint(&self) -> Result<String, WorkError> {
        let _permit = self.context.polls.acquire().await.map_err(|_| WorkError::Cancelled)?;
        let mut hashes = Vec::new();
        for source in self.context.open(&self.work.dataset, &locate::mounts(&self.work.sources, self.secrets)?)? {
            hashes.push(fingerprint(&*source.backend, source.backend.source_detail()).await?);
        }
        for mirror in &self.work.mirrors {
            let mirror = locate::location_for(Access::Read, mirror, self.secrets)?.open_in_place()?;
            hashes.push(fingerprint(&*mirror, mirror.verify_detail()).await?);
        }
        Ok(short_hash(&format!("{hashes:?}"), 32))
    }
}

/// Pulls for ever, and tells the result of each attempt.
async fn read_queue(subscriber: Arc<Subscriber>, tell: impl Fn(Option<Problem>)) {
    let patience = || Backoff::new(MIN_DELAY, MAX_QUEUE_DELAY);
    // A first call does not wait, so that users see at once whether it works.
    let (mut backoff, mut wait_seconds) = (patience(), 0);
    loop {
        let began = Instant::now();
        match Box::pin(subscriber.pull(wait_seconds)).await {
            Ok(has_any) => {
                tell(None);
                (backoff, wait_seconds) = (patience(), QUEUE_WAIT_SECONDS);
                if !has_any {
                    // In case the server does not wait.
                    tokio::time::sleep_until(began + MIN_DELAY).await;
                }
            }
            Err(error) => {
                tell(Some(problem("QueueUnreadable", chain(&error))));
                wait_seconds = 0;
                sleep(backoff.next_delay()).await;
            }
        }
    }
}
