//! ①⑥ DatasetMount: a dataset as a directory of a member's machine.

use fluvial_base::owner::Owner;
use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::data::dataset::reference::validate_reference;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

object!(
    /// A request to mount a dataset at a directory on a member's machine.
    DatasetMount,
    DatasetMountSpec,
    DatasetMountStatus
);

/// The dataset and where to mount it.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DatasetMountSpec {
    /// The dataset to mount, in the same namespace.
    pub dataset: String,
    /// The number, tag or root of a version to mount read-only. Without it the mount follows the dataset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The cluster to mount on. Its platform must be `host`.
    pub cluster: String,
    /// An absolute path on the member's machine. The directory must be empty or not exist.
    pub directory: String,
    /// The node to mount on. Defaults to the machine of the cluster's agent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Mount read-only regardless of access modes. Otherwise a `ReadWriteMany` or `ReadWriteOnce` dataset is mounted
    /// writable, and writes go to its sources.
    #[serde(rename = "readOnly", skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The user and group that own all files of a read-only mount, or of the buckets of a writable one. Defaults to the
    /// agent's. Files in writable folders keep their own owners.
    pub owner: Option<Owner>,
    /// The user and group who alone may enter a mount that has no `owner`. Defaults to the agent's.
    pub caller: Option<Owner>,
    /// Let every user of the machine enter the mount, as far as the modes of its files allow.
    #[serde(rename = "allowOther", skip_serializing_if = "std::ops::Not::not")]
    pub allow_other: bool,
}

/// The phase of a mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DatasetMountPhase {
    /// The mount waits for the dataset or the cluster.
    #[default]
    Pending,
    /// The mount was assigned to the member.
    Mounting,
    /// The dataset is mounted and can be read.
    Mounted,
    /// The dataset cannot be mounted; the message says why.
    Failed,
    /// The dataset was mounted at the last report, and its cluster cannot be reached now.
    Unreachable,
}

impl DatasetMountPhase {
    /// The phase's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Mounting => "Mounting",
            Self::Mounted => "Mounted",
            Self::Failed => "Failed",
            Self::Unreachable => "Unreachable",
        }
    }
}

/// The observed state of the mount.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatasetMountStatus {
    pub observed_generation: i64,
    pub phase: DatasetMountPhase,
    /// The root of the mounted version; absent if the mount is writable or forwards to an engine.
    pub root: Option<String>,
    /// The number of the version that `spec.version` named when the mount first resolved it.
    pub version: Option<u64>,
    /// Names a file of the mounted version that could not be read, and says why.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unreadable: String,
    /// `passthrough` if the kernel reads fully cached files directly, `daemon` if the mount process serves them, or
    /// `read-write` for a writable mount.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// Why the mount is read-only, if it is.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub read_only_reason: String,
    /// The id of the process that serves the mount on the member's machine.
    pub process: Option<u32>,
    /// Why the mount waits or has failed: `DatasetNotFound`, `NoSuchVersion`, `VersionGone`, or the reason that its
    /// agent reports.
    #[serde(skip_serializing_if = "Reason::is_unset")]
    pub reason: Reason,
    /// What the mount waits for, why it failed, or why it does not use passthrough.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// While the mount is `Unreachable`, the last contact with its cluster.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub reported_time: Option<Timestamp>,
}

/// Linux's `PATH_MAX`, without the terminating NUL.
const MAX_DIRECTORY_BYTES: usize = 4095;

/// Whether a dataset may be mounted at this path. It must be an absolute path other than `/`, without `.` and `..`.
fn is_valid_directory(directory: &str) -> bool {
    let is_below_root = directory.starts_with('/') && !directory.trim_matches('/').is_empty();
    let is_linux_path = directory.len() <= MAX_DIRECTORY_BYTES && !directory.contains('\0');
    let has_dot_component = directory.split('/').any(|part| part == "." || part == "..");
    is_below_root && is_linux_path && !has_dot_component
}

impl Resource for DatasetMount {
    const INFO: KindInfo = KindInfo {
        kind: "DatasetMount",
        plural: "datasetmounts",
        singular: "datasetmount",
        short_names: &["dm"],
        columns: &[
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/dataset", priority: 0 },
            PrinterColumn { name: "Cluster", kind: "string", pointer: "/spec/cluster", priority: 0 },
            PrinterColumn { name: "Node", kind: "string", pointer: "/spec/node", priority: 0 },
            PrinterColumn { name: "Directory", kind: "string", pointer: "/spec/directory", priority: 0 },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "Mode", kind: "string", pointer: "/status/mode", priority: 0 },
            AGE,
            PrinterColumn { name: "Message", kind: "string", pointer: "/status/message", priority: 0 },
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        if self.spec.dataset.is_empty() {
            errors.required(&spec_path.key("dataset"), "the name of a dataset in the same namespace");
        }
        validate_reference(&self.spec.version, &spec_path.key("version"), errors);
        if self.spec.cluster.is_empty() {
            errors.required(&spec_path.key("cluster"), "the name of a member cluster");
        }
        let directory = &self.spec.directory;
        let directory_field = spec_path.key("directory");
        if directory.is_empty() {
            errors.required(&directory_field, "an absolute path on the member's machine");
        } else if !is_valid_directory(directory) {
            errors.invalid(&directory_field, directory, "must be an absolute path other than / without '.' and '..'");
        }
        errors.check_optional_name(&spec_path.key("node"), &self.spec.node, NameRule::Dns1123Subdomain);
        if let Some(old) = old
            && old.spec != self.spec
        {
            errors.push(&spec_path, "cannot be changed: delete the mount and create another");
        }
    }
}
