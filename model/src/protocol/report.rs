//! ⑦ Agents' reports on their assignments. Stored under `/reports/CLUSTER/ID`, so that any hub can take over.
//!
//! Invariants: a report describes one assignment at one generation; a later report fully replaces the earlier one.

mod agent;
mod backups;
mod caching;
mod contents;
mod copies;
mod process;
mod scan;
mod version;

use fluvial_base::cache::CacheReport;
use fluvial_base::reporting::problem::Problem;
use serde::{Deserialize, Serialize};

pub use self::agent::{AgentReport, PodPins};
pub use self::backups::{BackupReport, FoundSnapshots, RepositoryReport, RestoreReport, WrittenSnapshot};
pub(crate) use self::caching::total_progress;
pub use self::caching::{LoadPhase, LoadReport, MountReport, count_shares, merge, merge_loads};
pub use self::contents::ContentsReport;
pub use self::copies::{
    ClaimReport, Inventory, KeepReport, MigratePhase, MigrateReport, PassResult, RemoveReport, ServeReport,
};
pub use self::process::{MAX_RESULT_BYTES, ProcessPhase, ProcessReport};
pub use self::scan::ScanReport;
pub use self::version::{Totals, Version};
use crate::engines::EngineReport;

/// The key prefix of all reports.
pub const REPORTS: &str = "/reports/";

/// The key prefix of one cluster's reports.
pub fn reports_prefix(cluster: &str) -> String {
    format!("{REPORTS}{cluster}/")
}

/// The key of one report.
pub fn report_key(cluster: &str, id: &str) -> String {
    format!("{REPORTS}{cluster}/{id}")
}

/// Cluster and assignment id of a report's key.
pub fn split_report_key(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix(REPORTS)?.split_once('/')
}

/// The state of a piece of work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "report", rename_all = "lowercase")]
pub enum Report {
    Scan(ScanReport),
    Contents(ContentsReport),
    Cache(CacheReport),
    Engine(EngineReport),
    Migrate(MigrateReport),
    Remove(RemoveReport),
    Keep(KeepReport),
    Claim(ClaimReport),
    Watch(crate::protocol::watch::WatchReport),
    Mount(MountReport),
    Serve(ServeReport),
    Backup(BackupReport),
    Restore(RestoreReport),
    Repository(RepositoryReport),
    Load(LoadReport),
    Process(ProcessReport),
    Leave(LeaveReport),
}

/// The result of removing the agent's objects from its cluster's API server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveReport {
    pub left: bool,
    pub problem: Option<Problem>,
}

/// A stored report with the assignment generation that it describes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredReport {
    pub generation: u64,
    /// Increases with each report of a generation.
    #[serde(default)]
    pub sequence: u64,
    pub report: Report,
}

#[cfg(test)]
mod tests;
