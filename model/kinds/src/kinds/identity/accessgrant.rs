//! ① AccessGrant: gives namespaces their clusters, Storages, repositories and folders. [`crate::grants`] evaluates it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};
use crate::selector::{LabelSelector, Operator};
use crate::sources::lending::ALL;

/// The name of the AccessGrant that allows everything to all namespaces. A fleet starts with this grant.
pub const OPEN: &str = "open";

object!(
    /// Allows some namespaces to use clusters, Storages, backup repositories and folders.
    AccessGrant,
    AccessGrantSpec,
    AccessGrantStatus
);

/// Which namespaces may use which clusters, Storages, repositories and folders. Each list takes names or `*`, and each
/// selector adds to its list.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AccessGrantSpec {
    /// The namespaces that the grant is for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// More namespaces, by label.
    pub namespace_selector: Option<LabelSelector>,
    /// The clusters that may hold these namespaces' data and keys, and run their jobs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<String>,
    /// More clusters, by label.
    pub cluster_selector: Option<LabelSelector>,
    /// The Storages in which each namespace may keep copies, below its own prefix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<String>,
    /// More Storages, by label.
    pub storage_selector: Option<LabelSelector>,
    /// The repositories that these namespaces may back up to and restore from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<String>,
    /// More repositories, by label.
    pub repository_selector: Option<LabelSelector>,
    /// The folders on granted clusters that these namespaces may read, write and mount in.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<GrantedFolder>,
    /// Additional paths in granted Storages that these namespaces may use, outside their own prefixes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub storage_paths: Vec<GrantedPath>,
    /// The clusters in which users' jobs on a host share its network, and so reach its local services. The grant `open`
    /// does not include this.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_network: Vec<String>,
}

/// A folder with all that is below it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GrantedFolder {
    /// A cluster's name, or `*` for every granted cluster.
    pub cluster: String,
    /// An absolute path.
    pub path: String,
}

/// A path in a Storage with all that is below it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GrantedPath {
    /// A Storage's name, or `*` for every granted Storage.
    pub storage: String,
    /// A path relative to the Storage; `/` means the whole Storage.
    pub path: String,
}

/// A grant has no state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessGrantStatus {}

impl AccessGrant {
    /// The grant [`OPEN`], as it is created for a fleet whose teams are not separate.
    pub fn open() -> Self {
        let all = || vec![ALL.to_owned()];
        let spec = AccessGrantSpec {
            namespaces: all(),
            clusters: all(),
            storages: all(),
            repositories: all(),
            folders: vec![GrantedFolder { cluster: ALL.to_owned(), path: "/".to_owned() }],
            storage_paths: vec![GrantedPath { storage: ALL.to_owned(), path: "/".to_owned() }],
            ..AccessGrantSpec::default()
        };
        Self::new("", OPEN, spec)
    }
}

impl AccessGrantSpec {
    /// Whether the grant lets its namespaces use everything.
    pub fn is_unlimited(&self) -> bool {
        [&self.clusters, &self.storages, &self.repositories].iter().all(|names| names.iter().any(|name| name == ALL))
            && self.folders.iter().any(|folder| folder.cluster == ALL && folder.path == "/")
            && self.storage_paths.iter().any(|granted| granted.storage == ALL && granted.path == "/")
    }

    /// Whether every namespace may use everything.
    pub fn is_open(&self) -> bool {
        self.namespaces.iter().any(|name| name == ALL) && self.is_unlimited()
    }
}

/// Reports a name that is neither `*` nor a valid object name.
fn validate_name(name: &str, at: &Path, errors: &mut FieldErrors) {
    if name != ALL
        && let Some(problem) = NameRule::Dns1123Subdomain.problem(name)
    {
        errors.invalid(at, name, problem);
    }
}

fn validate_path(path: &str, at: &Path, errors: &mut FieldErrors) {
    if path.is_empty() {
        errors.required(at, "a path, or / for everything");
    } else if path.split('/').any(|part| ["..", "*"].contains(&part)) || path.contains(char::is_control) {
        errors.invalid(at, path, "must have no .., * or control character: everything below a path is included");
    }
}

impl Resource for AccessGrant {
    const INFO: KindInfo = KindInfo {
        kind: "AccessGrant",
        plural: "accessgrants",
        singular: "accessgrant",
        categories: &[],
        scope: Scope::Cluster,
        status: false,
        columns: &[
            PrinterColumn { name: "Namespaces", kind: "string", pointer: "/spec/namespaces", priority: 0 },
            PrinterColumn { name: "Clusters", kind: "string", pointer: "/spec/clusters", priority: 0 },
            PrinterColumn { name: "Storages", kind: "string", pointer: "/spec/storages", priority: 0 },
            PrinterColumn { name: "Repositories", kind: "string", pointer: "/spec/repositories", priority: 0 },
            AGE,
            PrinterColumn { name: "Folders", kind: "string", pointer: "/spec/folders", priority: 1 },
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the grant's names, selectors and paths.
    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec = &self.spec;
        let spec_path = Path::root("spec");
        if spec.namespaces.is_empty() && spec.namespace_selector.is_none() {
            errors.required(
                &spec_path.key("namespaces"),
                "the namespaces that the grant is for, *, or spec.namespaceSelector",
            );
        }
        for (list_field, names, selector_field, selector) in [
            ("namespaces", &spec.namespaces, "namespaceSelector", &spec.namespace_selector),
            ("clusters", &spec.clusters, "clusterSelector", &spec.cluster_selector),
            ("storages", &spec.storages, "storageSelector", &spec.storage_selector),
            ("repositories", &spec.repositories, "repositorySelector", &spec.repository_selector),
        ] {
            for name in names {
                validate_name(name, &spec_path.key(list_field), errors);
            }
            let Some(selector) = selector else { continue };
            selector.validate(&spec_path.key(selector_field), errors);
            // A selector that requires no label would also match every object without labels.
            let requires_no_label = selector.match_labels.is_empty()
                && selector.match_expressions.iter().all(|expression| expression.operator == Operator::DoesNotExist);
            if requires_no_label {
                errors.push(
                    &spec_path.key(selector_field),
                    format!("must ask for a label; for all of them, put * into spec.{list_field}"),
                );
            }
        }
        for name in &spec.host_network {
            validate_name(name, &spec_path.key("hostNetwork"), errors);
        }
        for (index, folder) in spec.folders.iter().enumerate() {
            let folder_field = spec_path.key("folders").index(index);
            validate_name(&folder.cluster, &folder_field.key("cluster"), errors);
            if folder.path.starts_with('/') {
                validate_path(&folder.path, &folder_field.key("path"), errors);
            } else {
                errors.invalid(&folder_field.key("path"), &folder.path, "must be an absolute path");
            }
        }
        for (index, storage_path) in spec.storage_paths.iter().enumerate() {
            let entry_field = spec_path.key("storagePaths").index(index);
            validate_name(&storage_path.storage, &entry_field.key("storage"), errors);
            validate_path(&storage_path.path, &entry_field.key("path"), errors);
        }
    }
}
