//! ① Dataset registration: how the hub names and imports Datasets from a member cluster's API server.
//! Operations are handled in [`operation`].
//!
//! Invariants: a registered dataset is read only by its cluster, with that cluster's secrets, which never leave it; a
//! cluster can change only the hub objects that it registered, whatever name it requests.

pub mod operation;

use std::collections::BTreeMap;

use fluvial_base::manifest::hash::short_hash;
use serde::{Deserialize, Serialize};

use crate::decoding::names::NameRule;
use crate::kinds::data::dataset::annotations::{EVERY, FREE_REQUESTED, REQUESTED};
use crate::kinds::data::dataset::models::MODEL;
use crate::kinds::data::dataset::{BoundRuntime, Dataset, DatasetSpec};
use crate::kinds::parts::source::EncryptOption;
use crate::meta::ObjectMeta;

/// The label that names the cluster which registered a Dataset.
pub const CLUSTER_LABEL: &str = "fluvial.io/cluster";
/// The annotation that records which cluster's Dataset a dataset on the hub came from: `CLUSTER/NAME`, followed by
/// `/CLUSTER_UID` if that is known.
///
/// Unlike [`CLUSTER_LABEL`], it stays when the Dataset or its cluster is removed.
pub const ORIGIN: &str = "fluvial.io/origin";
/// The annotation that shares an object: comma-separated names, or `*` for all. They are namespaces on a cluster's
/// Dataset, and clusters on the hub's Storages and BackupRepositories.
pub const SHARED_WITH: &str = "fluvial.io/shared-with";
/// The annotations of a cluster's Dataset that the hub acts on.
const FORWARDED: [&str; 5] = [crate::meta::DESCRIPTION, EVERY, REQUESTED, FREE_REQUESTED, MODEL];
/// The annotation that lists which annotations were copied from the cluster, so that they are removed when the cluster
/// removes them.
const FORWARDED_KEYS: &str = "fluvial.io/cluster-annotations";
/// The key prefix of dataset registration records.
const REGISTRATIONS: &str = "/offers/";
/// Hex digits of the hash that ends a shortened name. With 8, the chance of a collision among 10,000 names is about 1%.
const DIGEST: usize = 8;

/// The key prefix of one cluster's dataset registrations.
pub fn registrations_prefix(cluster: &str) -> String {
    format!("{REGISTRATIONS}{cluster}/")
}

/// The key of one dataset registration.
pub fn registration_key(cluster: &str, namespace: &str, name: &str) -> String {
    format!("{REGISTRATIONS}{cluster}/{namespace}/{name}")
}

/// A Dataset that a cluster registers with the hub.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DatasetRegistration {
    pub namespace: String,
    pub name: String,
    /// The uid of the cluster's namespace `kube-system`, which distinguishes the cluster from a later one of the same
    /// name. Empty if the agent does not know it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_uid: String,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The annotations that the hub acts on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Includes the runtimes that serve the dataset in the cluster. Without any, the dataset is only catalogued.
    pub spec: DatasetSpec,
}

/// The hub's Dataset that was created for a registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationRecord {
    /// The name on the hub. The namespace is the same as in the cluster.
    pub name: String,
    pub uid: String,
}

impl DatasetRegistration {
    /// Decodes a registration. This function is not generic, so that it reuses the compiled code that decodes a
    /// Dataset.
    ///
    /// # Errors
    /// If `json` is not a registration.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }

    /// The registration of the Dataset with this metadata.
    pub fn new(meta: &ObjectMeta, spec: DatasetSpec) -> Self {
        let mut annotations = meta.annotations.clone();
        annotations.retain(|key, _| FORWARDED.contains(&key.as_str()));
        Self {
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            cluster_uid: String::new(),
            labels: meta.labels.clone(),
            annotations,
            spec,
        }
    }

    /// Copies the forwarded annotations of the cluster's Dataset into `annotations`, those of the hub's Dataset.
    /// Removes the ones that the cluster has dropped, and keeps those set only on the hub.
    pub fn annotate(&self, annotations: &mut BTreeMap<String, String>) {
        let forwarded_before = annotations.remove(FORWARDED_KEYS).unwrap_or_default();
        let mut keys = Vec::new();
        for key in FORWARDED {
            if let Some(value) = self.annotations.get(key) {
                annotations.insert(key.to_owned(), value.clone());
                keys.push(key);
            } else if forwarded_before.split(',').any(|earlier| earlier == key) {
                annotations.remove(key);
            }
        }
        if !keys.is_empty() {
            annotations.insert(FORWARDED_KEYS.to_owned(), keys.join(","));
        }
    }

    /// The two names that the dataset may get on the hub, in order of preference: its own, or `NAME-CLUSTER` if that is
    /// taken. A name that is too long is shortened, and ends with a hash.
    pub fn names(&self, cluster: &str) -> [String; 2] {
        let long = format!("{}-{cluster}", self.name);
        let longest = NameRule::Dns1035Label.longest();
        let second = if long.len() <= longest {
            long
        } else {
            format!("{}-{}", &long[..longest - DIGEST - 1], short_hash(&long, DIGEST))
        };
        [self.name.clone(), second]
    }

    /// The value of the annotation [`ORIGIN`].
    pub fn origin(&self, cluster: &str) -> String {
        origin(cluster, &self.name, &self.cluster_uid)
    }

    /// Whether this registration should take over the hub's `dataset`, which the same Dataset of the same cluster
    /// registered earlier and which no cluster registers now.
    ///
    /// If the dataset has copies, the sources must be the same too, because the next sync would otherwise replace the
    /// copies with unrelated files.
    pub fn resumes(&self, cluster: &str, dataset: &Dataset) -> bool {
        let Some(recorded) = dataset.metadata.annotations.get(ORIGIN) else { return false };
        // The recorded origin lacks the cluster's uid if the agent did not know it.
        let is_same_dataset = *recorded == self.origin(cluster) || *recorded == origin(cluster, &self.name, "");
        let has_copies = dataset.status.as_ref().is_some_and(|status| !status.homes.is_empty());
        is_same_dataset
            && cluster_of(dataset).is_none()
            && dataset.metadata.deletion_timestamp.is_none()
            && (!has_copies || dataset.spec.locations() == self.spec.locations())
    }

    /// The labels of the hub's Dataset.
    pub fn labels(&self, cluster: &str) -> BTreeMap<String, String> {
        let own = (CLUSTER_LABEL.to_owned(), cluster.to_owned());
        self.labels.clone().into_iter().chain([own]).collect()
    }

    /// The spec of the hub's Dataset. Its references to Secrets name the cluster, because the Secrets stay there.
    pub fn spec(&self, cluster: &str) -> DatasetSpec {
        let mut spec = self.spec.clone();
        let refer_to_cluster = |option: &mut EncryptOption| {
            cluster.clone_into(&mut option.value_from.secret_key_ref.cluster);
        };
        spec.shared_encrypt_options.iter_mut().for_each(refer_to_cluster);
        for mount in &mut spec.mounts {
            mount.encrypt_options.iter_mut().for_each(refer_to_cluster);
        }
        spec
    }
}

/// The cluster that registered a dataset.
pub fn cluster_of(dataset: &Dataset) -> Option<&str> {
    dataset.metadata.labels.get(CLUSTER_LABEL).map(String::as_str)
}

/// The value of the annotation [`ORIGIN`] for the Dataset `name`. `cluster_uid` may be empty.
pub fn origin(cluster: &str, name: &str, cluster_uid: &str) -> String {
    if cluster_uid.is_empty() { format!("{cluster}/{name}") } else { format!("{cluster}/{name}/{cluster_uid}") }
}

/// The cluster that used to register a dataset, if no cluster registers it now.
pub fn former_cluster_of(dataset: &Dataset) -> Option<&str> {
    if cluster_of(dataset).is_some() {
        return None;
    }
    let origin = dataset.metadata.annotations.get(ORIGIN)?;
    origin.split('/').next()
}

/// Whether the hub keeps a dataset after the cluster's Dataset, or the cluster itself, is removed. It does if the
/// dataset has copies or tagged versions.
pub fn outlives_registration(dataset: &Dataset) -> bool {
    let Some(status) = &dataset.status else { return false };
    !status.homes.is_empty()
        || status.versions.iter().any(|version| !version.tags.is_empty())
        || !crate::status::loss::of(dataset, status, crate::status::loss::Change::DeleteDataset).lost.is_empty()
}

/// Whether an object's annotation `SHARED_WITH` lists `name`, which is a namespace or a cluster, or has `*`.
pub fn is_shared_with(object: &ObjectMeta, name: &str) -> bool {
    let with = object.annotations.get(SHARED_WITH).map(String::as_str).unwrap_or_default();
    with.split(',').map(str::trim).any(|one| one == "*" || one == name)
}

/// Whether `cluster` registered the dataset and Fluid serves it there.
pub fn is_served_by_fluid(dataset: &Dataset, cluster: &str) -> bool {
    let is_served_by_fluid = |runtime: &BoundRuntime| runtime.served_by_fluid == Some(true);
    cluster_of(dataset) == Some(cluster) && dataset.spec.runtimes.iter().any(is_served_by_fluid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::parts::source::Mount;
    use crate::uri::Uri;

    fn offer(name: &str) -> DatasetRegistration {
        let option = EncryptOption { name: "secret_access_key".into(), ..EncryptOption::default() };
        let mount = |point: &str| Mount {
            mount_point: point.into(),
            encrypt_options: vec![option.clone()],
            ..Mount::default()
        };
        let mounts = vec![mount("local:///data"), mount("s3://bucket/")];
        let spec = DatasetSpec { mounts, shared_encrypt_options: vec![option.clone()], ..DatasetSpec::default() };
        DatasetRegistration { namespace: "n".into(), name: name.into(), spec, ..DatasetRegistration::default() }
    }

    #[test]
    fn only_rescan_annotations_are_forwarded_and_they_can_be_dropped() {
        let pair = |key: &str| (key.to_owned(), "10m".to_owned());
        let [every, requested, ..] = FORWARDED;
        let mut on_hub = BTreeMap::from([pair(requested)]);
        DatasetRegistration { annotations: [pair(every), pair(SHARED_WITH)].into(), ..offer("set") }
            .annotate(&mut on_hub);
        assert!(on_hub.contains_key(every) && !on_hub.contains_key(SHARED_WITH));
        offer("set").annotate(&mut on_hub);
        assert_eq!(on_hub, BTreeMap::from([pair(requested)]));
    }

    #[test]
    fn fallback_name_is_always_valid() {
        let short = offer("set").names("eu-west");
        assert_eq!(short, ["set", "set-eu-west"]);
        let long = "a".repeat(63);
        let [first, second] = offer(&long).names("eu-west");
        assert_eq!((first.as_str(), second.len()), (long.as_str(), 63));
        assert_eq!(NameRule::Dns1035Label.problem(&second), None, "{second}");
        assert_ne!(offer(&long).names("eu-east")[1], second);
    }

    #[test]
    fn registered_datasets_cannot_refer_to_hub_secrets() {
        let spec = offer("set").spec("a");
        let options = spec.mounts.iter().flat_map(|mount| &mount.encrypt_options).chain(&spec.shared_encrypt_options);
        let clusters: Vec<_> = options.map(|option| option.value_from.secret_key_ref.cluster.as_str()).collect();
        assert_eq!(clusters, ["a", "a", "a"]);
        assert_eq!(Uri::parse(&spec.mounts[0].mount_point).unwrap().to_string(), "file:///data");
    }

    #[test]
    fn cluster_label_cannot_be_spoofed() {
        let labels = [(CLUSTER_LABEL.to_owned(), "b".to_owned()), ("team".to_owned(), "vision".to_owned())].into();
        let labels = DatasetRegistration { labels, ..offer("set") }.labels("a");
        assert_eq!((labels[CLUSTER_LABEL].as_str(), labels["team"].as_str()), ("a", "vision"));
    }
}
