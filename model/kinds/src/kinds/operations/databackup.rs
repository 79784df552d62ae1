//! ① DataBackup: one snapshot of a dataset in a BackupRepository.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::data::backuprepository::SnapshotInfo;
use crate::kinds::data::dataset::reference::validate_reference;
use crate::kinds::engines::runtime::RunAs;
use crate::kinds::parts::common_spec::{self, CommonSpec};
use crate::kinds::parts::operation::{self, OperationStatus, RunAfter};
use crate::kinds::parts::operation_ref::OperationKind;
use crate::kinds::parts::trigger;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

object!(
    /// A backup of one dataset.
    DataBackup,
    DataBackupSpec,
    DataBackupStatus
);

/// What to back up, and to which repository. It has Fluid's fields, plus `repository`, `check`, `allowStale`, `dryRun`,
/// `pause`, `cancel`, `priority`, `policy`, `schedule` and `trigger`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataBackupSpec {
    /// A dataset of the same namespace.
    pub dataset: String,
    /// The number, tag or root of the version to back up. By default, the backup takes the sources' current contents,
    /// or the version that the dataset is rolled back to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The name of the BackupRepository to write to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// Check the repository's structure after the backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub check: bool,
    /// If the sources cannot be listed, back up a copy of their last known version instead of failing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_stale: bool,
    #[serde(flatten)]
    pub common: CommonSpec,
    // Fluid's fields, stored unchanged. Fluid's backup path cannot be used as a repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup_path: String,
    pub run_as: Option<RunAs>,
    pub run_after: Option<RunAfter>,
}

/// The observed state of the operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataBackupStatus {
    #[serde(flatten)]
    pub operation: OperationStatus,
    /// The number of the version that is backed up, if `spec.version` or a rollback selects one.
    pub version: Option<u64>,
    /// Why this agent was chosen, and why the others were not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// The snapshot that was written.
    pub snapshot: Option<SnapshotInfo>,
    /// Bytes read from the source; the rest was already in the previous snapshot.
    pub bytes_read: u64,
    /// The number of snapshots that the retention removed after the backup.
    pub forgotten: u64,
    /// Problems found by the check after the backup; absent if no check ran.
    pub check_problems: Option<Vec<String>>,
    /// Where the backup is, as Fluid's clients read it.
    pub infos: BackupInfos,
}

/// The location of a backup, in Fluid's format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupInfos {
    #[serde(rename = "BackupLocationPath", skip_serializing_if = "String::is_empty")]
    pub path: String,
    #[serde(rename = "BackupLocationNodeName", skip_serializing_if = "String::is_empty")]
    pub node: String,
}

operation::operation!(DataBackup, |of| (&of.metadata.namespace, &of.spec.dataset));

impl Resource for DataBackup {
    const INFO: KindInfo = KindInfo {
        kind: "DataBackup",
        plural: "databackups",
        singular: "databackup",
        short_names: &["backup"],
        columns: &[
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/dataset", priority: 0 },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "Path", kind: "string", pointer: "/status/infos/BackupLocationPath", priority: 0 },
            PrinterColumn {
                name: "NodeName",
                kind: "string",
                pointer: "/status/infos/BackupLocationNodeName",
                priority: 0,
            },
            PrinterColumn { name: "Duration", kind: "string", pointer: "/status/duration", priority: 0 },
            AGE,
            PrinterColumn { name: "Repository", kind: "string", pointer: "/spec/repository", priority: 0 },
            PrinterColumn { name: "Problem", kind: "string", pointer: "/status/problem/reason", priority: 0 },
        ],
        ..KindInfo::FLUID
    };

    common_methods!();
    common_spec::unknown_flattened!(DataBackupSpec);

    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec = Path::root("spec");
        if self.spec.dataset.is_empty() {
            errors.required(&spec.key("dataset"), "the name of a dataset in the same namespace");
        }
        validate_reference(&self.spec.version, &spec.key("version"), errors);
        if self.spec.repository.is_empty() && self.spec.backup_path.is_empty() {
            errors.required(&spec.key("repository"), "the name of a BackupRepository");
        }
        operation::check_run_after(OperationKind::DataBackup, &self.metadata, self.spec.run_after.as_ref(), errors);
        let when =
            (self.spec.common.policy.as_str(), self.spec.common.schedule.as_str(), self.spec.common.trigger.as_ref());
        trigger::check(&self.metadata, when, self.spec.run_after.is_some(), errors);
        if let Some(old) = old {
            operation::check_update! {
                DataBackupSpec, old, self, errors;
                fixed: dataset, repository, check, allow_stale, version, run_after;
                editable: backup_path, run_as;
            }
        }
    }
}
