//! ① DataMigrate: copies a dataset into a Storage, as an additional copy (`copy`) or a replacement (`move`). It can
//! also export to an external location, which the hub does not track, or import from one into a dataset's source.
//! Further modes keep a mirror up to date, verify copies, and make a mirror the dataset's source.

pub mod action;
mod external;
mod plan;
mod sync;
mod validation;

use std::collections::BTreeMap;

use fluvial_base::copies::account::Account;
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::file_report::Summary;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::helpers::defaults::is_default;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub use self::external::ExternalStorage;
pub use self::plan::{ArchivedObjects, IdleMonth, Leg, LegKind, MigratePlan, Requests, Room, TargetStatus};
pub use self::sync::{
    CheckResult, CheckedCopy, DryRunRefusal, Ends, Follow, FollowStatus, PassStatus, Polls, PrivateStores,
    RecentRemovals, RelocatedTable, Removed,
};
use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::engines::runtime::PodMetadata;
use crate::kinds::parts::common_spec::{self, CommonSpec};
use crate::kinds::parts::embedded::{Affinity, ResourceRequirements, Toleration};
use crate::kinds::parts::operation::{self, OperationStatus, RunAfter};
use crate::kinds::parts::operation_ref::OperationKind;
use crate::kinds::parts::trigger;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};
use crate::uri;

/// The finalizer that an operation keeps until its data at the target is removed or is recorded as a copy.
pub const MIGRATE_FINALIZER: &str = "fluvial.io/migrate";
/// Maximum parallel streams per migration.
pub const MAX_STREAMS: u32 = 64;
/// Maximum targets per migration.
pub const MAX_TARGETS: usize = 16;
/// The label on each part of a migration with several targets. Its value is the name of that migration.
pub const TARGET_OF: &str = "fluvial.io/target-of";
/// The annotation on each per-target migration of a continuous sync with several targets. It says how many files were
/// recently removed at that target.
pub const RECENTLY_REMOVED: &str = "fluvial.io/recently-removed";
/// The annotation that makes a sync or a cutover list every file that it writes or removes in its report.
pub const NAMES_CHANGES: &str = "fluvial.io/names-changes";

object!(
    /// A migration of one dataset.
    DataMigrate,
    DataMigrateSpec,
    DataMigrateStatus
);

/// What the operation does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MigrateMode {
    /// Add a copy.
    #[default]
    Copy,
    /// Add a copy, and remove all other copies except mirrors.
    Move,
    /// Make or update a mirror, which is a copy at a fixed path to which only differences are written.
    Sync,
    /// Read the copies in `to.storage`, or all copies, and compare them with their manifests.
    Verify,
    /// Sync until source and mirror are equal, then make the mirror the dataset's source.
    Cutover,
}

impl MigrateMode {
    /// Whether the mode writes a new copy into a directory of its own, instead of working on an existing copy.
    pub const fn makes_new_copy(self) -> bool {
        matches!(self, Self::Copy | Self::Move)
    }
}

/// How the bytes at the target are compared with those that were read at the source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MigrateVerify {
    /// By server-side checksums where the store confirms them; otherwise by reading back.
    #[default]
    Checksum,
    /// By reading every byte back.
    ReadBack,
}

/// Fluid's fields, plus `to.storage`, `to.storages`, `to.externalStorage.options`, `mode`, `verify`, `maxCost`,
/// `dryRun`, `pause`, `cancel`, `priority`, `trigger`, `maxDelete`, `follow`, `repair`, `undo`, `deadlineSeconds`,
/// `allowEmpty`, `allowStale`, `keepForeign`, `deleteBefore`, `allowLeftOut`, `oldSource`, `readSource`, `sourceLost`,
/// `maxReplace`, `deleteForeign`, `relocateTables`, `restoreArchived`, `storageClass`, `serverSide`, `keepOwners`,
/// `noDelete`, `bytesPerSecond`, `through`, `keepLocks`, `abandonChanges`, `headers`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["from", "to"]))]
#[schemars(transform = common_spec::default_to_once)]
pub struct DataMigrateSpec {
    pub from: DataEnd,
    pub to: DataEnd,
    pub mode: MigrateMode,
    /// The number, tag, root or time of the version to copy. By default, the operation copies the sources' current
    /// contents, or the version that the dataset is rolled back to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    #[serde(skip_serializing_if = "is_default")]
    pub verify: MigrateVerify,
    /// The cost limit for all targets together. If the estimate is higher or unknown, nothing is copied.
    pub max_cost: Option<f64>,
    /// How many files may have been removed at the source; by default half. If more were removed, a sync stops, and a
    /// migration keeps the previous copy.
    pub max_delete: Option<u64>,
    /// With mode `sync`: how many of the mirror's files may be replaced or removed to reach the version of the last
    /// scan. By default there is no limit.
    pub max_replace: Option<u64>,
    /// With mode `sync` or `cutover`: a source without files may empty the mirror.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty: bool,
    /// With mode `sync`, without `follow`: if the source cannot be listed, read a copy of its last known version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_stale: bool,
    /// With mode `sync` or `cutover`: how long the copy keeps the files that are replaced or removed. Defaults to `7d`.
    /// `0` keeps none, and gives up those of earlier syncs.
    #[serde(
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::kinds::parts::duration::text_or_number"
    )]
    pub keep: Option<String>,
    /// With mode `sync` or `cutover`: stop rather than replace or take over a file that Fluvial did not write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_foreign: bool,
    /// With mode `sync` or `cutover`: to make room, first remove the files that were removed at the source, and then
    /// copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delete_before: bool,
    /// With mode `sync` or `cutover`: also remove the files that Fluvial did not write, if the source lacks them. They
    /// count against `maxDelete`. Excluded files stay.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delete_foreign: bool,
    /// With mode `sync` or `cutover`: the cluster whose agent reads the source and relays it, compressed, to the
    /// target's agent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub through: String,
    #[serde(flatten)]
    pub copy: CopyOptions,
    /// With mode `sync`: remove nothing at the target. A later sync without this option removes the files that stayed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_delete: bool,
    /// The highest average rate at which the source is read, for all targets together. Links apply as well. A change
    /// applies at once, or with several targets from the next pass.
    pub bytes_per_second: Option<u64>,
    /// With mode `sync`: keep running, and copy changes as they happen.
    pub follow: Option<Follow>,
    /// With mode `verify`: write damaged files again, from another copy or the source. With `oldSource`: copy the
    /// files that only the old source has changed since the cutover.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repair: bool,
    /// With mode `cutover`: read from the sources in the dataset's spec again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// With `undo`: return to the old sources even if they lack changes that were made since the cutover.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_changes: bool,
    /// With mode `cutover`: the source is gone, so verify a copy and make it the source without syncing. Without
    /// `to.storage`, the copy with the latest version is used. With `version`, the copy first goes back to that
    /// version, even if the source still answers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub source_lost: bool,
    /// With mode `cutover`: how long the source may keep changing after the first pass. Defaults to 30, or for a large
    /// source to three times the time that listing and comparing it takes.
    pub deadline_seconds: Option<u32>,
    /// With mode `cutover`: switch although the source has entries that the dataset cannot hold, or tables or object
    /// locks that need the old source. With `sourceLost`: switch without the files that are lost in the copy. With
    /// `oldSource`: succeed although the old source has entries that were not copied and that the cutover did not
    /// allow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_left_out: bool,
    /// With mode `cutover`: write new metadata for Iceberg tables, so that they use their new location.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relocate_tables: bool,
    /// The storage class of the written objects. It overrides the target's option `storage_class`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage_class: String,
    /// Headers for the copy's objects, such as `Cache-Control: max-age=3600`. They replace the target's option
    /// `headers`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// With mode `verify`: instead of checking copies, compare the sources from before a cutover with the files that
    /// were cut over.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub old_source: bool,
    /// With mode `cutover`, or `oldSource`: read every file of the source, even if its size, time and ETag are
    /// unchanged. A cutover then reads the mirror too, and compares the objects' metadata and tags.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_source: bool,
    /// With mode `sync` or `verify`: make this dataset the copy's owner, even if another fleet claims the copy, it was
    /// a deleted dataset's source, or it has changed since the hub's snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
    #[serde(flatten)]
    pub common: CommonSpec,
    /// The number of parallel streams; automatic by default. A cluster's API server fills in Fluid's default of 1,
    /// which means one pod there.
    #[schemars(extend("x-fluvial-default" = 1))]
    pub parallelism: Option<u32>,
    // Fluid's fields that the native engine does not use are stored unchanged.
    pub block: Option<bool>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_tag: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_pull_policy: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runtime_type: String,
    pub options: Option<BTreeMap<String, String>>,
    pub run_after: Option<RunAfter>,
    pub parallel_options: Option<BTreeMap<String, String>>,
    pub pod_metadata: Option<PodMetadata>,
    pub affinity: Option<Affinity>,
    pub tolerations: Option<Vec<Toleration>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scheduler_name: String,
    pub resources: Option<ResourceRequirements>,
}

/// The source or target: a dataset, a Storage or an external location.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataEnd {
    pub dataset: Option<DatasetRef>,
    pub storage: Option<StorageRef>,
    /// Several targets, in place of `storage`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<StorageRef>,
    pub external_storage: Option<ExternalStorage>,
}

/// A dataset by name; the operation's own namespace if none is given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["name"]))]
pub struct DatasetRef {
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
}

/// A Storage by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StorageRef {
    pub name: String,
    /// The directory of a mirror in the Storage; `/` is the Storage itself. The default is the directory of the
    /// dataset's existing mirror there. For a new mirror it is `NAMESPACE.NAME`, or just `NAME` in the namespace
    /// `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
}

/// The observed state of the operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataMigrateStatus {
    /// While Executing the reason is `Planning`, `Copying`, `Verifying` or `CuttingOver`.
    #[serde(flatten)]
    pub operation: OperationStatus,
    /// The number of the version that is copied, if `spec.version` or a rollback selects one.
    pub version: Option<u64>,
    pub plan: Option<MigratePlan>,
    /// After a dry run: why the real run would stop. Absent if the dry run found nothing that would stop it.
    pub refusal: Option<DryRunRefusal>,
    /// The manifest root of the data at the target.
    pub root: Option<String>,
    /// The changes that the last pass made, or that a dry run would make.
    pub changes: Option<Changes>,
    /// Counts of the entries in the source and the target after the last pass. `report` lists those that differ.
    pub account: Option<Account>,
    /// The entries that the source has and that the last pass could not copy, because it read another copy which lacks
    /// them. Set only if the pass has a report of its own too.
    pub source_report: Option<Box<Summary>>,
    pub follow: Option<FollowStatus>,
    /// With `to.storages`: the status of each target.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<TargetStatus>,
    /// The copies that were checked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<CheckedCopy>,
    /// After a cutover: the paths in the mirror that are left out of the dataset.
    pub excluded: Option<Vec<String>>,
    /// The first 100 tables that a cutover found, starting with those that have a problem. With `relocateTables`, the
    /// operation's report lists all tables.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<RelocatedTable>,
    /// Problems that programs reading the copy would have after a cutover. They are shown before the switch, and in a
    /// dry run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub passes: PassStatus,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub infos: BTreeMap<String, String>,
}

impl DataMigrate {
    /// Whether the operation is a continuous sync, which keeps copying its source's changes. A dry run never is,
    /// because it ends after planning.
    pub const fn follows(&self) -> bool {
        self.spec.follow.is_some() && !self.spec.common.dry_run
    }

    /// Namespace and name of the dataset that is migrated or imported into.
    pub fn dataset(&self) -> Option<(&str, &str)> {
        let named = self.spec.from.dataset.as_ref().or(self.spec.to.dataset.as_ref())?;
        let namespace = if named.namespace.is_empty() { &self.metadata.namespace } else { &named.namespace };
        Some((namespace, &named.name))
    }

    /// The name of the target Storage; `None` if the operation has no `to.storage`.
    pub fn target(&self) -> Option<&str> {
        self.spec.to.storage.as_ref().map(|s| s.name.as_str())
    }

    /// The target, if it is a PersistentVolumeClaim.
    pub fn target_claim(&self) -> Option<&ExternalStorage> {
        self.spec.to.external_storage.as_ref().filter(|outside| outside.is_claim())
    }

    /// Whether the operation has `to.storages`. It then copies nothing itself, but starts one migration for each
    /// target.
    pub fn fans_out(&self) -> bool {
        !self.spec.to.storages.is_empty()
    }

    /// The names of all Storages that the operation writes to.
    pub fn targets(&self) -> impl Iterator<Item = &str> {
        self.spec.to.storage.iter().chain(&self.spec.to.storages).map(|storage| storage.name.as_str())
    }

    /// The Storages that the operation writes to, each with the path of its field in the spec.
    pub fn storage_fields(&self) -> impl Iterator<Item = (&StorageRef, Path)> {
        let to = || Path::root("spec").key("to");
        let numbered = self.spec.to.storages.iter().enumerate();
        let several = numbered.map(move |(index, storage)| (storage, to().key("storages").index(index)));
        self.spec.to.storage.iter().map(move |storage| (storage, to().key("storage"))).chain(several)
    }

    /// Whether two operations both only add a copy, and their targets share neither a Storage nor a part of an external
    /// location.
    pub fn copies_beside(&self, other: &Self) -> bool {
        let only_adds =
            |operation: &Self| operation.spec.mode == MigrateMode::Copy && operation.spec.to.dataset.is_none();
        let shares_storage = self.targets().any(|own| other.targets().any(|name| name == own));
        let external_targets = self.spec.to.external_storage.as_ref().zip(other.spec.to.external_storage.as_ref());
        let external_targets_overlap = external_targets
            .is_some_and(|(one, other)| uri::contains(&one.uri, &other.uri) || uri::contains(&other.uri, &one.uri));
        only_adds(self) && only_adds(other) && !shares_storage && !external_targets_overlap
    }
}

operation::operation!(DataMigrate, |of| of.dataset().unwrap_or_default());

impl Resource for DataMigrate {
    const INFO: KindInfo = KindInfo {
        kind: "DataMigrate",
        plural: "datamigrates",
        singular: "datamigrate",
        short_names: &["migrate"],
        columns: &[
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            AGE,
            PrinterColumn { name: "Duration", kind: "string", pointer: "/status/duration", priority: 0 },
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/from/dataset/name", priority: 0 },
            PrinterColumn { name: "To", kind: "string", pointer: "/spec/to/*/name|uri", priority: 0 },
            PrinterColumn { name: "Bytes", kind: "integer", pointer: "/status/progress/bytesDone", priority: 0 },
            PrinterColumn { name: "Total", kind: "integer", pointer: "/status/progress/bytesTotal", priority: 0 },
            PrinterColumn { name: "Problem", kind: "string", pointer: "/status/problem/reason", priority: 0 },
        ],
        ..KindInfo::FLUID
    };

    common_methods!();
    common_spec::unknown_flattened!(DataMigrateSpec, CopyOptions);

    /// Checks the source and the target, the options of the mode and the schedule, and that an update changes only what
    /// may change.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        // The source is either a dataset or an external location, and decides which targets are valid.
        match (&self.spec.from.dataset, &self.spec.from.external_storage) {
            (Some(_), Some(_)) => {
                errors.push(
                    &spec_path.key("from").key("externalStorage"),
                    "must not be set when there is also a dataset",
                );
            }
            (None, Some(external_source)) => self.check_import(external_source, &spec_path, errors),
            (Some(dataset), None) if !dataset.name.is_empty() => {
                if !dataset.path.is_empty() {
                    errors.invalid(
                        &spec_path.key("from").key("dataset").key("path"),
                        &dataset.path,
                        "migrating part of a dataset is not supported: omit this field",
                    );
                }
                self.check_namespace(dataset, &spec_path.key("from"), errors);
                if self.spec.to.dataset.is_some() {
                    let why = "can only receive data from an external location: specify a Storage or externalStorage";
                    errors.push(&spec_path.key("to").key("dataset"), why);
                }
                self.check_target(&spec_path.key("to"), errors);
            }
            _ => {
                errors.required(&spec_path.key("from").key("dataset").key("name"), "the dataset to migrate");
                self.check_target(&spec_path.key("to"), errors);
            }
        }

        // Check the options.
        self.check_mode(&spec_path, errors);
        self.check_copy_options(old, &spec_path, errors);
        self.check_combinations(&spec_path, errors);
        self.check_limits(&spec_path, errors);
        self.check_through(&spec_path, errors);
        if self.spec.parallelism.is_some_and(|streams| streams == 0 || streams > MAX_STREAMS) {
            errors.push(&spec_path.key("parallelism"), format!("must be between 1 and {MAX_STREAMS}"));
        }
        if self.spec.max_cost.is_some_and(|max| !max.is_finite() || max < 0.0) {
            errors.push(&spec_path.key("maxCost"), "must not be negative");
        }

        // Check when the operation runs.
        operation::check_run_after(OperationKind::DataMigrate, &self.metadata, self.spec.run_after.as_ref(), errors);
        let timing_fields =
            (self.spec.common.policy.as_str(), self.spec.common.schedule.as_str(), self.spec.common.trigger.as_ref());
        trigger::check(&self.metadata, timing_fields, self.spec.run_after.is_some(), errors);
        if let Some(old) = old {
            operation::check_update! {
                DataMigrateSpec, old, self, errors;
                fixed: from, to, mode, verify, repair, allow_stale, keep, keep_foreign, delete_foreign, undo, source_lost, allow_left_out,
                    old_source, read_source, version, take_over, run_after, relocate_tables,
                    storage_class, headers, through, no_delete, abandon_changes;
                editable: max_cost, max_delete, max_replace, allow_empty, delete_before, follow, deadline_seconds,
                    bytes_per_second, parallelism, block, image, image_tag,
                    image_pull_policy, runtime_type, options, parallel_options, pod_metadata,
                    affinity, tolerations, node_selector, scheduler_name, resources;
                checked_elsewhere: copy;
            }
        }
    }
}
