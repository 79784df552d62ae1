//! ① Operations that are created in a cluster's API server and run by the hub: loads, migrations and backups.
//!
//! Invariants: a cluster can move only its own datasets, and only to targets shared with it; pod settings and the TTL
//! stay on the cluster's object.

use fluvial_base::manifest::hash::{BlockHash, short_hash};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{CLUSTER_LABEL, DIGEST, RegistrationRecord};
use crate::decoding::names::NameRule;
use crate::kinds::operations::databackup::DataBackup;
use crate::kinds::operations::dataload::DataLoad;
use crate::kinds::operations::datamigrate::{DataMigrate, DatasetRef, MigrateMode};
use crate::kinds::parts::operation::Recurring;
use crate::kinds::parts::operation_ref::OperationKind;
use crate::kinds::parts::trigger::RUN_SUFFIX;
use crate::resource::DecodeError;

/// The key prefix of operation registration records. It says "loads" because they were supported first.
const OPERATIONS: &str = "/offered-loads/";

/// The key prefix of one cluster's registered operations.
pub fn prefix(cluster: &str) -> String {
    format!("{OPERATIONS}{cluster}/")
}

/// The key of one operation's registration record.
pub fn key(cluster: &str, namespace: &str, name: &str) -> String {
    format!("{OPERATIONS}{cluster}/{namespace}/{name}")
}

/// The hub object that was created for a cluster's operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredOperation {
    #[serde(flatten)]
    pub record: RegistrationRecord,
    #[serde(default = "default_kind")]
    pub kind: OperationKind,
    /// The digest of the spec that the cluster last submitted. Edits made on the hub are kept until the cluster's spec
    /// changes.
    #[serde(default)]
    pub offered: String,
}

/// The default kind: old records have none, because all were loads.
const fn default_kind() -> OperationKind {
    OperationKind::DataLoad
}

/// The target that an operation writes to. Hub objects are given by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    Storage(&'a str),
    Repository(&'a str),
    /// An external location, opened with the cluster's own credentials.
    Outside,
}

/// An operation kind that the hub runs on behalf of a cluster's API server.
pub trait HubOperation: Recurring + PartialEq {
    const KIND: OperationKind;

    /// Sets the hub's name for the dataset, and clears the fields that only the cluster needs.
    fn set_hub_dataset(&mut self, dataset: &str);

    /// Restricts the operation to this cluster where possible, and to that cluster's Secrets.
    fn restrict_to(&mut self, _cluster: &str) {}

    /// The targets that the operation writes to.
    ///
    /// # Errors
    /// The reason why clusters may not request this operation.
    fn writes_to(&self) -> Result<Vec<Target<'_>>, &'static str> {
        Ok(Vec::new())
    }
}

/// Clears the fields of a spec that matter only in the cluster: the pod settings, the TTL and `runAfter`.
macro_rules! clear_cluster_fields {
    ($spec:expr) => {
        let spec = &mut $spec;
        spec.common.ttl_seconds_after_finished = None;
        // Drop `runAfter`, because it names an operation in the cluster, which has a different name on the hub.
        spec.run_after = None;
        (spec.pod_metadata, spec.affinity, spec.tolerations) = (None, None, None);
        (spec.node_selector, spec.resources) = (None, None);
        spec.scheduler_name = String::new();
    };
}

impl HubOperation for DataLoad {
    const KIND: OperationKind = OperationKind::DataLoad;

    fn set_hub_dataset(&mut self, dataset: &str) {
        let namespace = self.metadata.namespace.clone();
        self.spec.dataset = DatasetRef { name: dataset.to_owned(), namespace, ..DatasetRef::default() };
        clear_cluster_fields!(self.spec);
    }

    fn restrict_to(&mut self, cluster: &str) {
        cluster.clone_into(&mut self.spec.cluster);
    }
}

impl HubOperation for DataMigrate {
    const KIND: OperationKind = OperationKind::DataMigrate;

    fn set_hub_dataset(&mut self, dataset: &str) {
        for named in [&mut self.spec.from.dataset, &mut self.spec.to.dataset].into_iter().flatten() {
            dataset.clone_into(&mut named.name);
        }
        clear_cluster_fields!(self.spec);
        // The cluster's API server fills in 1, which means one pod there. Drop it, so that the hub does not take it for
        // one stream.
        self.spec.parallelism = self.spec.parallelism.filter(|streams| *streams > 1);
    }

    fn restrict_to(&mut self, cluster: &str) {
        // A target PersistentVolumeClaim that names no cluster is in the submitting cluster.
        if let Some(claim) =
            self.spec.to.external_storage.as_mut().filter(|external| external.is_claim() && external.cluster.is_empty())
        {
            cluster.clone_into(&mut claim.cluster);
        }
        // Secret references mean the cluster's Secrets, not the hub's.
        let outside = [&mut self.spec.from.external_storage, &mut self.spec.to.external_storage].into_iter().flatten();
        for option in outside.flat_map(|outside| &mut outside.encrypt_options) {
            cluster.clone_into(&mut option.value_from.secret_key_ref.cluster);
        }
    }

    /// The migration's targets. An import into a dataset counts as external. Clusters may not request a move or a
    /// cutover.
    fn writes_to(&self) -> Result<Vec<Target<'_>>, &'static str> {
        if self.spec.mode == MigrateMode::Move {
            return Err("spec.mode: `move` removes copies that the hub manages: use `copy`, or migrate on the hub");
        }
        if self.spec.mode == MigrateMode::Cutover {
            return Err("spec.mode: `cutover` makes a Storage of the hub the source: run `fluvial cutover` on the hub");
        }
        let is_outside = self.spec.to.external_storage.is_some() || self.spec.to.dataset.is_some();
        let outside = is_outside.then_some(Target::Outside);
        Ok(outside.into_iter().chain(self.targets().map(Target::Storage)).collect())
    }
}

impl HubOperation for DataBackup {
    const KIND: OperationKind = OperationKind::DataBackup;

    fn set_hub_dataset(&mut self, dataset: &str) {
        dataset.clone_into(&mut self.spec.dataset);
        self.spec.common.ttl_seconds_after_finished = None;
        self.spec.run_after = None;
    }

    fn writes_to(&self) -> Result<Vec<Target<'_>>, &'static str> {
        if self.spec.repository.is_empty() {
            return Err(
                "spec.repository: name a BackupRepository of the hub; `backupPath` is not supported as a destination",
            );
        }
        Ok(vec![Target::Repository(&self.spec.repository)])
    }
}

/// An operation that a cluster submits to the hub.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OperationRegistration {
    pub kind: OperationKind,
    pub namespace: String,
    /// The name to use on the hub.
    pub name: String,
    pub spec: Value,
}

impl OperationRegistration {
    /// Prepares an operation for submission; `dataset` is the dataset's name on the hub.
    ///
    /// # Errors
    /// If the operation cannot be serialized to JSON.
    pub fn new<O: HubOperation>(own: &O, dataset: &str) -> Result<Self, serde_json::Error> {
        let meta = own.meta();
        let mut on_hub = own.clone();
        on_hub.set_hub_dataset(dataset);
        let spec = serde_json::to_value(&on_hub)?["spec"].take();
        Ok(Self { kind: O::KIND, namespace: meta.namespace.clone(), name: called(&meta.name, &meta.uid), spec })
    }

    /// Builds the hub's object for an operation submitted by `cluster`.
    ///
    /// # Errors
    /// If the spec does not match the kind's schema.
    pub fn object<O: HubOperation>(&self, cluster: &str) -> Result<O, DecodeError> {
        let labels = json!({ CLUSTER_LABEL: cluster });
        let mut object = O::from_value(&json!({
            "apiVersion": O::INFO.api_version(), "kind": O::INFO.kind,
            "metadata": { "namespace": self.namespace, "name": self.name, "labels": labels }, "spec": self.spec,
        }))?;
        object.restrict_to(cluster);
        Ok(object)
    }

    /// A digest of the spec.
    pub fn digest(&self) -> String {
        BlockHash::of(self.spec.to_string().as_bytes()).to_string()
    }
}

/// Returns the name that a cluster's operation gets on the hub: `NAME-HASH`. The hash is of the uid, so a recreated
/// operation gets a new name.
pub fn called(name: &str, uid: &str) -> String {
    // Leave space for the run suffix of recurring operations.
    let longest = NameRule::Dns1035Label.longest() - RUN_SUFFIX - DIGEST - 1;
    let name = name.get(..longest).unwrap_or(name);
    format!("{}-{}", name, short_hash(uid, DIGEST))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::operations::databackup::DataBackupSpec;
    use crate::kinds::operations::dataload::DataLoadSpec;
    use crate::kinds::operations::datamigrate::{DataEnd, DataMigrateSpec, StorageRef};

    #[test]
    fn load_is_limited_to_its_cluster_and_renamed_when_recreated() {
        let mut own = DataLoad::new("n", &"a".repeat(63), DataLoadSpec { cluster: "b".into(), ..Default::default() });
        own.metadata.uid = "one".into();
        let registration = OperationRegistration::new(&own, "set-a").unwrap();
        let load: DataLoad = registration.object("a").unwrap();
        assert_eq!((load.spec.cluster.as_str(), load.spec.dataset.name.as_str()), ("a", "set-a"));
        assert_eq!(NameRule::Dns1035Label.problem(&registration.name), None, "{}", registration.name);
        own.metadata.uid = "two".into();
        assert_ne!(OperationRegistration::new(&own, "set-a").unwrap().name, registration.name);
    }

    #[test]
    fn migration_uses_the_hub_dataset_name_and_cannot_move() {
        let dataset = DatasetRef { name: "set".into(), namespace: "n".into(), ..DatasetRef::default() };
        let from = DataEnd { dataset: Some(dataset), ..DataEnd::default() };
        let to =
            DataEnd { storage: Some(StorageRef { name: "west".into(), path: String::new() }), ..DataEnd::default() };
        let spec = DataMigrateSpec { from, to, parallelism: Some(1), ..DataMigrateSpec::default() };
        let own = DataMigrate::new("n", "m", spec);
        let mut on_hub: DataMigrate = OperationRegistration::new(&own, "set-a").unwrap().object("a").unwrap();
        assert_eq!((on_hub.dataset(), on_hub.spec.parallelism), (Some(("n", "set-a")), None));
        assert_eq!(on_hub.target(), Some("west"));
        assert_eq!(on_hub.writes_to(), Ok(vec![Target::Storage("west")]));
        for mode in [MigrateMode::Move, MigrateMode::Cutover] {
            on_hub.spec.mode = mode;
            assert!(on_hub.writes_to().is_err(), "{mode:?}");
        }
    }

    #[test]
    fn a_backup_needs_a_repository_of_the_hub() {
        let mut own = DataBackup::new("n", "b", DataBackupSpec { dataset: "set".into(), ..DataBackupSpec::default() });
        assert!(own.writes_to().is_err());
        own.spec.repository = "vault".into();
        assert_eq!(own.writes_to(), Ok(vec![Target::Repository("vault")]));
    }

    #[test]
    fn old_records_without_a_kind_are_loads() {
        let old: RegisteredOperation = serde_json::from_value(json!({ "name": "load-1", "uid": "u" })).unwrap();
        assert_eq!((old.kind, old.record.name.as_str()), (OperationKind::DataLoad, "load-1"));
    }
}
