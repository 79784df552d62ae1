//! ① The request and the answer of `POST /apis/fluvial.io/v1alpha1/namespaces/NS/locations`, with which clients work on
//! folders and URIs instead of named objects.
//!
//! A client only resolves its paths and reads its environment. `fluvial_model::locations` decides everything else.

use std::collections::BTreeMap;

use fluvial_base::copies::account::Account;
use fluvial_base::copies::file_report::Summary;
use fluvial_base::storage::backends::FILE_NAME_OPTION;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kinds::core::SYSTEM_NAMESPACE;
use crate::kinds::data::backuprepository::SnapshotInfo;
use crate::kinds::data::copyrule::RulePlan;
use crate::kinds::data::dataset::Dataset;
use crate::kinds::operations::datamigrate::StorageRef;
use crate::kinds::parts::source::SecretKeySelector;
use crate::meta::ObjectMeta;
use crate::uri::Uri;

/// The label of the datasets, Storages and syncs that the hub has created for locations.
pub const REGISTERED: &str = "fluvial.io/registered";

/// Marks a sync that reverses an earlier one. Its value is the time at which this fleet filled the sync's source from
/// its targets.
///
/// The sync may then write to another fleet's copy, if that copy has not changed since.
pub const CONTINUES: &str = "fluvial.io/continues";

/// Marks a sync whose source is a single file. It writes that file, and leaves the rest of the target to its owner.
pub const UPLOAD: &str = "fluvial.io/upload";

/// The annotation that holds, in octal, the umask of the command that started a sync. It has an effect only on the
/// user's own fleet.
pub const UMASK: &str = "fluvial.io/umask";

/// The annotation of a sync that repeats an earlier one. The hub has skipped the usual test of its source and target,
/// so the sync fails immediately if it cannot reach them.
pub const UNTRIED: &str = "fluvial.io/untried";

/// The label that names the owner of a Secret with options: `dataset.NAME` or `storage.NAME`.
pub const OPTIONS_OF: &str = "fluvial.io/options-of";

/// Whether the hub has registered (created) this object itself for a folder or URI that a command named. Later requests
/// for that location may then change it.
pub fn is_registered(meta: &ObjectMeta) -> bool {
    meta.labels.contains_key(REGISTERED)
}

/// Whether a reference is to the dataset's own Secret in the system namespace, which the users of its namespace cannot
/// read. That counts only while the dataset has the source that an administrator has given it.
pub fn is_system_secret(dataset: &ObjectMeta, reference: &SecretKeySelector) -> bool {
    dataset.trusted() == Some(true)
        && reference.namespace == SYSTEM_NAMESPACE
        && reference.name == system_secret_name(&dataset.namespace, &dataset.name)
}

/// The name of the Secret in the system namespace that holds a dataset's keys.
pub fn system_secret_name(namespace: &str, dataset: &str) -> String {
    format!("{namespace}.{dataset}-options")
}

/// Whether agents read a dataset's tables and README. An annotation decides, if it is set.
///
/// By default they do, unless the hub has created the dataset for a folder or URI, whose user has asked only for a
/// copy.
pub fn reads_contents(meta: &ObjectMeta) -> bool {
    let chosen = meta.annotations.get(crate::kinds::data::dataset::annotations::READ_CONTENTS);
    chosen.map_or_else(|| !is_registered(meta), |text| text == "true")
}

/// A dataset whose source or copy contains the folder or URI that was looked up.
#[derive(Debug)]
pub struct Holder<'a> {
    pub dataset: &'a str,
    /// The path of that folder or URI inside the dataset.
    pub path: String,
    pub is_copy: bool,
}

/// Finds the datasets whose source or copy contains the folder or URI `place`, the innermost first.
///
/// Folders of `remote_clusters` are ignored, because those clusters are on other machines than the caller's.
pub fn holders<'a>(datasets: &'a [Dataset], place: &Uri, remote_clusters: &[&str]) -> Vec<Holder<'a>> {
    let mut holders = Vec::new();
    for (dataset, status) in datasets.iter().filter_map(|dataset| Some((dataset, dataset.status.as_ref()?))) {
        // Describe each source and copy as (URI, cluster, the source's settings).
        let sources = dataset.readable_sources().into_iter();
        let sources = sources.map(|(mount, uri)| (uri, status.source_cluster.as_deref(), Some(mount)));
        let copies =
            status.homes.iter().filter_map(|copy| Some((Uri::parse(&copy.uri).ok()?, Some(&*copy.cluster), None)));
        for (root_uri, cluster, mount) in sources.chain(copies).filter(|(root_uri, ..)| root_uri.contains(place)) {
            if root_uri.is_folder() && cluster.is_some_and(|cluster| remote_clusters.contains(&cluster)) {
                continue;
            }
            let path_below_root = &place.path()[root_uri.path().len()..];
            let (is_copy, mount) = (mount.is_none(), mount.unwrap_or_default());
            let holder = |path: &str| Holder { dataset: &dataset.metadata.name, path: path.to_owned(), is_copy };
            if path_below_root.is_empty() && status.files == 1 {
                // The source may be this single file, whose path in the dataset is then the name that it is synced
                // under.
                let own_name = place.path().rsplit('/').next().unwrap_or_default();
                holders.push(holder(mount.options.get(FILE_NAME_OPTION).map_or(own_name, String::as_str)));
            }
            let path = format!("{}/{}", mount.path.trim_matches('/'), path_below_root.trim_matches('/'));
            holders.push(holder(path.trim_matches('/')));
        }
    }
    holders.sort_by_key(|holder| holder.path.matches('/').count());
    holders
}

/// Values that must not be printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretValues(pub BTreeMap<String, String>);

impl std::fmt::Debug for SecretValues {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

/// A request to sync, protect, list or compare folders and URIs that need not be registered as objects.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct LocationRequest {
    /// URIs, or the names of datasets. A folder is a `file://` URI with its real path.
    pub sources: Vec<String>,
    /// URIs, or the names of Storages.
    pub targets: Vec<String>,
    /// The directory in the Storages that are given by name.
    pub path: String,
    /// The client's machine, identified as agents identify theirs. A client can name folders only if an agent runs on
    /// its machine.
    pub machine: String,
    /// The variables from which the clouds' tools would take servers and identities.
    pub environment: SecretValues,
    /// Backend options. Each source and target gets those that its backend knows. A key that begins with `source.` or
    /// `target.` applies to that side only.
    pub options: BTreeMap<String, String>,
    pub secret_options: SecretValues,
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    pub follow_links: bool,
    /// Create the bucket of a target that is given as a URI, if it does not exist.
    pub create_bucket: bool,
    /// A DataMigrate without `spec.from` and `spec.to`, which the hub completes and creates.
    pub sync: Option<Value>,
    /// A CopyRule without the names of its datasets and Storages, which the hub completes and applies. Its spec
    /// is a [`RuleChange`](crate::rule_change::RuleChange), and its name is optional.
    pub rule: Option<Value>,
    /// If set, the request's single source or single target is a backup repository.
    pub repository: Option<RepositoryRequest>,
    /// Only plan: nothing is stored, and nothing is written to any location.
    pub dry_run: bool,
    /// If set, the hub lists the entries of the request's single source.
    pub list: Option<ListRequest>,
    /// If set, the request's single source and single target are read, and their contents compared.
    pub compare: bool,
}

impl LocationRequest {
    /// Whether the request has a pattern, or follows links.
    pub const fn has_filter(&self) -> bool {
        !self.include.is_empty() || !self.exclude.is_empty() || self.follow_links
    }
}

/// The hub's answer to a `LocationRequest`: the objects that stand for its locations, and the result of the command.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LocationAnswer {
    /// The dataset of each source.
    pub datasets: Vec<String>,
    /// The Storage of each target, with the path of the copy.
    pub storages: Vec<StorageRef>,
    /// Lines for the user: the server and identity of each URI, and what was or would be registered and changed.
    pub notes: Vec<String>,
    /// The notes that a client shows only on request.
    pub minor_notes: Vec<String>,
    pub warnings: Vec<String>,
    /// The DataMigrate. After a dry run it has its final status, but is not stored.
    pub sync: Option<Value>,
    /// Whether an equal continuous or scheduled sync was already running. If so, `sync` is that one.
    pub existed: bool,
    /// After a dry run with several targets: the DataMigrates that `status.targets` names.
    pub parts: Vec<Value>,
    /// After a dry run: for the name of each DataMigrate that reports files, a path at which `PATH/report` lists them.
    pub reports: BTreeMap<String, String>,
    /// The BackupRepository, DataBackup or DataRestore that a [`RepositoryCommand`] has created, or the equal scheduled
    /// backup that `existed`.
    pub created: Option<Value>,
    /// A repository's newest snapshots, newest first. After the dry run of a restore, only the one that it would take.
    pub snapshots: Vec<SnapshotInfo>,
    pub list: Option<ListPage>,
    pub comparison: Option<Comparison>,
    /// The CopyRule as it is stored; absent after a dry run.
    pub rule: Option<Value>,
    /// Whether the rule was `created` or `configured`, or is `unchanged`.
    pub rule_outcome: String,
    /// What the rule does. Only a dry run knows the size of a new source.
    pub rule_plan: Option<RulePlan>,
}

/// The key of the password in [`RepositoryRequest::password`], and in a repository's Secret.
pub const PASSWORD: &str = "password";

/// What a request does with a backup repository, which is given as a URI or by its name.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RepositoryRequest {
    pub command: RepositoryCommand,
    /// The keys [`PASSWORD`] and, for a file with white space around it, `password.untrimmed`. A repository that is
    /// registered needs neither.
    #[serde(default)]
    pub password: SecretValues,
}

/// Each object lacks the fields that the request's source and target decide.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RepositoryCommand {
    /// Lists the snapshots of the source.
    List,
    /// Stores this BackupRepository for the target.
    Create(Value),
    /// Runs this DataBackup from the source to the target.
    Backup(Value),
    /// Runs this DataRestore from the source to the target, or else to its own `spec.directory`.
    Restore(Value),
}

impl RepositoryCommand {
    /// Whether the repository is the request's target, and not its source.
    pub const fn writes(&self) -> bool {
        matches!(self, Self::Create(_) | Self::Backup(_))
    }

    /// Whether the command's keys are used again after it has ended.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::List => false,
            Self::Create(_) => true,
            Self::Backup(operation) | Self::Restore(operation) => operation["spec"]["schedule"].is_string(),
        }
    }
}

/// Asks for a page of a location's entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListRequest {
    pub recursive: bool,
    /// The `next` of the previous page.
    pub after: Option<String>,
    pub show: Show,
}

/// What a listing shows of its location.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Show {
    #[default]
    Entries,
    /// The entries. If the location is one object, its entry also has `headers`, `metadata` and `tags`.
    Details,
    /// The bytes of the file that the location names, in [`ListPage::data`]. A page's `next` is `OFFSET/VERSION`, and
    /// all pages but the last are equally long, so a client may read ahead. Pages after the end are empty.
    Contents,
    /// The buckets of the account that would read the location. The location's own bucket need not exist. Only GCS
    /// needs the `project`.
    Buckets { project: String },
}

/// One page of a location's entries, in path order. Each has its `path`, and the fields of an entry in a dataset's
/// `tree` route.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ListPage {
    pub items: Vec<Value>,
    pub next: Option<String>,
    /// On the last page: the entries that were left out or could not be read.
    pub skipped: Summary,
    /// For [`Show::Contents`]: the next bytes of the file, in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub data: String,
}

/// Whether a target has the files of a source. It has them all if `report.failed` and `report.leftOut` are 0.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Comparison {
    /// The number of files and links that have the same contents at both ends.
    pub equal: u64,
    pub report: Summary,
    /// A path at which `PATH/report` lists the reported files, if there are any.
    pub report_path: Option<String>,
}

impl Comparison {
    pub fn account(&self) -> Account {
        Account::of_report(self.equal, &self.report)
    }
}
