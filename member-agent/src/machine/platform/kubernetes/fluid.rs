//! Cache status and loads for clusters where Fluid serves the Datasets (`--adopt`).
//!
//! Each load becomes a DataLoad in the cluster, run by Fluid's controllers. Invariant: objects created by Fluid or by
//! users are never modified.

use fluvial_base::cache::DatasetKey;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::desired::LoadWork;
use fluvial_model::protocol::report::{LoadPhase, LoadReport};
use fluvial_operator::agent::FluidStatus;
use fluvial_operator::dataset::{FROM_HUB, MANAGED_BY, MANAGER};
use fluvial_operator::work::jobs::OPERATION;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, PostParams};
use kube::core::ApiResource;
use serde_json::{Value, json};

use super::uninstall::unless_absent;
use super::{Kubernetes, api_problem, problem, refused};

impl Kubernetes {
    /// Returns Fluid's status for a dataset, or `None` if Fluid does not serve it or has not been queried yet.
    pub fn fluid_status(&self, dataset: &DatasetKey) -> Option<FluidStatus> {
        self.fluid_statuses().get(&(dataset.namespace.clone(), dataset.name.clone())).cloned()
    }

    /// Creates the Fluid DataLoad if needed, and returns its status.
    ///
    /// # Errors
    /// The problem that blocks the load.
    pub async fn reconcile_load(&self, work: &LoadWork) -> Result<LoadReport, Problem> {
        let Some(dataset) = self.fluid_status(&work.dataset) else {
            let message = "the cluster's Fluid datasets are not listed yet".to_owned();
            return Err(problem(Reason::NotReady, message, true));
        };
        let (loads, kind) = self.loads(work);
        // List by label: RBAC may grant `list` without `get`.
        let load = loads.list(&ListParams::default().labels(&format!("{OPERATION}={}", work.operation))).await;
        let load = load.map_err(|error| api_problem(&error))?.items.pop();
        let load = match load {
            Some(load) => load,
            None => {
                let new_load: DynamicObject = serde_json::from_value(desired_object(work, &dataset.name, &kind))
                    .map_err(|error| problem(Reason::Internal, error.to_string(), false))?;
                let creation = loads.create(&PostParams::default(), &new_load).await;
                creation.map_err(|error| refused(&error))?
            }
        };
        Ok(report(work, &dataset, &load.data["status"]))
    }

    /// Deletes the Fluid DataLoad.
    pub async fn remove_load(&self, work: &LoadWork) -> Result<(), Problem> {
        let deleted = self.loads(work).0.delete(&name(work), &DeleteParams::default()).await;
        unless_absent(deleted).map_err(|error| api_problem(&error))
    }

    fn loads(&self, work: &LoadWork) -> (Api<DynamicObject>, ApiResource) {
        let kind = fluvial_operator::resource(&DataLoad::INFO);
        (Api::namespaced_with(self.client.clone(), &work.dataset.namespace, &kind), kind)
    }
}

/// A DataLoad name that does not collide with users' names.
fn name(work: &LoadWork) -> String {
    format!("fluvial-{}", work.operation)
}

/// The Fluid DataLoad that loads the work's paths of `dataset`, or all of it if there are none.
fn desired_object(work: &LoadWork, dataset: &str, kind: &ApiResource) -> Value {
    let namespace = &work.dataset.namespace;
    let all = [String::new()];
    let paths = if work.paths.is_empty() { &all } else { work.paths.as_slice() };
    let target: Vec<Value> =
        paths.iter().map(|path| json!({ "path": format!("/{}", path.trim_matches('/')), "replicas": 1 })).collect();
    json!({
        "apiVersion": kind.api_version, "kind": kind.kind,
        "metadata": {
            "namespace": namespace, "name": name(work),
            "labels": { MANAGED_BY: MANAGER, FROM_HUB: "true", OPERATION: work.operation },
        },
        "spec": { "dataset": { "name": dataset, "namespace": namespace }, "loadMetadata": true, "target": target },
    })
}

/// Converts the status of Fluid's DataLoad to a report. Fluid reports no progress, so the dataset's cached bytes stand
/// in for it.
fn report(work: &LoadWork, dataset: &FluidStatus, status: &Value) -> LoadReport {
    let last_condition = status["conditions"].as_array().and_then(|conditions| conditions.last());
    let fluid_message = last_condition.and_then(|condition| condition["message"].as_str()).unwrap_or_default();
    let phase = match status["phase"].as_str() {
        Some("Complete") => LoadPhase::Done,
        Some("Failed") => LoadPhase::Failed,
        _ => LoadPhase::Loading,
    };
    let failure = || {
        let why = if fluid_message.is_empty() { "no reason given" } else { fluid_message };
        problem(Reason::FluidFailed, format!("Fluid has not loaded it: {why}"), false)
    };
    let page_cache_was_skipped = work.page_cache && phase == LoadPhase::Done;
    LoadReport {
        phase,
        root: work.root.clone(),
        progress: Progress { bytes_done: dataset.cached_bytes, ..Progress::default() },
        message: if page_cache_was_skipped {
            "Fluid loads into its cache, not into the page cache".to_owned()
        } else {
            String::new()
        },
        problem: (phase == LoadPhase::Failed).then(failure),
        ..LoadReport::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work(paths: &[&str]) -> LoadWork {
        LoadWork {
            dataset: DatasetKey { namespace: "vision".into(), name: "set-k".into(), uid: "u".into() },
            operation: "0f".into(),
            root: "r".into(),
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
            page_cache: false,
            served_by_fluid: true,
        }
    }

    #[test]
    fn dataload_uses_local_dataset_name_and_defaults_to_root() {
        let kind = fluvial_operator::resource(&DataLoad::INFO);
        let all = desired_object(&work(&[]), "set", &kind);
        assert_eq!(all["spec"]["dataset"], json!({ "name": "set", "namespace": "vision" }));
        assert_eq!(all["spec"]["target"], json!([{ "path": "/", "replicas": 1 }]));
        let two = desired_object(&work(&["a/b", "c"]), "set", &kind);
        assert_eq!(two["spec"]["target"][0]["path"], "/a/b");
        assert_eq!(two["spec"]["target"].as_array().map(Vec::len), Some(2));
    }

    #[test]
    fn load_phase_follows_fluid_status() {
        let work = work(&[]);
        let dataset = FluidStatus { cached_bytes: 7, ..FluidStatus::default() };
        let phase = |status: Value| report(&work, &dataset, &status).phase;
        assert_eq!(phase(Value::Null), LoadPhase::Loading);
        assert_eq!(phase(json!({ "phase": "Executing" })), LoadPhase::Loading);
        assert_eq!(phase(json!({ "phase": "Complete" })), LoadPhase::Done);
        let failed = json!({ "phase": "Failed", "conditions": [{ "message": "the job failed" }] });
        let failed = report(&work, &dataset, &failed);
        assert_eq!((failed.phase, failed.progress.bytes_done), (LoadPhase::Failed, 7));
        assert!(failed.problem.unwrap().message.ends_with("the job failed"));
    }
}
