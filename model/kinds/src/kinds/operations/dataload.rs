//! ① DataLoad: prefetches all or part of a dataset into the caches of the clusters that hold it.

use std::collections::BTreeMap;

use fluvial_base::helpers::defaults::is_default;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::reason::Reason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::data::dataset::reference::validate_reference;
use crate::kinds::engines::cachetiers::LoadTier;
use crate::kinds::engines::runtime::PodMetadata;
use crate::kinds::operations::datamigrate::DatasetRef;
use crate::kinds::parts::common_spec::{self, CommonSpec};
use crate::kinds::parts::embedded::{Affinity, ResourceRequirements, Toleration};
use crate::kinds::parts::operation::{self, OperationStatus, Progress, RunAfter};
use crate::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use crate::kinds::parts::trigger;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

/// Maximum targets per load.
pub const MAX_TARGETS: usize = 256;

object!(
    /// A load of one dataset.
    DataLoad,
    DataLoadSpec,
    DataLoadStatus
);

/// What to load, and where. It has Fluid's fields, plus `cluster`, `tier`, `dryRun`, `pause`, `cancel`, `priority` and
/// `trigger`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(transform = common_spec::default_to_once)]
pub struct DataLoadSpec {
    pub dataset: DatasetRef,
    /// The number, tag or root of a version that a Placement or mount holds. Defaults to the current version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// List the sources again before anything is loaded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub load_metadata: bool,
    /// What to load; everything if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub target: Vec<LoadTarget>,
    /// The cluster to load the data in. By default, every cluster that holds the dataset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    #[serde(skip_serializing_if = "is_default")]
    pub tier: LoadTier,
    #[serde(flatten)]
    pub common: CommonSpec,
    pub run_after: Option<RunAfter>,
    // Pod settings are stored unchanged.
    pub options: Option<BTreeMap<String, String>>,
    pub pod_metadata: Option<PodMetadata>,
    pub affinity: Option<Affinity>,
    pub tolerations: Option<Vec<Toleration>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scheduler_name: String,
    pub resources: Option<ResourceRequirements>,
}

/// A file or directory of the dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["path"]))]
pub struct LoadTarget {
    /// A path from the root of the dataset; `/` means the whole dataset.
    pub path: String,
    /// Stored but unused: a cluster's cache holds one copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
}

/// The status of a load in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterLoad {
    pub cluster: String,
    pub phase: OperationPhase,
    #[serde(skip_serializing_if = "Reason::is_unset")]
    pub reason: Reason,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    pub progress: Progress,
    /// Bytes that were brought into the page cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_cache_bytes: Option<u64>,
}

/// The observed state of the operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataLoadStatus {
    /// While Executing the reason is `Loading`; the progress is that of all clusters together.
    #[serde(flatten)]
    pub operation: OperationStatus,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<ClusterLoad>,
    /// The number of the version that `spec.version` named when the load first resolved it.
    pub version: Option<u64>,
    /// A value of the dataset's `sourceChanges`. The load begins once a scan has covered the changes up to that value.
    pub awaited_changes: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub infos: BTreeMap<String, String>,
}

impl DataLoad {
    /// Namespace and name of the dataset that is loaded.
    pub fn dataset(&self) -> (&str, &str) {
        let named = &self.spec.dataset;
        let namespace = if named.namespace.is_empty() { &self.metadata.namespace } else { &named.namespace };
        (namespace, &named.name)
    }

    /// The paths to load, without slashes at either end. The list is empty if the whole dataset is loaded, which any
    /// target of `/` implies.
    pub fn paths(&self) -> Vec<String> {
        let paths: Vec<String> =
            self.spec.target.iter().map(|target| target.path.trim_matches('/').to_owned()).collect();
        if paths.iter().any(String::is_empty) { Vec::new() } else { paths }
    }
}

operation::operation!(DataLoad, DataLoad::dataset);

impl Resource for DataLoad {
    const INFO: KindInfo = KindInfo {
        kind: "DataLoad",
        plural: "dataloads",
        singular: "dataload",
        short_names: &["load"],
        columns: &[
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/dataset/name", priority: 0 },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            AGE,
            PrinterColumn { name: "Duration", kind: "string", pointer: "/status/duration", priority: 0 },
            PrinterColumn { name: "Bytes", kind: "integer", pointer: "/status/progress/bytesDone", priority: 0 },
            PrinterColumn { name: "Total", kind: "integer", pointer: "/status/progress/bytesTotal", priority: 0 },
            PrinterColumn { name: "Problem", kind: "string", pointer: "/status/problem/reason", priority: 0 },
            PrinterColumn { name: "Reason", kind: "string", pointer: "/status/reason", priority: 0 },
        ],
        ..KindInfo::FLUID
    };

    common_methods!();
    common_spec::unknown_flattened!(DataLoadSpec);

    /// Checks the load's dataset, its target paths and its schedule, and that an update changes only what may change.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        if self.spec.dataset.name.is_empty() {
            errors.required(&spec_path.key("dataset").key("name"), "the dataset to load");
        }
        let namespace = &self.spec.dataset.namespace;
        if !namespace.is_empty() && *namespace != self.metadata.namespace {
            let namespace_field = spec_path.key("dataset").key("namespace");
            errors.invalid(&namespace_field, namespace, "must be the operation's own namespace");
        }
        validate_reference(&self.spec.version, &spec_path.key("version"), errors);

        // Check the files and directories to load.
        errors.check_length(&spec_path.key("target"), self.spec.target.len(), MAX_TARGETS);
        for (number, target) in self.spec.target.iter().enumerate() {
            let target_field = spec_path.key("target").index(number);
            let path = target.path.trim_matches('/');
            if let Err(error) = RelativePath::parse(path)
                && !path.is_empty()
            {
                errors.invalid(&target_field.key("path"), &target.path, error.to_string());
            }
            if target.path.is_empty() {
                errors.required(&target_field.key("path"), "a path in the dataset: use / for the whole dataset");
            }
            if target.replicas.is_some_and(|replicas| replicas < 1) {
                errors.push(&target_field.key("replicas"), "must be at least 1");
            }
        }

        // Check when the load runs.
        operation::check_run_after(OperationKind::DataLoad, &self.metadata, self.spec.run_after.as_ref(), errors);
        let timing_fields =
            (self.spec.common.policy.as_str(), self.spec.common.schedule.as_str(), self.spec.common.trigger.as_ref());
        trigger::check(&self.metadata, timing_fields, self.spec.run_after.is_some(), errors);
        if let Some(old) = old {
            operation::check_update! {
                DataLoadSpec, old, self, errors;
                fixed: dataset, version, target, cluster, tier, load_metadata, run_after;
                editable: options, pod_metadata,
                    affinity, tolerations, node_selector, scheduler_name, resources;
            }
        }
    }
}
