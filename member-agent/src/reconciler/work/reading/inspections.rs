//! Runs inspections: probes, listings, comparisons and dry runs that the hub requests without an assignment.
//!
//! One may take far longer than the hub waits for a reply, so it runs in the background while the hub polls for its
//! result.
//!
//! Invariants: nothing enters the ledger, so the reconciler need not run; no pass but an estimate is accepted; an
//! inspection ends when the hub stops it or stops polling.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::locations::probed::Checks;
use fluvial_model::protocol::desired::{Pass, Work};
use fluvial_model::protocol::inspection::Inspection;
use fluvial_model::protocol::report::Report;
use fluvial_proto::v1::Inspect;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::listings;
use super::unregistered::Locations;
use crate::reconciler::report::{WorkError, into_problem, problem};
use crate::reconciler::work::tasks::{Dispatcher, Requests};
use crate::state::ledger::Secrets;

const MAX_INSPECTIONS: usize = 64;
/// How long a poll waits for the result. It is short because a waiting poll occupies one of the few slots for the hub's
/// requests.
const POLL_TIME: Duration = Duration::from_millis(250);
/// How long an inspection goes on without a poll.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// For how long after its start an inspection is retried after a transient failure. A relay needs a moment to come up.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Running {
    /// Empty until the inspection has ended.
    result: watch::Sender<Bytes>,
    polled: Notify,
    stop: CancellationToken,
}

pub(crate) struct Inspections {
    dispatcher: Arc<Dispatcher>,
    requests: Arc<Requests>,
    locations: Locations,
    /// The inspections in progress, by the ids that the hubs gave them.
    running: Mutex<HashMap<String, Arc<Running>>>,
}

impl Inspections {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>, requests: Arc<Requests>) -> Self {
        Self { dispatcher, locations: Locations::new(requests.clone()), requests, running: Mutex::default() }
    }

    /// Begins, polls or stops an inspection. Returns its result as JSON, or empty bytes if it is still running or has
    /// been stopped.
    pub(crate) async fn answer(self: &Arc<Self>, request: Inspect) -> Result<Bytes, Problem> {
        let existing = self.running.locked().get(&request.id).cloned();
        let running = match existing {
            Some(running) if request.stop => {
                running.stop.cancel();
                return Ok(Bytes::new());
            }
            Some(running) => running,
            None if request.inspection.is_empty() => {
                return Err(problem(Reason::Expired, "it was interrupted: run the command again"));
            }
            None => self.begin(request)?,
        };
        running.polled.notify_one();
        let mut result = running.result.subscribe();
        let ended = timeout(POLL_TIME, result.wait_for(|result| !result.is_empty())).await;
        Ok(ended.ok().and_then(Result::ok).map(|result| result.clone()).unwrap_or_default())
    }

    /// Starts an inspection in the background. It keeps its result until the hub stops it or no longer polls.
    fn begin(self: &Arc<Self>, Inspect { id, inspection, secrets, .. }: Inspect) -> Result<Arc<Running>, Problem> {
        let inspection: Inspection = serde_json::from_slice(&inspection)
            .map_err(|error| problem(Reason::Unsupported, format!("this agent does not know the request: {error}")))?;
        let mut running_by_id = self.running.locked();
        if running_by_id.len() >= MAX_INSPECTIONS {
            return Err(problem(Reason::Busy, "it is examining too many locations at once; try again"));
        }
        let running = running_by_id.entry(id.clone()).or_default().clone();
        let task_state = running.clone();
        let inspections = self.clone();
        fluvial_runtime::spawn(async move {
            let secrets = Secrets(secrets.into_iter().collect());
            let work = async {
                let result =
                    Box::pin(inspections.run(inspection, secrets, &task_state.stop)).await.map_err(into_problem);
                task_state.result.send_replace(json!(result).to_string().into());
                // Keep the result, because the reply that carries it may get lost.
                std::future::pending::<()>().await;
            };
            let abandoned = async { while timeout(IDLE_TIMEOUT, task_state.polled.notified()).await.is_ok() {} };
            tokio::select! {
                () = work => {}
                () = abandoned => task_state.stop.cancel(),
                () = task_state.stop.cancelled() => {}
            }
            inspections.running.locked().remove(&id);
        });
        Ok(running)
    }

    /// Performs an inspection, and returns its result as JSON.
    async fn run(
        &self,
        inspection: Inspection,
        secrets: Secrets,
        stop: &CancellationToken,
    ) -> Result<Value, WorkError> {
        let locations = &self.locations;
        Ok(match inspection {
            Inspection::ProbeSource(source) => json!(Box::pin(locations.probe(*source, None, secrets)).await),
            Inspection::ProbeTarget { target, writes, deletes, creates } => {
                json!(Box::pin(locations.probe(*target, Some(Checks { writes, deletes, creates }), secrets)).await)
            }
            Inspection::Settings { end, is_target } => {
                json!(Box::pin(locations.settings(*end, is_target, secrets)).await)
            }
            Inspection::List { source, request } => {
                json!(Box::pin(listings::page(locations, *source, request, secrets)).await?)
            }
            Inspection::Compare { source, target } => {
                json!(Box::pin(locations.compare(*source, *target, secrets)).await?)
            }
            Inspection::Repository { repository, lists } => {
                let mut secrets = secrets;
                Box::pin(self.requests.admit_target(DatasetKey::default(), &repository, &mut secrets)).await?;
                json!(Box::pin(self.dispatcher.backups.examine(&repository, lists, &secrets, stop)).await?)
            }
            Inspection::Work(work) => json!(Box::pin(self.work(&work, secrets, stop)).await?),
        })
    }

    /// Runs work for an inspection, after the same checks as for an assignment. Transient failures are retried for a
    /// short time.
    async fn work(&self, work: &Work, mut secrets: Secrets, stop: &CancellationToken) -> Result<Report, WorkError> {
        self.requests.admit_request(work, &mut secrets).await?;
        self.dispatcher.core.check_folders(work).await?;
        let started = Instant::now();
        let mut backoff = Backoff::new(POLL_TIME, PATIENCE / 6);
        loop {
            match self.attempt(work, &secrets, stop).await {
                Err(WorkError::Problem(problem)) if problem.retrying && started.elapsed() < PATIENCE => {
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                ended => return ended,
            }
        }
    }

    /// Makes one attempt at work that stores nothing: a scan, a relay, or the dry run of a pass. Refuses other work.
    async fn attempt(&self, work: &Work, secrets: &Secrets, stop: &CancellationToken) -> Result<Report, WorkError> {
        // No assignment has this id, so the ledger ignores the reports of progress.
        const ID: &str = "inspection";
        let Dispatcher { scans, copies, .. } = &*self.dispatcher;
        match work {
            Work::Scan(scan) => Box::pin(scans.scan(None, scan, secrets, stop)).await,
            Work::Serve(serve) => Box::pin(copies.serve(ID, 0, serve, secrets)).await,
            Work::Migrate(pass) if matches!(pass.pass, Pass::Estimate { .. }) && !pass.target.uri.is_claim() => {
                Box::pin(copies.probe_ends(ID, pass, secrets)).await?;
                let estimate = Box::pin(copies.migrate_with_restores(ID, 0, pass, secrets, stop));
                let mut report = Box::pin(copies.with_tables(estimate, pass, secrets, stop)).await?;
                Box::pin(copies.note_empty_sources(&mut report, pass, secrets)).await;
                Box::pin(copies.note_left_behind(&mut report, pass, secrets)).await;
                Ok(report)
            }
            _ => Err(WorkError::permanent(Reason::Invalid, "this work has no dry run that stores nothing")),
        }
    }
}
