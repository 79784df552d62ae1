//! ① DataRestore: a snapshot becomes a copy of a dataset, or a directory of a member's machine.

use fluvial_base::manifest::path::RelativePath;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::data::backuprepository::SnapshotInfo;
use crate::kinds::operations::datamigrate::MAX_STREAMS;
use crate::kinds::parts::common_spec::{self, CommonSpec};
use crate::kinds::parts::operation::{self, Operation, OperationStatus};
use crate::kinds::parts::trigger::{self, EventKind};
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

/// The finalizer that a restore keeps until its data at the target is removed or is recorded as a copy.
pub const RESTORE_FINALIZER: &str = "fluvial.io/restore";

object!(
    /// A restore of one snapshot.
    DataRestore,
    DataRestoreSpec,
    DataRestoreStatus
);

/// What is restored, from where, to where. At least one of `storage` and `directory` is given.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataRestoreSpec {
    /// The target dataset, in the same namespace. With only `storage`, a missing dataset is created from the snapshot's
    /// metadata.
    pub dataset: String,
    /// The name of the BackupRepository to restore from.
    pub repository: String,
    /// A snapshot id prefix, or `latest` (the default) for the newest snapshot of `fromDataset`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub snapshot: String,
    /// The dataset whose newest snapshot is restored, as `NAMESPACE/NAME`. Defaults to the target dataset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from_dataset: String,
    /// Files and directories to restore; everything if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The Storage in which the restore creates a new copy of the dataset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage: String,
    /// A directory to create on a member's machine or, for administrators, in `storage`. The catalog does not track it.
    pub directory: Option<MemberDirectory>,
    /// Parallel streams; 16 if not given.
    pub parallelism: Option<u32>,
    #[serde(flatten)]
    pub common: CommonSpec,
}

/// A directory of the machine that a member's agent runs on, or of a Storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberDirectory {
    /// Left out for a directory in a Storage.
    pub cluster: String,
    /// An absolute path, in which `/` is the Storage if there is one. The directory must be empty or not exist.
    pub path: String,
}

/// The observed state of the operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataRestoreStatus {
    #[serde(flatten)]
    pub operation: OperationStatus,
    /// Why this agent was chosen, and why the others were not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// The snapshot that was restored.
    pub snapshot: Option<SnapshotInfo>,
    /// The manifest root of what was restored.
    pub root: Option<String>,
    /// The location of the restored data.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uri: String,
}

impl DataRestoreSpec {
    /// The namespace and name of the dataset whose snapshots are restored: `fromDataset`, or else the target dataset in
    /// the restore's own `namespace`.
    pub fn origin<'a>(&'a self, namespace: &'a str) -> (&'a str, &'a str) {
        self.from_dataset.split_once('/').unwrap_or((namespace, &self.dataset))
    }
}

impl DataRestore {
    /// Requires exactly one target: a Storage, a directory in it, or a directory on a member's machine.
    fn check_target(&self, errors: &mut FieldErrors) {
        let spec_field = Path::root("spec");
        match (&self.spec.directory, self.spec.storage.is_empty()) {
            (None, true) => errors.required(&spec_field.key("storage"), "a Storage, or spec.directory"),
            (Some(directory), false) if !directory.cluster.is_empty() => {
                errors.push(&spec_field.key("directory"), "cannot have a cluster together with spec.storage");
            }
            (Some(directory), is_on_member) => {
                let directory_field = spec_field.key("directory");
                if is_on_member && directory.cluster.is_empty() {
                    errors.required(&directory_field.key("cluster"), "the member whose machine has the directory");
                }
                let path = directory.path.as_str();
                let is_below_root = path.starts_with('/') && !(is_on_member && path.trim_matches('/').is_empty());
                let has_dot_component = path.split('/').any(|part| part == "." || part == "..");
                if !is_below_root || has_dot_component || path.contains('\0') {
                    errors.invalid(
                        &directory_field.key("path"),
                        path,
                        "must be an absolute path other than / without '.' and '..'",
                    );
                }
            }
            (None, false) => {}
        }
    }

    /// Rejects changes to what is restored and where. Only the settings that control how and when it runs may change.
    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        // The fields that may change are blanked, so that the comparison ignores them.
        let fixed_part = |spec: &DataRestoreSpec| DataRestoreSpec {
            parallelism: None,
            dataset: spec.dataset.clone(),
            repository: spec.repository.clone(),
            snapshot: spec.snapshot.clone(),
            from_dataset: spec.from_dataset.clone(),
            paths: spec.paths.clone(),
            storage: spec.storage.clone(),
            directory: spec.directory.clone(),
            common: CommonSpec {
                cancel: false,
                pause: false,
                priority: None,
                ttl_seconds_after_finished: None,
                policy: String::new(),
                schedule: String::new(),
                trigger: None,
                dry_run: spec.common.dry_run,
            },
        };
        let changes_policy = old.repetition().is_none() != self.repetition().is_none();
        if fixed_part(&old.spec) != fixed_part(&self.spec) || changes_policy {
            errors.push(&spec_path, "cannot be changed: create another operation");
        }
        if old.spec.common.cancel && !self.spec.common.cancel {
            errors.push(&spec_path.key("cancel"), "cannot be undone: create another operation");
        }
    }

    /// Checks the schedule or trigger, and rejects the settings that a recurring restore cannot have.
    fn check_repetition(&self, errors: &mut FieldErrors) {
        let spec = Path::root("spec");
        let when =
            (self.spec.common.policy.as_str(), self.spec.common.schedule.as_str(), self.spec.common.trigger.as_ref());
        let has_run_after = false;
        trigger::check(&self.metadata, when, has_run_after, errors);
        let Some(repetition) = self.repetition() else { return };
        if self.spec.directory.is_some() {
            errors
                .push(&spec.key("directory"), "is created by the restore, so it can be used only once: name a Storage");
        }
        if repetition.trigger.events.iter().any(|rule| rule.event == EventKind::SourceChanged) {
            let why = "every restore triggers SourceChanged: use the backup's OperationEnded event";
            errors.push(&spec.key("trigger").key("events"), why);
        }
    }
}

operation::operation!(DataRestore, |of| (&of.metadata.namespace, &of.spec.dataset), no_run_after);

impl Resource for DataRestore {
    const INFO: KindInfo = KindInfo {
        kind: "DataRestore",
        plural: "datarestores",
        singular: "datarestore",
        short_names: &["restore"],
        name_rule: NameRule::Dns1035Label,
        columns: &[
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/dataset", priority: 0 },
            PrinterColumn { name: "Repository", kind: "string", pointer: "/spec/repository", priority: 0 },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "Bytes", kind: "integer", pointer: "/status/progress/bytesDone", priority: 0 },
            PrinterColumn { name: "Total", kind: "integer", pointer: "/status/progress/bytesTotal", priority: 0 },
            AGE,
            PrinterColumn { name: "Duration", kind: "string", pointer: "/status/duration", priority: 0 },
            PrinterColumn { name: "Problem", kind: "string", pointer: "/status/problem/reason", priority: 0 },
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();
    common_spec::unknown_flattened!(DataRestoreSpec);

    /// Checks what is restored, to where and when, and that an update changes only what may change.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        for (field, value, description) in [
            ("dataset", &self.spec.dataset, "the name of the dataset to fill"),
            ("repository", &self.spec.repository, "the name of a BackupRepository"),
        ] {
            if value.is_empty() {
                errors.required(&spec_path.key(field), description);
            }
        }
        errors.check_optional_name(&spec_path.key("dataset"), &self.spec.dataset, NameRule::Dns1035Label);
        if !self.spec.from_dataset.is_empty()
            && self.spec.from_dataset.split('/').filter(|part| !part.is_empty()).count() != 2
        {
            errors.invalid(&spec_path.key("fromDataset"), &self.spec.from_dataset, "must be NAMESPACE/NAME");
        }
        let snapshot = self.spec.snapshot.as_str();
        if !matches!(snapshot, "" | "latest") && !snapshot.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f')) {
            errors.invalid(&spec_path.key("snapshot"), snapshot, "must be latest or a prefix of a snapshot id");
        }
        for (i, path) in self.spec.paths.iter().enumerate() {
            if let Err(problem) = RelativePath::parse(path.trim_matches('/')) {
                errors.invalid(&spec_path.key("paths").index(i), path, problem);
            }
        }
        self.check_target(errors);
        if self.spec.parallelism.is_some_and(|streams| streams == 0 || streams > MAX_STREAMS) {
            errors.push(&spec_path.key("parallelism"), format!("must be between 1 and {MAX_STREAMS}"));
        }
        self.check_repetition(errors);
        if let Some(old) = old {
            self.check_update(old, errors);
        }
    }
}
