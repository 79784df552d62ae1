//! ③ Finds the objects that would stop working if an AccessGrant were deleted, and the commands that would grant them
//! what they need.
//!
//! An object depends on the clusters, folders and Storages that it names, and on those that the planner has chosen for
//! it.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::storage::place::is_within;
use fluvial_kinds::grants::{self, Grants, Need};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::uri::Uri;
use serde::Serialize;
use serde_json::Value;

use crate::protocol::desired::{JOB_MOUNTS, split_assignment_key};

/// The most objects that are named for one namespace. The suggested command still covers all objects.
const MAX_OBJECTS: usize = 100;

/// What one namespace would lose.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Impact {
    pub namespace: String,
    /// For each object, as `KIND/NAME`, the clusters, folders and Storages that it could no longer use.
    pub objects: BTreeMap<String, String>,
    /// Whether more objects are affected than `objects` names.
    pub more: bool,
    pub command: String,
}

#[derive(Debug, Default)]
struct Losses {
    needs: BTreeSet<Need>,
    objects: BTreeMap<String, BTreeSet<Need>>,
    more: bool,
}

/// Collects the impact from a fleet's objects and assignments, in any order.
#[derive(Debug)]
pub struct ImpactAnalysis {
    before: Grants,
    after: Grants,
    storages: Vec<Storage>,
    repositories: Vec<BackupRepository>,
    losses: BTreeMap<String, Losses>,
    /// The namespaces that cannot do without grants. Each has an object that an ordinary user wrote, or an object for
    /// which the hub chooses clusters or Storages.
    bound: BTreeSet<String>,
}

impl ImpactAnalysis {
    /// Starts to analyse the effect of deleting the AccessGrant named `deleted` from the grants `before`.
    pub fn new(before: Grants, deleted: &str, storages: Vec<Storage>, repositories: Vec<BackupRepository>) -> Self {
        let after = before.without(deleted);
        Self { before, after, storages, repositories, losses: BTreeMap::new(), bound: BTreeSet::new() }
    }

    /// Records the clusters, folders and Storages that an object could no longer use. These may be named in its spec,
    /// hold its copies, or work for it. Operations that have ended are skipped.
    pub fn add_object(&mut self, kind: &str, object: &Value) {
        let metadata = &object["metadata"];
        let status = &object["status"];
        let namespace = text(&metadata["namespace"]);
        let name = text(&metadata["name"]);
        // A finished object still counts if it is a schedule, which shows the phase of its last run, or a backup, whose
        // snapshot stays in use.
        let can_end = !["Dataset", "DatasetMount"].contains(&kind);
        let has_ended = match text(&status["phase"]) {
            "Complete" => kind != "DataBackup" && status["runs"].is_null(),
            "Failed" => status["runs"].is_null(),
            phase => phase == "Cancelled",
        };
        if can_end && has_ended {
            return;
        }

        // Collect what the spec names.
        let is_by_user = !grants::is_exempt_value(object);
        // Placements and rules obey the grants even if an administrator made them. If the namespace has no grant at
        // all, they use only the places that they name.
        let place_choice = match kind {
            "Placement" => Some(&object["spec"]["clusters"]),
            "CopyRule" => Some(&object["spec"]["storages"]),
            _ => None,
        };
        let mut needs = if is_by_user || place_choice.is_some() { grants::needs(kind, object) } else { Vec::new() };
        needs.retain(|need| !matches!(need, Need::Folder { path, .. } if is_within(path, JOB_MOUNTS)));
        if is_by_user || place_choice.is_some_and(|place_choice| place_choice["names"][0].is_null()) {
            self.bound.insert(namespace.to_owned());
        }

        // Add the Storages that hold the object's copies.
        for dataset_copy in status["homes"].as_array().into_iter().flatten() {
            let Some(storage) = self.storage(text(&dataset_copy["storage"])) else { continue };
            let storage_uri = Uri::parse(&storage.spec.uri).map(|uri| uri.to_string()).unwrap_or_default();
            needs.push(match text(&dataset_copy["uri"]).strip_prefix(&storage_uri) {
                Some(path) if is_by_user => Need::copy((namespace, name), &storage.metadata.name, path),
                _ => Need::Storage(storage.metadata.name.clone()),
            });
        }

        // Add the clusters of those Storages, and the clusters that the planner has chosen for the object.
        let chosen_clusters = [&status["sourceCluster"], &status["executor"], &status["plan"]["through"]].map(text);
        let clusters = needs.iter().filter_map(|need| self.cluster_of(need)).chain(chosen_clusters);
        let clusters = clusters.filter(|name| self.before.clusters.contains_key(*name));
        let cluster_needs: Vec<Need> = clusters.map(|name| Need::Cluster(name.to_owned())).collect();
        for need in needs.into_iter().chain(cluster_needs) {
            self.add(namespace, kind, name, need);
        }
    }

    /// Records that a dataset needs the cluster in an assignment's store key.
    pub fn add_assignment(&mut self, key: &str) {
        let Some((cluster, id)) = split_assignment_key(key) else { return };
        if let [_, namespace, dataset, ..] = id.split('/').collect::<Vec<_>>()[..]
            && self.before.namespaces.contains_key(namespace)
        {
            self.add(namespace, "Dataset", dataset, Need::Cluster(cluster.to_owned()));
        }
    }

    /// Records that an object needs a cluster, folder, Storage or repository, if deleting the grant would take it away.
    pub fn add(&mut self, namespace: &str, kind: &str, name: &str, need: Need) {
        if !self.before.allows(namespace, &need) || self.after.allows(namespace, &need) {
            return;
        }
        let need = self.after.least(need);
        let losses = self.losses.entry(namespace.to_owned()).or_default();
        let object = format!("{}/{name}", kind.to_lowercase());
        if losses.objects.len() < MAX_OBJECTS || losses.objects.contains_key(&object) {
            losses.objects.entry(object).or_default().insert(need.clone());
        } else {
            losses.more = true;
        }
        losses.needs.insert(need);
    }

    /// The impact on each namespace. A namespace that has no other grant and needs none is left out, because it loses
    /// nothing.
    pub fn finish(mut self) -> Vec<Impact> {
        self.losses.retain(|name, _| self.bound.contains(name) || self.after.of(name).next().is_some());
        let impact = |(namespace, Losses { needs, objects, more }): (String, Losses)| Impact {
            command: grants::command(&namespace, &Vec::from_iter(needs)),
            objects: objects.into_iter().map(|(name, needs)| (name, grants::listed(&Vec::from_iter(needs)))).collect(),
            namespace,
            more,
        };
        self.losses.into_iter().map(impact).collect()
    }

    fn storage(&self, name: &str) -> Option<&Storage> {
        self.storages.iter().find(|storage| storage.metadata.name == name)
    }

    /// The cluster that a Storage or a repository belongs to.
    fn cluster_of(&self, need: &Need) -> Option<&str> {
        match need {
            Need::Storage(storage) | Need::StoragePath { storage, .. } | Need::DefaultMirror { storage, .. } => {
                Some(&self.storage(storage)?.spec.cluster)
            }
            Need::Repository(name) => {
                Some(&self.repositories.iter().find(|repository| repository.metadata.name == *name)?.spec.cluster)
            }
            Need::Cluster(_) | Need::Folder { .. } => None,
        }
    }
}

/// The string in a JSON value; empty if the value is not a string.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::storage::StorageSpec;
    use fluvial_kinds::meta::TRUSTED;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_command_has_named_and_chosen_places_but_not_those_of_ended_or_administrators_objects() {
        let known = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), BTreeMap::new())).collect();
        let grants = Grants { namespaces: known(&["a", "own"]), clusters: known(&["lab", "nas"]), ..Grants::default() };
        let spec = StorageSpec { uri: "file:///s/".into(), cluster: "nas".into(), ..StorageSpec::default() };
        let mut analysis = ImpactAnalysis::new(
            grants,
            fluvial_kinds::kinds::identity::accessgrant::OPEN,
            vec![Storage::new("", "s", spec)],
            Vec::new(),
        );
        let mut dataset = json!({
            "metadata": { "namespace": "a", "name": "d" }, "spec": { "mounts": [{ "mountPoint": "file:///in" }] },
            "status": { "sourceCluster": "lab", "homes": [{ "storage": "s", "uri": "file:///s/public" }] },
        });
        analysis.add_object("Dataset", &dataset);
        let ended =
            json!({ "metadata": dataset["metadata"], "spec": { "cluster": "x" }, "status": { "phase": "Complete" } });
        analysis.add_object("DataLoad", &ended);
        dataset["metadata"] = json!({ "namespace": "own", "name": "d", "annotations": { TRUSTED: "true" } });
        analysis.add_object("Dataset", &dataset);
        analysis.add_assignment("/assignments/gpu/cache/a/d/uid");
        let commands: Vec<String> = analysis.finish().into_iter().map(|impact| impact.command).collect();
        let flags = "--cluster gpu --cluster lab --cluster nas --folder '*:/in' --storage s:public";
        assert_eq!(commands, [format!("fluvial namespace allow a {flags}")]);
    }
}
