//! Registered datasets and their syncs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use fluvial_kinds::kinds::operations::datamigrate::DataMigrateStatus;
use fluvial_tests::federation::Api;
use serde_json::{Value, json};

/// Makes a folder whose files hold their own names.
pub fn folder(path: PathBuf, names: &str) -> PathBuf {
    for name in names.split(' ') {
        fs::create_dir_all(path.join(name).parent().unwrap()).unwrap();
        fs::write(path.join(name), name).unwrap();
    }
    path
}

pub fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_below(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// The sorted paths of the files in a folder.
pub fn names(folder: &Path) -> String {
    let mut all: Vec<_> =
        files_below(folder).iter().map(|file| file.strip_prefix(folder).unwrap().display().to_string()).collect();
    all.sort();
    all.join(" ")
}

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({ "name": name, "labels": { "fluvial.io/registered": "true" } });
    json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
}

/// Creates or changes a dataset. `mount` has further fields of its source.
pub fn register(api: &Api, name: &str, source: &Path, mut mount: Value) {
    mount["mountPoint"] = json!(format!("file://{}", source.display()));
    mount["name"] = json!("data");
    mount["path"] = json!("/");
    mount["options"] = json!({ "skip_unsupported": "true" });
    api.apply(&object("Dataset", name, &json!({ "mounts": [mount] })).to_string()).unwrap();
}

/// Starts a sync to `STORAGE:PATH`, and returns its name. A key `continues` in `spec` is turned into the annotation
/// `fluvial.io/continues`.
pub fn begin(api: &Api, dataset: &str, target: &str, mut spec: Value) -> String {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let name = format!("sync-{}", COUNT.fetch_add(1, Ordering::Relaxed));
    let (storage, path) = target.split_once(':').unwrap();
    let continues = spec.as_object_mut().unwrap().remove("continues");
    spec["mode"] = json!("sync");
    spec["from"] = json!({ "dataset": { "name": dataset } });
    spec["to"] = json!({ "storage": { "name": storage, "path": path } });
    let mut sync = object("DataMigrate", &name, &spec);
    if continues.is_some() {
        sync["metadata"]["annotations"] = json!({ "fluvial.io/continues": jiff::Timestamp::now().to_string() });
    }
    api.create(&sync.to_string()).unwrap();
    name
}

/// Waits for the end of a sync, and returns its status. `expected` is in its counts, its message or its notes.
#[track_caller]
pub fn ends(api: &Api, name: &str, phase: &str, expected: &str) -> Value {
    api.ended(name);
    let status = api.get("datamigrate", name).unwrap()["status"].clone();
    let typed: DataMigrateStatus = serde_json::from_value(status.clone()).unwrap();
    let counts = typed.changes.map(|changes| changes.counts()).unwrap_or_default();
    let result = format!("{counts}: {}", typed.operation.full_message());
    assert!(status["phase"] == phase && result.contains(expected), "{status}");
    status
}

#[track_caller]
pub fn syncs(api: &Api, dataset: &str, target: &str, spec: Value, expected: &str) -> Value {
    ends(api, &begin(api, dataset, target, spec), "Complete", expected)
}

#[track_caller]
pub fn fails(api: &Api, dataset: &str, target: &str, spec: Value, expected: &str) {
    ends(api, &begin(api, dataset, target, spec), "Failed", expected);
}
