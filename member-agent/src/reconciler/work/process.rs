//! ⑤ Jobs: polled until they finish, on this host or in the Kubernetes cluster.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::ProcessWork;
use fluvial_model::protocol::report::{ProcessPhase, ProcessReport, Report};
use tokio::time::Instant;

use super::tasks::JobTasks;
use crate::reconciler::report::{WorkError, blocking};

/// Poll interval for host jobs.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Poll interval for Kubernetes jobs.
const API_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl JobTasks {
    /// Runs a job and reports its status until it finishes.
    pub(super) async fn process(&self, id: &str, generation: u64, work: &ProcessWork) -> Result<Report, WorkError> {
        let pause = if self.core.env.kubernetes.is_some() { API_POLL_INTERVAL } else { POLL_INTERVAL };
        let mut reported = self.last_process(id);
        let since = Instant::now();
        loop {
            let has_started = work.has_started
                || reported.as_ref().is_some_and(|last: &ProcessReport| last.phase == ProcessPhase::Running);
            let current = self.reconcile_process(work, has_started, since.elapsed()).await?;
            if !matches!(current.phase, ProcessPhase::Waiting | ProcessPhase::Running) {
                return Ok(Report::Process(ProcessReport { unreadable: self.unreadable_mounts(work), ..current }));
            }
            if reported.as_ref() != Some(&current) {
                self.core.publish(id, generation, Report::Process(current.clone())).await?;
                reported = Some(current);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// The job's mounts that could not read a file, by directory, each with the cause.
    fn unreadable_mounts(&self, work: &ProcessWork) -> BTreeMap<String, String> {
        let directories = std::iter::once(&work.directory).chain(work.others.iter().map(|other| &other.directory));
        let with_cause =
            |directory: &String| Some((directory.clone(), self.mounts.why_unreadable(Path::new(directory))?));
        directories.filter(|directory| !directory.is_empty()).filter_map(with_cause).collect()
    }

    /// The job's latest report, which may predate an agent restart.
    fn last_process(&self, id: &str) -> Option<ProcessReport> {
        match self.core.ledger.last_report(id)?.report {
            Report::Process(last) => Some(last),
            _ => None,
        }
    }

    /// Starts a job if necessary and returns its status: in the Kubernetes cluster if the agent manages one, and
    /// otherwise on this host.
    async fn reconcile_process(
        &self,
        work: &ProcessWork,
        has_started: bool,
        elapsed: Duration,
    ) -> Result<ProcessReport, WorkError> {
        if let Some(kubernetes) = &self.core.env.kubernetes {
            return kubernetes.reconcile_process(work, has_started).await.map_err(WorkError::Problem);
        }
        let processes = self.processes.clone();
        let work = work.clone();
        blocking(move || processes.reconcile(&work, elapsed)).await?.map_err(WorkError::Problem)
    }

    /// Pauses a job.
    pub(super) async fn pause_process(&self, work: &ProcessWork) -> Result<(), WorkError> {
        if let Some(kubernetes) = &self.core.env.kubernetes {
            return kubernetes.pause_process(work).await.map_err(WorkError::Problem);
        }
        let processes = self.processes.clone();
        let work = work.clone();
        blocking(move || processes.pause(&work)).await?.map_err(|error| WorkError::new(Reason::Internal, &error, true))
    }

    /// Stops an unassigned job and deletes its log.
    pub(super) async fn remove_process(&self, work: &ProcessWork) -> Result<(), WorkError> {
        if let Some(kubernetes) = &self.core.env.kubernetes {
            return kubernetes.remove_process(work).await.map_err(WorkError::Problem);
        }
        let processes = self.processes.clone();
        let work = work.clone();
        blocking(move || processes.remove(&work)).await?.map_err(|error| WorkError::new(Reason::Internal, &error, true))
    }
}

/// Builds a job's failure report.
pub(super) fn failed(problem: Problem) -> Report {
    let phase = if problem.retrying { ProcessPhase::Waiting } else { ProcessPhase::Failed };
    Report::Process(ProcessReport { phase, problem: Some(problem), ..ProcessReport::default() })
}
