//! ⑤ Jobs: polled until they finish, on this host or in the Kubernetes cluster.

use std::time::Duration;

use fluvial_model::desired::ProcessWork;
use fluvial_model::report::{Problem, ProcessPhase, ProcessReport, Report};

use super::report::Trouble;
use super::work::Works;

/// Poll interval for host jobs.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Poll interval for Kubernetes jobs.
const ASK_EVERY: Duration = Duration::from_secs(1);

impl Works {
    /// Runs a job and reports its status until it finishes.
    pub(super) async fn process(&self, id: &str, generation: u64, work: &ProcessWork) -> Result<Report, Trouble> {
        let pause = if self.peers.kubernetes.is_some() { ASK_EVERY } else { LOOK_EVERY };
        let mut told = self.last_process(id);
        loop {
            let has_begun = told.as_ref().is_some_and(|last: &ProcessReport| last.phase == ProcessPhase::Running);
            let now = self.look_at_process(work, has_begun).await?;
            if !matches!(now.phase, ProcessPhase::Waiting | ProcessPhase::Running) {
                return Ok(Report::Process(now));
            }
            if told.as_ref() != Some(&now) {
                self.tell(id, generation, Report::Process(now.clone())).await?;
                told = Some(now);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// The job's latest report, which may predate an agent restart.
    fn last_process(&self, id: &str) -> Option<ProcessReport> {
        match self.ledger.last_report(id)?.report {
            Report::Process(last) => Some(last),
            _ => None,
        }
    }

    async fn look_at_process(&self, work: &ProcessWork, has_begun: bool) -> Result<ProcessReport, Trouble> {
        if let Some(kubernetes) = &self.peers.kubernetes {
            return kubernetes.look_at_process(work, has_begun).await.map_err(Trouble::Problem);
        }
        let (processes, work) = (self.peers.processes.clone(), work.clone());
        let looked =
            tokio::task::spawn_blocking(move || processes.look(&work)).await.map_err(|_| Trouble::Cancelled)?;
        looked.map_err(Trouble::Problem)
    }

    /// Pauses a job.
    pub(super) async fn pause_process(&self, work: &ProcessWork) -> Result<(), Trouble> {
        if let Some(kubernetes) = &self.peers.kubernetes {
            return kubernetes.pause_process(work).await.map_err(Trouble::Problem);
        }
        let (processes, work) = (self.peers.processes.clone(), work.clone());
        let paused =
            tokio::task::spawn_blocking(move || processes.pause(&work)).await.map_err(|_| Trouble::Cancelled)?;
        paused.map_err(|error| Trouble::new("Internal", &error, true))
    }

    /// Stops an unassigned job and deletes its log.
    pub(super) async fn remove_process(&self, work: &ProcessWork) -> Result<(), Trouble> {
        if let Some(kubernetes) = &self.peers.kubernetes {
            return kubernetes.remove_process(work).await.map_err(Trouble::Problem);
        }
        let (processes, work) = (self.peers.processes.clone(), work.clone());
        let removed =
            tokio::task::spawn_blocking(move || processes.remove(&work)).await.map_err(|_| Trouble::Cancelled)?;
        removed.map_err(|error| Trouble::new("Internal", &error, true))
    }
}

/// Builds a job's failure report.
pub(super) fn failed(problem: Problem) -> Report {
    let phase = if problem.retrying { ProcessPhase::Waiting } else { ProcessPhase::Failed };
    Report::Process(ProcessReport { phase, problem: Some(problem), ..ProcessReport::default() })
}
