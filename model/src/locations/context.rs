//! The inputs and the result of planning a command on locations.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::answers::locations::{LocationRequest, SecretValues, is_registered};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateSpec, MigrateMode};
use fluvial_kinds::meta::ObjectMeta;

use super::access::End;
use super::probed::Probed;

/// A folder or URI of the command, with what an agent has found there.
#[derive(Debug, Clone)]
pub struct Location {
    pub end: End,
    /// The cluster whose agent opens it.
    pub cluster: String,
    pub probed: Probed,
}

/// A source or a target.
#[derive(Debug, Clone)]
pub enum Argument {
    /// The name of a dataset or a Storage.
    Name(String),
    Location(Box<Location>),
}

impl Argument {
    pub fn location(&self) -> Option<&Location> {
        match self {
            Self::Name(_) => None,
            Self::Location(location) => Some(location),
        }
    }
}

/// The stored objects, such as clusters, Storages and datasets, that matter for planning a command.
#[derive(Debug, Clone, Default)]
pub struct Known {
    pub clusters: BTreeMap<String, Cluster>,
    /// The Storages that the caller may use.
    pub storages: BTreeMap<String, Storage>,
    /// The namespace's datasets that the command names, that lie near its locations, or whose names it might choose.
    pub datasets: BTreeMap<String, Dataset>,
    /// The number of copies in each Storage, of all namespaces.
    pub copies: BTreeMap<String, u64>,
    /// The unfinished DataMigrates of all namespaces.
    pub operations: Vec<DataMigrate>,
    pub rules: Vec<CopyRule>,
    /// The unfinished and the scheduled DataBackups of the namespace, and one of the others for each repository.
    pub backups: Vec<DataBackup>,
    /// The repositories that the caller may use, if the command has one.
    pub repositories: BTreeMap<String, BackupRepository>,
    pub may_register_repositories: bool,
    /// The datasets that are placed, mounted or being backed up.
    pub in_use: BTreeSet<String>,
    /// The secret options of datasets, Storages and repositories by the object's uid, if the caller may read them.
    pub secrets: BTreeMap<String, SecretValues>,
}

/// Everything that is needed to plan a command on folders and URIs.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub request: &'a LocationRequest,
    pub sources: &'a [Argument],
    pub targets: &'a [Argument],
    /// The options of the sync or verification, if the command is one.
    pub sync: Option<&'a DataMigrateSpec>,
    /// The namespace and the annotations of the caller's objects.
    pub caller: &'a ObjectMeta,
    /// Whether `fluvial up` runs the fleet on the caller's machine, and the caller is its administrator.
    pub is_own_fleet: bool,
    pub may_register_storages: bool,
    pub known: &'a Known,
}

impl<'a> Inputs<'a> {
    pub(super) fn target_locations(&self) -> impl Iterator<Item = &'a Location> + use<'a> {
        self.targets.iter().filter_map(Argument::location)
    }

    /// Whether the command has exactly one dataset. If so, each target is the exact place of the copy. Otherwise each
    /// target is a Storage that holds the copies.
    pub(super) fn is_single(&self) -> bool {
        let selects = self.request.rule.as_ref().is_some_and(|rule| rule["spec"]["datasets"]["selector"].is_object());
        self.sources.len() == 1 && !selects
    }

    /// Whether the command has `--take-over`, which lets it replace another source's copy at its target.
    pub(super) fn takes_over(&self) -> bool {
        self.sync.is_some_and(|spec| spec.take_over)
    }

    /// Whether the command only adds files to its targets, which other sources may then share.
    pub(super) fn only_adds(&self) -> bool {
        self.is_one_file() || self.sync.is_some_and(|spec| spec.no_delete)
    }

    /// Whether the command is a sync of a single file. Whatever its flags, that leaves the target's other files alone.
    pub(super) fn is_upload(&self) -> bool {
        self.is_one_file() && self.sync.is_some_and(|spec| spec.mode == MigrateMode::Sync)
    }

    /// Whether the command's first source is a single file or object.
    pub(super) fn is_one_file(&self) -> bool {
        self.sources.first().and_then(Argument::location).is_some_and(|source| source.probed.is_file)
    }

    /// Formats a `fluvial` command line for advice in a message, with `-n` unless the caller's namespace is the
    /// default.
    pub(super) fn command(&self, arguments: &str) -> String {
        match self.caller.namespace.as_str() {
            "default" => format!("`fluvial {arguments}`"),
            namespace => format!("`fluvial {arguments} -n {namespace}`"),
        }
    }
}

/// Whether commands may edit a dataset: the hub registered it automatically for one folder or URI, and it is not being
/// deleted, cut over or rolled back.
pub(super) fn is_changeable(dataset: &Dataset) -> bool {
    is_registered(&dataset.metadata)
        && dataset.metadata.deletion_timestamp.is_none()
        && dataset.spec.mounts.len() == 1
        && dataset.status.as_ref().is_none_or(|status| status.cutover.is_none() && status.rollback.is_none())
}

/// A Secret to write, with the secret options of a dataset or a Storage. If `values` is empty, the Secret is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedSecret {
    pub namespace: String,
    pub name: String,
    /// `dataset.NAME` or `storage.NAME`.
    pub owner: String,
    pub values: SecretValues,
}

/// The datasets, Storages and Secrets of a command, in the state that they have after its plan is carried out.
#[derive(Debug, Clone, Default)]
pub struct Resolved {
    pub datasets: Vec<Dataset>,
    /// Each Storage with the path of the copy: `/` for all of the Storage, and empty for the default.
    pub storages: Vec<(Storage, String)>,
    pub repository: Option<BackupRepository>,
    /// The Secrets that differ from the stored ones.
    pub secrets: Vec<PlannedSecret>,
}

/// The transfer of a copy's record to the command's dataset and Storage. No file is touched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    /// The dataset that has the copy now, which may be the command's own.
    pub from: String,
    /// The copy's [id](fluvial_kinds::kinds::data::dataset::DatasetCopy::id).
    pub copy: String,
    pub storage: String,
    /// Whether the record is dropped instead of moved, because the dataset's own copy in the same directory takes over
    /// its files.
    pub is_absorbed: bool,
}

/// The changes that the hub must make for a command. It stores the objects in `resolved` that differ from the known
/// ones.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    pub resolved: Resolved,
    pub handovers: Vec<Handover>,
    pub(super) notes: Vec<(Topic, String)>,
    pub warnings: Vec<String>,
}

/// What a note is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Topic {
    /// The server and the identity of a bucket.
    Server,
    /// An object that the command registers.
    Registration,
    /// What the command means for the user's data.
    Effect,
}

/// Why a command cannot be carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub message: String,
    /// Whether the obstacle is an operation that will end by itself.
    pub is_temporary: bool,
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self { message, is_temporary: false }
    }
}
