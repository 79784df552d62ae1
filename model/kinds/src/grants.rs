//! ①③ Which clusters, Storages, repositories and folders a namespace may use.
//!
//! Invariants: grants only add permissions; a store without [`SEEDED_KEY`] is older than grants, and allows everything;
//! a selector never matches a place that lacks the selector's label; messages name only places that were requested or
//! are granted.

mod fields;
mod need;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value;

pub use self::fields::{changes_places, declared_sites, names_places, needs, option_path};
use self::need::prefix_owner;
pub use self::need::{Need, command, listed};
use crate::kinds::core::Namespace;
use crate::kinds::data::backuprepository::BackupRepository;
use crate::kinds::data::storage::Storage;
use crate::kinds::fleet::cluster::{CLOUD_LABEL, Cluster, REGION_LABEL};
use crate::kinds::identity::accessgrant::{AccessGrant, AccessGrantSpec, OPEN};
use crate::kinds::kind_of_key;
use crate::meta::{ADOPTED, ObjectMeta, TRUSTED};
use crate::resource::Resource as _;
use crate::selector::{LabelSelector, Labels, Operator};
use crate::sources::lending::ALL;

/// The store key that records that the fleet's initial grants were set up, with or without [`OPEN`]. It is never
/// deleted.
pub const SEEDED_KEY: &str = "/grants/seeded";
/// The maximum number of granted clusters, Storages, repositories or folders that a refusal suggests instead.
const NAMED_PLACES: usize = 10;

/// Whether the object needs no grant. That is so if an administrator created it, and no user has since changed the
/// clusters, Storages, repositories or folders that it names.
pub fn is_exempt(metadata: &ObjectMeta) -> bool {
    metadata.trusted() == Some(true)
}

/// [`is_exempt`] for an object as JSON.
pub fn is_exempt_value(object: &Value) -> bool {
    object["metadata"]["annotations"][TRUSTED] == "true"
}

/// All AccessGrants, and the labels of all objects that they can select, by name. The default value allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants {
    /// Whether the store has [`SEEDED_KEY`].
    pub is_seeded: bool,
    pub specs: BTreeMap<String, AccessGrantSpec>,
    pub namespaces: BTreeMap<String, Labels>,
    pub clusters: BTreeMap<String, Labels>,
    pub storages: BTreeMap<String, Labels>,
    pub repositories: BTreeMap<String, Labels>,
}

impl Grants {
    /// The key prefixes that [`Self::apply`] reads. A reader that loads them in this order never sees [`SEEDED_KEY`]
    /// without the grant that was written with it.
    pub fn prefixes() -> Vec<String> {
        let kinds = [AccessGrant::INFO, Namespace::INFO, Cluster::INFO, Storage::INFO, BackupRepository::INFO];
        [SEEDED_KEY.to_owned()].into_iter().chain(kinds.map(|info| info.prefix())).collect()
    }

    /// Updates the grants or labels after a store key was written, or deleted if `value` is `None`. Unrelated keys are
    /// ignored. Returns whether anything changed.
    pub fn apply(&mut self, key: &str, value: Option<&[u8]>) -> bool {
        if key == SEEDED_KEY {
            let was_seeded = std::mem::replace(&mut self.is_seeded, value.is_some());
            return was_seeded != self.is_seeded;
        }
        let name = key.rsplit('/').next().unwrap_or_default();
        let labels = match kind_of_key(key).map(|kind| kind.info.kind) {
            Some("AccessGrant") => {
                let grant = value.and_then(|bytes| AccessGrant::from_bytes(bytes).ok());
                return set(&mut self.specs, name, grant.map(|grant| grant.spec));
            }
            Some("Namespace") => &mut self.namespaces,
            Some("Cluster") => &mut self.clusters,
            Some("Storage") => &mut self.storages,
            Some("BackupRepository") => &mut self.repositories,
            _ => return false,
        };
        set(labels, name, value.map(labels_of))
    }

    /// Whether every namespace may use everything: either the store predates grants, or the grant named `OPEN` allows
    /// it.
    pub fn is_open(&self) -> bool {
        !self.is_seeded || self.specs.get(OPEN).is_some_and(AccessGrantSpec::is_open)
    }

    /// The grants that bind an object of `namespace` whose annotation [`TRUSTED`] has the value `trust`.
    pub fn binding(&self, namespace: &str, trust: Option<&str>) -> &Self {
        static EVERYTHING: LazyLock<Grants> = LazyLock::new(Grants::default);
        if trust == Some(ADOPTED) && self.of(namespace).next().is_none() { &EVERYTHING } else { self }
    }

    /// Whether an object needs no grant at all: an administrator has made or adopted it, and its namespace has none.
    pub fn leaves_unbound(&self, object: &ObjectMeta) -> bool {
        let is_adopted = object.annotations.get(TRUSTED).is_some_and(|trust| trust == ADOPTED);
        (is_exempt(object) || is_adopted) && self.of(&object.namespace).next().is_none()
    }

    /// Whether this namespace may use everything.
    pub fn is_open_to(&self, namespace: &str) -> bool {
        self.any(namespace, AccessGrantSpec::is_unlimited)
    }

    /// The grants as they would be if this grant were deleted.
    pub fn without(&self, grant: &str) -> Self {
        let mut rest = Self { is_seeded: true, ..self.clone() };
        rest.specs.remove(grant);
        rest
    }

    /// The grants of a namespace, with their names.
    pub fn of<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = (&'a String, &'a AccessGrantSpec)> {
        let known = &self.namespaces;
        self.specs.iter().filter(move |(_, spec)| {
            grant_selects(&spec.namespaces, spec.namespace_selector.as_ref(), known, namespace)
        })
    }

    /// Whether everything is open, or one of the namespace's grants satisfies `allows`.
    fn any(&self, namespace: &str, allows: impl Fn(&AccessGrantSpec) -> bool) -> bool {
        self.is_open() || self.of(namespace).any(|(_, spec)| allows(spec))
    }

    pub fn allows_cluster(&self, namespace: &str, name: &str) -> bool {
        self.any(namespace, |spec| grant_selects(&spec.clusters, spec.cluster_selector.as_ref(), &self.clusters, name))
    }

    /// Whether the namespace's jobs may share the network of this cluster's hosts. Only a grant that says so allows it.
    pub fn allows_host_network(&self, namespace: &str, cluster: &str) -> bool {
        self.of(namespace).any(|(_, spec)| spec.host_network.iter().any(|granted| name_matches(granted, cluster)))
    }

    /// Whether the namespace's files may be relayed by hubs with these `labels`, between the two clusters in `ends`.
    ///
    /// They may if a grant would select the hubs as a cluster. Otherwise they may not if an end is granted only by a
    /// selector, because a selector states where the data may be. A list of cluster names states no such rule, so it
    /// allows hubs without labels, and hubs whose labels a listed cluster has too.
    pub fn allows_hubs(&self, namespace: &str, labels: &Labels, ends: [&str; 2]) -> bool {
        // Treat the hubs as one cluster, which only the wildcard or a selector can match.
        let hubs = BTreeMap::from([(ALL.to_owned(), labels.clone())]);
        if self.any(namespace, |spec| grant_selects(&spec.clusters, spec.cluster_selector.as_ref(), &hubs, ALL)) {
            return true;
        }
        let is_listed = |cluster: &str| self.any(namespace, |spec| spec.clusters.iter().any(|name| name == cluster));
        let is_granted_by_selector = |cluster: &str| self.allows_cluster(namespace, cluster) && !is_listed(cluster);
        let has_hub_labels =
            |cluster_labels: &Labels| labels.iter().all(|(key, value)| cluster_labels.get(key) == Some(value));
        !ends.into_iter().any(is_granted_by_selector)
            && (labels.is_empty()
                || self.clusters.iter().any(|(name, cluster_labels)| is_listed(name) && has_hub_labels(cluster_labels)))
    }

    /// Whether the namespace is granted any cluster, which need not have joined yet.
    pub fn has_cluster(&self, namespace: &str) -> bool {
        self.any(namespace, |spec| !spec.clusters.is_empty() || spec.cluster_selector.is_some())
    }

    pub fn allows_storage(&self, namespace: &str, name: &str) -> bool {
        self.any(namespace, |spec| grant_selects(&spec.storages, spec.storage_selector.as_ref(), &self.storages, name))
    }

    /// Whether a grant of the namespace chooses this Storage by its name or by its labels, and not as one of all.
    pub fn names_storage(&self, namespace: &str, name: &str) -> bool {
        self.of(namespace).any(|(_, spec)| {
            spec.storages.iter().any(|granted| granted == name)
                || grant_selects(&[], spec.storage_selector.as_ref(), &self.storages, name)
        })
    }

    pub fn allows_repository(&self, namespace: &str, name: &str) -> bool {
        self.any(namespace, |spec| {
            grant_selects(&spec.repositories, spec.repository_selector.as_ref(), &self.repositories, name)
        })
    }

    /// Like [`Self::names_storage`], for a repository.
    pub fn names_repository(&self, namespace: &str, name: &str) -> bool {
        self.of(namespace).any(|(_, spec)| {
            spec.repositories.iter().any(|granted| granted == name)
                || grant_selects(&[], spec.repository_selector.as_ref(), &self.repositories, name)
        })
    }

    /// The namespace's folders on a cluster, sorted; `None` if it may use every folder there.
    pub fn folders(&self, namespace: &str, cluster: &str) -> Option<Vec<String>> {
        if self.is_open() {
            return None;
        }
        let is_cluster_granted = self.allows_cluster(namespace, cluster);
        let folders = self.of(namespace).flat_map(|(_, spec)| &spec.folders);
        let on_cluster = folders.filter(|folder| is_cluster_granted && name_matches(&folder.cluster, cluster));
        let paths: BTreeSet<String> = on_cluster.map(|folder| format!("/{}", parts(&folder.path).join("/"))).collect();
        if paths.contains("/") { None } else { Some(paths.into_iter().collect()) }
    }

    /// Whether the namespace is granted the cluster, Storage, repository or path that `need` names.
    pub fn allows(&self, namespace: &str, need: &Need) -> bool {
        match need {
            Need::Cluster(name) => self.allows_cluster(namespace, name),
            Need::Storage(name) => self.allows_storage(namespace, name),
            Need::Repository(name) => self.allows_repository(namespace, name),
            // A default mirror needs only its Storage, unless its path is the prefix of an existing namespace.
            Need::DefaultMirror { storage, path } if !self.namespaces.contains_key(prefix_owner(path)) => {
                self.allows_storage(namespace, storage)
            }
            Need::StoragePath { storage, path } | Need::DefaultMirror { storage, path } => {
                let grants_path = |spec: &AccessGrantSpec| {
                    spec.storage_paths
                        .iter()
                        .any(|granted| name_matches(&granted.storage, storage) && covers(&granted.path, path))
                };
                let is_under_own_prefix = prefix_owner(path) == namespace && !parts(path).contains(&"..");
                self.allows_storage(namespace, storage) && (is_under_own_prefix || self.any(namespace, grants_path))
            }
            Need::Folder { cluster, path } => self.any(namespace, |spec| {
                // A relative path could be anywhere, so only a grant of `/` covers it.
                let enclosing = spec.folders.iter().filter(|folder| covers(&folder.path, path));
                enclosing.filter(|folder| path.starts_with('/') || folder.path == "/").any(|folder| match cluster {
                    Some(cluster) => name_matches(&folder.cluster, cluster) && self.allows_cluster(namespace, cluster),
                    // The planner will choose the cluster, so the folder may be granted on any allowed cluster.
                    None => folder.cluster == ALL || self.allows_cluster(namespace, &folder.cluster),
                })
            }),
        }
    }

    /// Finds a label whose change could affect what is granted. Returns the first key that differs between `old` and
    /// `new` and is used by a selector for objects of this kind.
    pub fn changed_label(&self, kind: &str, old: &Labels, new: &Labels) -> Option<&String> {
        let selectors = self.specs.values().filter_map(|spec| match kind {
            "Namespace" => spec.namespace_selector.as_ref(),
            "Cluster" => spec.cluster_selector.as_ref(),
            "Storage" => spec.storage_selector.as_ref(),
            "BackupRepository" => spec.repository_selector.as_ref(),
            _ => None,
        });
        selectors
            .flat_map(|selector| {
                selector.match_labels.keys().chain(selector.match_expressions.iter().map(|expression| &expression.key))
            })
            .find(|key| old.get(*key) != new.get(*key))
    }

    /// The needs that the namespace is not granted.
    pub fn missing(&self, namespace: &str, needs: &[Need]) -> Vec<Need> {
        needs.iter().filter(|need| !self.allows(namespace, need)).map(|need| self.least(need.clone())).collect()
    }

    /// The narrowest need that must be granted to satisfy `need`. A default mirror needs only its Storage, unless its
    /// path is the prefix of an existing namespace. Other needs stay as they are.
    pub fn least(&self, need: Need) -> Need {
        match need {
            Need::DefaultMirror { storage, path } if !self.namespaces.contains_key(prefix_owner(&path)) => {
                Need::Storage(storage)
            }
            need => need,
        }
    }

    /// Checks that the namespace is granted all of the needs.
    ///
    /// # Errors
    /// The [`Self::refusal`] for the needs that are not granted.
    pub fn check(&self, namespace: &str, needs: &[Need]) -> Result<(), String> {
        let missing = self.missing(namespace, needs);
        if missing.is_empty() { Ok(()) } else { Err(self.refusal(namespace, &missing)) }
    }

    /// A message that says what the namespace lacks, which grants it has, and how to grant the rest. If `missing` is
    /// empty, the message says that it lacks a suitable cluster.
    pub fn refusal(&self, namespace: &str, missing: &[Need]) -> String {
        if missing.is_empty() {
            self.refusal_of(namespace, "a cluster that can do this", &[Need::Cluster("CLUSTER".to_owned())])
        } else {
            self.refusal_of(namespace, &listed(missing), missing)
        }
    }

    /// Formats the message that the namespace is not granted `needs`. The message calls them `what`, but its suggested
    /// command names them.
    pub fn refusal_of(&self, namespace: &str, what: &str, needs: &[Need]) -> String {
        self.refusal_with(namespace, what, needs, "")
    }

    /// Checks that the namespace is granted all of the needs. Unlike in [`Self::check`], the refusal also suggests
    /// granted alternatives.
    ///
    /// # Errors
    /// If the namespace lacks any of the needs.
    pub fn admit(&self, namespace: &str, needs: &[Need]) -> Result<(), String> {
        let missing = self.missing(namespace, needs);
        let instead: BTreeSet<String> =
            missing.iter().filter_map(|need| self.alternatives_hint(namespace, need)).collect();
        let instead: String = instead.into_iter().map(|text| format!("{text}; ")).collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(self.refusal_with(namespace, &listed(&missing), &missing, &instead))
        }
    }

    /// A hint that lists the clusters, Storages, repositories or paths which the namespace may use instead of `need`.
    /// `None` if it is granted none of that kind.
    fn alternatives_hint(&self, namespace: &str, need: &Need) -> Option<String> {
        let granted_names =
            |candidates: &BTreeMap<String, Labels>, allows: fn(&Self, &str, &str) -> bool| -> Vec<String> {
                candidates.keys().filter(|name| allows(self, namespace, name)).cloned().collect()
            };
        let (kind, names) = match need {
            Need::StoragePath { storage, .. } | Need::DefaultMirror { storage, .. }
                if self.allows_storage(namespace, storage) =>
            {
                return Some(format!("it may use the paths that begin with {namespace}/"));
            }
            Need::Storage(_) | Need::StoragePath { .. } | Need::DefaultMirror { .. } => {
                ("Storages", granted_names(&self.storages, Self::allows_storage))
            }
            Need::Cluster(_) => ("clusters", granted_names(&self.clusters, Self::allows_cluster)),
            Need::Repository(_) => ("repositories", granted_names(&self.repositories, Self::allows_repository)),
            Need::Folder { .. } => {
                let folders = self.of(namespace).flat_map(|(_, spec)| &spec.folders);
                ("folders", folders.map(|folder| format!("{}:{}", folder.cluster, folder.path)).collect())
            }
        };
        let suffix = if names.len() > NAMED_PLACES { ", and more" } else { "" };
        let shown_names = names[..names.len().min(NAMED_PLACES)].join(", ");
        (!names.is_empty()).then(|| format!("it may use the {kind} {shown_names}{suffix}"))
    }

    /// Formats the refusal of `what`, with the command that grants `needs`. `instead` is empty, or lists granted
    /// alternatives and ends with a separator.
    fn refusal_with(&self, namespace: &str, what: &str, needs: &[Need], instead: &str) -> String {
        let names: Vec<&str> = self.of(namespace).map(|(name, _)| name.as_str()).collect();
        let own_grants = if names.is_empty() {
            "it has no AccessGrant".to_owned()
        } else {
            format!("its AccessGrants: {}", names.join(", "))
        };
        let command = command(namespace, needs);
        let rest = if instead.is_empty() { "it" } else { "the rest" };
        format!(
            "namespace {namespace} is not granted {what} ({own_grants}); {instead}an administrator grants {rest} with \
             `{command}`"
        )
    }
}

/// Inserts the value for `name`, or removes it if `value` is `None`. Returns whether the map changed.
fn set<T: PartialEq>(map: &mut BTreeMap<String, T>, name: &str, value: Option<T>) -> bool {
    let old = match value {
        Some(value) => map.insert(name.to_owned(), value),
        None => map.remove(name),
    };
    old.as_ref() != map.get(name)
}

/// The labels of a stored object. The cloud and region in a Storage's spec count as labels.
pub fn labels_of(bytes: &[u8]) -> Labels {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Object {
        metadata: ObjectMeta,
        spec: Value,
    }
    let Object { metadata: ObjectMeta { mut labels, .. }, spec } = serde_json::from_slice(bytes).unwrap_or_default();
    for (label, field) in [(CLOUD_LABEL, "cloud"), (REGION_LABEL, "region")] {
        if let Some(value) = spec[field].as_str() {
            labels.entry(label.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    labels
}

/// Whether a name in a grant, which may be the wildcard, matches `name`.
fn name_matches(granted: &str, name: &str) -> bool {
    granted == ALL || granted == name
}

/// Whether a grant selects the object `name`, by its list of names or by its selector. `known` has the labels of all
/// objects of that kind.
fn grant_selects(
    names: &[String],
    selector: Option<&LabelSelector>,
    known: &BTreeMap<String, Labels>,
    name: &str,
) -> bool {
    names.iter().any(|granted| name_matches(granted, name))
        || selector.zip(known.get(name)).is_some_and(|(selector, labels)| {
            // Unlike in Kubernetes, `NotIn` does not match an object that lacks the label.
            let mut negated =
                selector.match_expressions.iter().filter(|expression| expression.operator == Operator::NotIn);
            selector.matches(labels) && negated.all(|expression| labels.contains_key(&expression.key))
        })
}

/// The components of a path, without empty ones and `.`.
fn parts(path: &str) -> Vec<&str> {
    path.split('/').filter(|part| !["", "."].contains(part)).collect()
}

/// Whether `path` is `granted` or lies below it.
fn covers(granted: &str, path: &str) -> bool {
    let granted = parts(granted);
    let path = parts(path);
    granted.is_empty() || (path.starts_with(&granted) && !path.contains(&".."))
}
