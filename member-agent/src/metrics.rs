//! What an agent or a node reports at `/metrics`; [`endpoint`] serves it.
//!
//! Invariant: a scrape needs no hub.

pub mod endpoint;

use std::collections::BTreeMap;
use std::sync::Arc;

use fluvial_base::reporting::problem::Problem;
use fluvial_certs::reload::Reloadable;
use fluvial_engine::engine::Engine as _;
use fluvial_engine::nodecache::NodeCache;
use fluvial_model::fleet::metrics::{Scrape, families};
use fluvial_model::protocol::report::{LoadPhase, ProcessPhase, Report};
use jiff::Timestamp;
use tokio::sync::watch;

use crate::files::reads::Files;
use crate::machine::engines::Engines;
use crate::state::identity;
use crate::state::ledger::Ledger;
use crate::uplink::UplinkState;

/// The parts of the agent from which the metrics are read.
pub(crate) struct Sources {
    pub started: Timestamp,
    pub data_dir: std::path::PathBuf,
    pub credentials: Arc<Reloadable>,
    pub trust_domain: String,
    pub state: watch::Receiver<UplinkState>,
    pub ledger: Ledger,
    pub engine: Arc<NodeCache>,
    pub engines: Engines,
    pub files: Arc<Files>,
}

impl Sources {
    /// Collects all metrics, and returns them in Prometheus' text format.
    async fn scrape(&self) -> String {
        let leaf = identity::verified(&self.credentials.current().bundle, &self.trust_domain);
        let status = tokio::fs::read_to_string("/proc/self/status").await.unwrap_or_default();
        let mut scrape = Scrape::of_process(self.started, leaf.ok().map(|leaf| leaf.not_after), &status);
        scrape.disk(fluvial_diagnostics::machine::disk(&self.data_dir).await.as_ref());
        self.connection(&mut scrape);
        self.assignments(&mut scrape);
        self.cache(&mut scrape).await;
        self.reads(&mut scrape);
        self.datasets(&mut scrape);
        for (engine, count) in self.engines.restarts() {
            scrape.sample(&families::ENGINE_RESTARTS, &[&engine], count);
        }
        scrape.into_text()
    }

    /// Adds the cache's hits and misses, and the bytes fetched and served, by where they came from.
    fn reads(&self, scrape: &mut Scrape) {
        scrape.sample(&families::CACHE_OPENS, &["hit"], self.engine.hits());
        scrape.sample(&families::CACHE_OPENS, &["miss"], self.engine.misses());
        let fetched = self.engine.fetched_bytes();
        scrape.sample(&families::CACHE_FETCHED, &["source"], fetched.source);
        scrape.sample(&families::CACHE_FETCHED, &["peer"], fetched.peer);
        let counts = self.engine.total_counts();
        scrape.sample(&families::CACHE_UNUSED, &[], counts.unused_bytes);
        scrape.sample(&families::CACHE_WAITED, &[], counts.waited().as_secs_f64());
        for (from, bytes) in self.files.served_bytes() {
            scrape.sample(&families::SERVED, &[from], bytes);
        }
    }

    /// Adds the state of the connection to the hub: 1 for the current state, and 0 for each of the others.
    fn connection(&self, scrape: &mut Scrape) {
        let current = match *self.state.borrow() {
            UplinkState::Connecting | UplinkState::Stopped => "connecting",
            UplinkState::Connected { .. } => "connected",
            UplinkState::NeedsUpgrade { .. } => "needs_upgrade",
            UplinkState::Conflict { .. } => "conflict",
            UplinkState::Revoked { .. } => "refused",
        };
        for state in ["connecting", "connected", "needs_upgrade", "conflict", "refused"] {
            scrape.sample(&families::CONNECTION, &[state], u8::from(state == current));
        }
    }

    /// Adds the number of assignments of each kind, and how many of them report a fault.
    fn assignments(&self, scrape: &mut Scrape) {
        let entries = self.ledger.with_prefix("");
        let mut total_by_kind = BTreeMap::<&str, u64>::new();
        let mut failing_by_kind = BTreeMap::<&str, u64>::new();
        for entry in entries.iter().filter(|entry| !entry.assignment.unassigned) {
            // Every id begins with the kind of its work.
            let kind = entry.assignment.id.split('/').next().unwrap_or_default();
            let is_failing = entry.last_report.as_ref().is_some_and(|stored| has_problem(&stored.report));
            *total_by_kind.entry(kind).or_default() += 1;
            *failing_by_kind.entry(kind).or_default() += u64::from(is_failing);
        }
        for (family, counts) in [(families::ASSIGNMENTS, total_by_kind), (families::FAILING, failing_by_kind)] {
            counts.into_iter().for_each(|(kind, count)| scrape.sample(&family, &[kind], count));
        }
    }

    /// Adds the counts of the datasets that were read last.
    fn datasets(&self, scrape: &mut Scrape) {
        const MAX_DATASETS: usize = 200;
        let datasets = self.engine.counts_by_dataset(MAX_DATASETS);
        // The samples of a family must follow each other.
        for (uid, counts) in &datasets {
            scrape.sample(&families::DATASET_OPENS, &[uid.as_str(), "hit"], counts.hits);
            scrape.sample(&families::DATASET_OPENS, &[uid.as_str(), "miss"], counts.misses);
        }
        for (uid, counts) in &datasets {
            scrape.sample(&families::DATASET_SOURCE_BYTES, &[uid.as_str()], counts.source_bytes);
        }
        for (uid, counts) in &datasets {
            scrape.sample(&families::DATASET_UNUSED, &[uid.as_str()], counts.unused_bytes);
        }
        for (uid, counts) in &datasets {
            scrape.sample(&families::DATASET_WAITED, &[uid.as_str()], counts.waited().as_secs_f64());
        }
    }

    /// Adds the used bytes and the capacity of the cache, by medium.
    async fn cache(&self, scrape: &mut Scrape) {
        // An error is ignored here, because the agent's periodic report about itself logs it.
        let nodes = self.engine.usage().await.unwrap_or_default();
        let mut used_by_medium = BTreeMap::<&str, u128>::new();
        let mut capacity_by_medium = BTreeMap::<&str, u128>::new();
        for tier in nodes.iter().flat_map(|node| &node.media) {
            *used_by_medium.entry(&tier.medium).or_default() += u128::from(tier.cached_bytes);
            *capacity_by_medium.entry(&tier.medium).or_default() += u128::from(tier.capacity_bytes);
        }
        for (family, sizes) in [(families::CACHE_USED, used_by_medium), (families::CACHE_CAPACITY, capacity_by_medium)]
        {
            sizes.into_iter().for_each(|(medium, bytes)| scrape.sample(&family, &[medium], bytes));
        }
    }
}

/// Whether a report shows a fault in work that is not finished yet.
fn has_problem(report: &Report) -> bool {
    let problem = match report {
        // Finished jobs and loads do not count. They stay assigned: a job to keep its output, and a load until its
        // other clusters are done.
        Report::Process(report) if !matches!(report.phase, ProcessPhase::Waiting | ProcessPhase::Running) => &None,
        Report::Load(report) if report.phase != LoadPhase::Loading => &None,
        Report::Scan(report) => &report.problem,
        Report::Contents(report) => &report.problem,
        Report::Cache(report) => &report.problem,
        Report::Engine(report) => {
            return report.problem.is_some() || report.nodes.iter().any(|node| node.problem.is_some());
        }
        Report::Migrate(report) => &report.problem,
        Report::Remove(report) => &report.problem,
        Report::Mount(report) => &report.problem,
        Report::Serve(report) => &report.problem,
        Report::Backup(report) => &report.problem,
        Report::Restore(report) => &report.copy.problem,
        Report::Repository(report) => &report.problem,
        Report::Load(report) => &report.problem,
        Report::Process(report) => &report.problem,
        Report::Keep(report) => &report.problem,
        Report::Claim(report) => &report.problem,
        Report::Watch(report) => &report.problem,
        Report::Leave(report) => &report.problem,
    };
    problem.as_ref().is_some_and(Problem::is_fault)
}

#[cfg(test)]
mod tests {
    use fluvial_model::protocol::report::ProcessReport;

    use super::*;

    #[test]
    fn a_job_that_has_ended_is_not_failing_work() {
        let problem = Some(Problem { reason: "Exited".into(), message: "exit code 3".into(), retrying: false });
        let job =
            |phase| Report::Process(ProcessReport { phase, problem: problem.clone(), ..ProcessReport::default() });
        assert_eq!([ProcessPhase::Waiting, ProcessPhase::Failed].map(|phase| has_problem(&job(phase))), [true, false]);
    }
}
