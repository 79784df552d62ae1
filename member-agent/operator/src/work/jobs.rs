//! ⑤ Builds a DataProcess's Job, with the dataset as a volume, and interprets its status. Pure.
//!
//! Names and paths match Fluid's, so scripts work with either.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::dataprocess::{DataProcess, JobProcessor, ScriptProcessor};
use fluvial_kinds::kinds::parts::embedded::PodSpec;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::dataset::{MANAGED_BY, MANAGER};

/// The pod label with the uid of the hub's DataProcess, if the hub started it.
pub const OPERATION: &str = "fluvial.io/operation";
/// The annotation with [`ProcessWork::versions`](fluvial_model::protocol::desired::ProcessWork::versions), as JSON.
pub const VERSIONS: &str = "fluvial.io/versions";
/// The annotation with [`ProcessWork::datasets`](fluvial_model::protocol::desired::ProcessWork::datasets), as JSON.
pub const DATASETS: &str = "fluvial.io/datasets";
/// The pod annotation that holds the script. The container sees it as the file `SCRIPT_FILE` in `SCRIPTS`.
const SCRIPT: &str = "fluvial.io/script";
const SCRIPTS: &str = "/fluid-scripts";
const SCRIPT_FILE: &str = "preprocess.sh";
pub(crate) const DATASET_VOLUME: &str = "fluvial-dataset";
const SCRIPT_VOLUME: &str = "fluvial-script";
/// Kubernetes' default termination message path.
const TERMINATION_LOG: &str = "/dev/termination-log";
/// Maximum Job name length, since the name becomes a pod label.
const MAX_NAME: usize = 63;
/// Length of the uid suffix that disambiguates truncated Job names.
const UID_SUFFIX_LENGTH: usize = 8;

/// The name of a process's Job.
pub(crate) fn job_name(process: &DataProcess) -> String {
    let meta = &process.metadata;
    let name = format!("{}-processor-job", meta.name);
    if name.len() <= MAX_NAME {
        return name;
    }
    let uid = meta.uid.get(..UID_SUFFIX_LENGTH).unwrap_or_default();
    let max = MAX_NAME - UID_SUFFIX_LENGTH - 1;
    format!("{}-{uid}", meta.name.get(..max).unwrap_or(&meta.name).trim_end_matches('-'))
}

/// The Job that runs a process with this PVC mounted.
pub(crate) fn job(process: &DataProcess, claim: &str) -> Value {
    let meta = &process.metadata;
    let spec = &process.spec;
    let processor = fluvial_model::operations::process::processor(spec);
    // Start from the pod for a script, or from the user's own pod spec.
    let mut pod = match (&processor.script, &processor.job) {
        (Some(script), _) => script_pod(script),
        (None, job) => json!(job.as_ref().and_then(|JobProcessor { pod_spec }| pod_spec.clone()).unwrap_or_default()),
    };
    if pod.get("restartPolicy").is_none() {
        pod["restartPolicy"] = json!("Never");
    }
    if let Some(account) = &processor.service_account_name {
        pod["serviceAccountName"] = json!(account);
    }

    // Mount the dataset in every container, and name the file to which a container may write its result.
    let volume = json!({ "name": DATASET_VOLUME, "persistentVolumeClaim": { "claimName": claim } });
    add(&mut pod, "volumes", volume);
    let mut mount = json!({ "name": DATASET_VOLUME, "mountPath": spec.dataset.mount_path });
    if let Some(sub_path) = spec.dataset.sub_path.as_ref().filter(|sub_path| !sub_path.is_empty()) {
        mount["subPath"] = json!(sub_path);
    }
    for kind in ["containers", "initContainers"] {
        for container in pod.get_mut(kind).and_then(Value::as_array_mut).into_iter().flatten() {
            add(container, "volumeMounts", mount.clone());
            add(container, "env", json!({ "name": "FLUVIAL_RESULT", "value": TERMINATION_LOG }));
        }
    }

    // Label the pod with the hub's operation, and store the script in an annotation.
    let pod_metadata = processor.pod_metadata.clone().unwrap_or_default();
    let mut labels = pod_metadata.labels.unwrap_or_default();
    labels.extend(meta.annotations.get(OPERATION).map(|operation| (OPERATION.to_owned(), operation.clone())));
    let mut annotations = pod_metadata.annotations.unwrap_or_default();
    annotations.extend(processor.script.as_ref().map(|script| (SCRIPT.to_owned(), script.source.clone())));

    // Wrap the pod in a Job that the DataProcess owns.
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {
            "namespace": meta.namespace, "name": job_name(process), "labels": { MANAGED_BY: MANAGER },
            "ownerReferences": [{
                "apiVersion": DataProcess::INFO.api_version(), "kind": DataProcess::INFO.kind,
                "name": meta.name, "uid": meta.uid, "controller": true,
            }],
        },
        "spec": {
            "backoffLimit": spec.retries(),
            "template": { "metadata": { "labels": labels, "annotations": annotations }, "spec": pod },
        },
    });
    if let Some(seconds) = spec.timeout_seconds {
        job["spec"]["activeDeadlineSeconds"] = json!(seconds);
    }
    job
}

/// Appends an item to the list field `list` of a JSON object, and creates the list if it is missing.
fn add(object: &mut Value, list: &str, item: Value) {
    match object.get_mut(list).and_then(Value::as_array_mut) {
        Some(items) => items.push(item),
        None => object[list] = json!([item]),
    }
}

/// The pod for a script. The script is a pod annotation, so no permission to create ConfigMaps is needed.
fn script_pod(script: &ScriptProcessor) -> Value {
    let image = match (script.image.as_deref().unwrap_or_default(), script.image_tag.as_deref()) {
        (image, Some(tag)) if !tag.is_empty() => format!("{image}:{tag}"),
        (image, _) => image.to_owned(),
    };
    let command = script.command.clone().filter(|command| !command.is_empty());

    // Project the script's annotation as a file, next to the user's own volumes.
    let mut mounts = json!(script.volume_mounts.clone().unwrap_or_default());
    if let Some(mounts) = mounts.as_array_mut() {
        mounts.push(json!({ "name": SCRIPT_VOLUME, "mountPath": SCRIPTS, "readOnly": true }));
    }
    let field = json!({ "fieldPath": format!("metadata.annotations['{SCRIPT}']") });
    let items = json!([{ "path": SCRIPT_FILE, "fieldRef": field }]);
    let mut volumes = json!(script.volumes.clone().unwrap_or_default());
    if let Some(volumes) = volumes.as_array_mut() {
        volumes.push(json!({ "name": SCRIPT_VOLUME, "downwardAPI": { "items": items } }));
    }
    let mut container = json!({
        "name": "script", "image": image, "command": command.unwrap_or_else(|| vec!["/bin/sh".to_owned()]),
        "args": [format!("{SCRIPTS}/{SCRIPT_FILE}")], "env": script.env.clone().unwrap_or_default(), "volumeMounts": mounts,
    });
    if let Some(policy) = &script.image_pull_policy {
        container["imagePullPolicy"] = json!(policy);
    }
    if let Some(resources) = &script.resources {
        container["resources"] = json!(resources);
    }
    json!({ "restartPolicy": script.restart_policy, "containers": [container], "volumes": volumes })
}

/// The field path of the first missing container image, if any.
pub(crate) fn without_image(process: &DataProcess) -> Option<String> {
    let processor = &process.spec.processor;
    if let Some(script) = &processor.script {
        let missing = script.image.as_ref().is_none_or(String::is_empty);
        return missing.then(|| "spec.processor.script.image".to_owned());
    }
    let pod: &PodSpec = processor.job.as_ref()?.pod_spec.as_ref()?;
    let containers = pod.0.get("containers")?.as_array()?;
    let number = containers.iter().position(|container| container.get("image").is_none())?;
    Some(format!("spec.processor.job.podSpec.containers[{number}].image"))
}

/// The termination messages of the containers that succeeded.
pub(crate) fn result(pods: &[Pod]) -> String {
    let ends = pods.iter().filter_map(|pod| pod.status.as_ref()?.container_statuses.as_ref()).flatten();
    let ends = ends.filter_map(|status| status.state.as_ref()?.terminated.as_ref());
    let reported = ends.filter(|end| end.exit_code == 0).filter_map(|end| end.message.as_deref());
    reported.map(str::trim_end).filter(|reported| !reported.is_empty()).collect::<Vec<_>>().join("\n")
}

/// How a Job has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct JobEnd {
    pub phase: OperationPhase,
    pub reason: Reason,
    pub message: String,
}

/// The outcome of a Job; `None` while it runs.
pub(crate) fn ended(job: &Job, pods: &[Pod]) -> Option<JobEnd> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let condition = conditions
        .iter()
        .find(|condition| condition.status == "True" && ["Complete", "Failed"].contains(&condition.type_.as_str()))?;
    if condition.type_ == "Complete" {
        return Some(JobEnd {
            phase: OperationPhase::Complete,
            reason: Reason::Processed,
            message: "its pod ended with exit code 0".to_owned(),
        });
    }

    // The Job has failed. If it ran out of retries, report the exit code of its newest pod, and otherwise the Job's own
    // reason.
    let newest_pod = pods.iter().max_by_key(|pod| pod.metadata.creation_timestamp.clone());
    let container_statuses = newest_pod.and_then(|pod| pod.status.as_ref()?.container_statuses.as_ref());
    let failed_exit = container_statuses
        .into_iter()
        .flatten()
        .find_map(|status| status.state.as_ref()?.terminated.as_ref().filter(|exit| exit.exit_code != 0));
    let reason = condition.reason.clone().unwrap_or_default();
    let message = condition.message.clone().unwrap_or_default();
    match failed_exit {
        Some(failed_exit) if reason == "BackoffLimitExceeded" => {
            let why = failed_exit
                .reason
                .as_ref()
                .filter(|why| *why != "Error")
                .map(|why| format!(": {why}"))
                .unwrap_or_default();
            let message = format!("its last pod ended with exit code {}{why}", failed_exit.exit_code);
            Some(JobEnd { phase: OperationPhase::Failed, reason: Reason::ExitCode, message })
        }
        _ => Some(JobEnd { phase: OperationPhase::Failed, reason: reason.into(), message }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(processor: Value) -> DataProcess {
        let spec = json!({
            "dataset": { "name": "d", "mountPath": "/data", "subPath": "images" }, "processor": processor,
            "timeoutSeconds": 60,
        });
        let mut process = DataProcess::new("n", "train", serde_json::from_value(spec).unwrap());
        process.metadata.annotations.insert(OPERATION.to_owned(), "u".to_owned());
        process
    }

    // A DataProcess runs as the Job `NAME-processor-job`.
    #[test]
    fn the_pods_of_a_job_see_the_dataset_in_every_container() {
        let container = |name: &str| json!({ "name": name, "image": "i" });
        let pod = json!({ "containers": [container("a"), container("b")], "initContainers": [container("c")] });
        let process = process(json!({ "job": { "podSpec": pod }, "serviceAccountName": "s" }));
        assert_eq!(without_image(&process), None);
        let made = job(&process, "claim");
        let pod = &made["spec"]["template"]["spec"];
        assert_eq!((&pod["restartPolicy"], &pod["serviceAccountName"]), (&json!("Never"), &json!("s")));
        assert_eq!(pod["volumes"][0]["persistentVolumeClaim"]["claimName"], "claim");
        for container in ["/containers/0", "/containers/1", "/initContainers/0"] {
            let mount = pod.pointer(&format!("{container}/volumeMounts/0")).unwrap();
            assert_eq!((&mount["mountPath"], &mount["subPath"]), (&json!("/data"), &json!("images")), "{container}");
        }
        assert_eq!(made["metadata"]["name"], "train-processor-job");
        assert_eq!((&made["spec"]["backoffLimit"], &made["spec"]["activeDeadlineSeconds"]), (&json!(0), &json!(60)));
        assert_eq!(made["spec"]["template"]["metadata"]["labels"][OPERATION], "u");
        let _: Job = serde_json::from_value(made).unwrap();
    }

    #[test]
    fn script_is_mounted_as_a_file() {
        let script = json!({ "source": "echo a", "image": "python", "imageTag": "3", "restartPolicy": "OnFailure" });
        let mut process = process(json!({ "script": script }));
        process.metadata.name = "a".repeat(60);
        process.metadata.uid = "0123456789".to_owned();
        let made = job(&process, "claim");
        let template = &made["spec"]["template"];
        assert_eq!(template["metadata"]["annotations"][SCRIPT], "echo a");
        assert_eq!(template["spec"]["containers"][0]["image"], "python:3");
        assert_eq!(template["spec"]["containers"][0]["args"], json!(["/fluid-scripts/preprocess.sh"]));
        assert_eq!(made["spec"]["backoffLimit"], 3);
        let name = made["metadata"]["name"].as_str().unwrap();
        assert!(name.len() == MAX_NAME && name.ends_with("-01234567"), "{name}");
        let _: Job = serde_json::from_value(made).unwrap();
        process.spec.processor.script.as_mut().unwrap().image = None;
        assert_eq!(without_image(&process).as_deref(), Some("spec.processor.script.image"));
    }

    #[test]
    fn failure_reports_the_last_pods_exit_code() {
        let job = |kind: &str, reason: &str| -> Job {
            let condition = json!({ "type": kind, "status": "True", "reason": reason, "message": "m" });
            serde_json::from_value(json!({ "status": { "conditions": [condition] } })).unwrap()
        };
        let pod: Pod = serde_json::from_value(json!({ "status": { "containerStatuses": [{
            "name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0,
            "state": { "terminated": { "exitCode": 7, "reason": "Error" } },
        }] } }))
        .unwrap();
        assert_eq!(ended(&job("Complete", ""), &[]).unwrap().phase, OperationPhase::Complete);
        let failure =
            |reason, message: &str| JobEnd { phase: OperationPhase::Failed, reason, message: message.to_owned() };
        let failed = ended(&job("Failed", "BackoffLimitExceeded"), &[pod]).unwrap();
        assert_eq!(failed, failure(Reason::ExitCode, "its last pod ended with exit code 7"));
        let late = ended(&job("Failed", "DeadlineExceeded"), &[]).unwrap();
        assert_eq!(late, failure(Reason::DeadlineExceeded, "m"));
        assert_eq!(ended(&Job::default(), &[]), None);
    }
}
