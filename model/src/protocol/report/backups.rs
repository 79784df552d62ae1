//! ⑦ The reports on backups, restores and the maintenance of repositories.

use fluvial_base::copies::file_report::Summary;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::backuprepository::SnapshotInfo;
use fluvial_kinds::kinds::parts::operation::Progress;
use serde::{Deserialize, Serialize};

use super::copies::MigrateReport;

/// The progress of a backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BackupReport {
    pub progress: Progress,
    /// When finished: the snapshot, the bytes read, and the number of snapshots removed by retention.
    pub written: Option<WrittenSnapshot>,
    /// Set instead of `written` for a snapshot that lacks files. The report then also has a `problem`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<Box<WrittenSnapshot>>,
    pub problem: Option<Problem>,
}

impl BackupReport {
    /// The report of a backup that has written its snapshot. If some files failed, the snapshot is reported as
    /// incomplete, with a problem.
    pub fn finished(progress: Progress, written: WrittenSnapshot) -> Self {
        let Some(files) = written.files.as_ref().filter(|files| files.failed > 0) else {
            return Self { progress, written: Some(written), ..Self::default() };
        };
        let message = format!("snapshot {:.8}; {}", written.snapshot.id, files.line());
        let problem = Problem { reason: Reason::Incomplete, message, retrying: false };
        Self { progress, written: None, incomplete: Some(Box::new(written)), problem: Some(problem) }
    }
}

/// A snapshot committed to its repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenSnapshot {
    pub snapshot: SnapshotInfo,
    pub bytes_read: u64,
    pub forgotten: u64,
    /// What the check found, if there was one.
    pub check_problems: Option<Vec<String>>,
    /// Why retention or the check could not run. The snapshot exists regardless.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remark: String,
    /// The root of the snapshot's manifest without digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_as: Option<String>,
    /// The files that the snapshot lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Summary>,
}

/// The progress of a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The progress of the copy, as for a migration.
    pub copy: MigrateReport,
    /// When finished: the restored snapshot.
    pub snapshot: Option<SnapshotInfo>,
    /// When finished: the catalog objects saved in the snapshot, as JSON.
    pub catalog: Option<String>,
    /// When finished: the permission bits of the top directory, unless they are 0755.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
}

/// The result of a repository maintenance task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryReport {
    /// The task's request ID.
    pub request: String,
    /// The repository's snapshots, once the task is done.
    pub found: Option<FoundSnapshots>,
    /// The problems found by a check.
    pub problems: Option<Vec<String>>,
    pub problem: Option<Problem>,
}

/// Snapshots of a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundSnapshots {
    /// The most recent snapshots, newest first.
    pub newest: Vec<SnapshotInfo>,
    pub count: u64,
}
