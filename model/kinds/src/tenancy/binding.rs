//! ①③ Binds an operation to the datasets that it was created for, so that it never works on a later dataset of the same
//! name.
//!
//! Admission records their uids in `status.datasetUids`, and the planner adds those of datasets that appear later.
//! Runs, flow steps and the parts of a migration inherit the uids of their parent.
//!
//! Invariant: the uid recorded for a name changes only when the same dataset gets a new uid by being renamed.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::kinds::data::dataset::Dataset;
use crate::kinds::operations::dataflow::DataFlow;
use crate::kinds::operations::datarestore::DataRestore;
use crate::resource::Resource as _;

/// The uids of datasets, by name.
pub type DatasetUids = BTreeMap<String, String>;

/// The dataset that an operation of this kind and spec works on. A restore into a directory has none, because it uses
/// the dataset's name only to find snapshots.
fn dataset_of<'a>(kind: &str, spec: &'a Value) -> Option<&'a str> {
    if kind == DataRestore::INFO.kind && spec["storage"].as_str().is_none_or(str::is_empty) {
        return None;
    }
    let fields = ["/dataset", "/dataset/name", "/from/dataset/name", "/to/dataset/name"];
    fields.iter().find_map(|field| spec.pointer(field)?.as_str()).filter(|name| !name.is_empty())
}

/// Whether `namespace` is set and differs from the operation's own. Datasets of other namespaces are not bound here,
/// because [`crate::tenancy::shared_inputs`] records their uids.
fn is_other_namespace(operation: &Value, namespace: Option<&str>) -> bool {
    namespace.is_some_and(|namespace| !namespace.is_empty() && operation["metadata"]["namespace"] != namespace)
}

/// The names of the datasets that an operation works on in its own namespace. For a flow, only the names that are known
/// before any step has run.
pub fn names(kind: &str, operation: &Value) -> BTreeSet<String> {
    if kind != DataFlow::INFO.kind {
        if is_other_namespace(operation, operation["spec"]["dataset"]["namespace"].as_str()) {
            return BTreeSet::new();
        }
        return dataset_of(kind, &operation["spec"]).map(str::to_owned).into_iter().collect();
    }
    let Ok(flow) = DataFlow::from_value(operation) else { return BTreeSet::new() };
    let parameter_value = |reference: &str| flow.spec.parameters.get(reference.strip_prefix("parameters.")?).cloned();
    // A step is skipped if its dataset's name or namespace cannot be filled in from the flow's parameters alone.
    let dataset_names = flow.spec.steps.iter().filter_map(|step| {
        let spec = Value::Object(step.spec.0.clone());
        let namespace = spec["dataset"]["namespace"].as_str().unwrap_or_default();
        if is_other_namespace(operation, Some(&crate::substitution::fill_text(namespace, &parameter_value).ok()?)) {
            return None;
        }
        crate::substitution::fill_text(dataset_of(step.kind.kind().info.kind, &spec)?, &parameter_value).ok()
    });
    dataset_names.filter(|name| name.len() <= crate::decoding::names::MAX_SUBDOMAIN).collect()
}

/// Whether `dataset` has this uid now, or had it before it was renamed.
pub fn is_same(uid: &str, dataset: &Dataset) -> bool {
    dataset.metadata.uid == uid
        || dataset.status.iter().flat_map(|status| &status.earlier_uids).any(|earlier| earlier == uid)
}

/// The datasets that an operation is bound to.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Binding {
    pub uids: DatasetUids,
    /// A message that names a bound dataset which was deleted, if there is one.
    pub lost: Option<String>,
}

impl Binding {
    /// Records the uid of the dataset with this name, and sets `lost` if the dataset that was bound earlier is gone.
    ///
    /// `recorded_uid` is the uid recorded so far, and `current_dataset` is the dataset that has the name now. Without
    /// either, nothing is recorded.
    pub fn add(&mut self, name: &str, recorded_uid: Option<&str>, current_dataset: Option<&Dataset>) {
        let current_dataset = current_dataset.filter(|dataset| dataset.metadata.deletion_timestamp.is_none());
        let bound_dataset = current_dataset.filter(|dataset| recorded_uid.is_none_or(|uid| is_same(uid, dataset)));
        let Some(uid) = bound_dataset.map(|dataset| dataset.metadata.uid.as_str()).or(recorded_uid) else { return };
        self.uids.insert(name.to_owned(), uid.to_owned());
        if bound_dataset.is_none() {
            let advice = match current_dataset {
                Some(_) => "; the dataset that has this name now is another one, and needs a new operation",
                None => "",
            };
            self.lost.get_or_insert(format!("dataset {name}, for which the operation was made, was deleted{advice}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_is_bound_to_the_first_dataset_that_has_it() {
        let dataset = |metadata: Value, earlier: &[&str]| {
            Some(Dataset::from_value(&json!({ "metadata": metadata, "status": { "earlierUids": earlier } })).unwrap())
        };
        let deleting = || dataset(json!({ "uid": "a", "deletionTimestamp": "2026-01-01T00:00:00Z" }), &[]);
        for (known, found, uid, is_lost) in [
            (None, None, None, false),
            (None, deleting(), None, false),
            (None, dataset(json!({ "uid": "a" }), &[]), Some("a"), false),
            (Some("a"), dataset(json!({ "uid": "a" }), &[]), Some("a"), false),
            (Some("a"), dataset(json!({ "uid": "c" }), &["a", "b"]), Some("c"), false),
            (Some("a"), dataset(json!({ "uid": "b" }), &[]), Some("a"), true),
            (Some("a"), deleting(), Some("a"), true),
            (Some("a"), None, Some("a"), true),
        ] {
            let mut binding = Binding::default();
            binding.add("d", known, found.as_ref());
            assert_eq!(
                (binding.uids.get("d").map(String::as_str), binding.lost.is_some()),
                (uid, is_lost),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_flow_is_bound_to_the_datasets_of_its_steps() {
        let step = |kind: &str, spec: Value| json!({ "name": "s", "kind": kind, "spec": spec });
        let steps = [
            step("DataLoad", json!({ "dataset": { "name": "${parameters.p}" } })),
            step("DataLoad", json!({ "dataset": { "name": "${steps.s.result}" } })),
            step("DataMigrate", json!({ "from": { "dataset": { "name": "b" } }, "version": "${steps.s.result}" })),
            step("DataRestore", json!({ "dataset": "c", "storage": "s" })),
            step("DataRestore", json!({ "dataset": "d", "directory": "/d" })),
        ];
        let flow = json!({ "spec": { "parameters": { "p": "a" }, "steps": steps } });
        assert_eq!(Vec::from_iter(names("DataFlow", &flow)), ["a", "b", "c"]);
    }
}
