//! Runs the hub's jobs in the cluster. Each becomes a local DataProcess, reconciled by the operator.
//!
//! Invariant: an unrelated DataProcess with the same name is never modified.

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::dataprocess::{DataProcess, DataProcessStatus};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::desired::ProcessWork;
use fluvial_model::protocol::report::{ProcessPhase, ProcessReport};
use fluvial_operator::apply_params;
use fluvial_operator::dataset::{FROM_HUB, MANAGED_BY, MANAGER};
use fluvial_operator::work::jobs::{DATASETS, OPERATION, VERSIONS};
use futures::AsyncReadExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, LogParams, Patch};
use serde_json::json;

use super::uninstall::unless_absent;
use super::{Kubernetes, api_problem, problem, refused};

/// Maximum log bytes to read. Longer logs must be read from the cluster directly.
const MAX_LOG: u64 = 64 << 20;

/// Whether a job asks to run under the service account of the cluster's agent or of the node agents.
fn runs_as_agent(work: &ProcessWork) -> bool {
    let processor = json!(work.processor);
    let pod = &processor["job"]["podSpec"];
    let accounts = [&processor["serviceAccountName"], &pod["serviceAccountName"], &pod["serviceAccount"]];
    accounts.into_iter().any(|account| account == "fluvial-member" || account == "fluvial-node")
}

impl Kubernetes {
    fn processes(&self, namespace: &str) -> Api<DynamicObject> {
        let kind = fluvial_operator::resource(&DataProcess::INFO);
        Api::namespaced_with(self.client.clone(), namespace, &kind)
    }

    /// Creates or updates the local DataProcess for a job of the hub, and returns its status. A job that has started is
    /// never recreated.
    ///
    /// # Errors
    /// The problem that blocks the job.
    pub async fn reconcile_process(&self, work: &ProcessWork, has_started: bool) -> Result<ProcessReport, Problem> {
        let namespace = &work.dataset.namespace;
        let name = &work.name;
        if namespace == self.client.default_namespace() && runs_as_agent(work) {
            let message = "a job must not use the service account of an agent, which has its cloud identity".to_owned();
            return Err(problem(Reason::AccessDenied, message, false));
        }
        let processes = self.processes(namespace);
        let live_object = processes.get_opt(name).await.map_err(|error| api_problem(&error))?;
        if live_object.as_ref().is_some_and(|live_object| !belongs_to_work(live_object, work)) {
            let message = format!("the cluster has another DataProcess {name} in namespace {namespace}");
            return Err(problem(Reason::NameTaken, message, false));
        }
        if live_object.is_none() && has_started {
            let message = format!("DataProcess {name} was deleted from the cluster while it was running");
            return Err(problem(Reason::Deleted, message, false));
        }

        // Apply the DataProcess if it is missing, must still be cancelled, or must be resumed after a pause.
        let is_up_to_date = |live_object: &DynamicObject| {
            let spec = &live_object.data["spec"];
            (!work.cancel || spec["cancel"] == true) && spec["pause"] != true
        };
        let live_object = match live_object.filter(is_up_to_date) {
            Some(live_object) => live_object,
            None => {
                let patch_result = processes.patch(name, &apply_params(), &Patch::Apply(desired_object(work))).await;
                patch_result.map_err(|error| refused(&error))?
            }
        };

        // Convert its status to a report for the hub.
        let object =
            serde_json::to_value(&live_object).map_err(|error| problem(Reason::Internal, error.to_string(), false))?;
        let process =
            DataProcess::from_value(&object).map_err(|error| problem(Reason::Internal, error.to_string(), false))?;
        let DataProcessStatus { operation: status, result, .. } = process.status.unwrap_or_default();
        let phase = match status.phase {
            OperationPhase::Pending => ProcessPhase::Waiting,
            OperationPhase::Executing | OperationPhase::Paused => ProcessPhase::Running,
            OperationPhase::Complete => ProcessPhase::Done,
            OperationPhase::Failed => ProcessPhase::Failed,
            OperationPhase::Cancelled => ProcessPhase::Stopped,
        };
        let failure = (phase == ProcessPhase::Failed).then(|| problem(status.reason, status.message.clone(), false));
        Ok(ProcessReport { phase, message: status.message, result, problem: failure, ..ProcessReport::default() })
    }

    /// Pauses a job, if it has started.
    pub async fn pause_process(&self, work: &ProcessWork) -> Result<(), Problem> {
        let processes = self.processes(&work.dataset.namespace);
        let existing = processes.get_opt(&work.name).await.map_err(|error| api_problem(&error))?;
        if existing.is_some_and(|existing| belongs_to_work(&existing, work)) {
            let mut paused = desired_object(work);
            paused["spec"]["pause"] = json!(true);
            let result = processes.patch(&work.name, &apply_params(), &Patch::Apply(paused)).await;
            result.map_err(|error| refused(&error))?;
        }
        Ok(())
    }

    /// Stops and deletes an unassigned job.
    pub async fn remove_process(&self, work: &ProcessWork) -> Result<(), Problem> {
        let processes = self.processes(&work.dataset.namespace);
        let existing = processes.get_opt(&work.name).await.map_err(|error| api_problem(&error))?;
        if existing.is_some_and(|existing| belongs_to_work(&existing, work)) {
            let deleted = processes.delete(&work.name, &DeleteParams::foreground()).await;
            unless_absent(deleted).map_err(|error| api_problem(&error))?;
        }
        Ok(())
    }

    /// Returns up to `length` bytes from `offset` of a job's log, which is the logs of its pods joined in order of
    /// creation. Only the first `MAX_LOG` bytes can be read.
    pub async fn process_log(&self, operation: &str, offset: u64, length: u32) -> Result<Vec<u8>, Problem> {
        let selector = ListParams::default().labels(&format!("{OPERATION}={operation}"));
        // Read the pods as untyped objects, because the parser for `Pod` adds much code and only one field is needed.
        let all_pods = Api::<DynamicObject>::all_with(self.client.clone(), &ApiResource::erase::<Pod>(&()));
        let mut pods = all_pods.list(&selector).await.map_err(|error| api_problem(&error))?.items;
        pods.sort_by_key(|pod| pod.metadata.creation_timestamp.clone());
        let end = (offset + u64::from(length)).min(MAX_LOG);
        let mut text = Vec::new();
        for pod in pods {
            let bytes_left = end.saturating_sub(text.len() as u64);
            if bytes_left == 0 {
                break;
            }
            let container = pod.data["spec"]["containers"][0]["name"].as_str().map(str::to_owned);
            let limit_bytes = i64::try_from(bytes_left).ok();
            let params = LogParams { container, limit_bytes, ..LogParams::default() };
            let namespace = pod.namespace().unwrap_or_default();
            let pods = Api::<Pod>::namespaced(self.client.clone(), &namespace);
            // Read as bytes: a log need not be UTF-8, and the limit can split a character.
            match pods.log_stream(&pod.name_any(), &params).await {
                Ok(log) => {
                    let read_result = std::pin::pin!(log).read_to_end(&mut text).await;
                    read_result
                        .map_err(|error| problem(Reason::Unreachable, format!("read a pod's log: {error}"), true))?;
                }
                // The pod has not started or is gone, so it has no log to add.
                Err(kube::Error::Api(status)) if [400, 404].contains(&status.code) => {}
                Err(error) => return Err(self.log_problem(&error, &namespace)),
            }
        }
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(text.len());
        Ok(text.split_off(start))
    }
}

/// Whether the object was created for this work.
fn belongs_to_work(object: &DynamicObject, work: &ProcessWork) -> bool {
    object.annotations().get(OPERATION) == Some(&work.operation)
}

/// The DataProcess that runs the hub's job in this cluster. Its annotations name the operation, the datasets and their
/// versions.
fn desired_object(work: &ProcessWork) -> serde_json::Value {
    let mut dataset = json!({ "name": work.dataset.name, "mountPath": work.mount_path });
    if !work.sub_path.is_empty() {
        dataset["subPath"] = json!(work.sub_path);
    }
    let mut spec = json!({ "dataset": dataset, "processor": work.processor, "retries": work.retries });
    if let Some(seconds) = work.timeout_seconds {
        spec["timeoutSeconds"] = json!(seconds);
    }
    if work.cancel {
        spec["cancel"] = json!(true);
    }
    // Add the main dataset, because a stored assignment may not list it in `datasets`.
    let mut datasets = work.datasets.clone();
    datasets.insert(work.dataset.name.clone(), work.dataset.uid.clone());
    json!({
        "apiVersion": DataProcess::INFO.api_version(), "kind": DataProcess::INFO.kind,
        "metadata": {
            "namespace": work.dataset.namespace, "name": work.name,
            "labels": { MANAGED_BY: MANAGER, FROM_HUB: "true" },
            "annotations": {
                OPERATION: work.operation, VERSIONS: json!(work.versions).to_string(), DATASETS: json!(datasets).to_string(),
            },
        },
        "spec": spec,
    })
}
