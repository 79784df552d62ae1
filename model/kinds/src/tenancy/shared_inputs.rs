//! ①③ The datasets of other namespaces that a job reads, and the record of which of them its creator was allowed to
//! read.
//!
//! Invariants: a job gets such a dataset only if the record lists it, and only while its creator may read its files;
//! clients cannot set, change or remove the record, and runs and flow steps inherit it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::access::ActionTarget;
use crate::decoding::names::DATA_GROUP;
use crate::kinds::data::dataset::Dataset;
use crate::kinds::operations::dataflow::{DataFlow, StepKind};
use crate::kinds::operations::dataprocess::{ClaimedDataset, DataProcess};
use crate::meta::{ObjectMeta, SHARED_INPUTS};
use crate::resource::Resource as _;
use crate::substitution;
use crate::tenancy::binding;

/// What the hub records when it admits a job or a flow that reads datasets of other namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedInputs {
    /// The groups that the creator had.
    pub groups: Vec<String>,
    /// The uid of each dataset, by `NAMESPACE/NAME`.
    pub datasets: BTreeMap<String, String>,
}

impl SharedInputs {
    /// Reads the record from an object's annotation. A missing or invalid annotation yields a record that lists no
    /// dataset.
    pub fn of(metadata: &ObjectMeta) -> Self {
        metadata.annotations.get(SHARED_INPUTS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Whether the record lists this very dataset, rather than an earlier one of the same name.
    pub fn lists(&self, dataset: &Dataset) -> bool {
        let ObjectMeta { namespace, name, .. } = &dataset.metadata;
        self.datasets.get(&format!("{namespace}/{name}")).is_some_and(|uid| binding::is_same(uid, dataset))
    }
}

/// The RBAC resource for reading a dataset's files. A job's creator needs the verb `get` on it to use a dataset of
/// another namespace.
pub const fn files<'a>(namespace: &'a str, name: &'a str) -> ActionTarget<'a> {
    ActionTarget::Resource { group: DATA_GROUP, resource: Dataset::INFO.plural, subresource: "file", namespace, name }
}

/// The datasets of other namespaces that a job, or the jobs of a flow, read, each as namespace and name. A name that
/// depends on the result of a step is left out, so that step gets no access.
pub fn named(kind: &str, object: &Value) -> BTreeSet<(String, String)> {
    let jobs = if kind == DataProcess::INFO.kind {
        DataProcess::from_value(object).into_iter().collect()
    } else if kind == DataFlow::INFO.kind {
        DataFlow::from_value(object).map(|flow| jobs_of(&flow)).unwrap_or_default()
    } else {
        Vec::new()
    };
    let claims = jobs.iter().flat_map(DataProcess::all_claims).filter(|claim| claim.name_problem().is_none());
    let owned = |claim: ClaimedDataset| claim.shared().map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
    claims.filter_map(owned).collect()
}

/// Builds a DataProcess for each job step of a flow, with only the fields that name datasets. Steps that cannot be
/// decoded are skipped.
fn jobs_of(flow: &DataFlow) -> Vec<DataProcess> {
    // A question mark stands for the result of a step, because no valid name contains one.
    let lookup = |reference: &str| {
        let parameter = reference.strip_prefix("parameters.").and_then(|name| flow.spec.parameters.get(name));
        Some(parameter.map_or("?", String::as_str).to_owned())
    };
    let steps = flow.spec.steps.iter().filter(|step| step.kind == StepKind::DataProcess);
    let jobs = steps.filter_map(|step| {
        let spec = json!({ "dataset": step.spec.0.get("dataset"), "processor": step.spec.0.get("processor") });
        let spec = serde_json::from_value(substitution::fill(&spec, &lookup).ok()?).ok()?;
        Some(DataProcess::new(&flow.metadata.namespace, &step.name, spec))
    });
    jobs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_names_the_shared_datasets_that_are_known_before_it_runs() {
        let step = |namespace: &str, claim: &str| {
            let script = json!({
                "source": "echo ${steps.a.result}", "volumeMounts": [{ "name": "v", "mountPath": "/v" }],
                "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": claim } }],
            });
            let dataset = json!({ "namespace": namespace, "name": "d", "mountPath": "/d" });
            json!({ "name": "s", "kind": "DataProcess", "spec": { "dataset": dataset, "processor": { "script": script } } })
        };
        let steps = [
            step("${parameters.team}", "own/results"),
            step("own", "b/e@${steps.a.result}"),
            step("${steps.a.result}", "c/${steps.a.result}"),
        ];
        let spec = json!({ "parameters": { "team": "a" }, "steps": steps });
        let flow = json!({ "metadata": { "namespace": "own" }, "spec": spec });

        let found = named("DataFlow", &flow).into_iter().map(|(namespace, name)| format!("{namespace}/{name}"));

        assert_eq!(Vec::from_iter(found), ["a/d", "b/e"]);
        assert!(binding::names("DataFlow", &flow).contains("d"));
        let only_shared = json!({ "metadata": { "namespace": "own" }, "spec": step("a", "e")["spec"] });
        assert!(binding::names("DataProcess", &only_shared).is_empty());
    }
}
