//! ① The fields in which objects name clusters, Storages, repositories and folders.
//!
//! Deliberately absent: places that the planner chooses, and paths in Secrets or behind links, which agents check.

use std::collections::BTreeSet;

use fluvial_base::storage::backends;
use serde_json::Value;

use super::need::Need;
use crate::kinds::data::dataset::annotations::SOURCE_CLUSTERS;
use crate::registration::CLUSTER_LABEL;
use crate::substitution;

/// The fields of any spec that say which data goes where.
const PLACES: [&str; 17] = [
    "accessModes",
    "cluster",
    "clusters",
    "dataset",
    "datasets",
    "directory",
    "from",
    "mode",
    "mounts",
    "node",
    "readOnly",
    "runtimes",
    "sharedEncryptOptions",
    "sharedOptions",
    "storage",
    "storages",
    "to",
];
/// The name suffixes of options whose value may be a path on the agent's machine.
const PATH_OPTIONS: [&str; 6] = ["file", "keytab", "private_key", "credential.path", "cache-dir", "bucket"];

/// Whether objects of this kind can name clusters, Storages, repositories or folders, and so can need a grant.
pub fn names_places(kind: &str) -> bool {
    kind.starts_with("Data") || kind.ends_with("Runtime") || ["Placement", "CopyRule"].contains(&kind)
}

/// Whether an update changes which data goes where: either one of the spec fields in `PLACES`, or the grants that the
/// object needs.
pub fn changes_places(kind: &str, old: &Value, new: &Value) -> bool {
    PLACES.iter().any(|field| old["spec"][field] != new["spec"][field]) || needs(kind, old) != needs(kind, new)
}

/// The clusters, Storages, repositories and folders that an object's spec and metadata name, regardless of who created
/// the object.
pub fn needs(kind: &str, object: &Value) -> Vec<Need> {
    let metadata = &object["metadata"];
    let namespace = text(&metadata["namespace"]).unwrap_or_default();
    let mut collector = NeedCollector { namespace, clusters: Vec::new(), needs: BTreeSet::new() };
    // Datasets and runtimes can also name clusters in an annotation, separated by commas, and in a label.
    if kind == "Dataset" || kind.ends_with("Runtime") {
        let sources = text(&metadata["annotations"][SOURCE_CLUSTERS]).into_iter().flat_map(|names| names.split(','));
        for name in
            sources.map(str::trim).filter(|name| !name.is_empty()).chain(text(&metadata["labels"][CLUSTER_LABEL]))
        {
            collector.add_cluster(name);
        }
    }
    if names_places(kind) {
        collector.add_spec(kind, &object["spec"]);
    }
    collector.needs.into_iter().collect()
}

/// The locations for which a spec, or one of its flow steps, declares a cloud or region.
///
/// Each is returned as `[mountPoint, uri, endpoint, shared endpoint, cloud, region]`, with null for absent fields.
pub fn declared_sites(spec: &Value) -> Vec<[&Value; 6]> {
    let ends = [&spec["from"]["externalStorage"], &spec["to"]["externalStorage"]];
    let declared = items(&spec["mounts"])
        .chain(ends)
        .filter(|location| text(&location["cloud"]).or(text(&location["region"])).is_some());
    let shared = &spec["sharedOptions"]["endpoint"];
    declared
        .map(|location| {
            [
                &location["mountPoint"],
                &location["uri"],
                &location["options"]["endpoint"],
                shared,
                &location["cloud"],
                &location["region"],
            ]
        })
        .chain(items(&spec["steps"]).flat_map(|step| declared_sites(&step["spec"])))
        .collect()
}

/// The path on the agent's machine that an option names, if any.
pub fn option_path<'a>(key: &str, value: &'a str) -> Option<&'a str> {
    if let Some(database) = value.trim().strip_prefix("sqlite3://") {
        // SQLite writes its journal beside the database, so the whole folder is needed.
        let (folder, _) = database.split('?').next()?.rsplit_once('/')?;
        return Some(if folder.is_empty() { "/" } else { folder });
    }
    let key = key.to_ascii_lowercase();
    let is_path = value.starts_with('/') && PATH_OPTIONS.iter().any(|end| key.ends_with(end));
    match folder_of(value) {
        // The value is not the URI of a folder, but the option's name shows that it is a path.
        None if is_path || key == "ca_file" => Some(value),
        folder => folder,
    }
}

/// The path of a URI that names a local folder; `None` for other URIs.
fn folder_of(uri: &str) -> Option<&str> {
    let (scheme, path) = uri.split_once("://")?;
    (backends::find(scheme)?.scheme == "file").then_some(path)
}

/// The value as a string; `None` if it is empty or not a string.
fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// The items of an array; nothing for any other value.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Collects the needs of one object.
struct NeedCollector<'a> {
    namespace: &'a str,
    /// The clusters on which the object's folders are; empty if the object names none.
    clusters: Vec<String>,
    needs: BTreeSet<Need>,
}

impl NeedCollector<'_> {
    /// Collects the needs of the spec of an object of this kind.
    fn add_spec(&mut self, kind: &str, spec: &Value) {
        for event in items(&spec["trigger"]["events"]) {
            self.add_named(Need::Cluster, &event["cluster"]);
        }
        if let Some(cluster) = text(&spec["cluster"]).or(text(&spec["directory"]["cluster"])) {
            self.add_cluster(cluster);
        }
        match kind {
            "Dataset" => {
                for mount in items(&spec["mounts"]) {
                    self.add_uri(&mount["mountPoint"]);
                    self.add_options(&mount["options"], &mount["encryptOptions"]);
                }
                self.add_options(&spec["sharedOptions"], &spec["sharedEncryptOptions"]);
                self.add_uri(&spec["dataRestoreLocation"]["path"]);
            }
            "DataMigrate" => self.add_migration(spec),
            "DataBackup" | "DataRestore" => {
                self.add_named(Need::Repository, &spec["repository"]);
                self.add_named(Need::Storage, &spec["storage"]);
                self.add_folder(text(&spec["directory"]["path"]).filter(|_| text(&spec["storage"]).is_none()));
                self.add_uri(&spec["backupPath"]);
            }
            "DatasetMount" => self.add_folder(text(&spec["directory"])),
            "Placement" => items(&spec["clusters"]["names"]).for_each(|name| self.add_named(Need::Cluster, name)),
            "CopyRule" => items(&spec["storages"]["names"]).for_each(|name| self.add_named(Need::Storage, name)),
            "DataFlow" => self.add_steps(spec),
            "DataLoad" => {}
            _ => self.add_host_paths(spec),
        }
    }

    /// Collects the needs of a DataMigrate's spec: its external locations and its target Storages.
    fn add_migration(&mut self, spec: &Value) {
        for external in [&spec["from"]["externalStorage"], &spec["to"]["externalStorage"]] {
            self.add_uri(&external["uri"]);
            self.add_named(Need::Cluster, &external["cluster"]);
            self.add_options(&external["options"], &external["encryptOptions"]);
        }
        let dataset = text(&spec["from"]["dataset"]["name"]).unwrap_or_default();
        // In the namespace `default`, a mirror's default path is the dataset's name without a namespace prefix.
        let has_no_prefix = self.namespace == "default" && matches!(text(&spec["mode"]), Some("sync" | "cutover"));
        for target in items(&spec["to"]["storages"]).chain([&spec["to"]["storage"]]) {
            let Some(storage) = text(&target["name"]) else { continue };
            self.needs.insert(match text(&target["path"]) {
                Some(path) => Need::copy((self.namespace, dataset), storage, path),
                None if has_no_prefix => Need::copy((self.namespace, dataset), storage, dataset),
                None => Need::Storage(storage.to_owned()),
            });
        }
    }

    /// Collects the needs of a flow's steps, after filling in the flow's parameters.
    ///
    /// A need is left out if it depends on another step's result, or if the text of all needs would exceed `MAX_BODY`
    /// bytes. Such needs are checked when their step starts.
    fn add_steps(&mut self, flow: &Value) {
        // Stands in for a value that is only known at run time.
        const UNKNOWN: &str = "${}";
        let lookup = |reference: &str| {
            let value = reference.strip_prefix("parameters.").and_then(|name| flow["parameters"][name].as_str());
            Some(value.unwrap_or(UNKNOWN).to_owned())
        };
        let mut collected_needs = std::mem::take(&mut self.needs);
        let mut bytes_left = fluvial_base::limits::MAX_BODY;
        for step in items(&flow["steps"]) {
            let Ok(spec) = substitution::fill(&step["spec"], &lookup) else { continue };
            self.clusters.clear();
            self.add_spec(text(&step["kind"]).unwrap_or_default(), &spec);
            // `self.needs` now holds only this step's needs.
            for need in std::mem::take(&mut self.needs) {
                let need_text = format!("{need:?}");
                if !need_text.contains(UNKNOWN) && need_text.len() <= bytes_left && collected_needs.insert(need) {
                    bytes_left -= need_text.len();
                }
            }
        }
        self.needs = collected_needs;
    }

    /// Collects the `hostPath` volumes and path options anywhere in a runtime or a job. The path of a cache tier needs
    /// no grant, because agents choose it.
    fn add_host_paths(&mut self, value: &Value) {
        self.add_folder(text(&value["hostPath"]["path"]));
        self.add_options(&value["options"], &Value::Null);
        for inner in items(value).chain(value.as_object().into_iter().flat_map(serde_json::Map::values)) {
            self.add_host_paths(inner);
        }
    }

    /// Collects the paths that plain options name, and the clusters from which secret options are read.
    fn add_options(&mut self, plain: &Value, secret: &Value) {
        for (key, value) in plain.as_object().into_iter().flatten() {
            self.add_folder(text(value).and_then(|value| option_path(key, value)));
        }
        for option in items(secret) {
            self.add_named(Need::Cluster, &option["valueFrom"]["secretKeyRef"]["cluster"]);
        }
    }

    /// Records that the object needs this cluster, and that its folders are there.
    fn add_cluster(&mut self, name: &str) {
        self.needs.insert(Need::Cluster(name.to_owned()));
        self.clusters.push(name.to_owned());
    }

    /// Records the need that `need` builds from the name in a field, unless the field is empty.
    fn add_named(&mut self, need: fn(String) -> Need, name: &Value) {
        self.needs.extend(text(name).map(|name| need(name.to_owned())));
    }

    /// Records a need for the folder that a URI names, if it names one.
    fn add_uri(&mut self, uri: &Value) {
        self.add_folder(text(uri).and_then(folder_of));
    }

    /// Records a need for a folder on each of the object's clusters, or on any cluster if it names none.
    fn add_folder(&mut self, path: Option<&str>) {
        let Some(path) = path else { return };
        if self.clusters.is_empty() {
            self.needs.insert(Need::Folder { cluster: None, path: path.to_owned() });
        }
        let clusters = self.clusters.iter().cloned().map(Some);
        self.needs.extend(clusters.map(|cluster| Need::Folder { cluster, path: path.to_owned() }));
    }
}
