//! ① DataProcess: runs a job or a script over a dataset, as pods of a Kubernetes cluster or as a process of a machine.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::data::dataset::history::VersionId;
use crate::kinds::data::dataset::reference::{reference_problem, split_reference};
use crate::kinds::engines::runtime::PodMetadata;
use crate::kinds::parts::common_spec::{self, CommonSpec};
use crate::kinds::parts::embedded::{EnvVar, PodSpec, ResourceRequirements, Volume, VolumeMount};
use crate::kinds::parts::operation::{self, OperationStatus, RunAfter};
use crate::kinds::parts::operation_ref::OperationKind;
use crate::kinds::parts::trigger;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

object!(
    /// A job or a script over one dataset.
    DataProcess,
    DataProcessSpec,
    DataProcessStatus
);

/// Default retries with `restartPolicy: OnFailure`, the same as in Fluid.
const RETRIES: u32 = 3;
/// The maximum number of retries. After that many, Kubernetes' back-off adds up to hours.
const MAX_RETRIES: u32 = 100;

/// The status message for a paused process that runs in pods, which cannot be suspended.
pub const PODS_END: &str = "its pods are stopped, and restart from the beginning when it is resumed";

/// What is run over which dataset. Fluid's fields, plus `cluster`, `retries`, `timeoutSeconds`, `dryRun`, `pause`,
/// `cancel`, `priority`, `trigger`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(transform = common_spec::default_to_once)]
pub struct DataProcessSpec {
    pub dataset: MountedDataset,
    pub processor: Processor,
    /// The cluster to run in. Defaults to the one that has the dataset, or can get it soonest.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// The number of retries after a failure. Defaults to 3 with `restartPolicy: OnFailure`, otherwise 0.
    pub retries: Option<u32>,
    /// Seconds after which the process is stopped and fails, counted over all attempts.
    pub timeout_seconds: Option<u32>,
    #[serde(flatten)]
    pub common: CommonSpec,
    /// The operation that must be complete before this one starts.
    pub run_after: Option<RunAfter>,
}

/// A dataset and its mount path in the containers.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MountedDataset {
    pub name: String,
    /// Defaults to the process's own namespace. A dataset of another namespace is mounted read-only, and must be shared
    /// with the process's creator.
    pub namespace: Option<String>,
    /// The number, tag or root of a version to mount read-only. Defaults to the version that is current when the
    /// process starts.
    pub version: Option<String>,
    pub mount_path: String,
    pub sub_path: Option<String>,
}

/// A dataset that a process mounts, and its mount path. Additional datasets are requested through
/// PersistentVolumeClaims.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClaimedDataset {
    /// `NAME`, or `NAMESPACE/NAME` for a dataset of another namespace.
    pub dataset: String,
    /// The version to mount, as written after the `@` in the name of the PersistentVolumeClaim.
    pub version: Option<String>,
    pub mount_path: String,
    pub sub_path: String,
    pub read_only: bool,
}

impl ClaimedDataset {
    /// Splits `NAMESPACE/NAME`, the form that names a dataset which another namespace shares. `None` for a plain name.
    pub fn shared(&self) -> Option<(&str, &str)> {
        self.dataset.split_once('/')
    }

    /// Why the dataset's `NAMESPACE/NAME` is invalid. `None` if it is valid, or if it has no namespace.
    pub fn name_problem(&self) -> Option<String> {
        let (namespace, name) = self.shared()?;
        let of_namespace = NameRule::Dns1123Label.problem(namespace).map(|problem| format!("NAMESPACE {problem}"));
        let of_name = || NameRule::Dns1035Label.problem(name).map(|problem| format!("NAME {problem}"));
        let problem = of_namespace.or_else(of_name)?;
        Some(format!("must be NAME or NAMESPACE/NAME, where {problem}"))
    }
}

/// Either a job or a script.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Processor {
    pub service_account_name: Option<String>,
    pub pod_metadata: Option<PodMetadata>,
    pub job: Option<JobProcessor>,
    pub script: Option<ScriptProcessor>,
}

/// A pod that runs to completion.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JobProcessor {
    pub pod_spec: Option<PodSpec>,
}

/// A script and what runs it.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ScriptProcessor {
    pub image: Option<String>,
    pub image_tag: Option<String>,
    pub image_pull_policy: Option<String>,
    #[schemars(extend("x-fluvial-default" = "Never"))]
    pub restart_policy: Option<RestartPolicy>,
    /// The interpreter, such as `bash`.
    pub command: Option<Vec<String>>,
    /// The script's text.
    pub source: String,
    pub env: Option<Vec<EnvVar>>,
    pub volume_mounts: Option<Vec<VolumeMount>>,
    pub volumes: Option<Vec<Volume>>,
    pub resources: Option<ResourceRequirements>,
}

/// Whether a script that failed is run again in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum RestartPolicy {
    Never,
    OnFailure,
}

/// The observed state of the operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataProcessStatus {
    #[serde(flatten)]
    pub operation: OperationStatus,
    /// The output that the process wrote to the file named by `FLUVIAL_RESULT`, for later steps to use.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub result: String,
    /// The versions that the process reads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<VersionId>,
    /// The versions that contain the files which the process wrote.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<VersionId>,
    /// How each dataset is mounted for the process, starting with `spec.dataset`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<JobVolume>,
    /// When the hub learnt that the process had exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub exited_time: Option<jiff::Timestamp>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub infos: BTreeMap<String, String>,
}

/// A dataset that a process has mounted.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobVolume {
    /// The dataset that is mounted, as `[NAMESPACE/]NAME[@REF]`.
    pub claim: String,
    /// The dataset's version when the process started.
    pub start: VersionId,
    #[serde(default)]
    pub mode: VolumeMode,
    /// A token that the dataset's mounts reported before the process started. Any write changes the token.
    pub write_token: Option<String>,
    /// Once the dataset's `listedChanges` reaches this value, its version contains everything that the process wrote.
    pub awaited_scan: Option<u64>,
}

/// Whether a process sees changes that are made to a dataset while it runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum VolumeMode {
    /// The process sees no changes.
    Pinned,
    /// The process sees all changes, because an external engine serves the dataset. A new version fails the process.
    #[default]
    Following,
    /// The process sees all changes, because it works directly on the sources.
    Writable,
}

impl DataProcess {
    /// The namespace and name of the process's main dataset.
    pub fn dataset(&self) -> (&str, &str) {
        let named = &self.spec.dataset;
        let namespace = named.namespace.as_deref().filter(|namespace| !namespace.is_empty());
        (namespace.unwrap_or(&self.metadata.namespace), &named.name)
    }

    /// Describes how the main dataset, `spec.dataset`, is mounted. A dataset of another namespace is named
    /// `NAMESPACE/NAME`, and is read-only.
    pub fn main_claim(&self) -> ClaimedDataset {
        let (namespace, name) = self.dataset();
        let claim = self.spec.own_claim();
        if namespace == self.metadata.namespace {
            return claim;
        }
        ClaimedDataset { dataset: format!("{namespace}/{name}"), read_only: true, ..claim }
    }

    /// The datasets that the process mounts through PersistentVolumeClaims, besides its main dataset. Its own namespace
    /// is removed from their names, and datasets of other namespaces are read-only.
    pub fn claims(&self) -> Vec<ClaimedDataset> {
        let resolve = |claim: ClaimedDataset| match claim.shared() {
            Some((namespace, name)) if namespace == self.metadata.namespace && !name.contains('/') => {
                ClaimedDataset { dataset: name.to_owned(), ..claim }
            }
            Some(_) => ClaimedDataset { read_only: true, ..claim },
            None => claim,
        };
        self.spec.claims().into_iter().map(resolve).collect()
    }

    /// The main dataset, followed by the additional ones.
    pub fn all_claims(&self) -> Vec<ClaimedDataset> {
        [self.main_claim()].into_iter().chain(self.claims()).collect()
    }

    /// Why the process cannot run in Kubernetes pods; `None` if it can. A pod can only mount claims of its own
    /// namespace, so no dataset may be named as `NAMESPACE/NAME`.
    pub fn pods_refusal(&self) -> Option<String> {
        let mut claims = [self.main_claim()].into_iter().chain(self.spec.claims());
        let claim = claims.find(|claim| claim.shared().is_some())?;
        let (namespace, name) = claim.shared()?;
        let advice = if namespace == self.metadata.namespace {
            format!("name it {name}")
        } else {
            format!(
                "run the job on a host through the hub, or create it in the Kubernetes cluster, over a Dataset there \
                 whose mount is dataset://{namespace}/{name}"
            )
        };
        Some(format!("a job in pods cannot mount a dataset by its namespace, as in {namespace}/{name}: {advice}"))
    }

    /// Checks the names of the datasets that are given with a namespace.
    fn check_names(&self, errors: &mut FieldErrors) {
        let spec = Path::root("spec");
        let main = self.main_claim();
        if self.spec.dataset.name.contains('/') {
            let why = "must not contain '/': put the namespace into spec.dataset.namespace";
            errors.invalid(&spec.key("dataset").key("name"), &self.spec.dataset.name, why);
        } else if let Some(problem) = main.name_problem() {
            errors.invalid(&spec.key("dataset"), &main.dataset, problem);
        }
        for claim in self.spec.claims() {
            if let Some(problem) = claim.name_problem() {
                errors.invalid(&spec.key("processor"), &claim.dataset, problem);
            }
        }
    }
}

impl DataProcessSpec {
    /// The number of retries: `spec.retries` if it is set, otherwise 3 with `restartPolicy: OnFailure` and 0 without.
    pub fn retries(&self) -> u32 {
        let restarts_on_failure = match (&self.processor.script, &self.processor.job) {
            (Some(script), _) => script.restart_policy == Some(RestartPolicy::OnFailure),
            (None, Some(job)) => job
                .pod_spec
                .as_ref()
                .is_some_and(|pod| pod.0.get("restartPolicy").is_some_and(|policy| policy == "OnFailure")),
            (None, None) => false,
        };
        self.retries.unwrap_or(if restarts_on_failure { RETRIES } else { 0 })
    }

    /// The additional datasets that the process mounts, through PVCs named after them. The names are as they are
    /// written; [`DataProcess::claims`] resolves their namespaces.
    pub fn claims(&self) -> Vec<ClaimedDataset> {
        let list = |of: Option<&Value>| of.and_then(Value::as_array).cloned().unwrap_or_default();
        // Collect the volumes and their mounts as JSON, from the script or else from the job's pod.
        let (volumes, mounts): (Vec<Value>, Vec<Value>) = match (&self.processor.script, &self.processor.job) {
            (Some(script), _) => (
                script.volumes.iter().flatten().map(|volume| Value::Object(volume.0.clone())).collect(),
                script.volume_mounts.iter().flatten().map(|mount| Value::Object(mount.0.clone())).collect(),
            ),
            (None, job) => {
                let pod = job.as_ref().and_then(|job| job.pod_spec.clone()).unwrap_or_default().0;
                let containers = list(pod.get("containers")).into_iter().chain(list(pod.get("initContainers")));
                let mounts: Vec<Value> = containers.flat_map(|container| list(container.get("volumeMounts"))).collect();
                (list(pod.get("volumes")), mounts)
            }
        };
        mounts.iter().filter_map(|mount| claimed_dataset(mount, &volumes)).collect()
    }

    /// The job's main dataset, without its namespace.
    fn own_claim(&self) -> ClaimedDataset {
        ClaimedDataset {
            dataset: self.dataset.name.clone(),
            version: self.dataset.version.clone(),
            mount_path: self.dataset.mount_path.clone(),
            sub_path: self.dataset.sub_path.clone().unwrap_or_default(),
            read_only: false,
        }
    }

    /// The datasets that are requested as `NAME@REF`, each with its `REF`. The job's main dataset comes last.
    pub fn named_versions(&self) -> impl Iterator<Item = (ClaimedDataset, String)> + use<> {
        let all = self.claims().into_iter().chain([self.own_claim()]);
        all.filter_map(|claim| claim.version.clone().map(|reference| (claim, reference)))
    }

    /// Validates the main dataset's fields, the version references, the retries, the timeout and the processor.
    fn check(&self, errors: &mut FieldErrors) {
        let spec_field = Path::root("spec");
        let dataset_field = spec_field.key("dataset");
        if self.dataset.name.is_empty() {
            errors.required(&dataset_field.key("name"), "the dataset to process");
        }

        // Check the version references of all mounted datasets.
        let claim_versions = self.claims().into_iter().map(|claim| (spec_field.key("processor"), claim.version));
        for (version_field, version) in
            claim_versions.chain([(dataset_field.key("version"), self.dataset.version.clone())])
        {
            if let Some(version) = version.as_deref()
                && let Some(problem) = reference_problem(version)
            {
                errors.invalid(&version_field, version, format!("a version's number, tag or root {problem}"));
            }
        }

        // Check where the main dataset is mounted, and which part of it.
        let mount_path = &self.dataset.mount_path;
        let has_dots_or_nul =
            |path: &str| path.split('/').any(|part| part == ".." || part == ".") || path.contains('\0');
        let is_below_root = mount_path.starts_with('/') && !mount_path.trim_matches('/').is_empty();
        if mount_path.is_empty() {
            errors.required(&dataset_field.key("mountPath"), "the path at which the dataset is mounted, such as /data");
        } else if !is_below_root || has_dots_or_nul(mount_path) {
            errors.invalid(
                &dataset_field.key("mountPath"),
                mount_path,
                "must be an absolute path other than / without '.' and '..'",
            );
        }
        if let Some(sub_path) = &self.dataset.sub_path
            && (sub_path.starts_with('/') || has_dots_or_nul(sub_path))
        {
            errors.invalid(
                &dataset_field.key("subPath"),
                sub_path,
                "must be a path in the dataset, without a leading /",
            );
        }
        if let Some(retries) = self.retries.filter(|retries| *retries > MAX_RETRIES) {
            errors.invalid(&spec_field.key("retries"), &retries.to_string(), format!("must be at most {MAX_RETRIES}"));
        }
        if self.timeout_seconds == Some(0) {
            errors.push(&spec_field.key("timeoutSeconds"), "must be at least 1");
        }
        self.processor.check(mount_path, &spec_field.key("processor"), errors);
    }
}

/// The dataset that a container's volume mount requests; `None` unless its volume is a PersistentVolumeClaim.
fn claimed_dataset(mount: &Value, volumes: &[Value]) -> Option<ClaimedDataset> {
    let text = |of: &Value, name: &str| of.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let volume = volumes.iter().find(|volume| volume["name"] == mount["name"])?;
    let claim = volume.get("persistentVolumeClaim")?;
    let name = text(claim, "claimName");
    let (dataset, version) = split_reference(&name);
    Some(ClaimedDataset {
        dataset: dataset.to_owned(),
        version: version.map(str::to_owned),
        mount_path: text(mount, "mountPath"),
        sub_path: text(mount, "subPath"),
        read_only: version.is_some() || claim["readOnly"] == true || mount["readOnly"] == true,
    })
}

impl Processor {
    /// Checks that there is exactly one of a job and a script, and that a script mounts nothing else at the dataset's
    /// `mount_path`.
    fn check(&self, mount_path: &str, processor_field: &Path, errors: &mut FieldErrors) {
        match (&self.job, &self.script) {
            (Some(_), Some(_)) => errors.push(processor_field, "must have a job or a script, not both"),
            (None, None) => errors.required(processor_field, "a job or a script"),
            (Some(job), None) => {
                let containers = job.pod_spec.as_ref().and_then(|pod| pod.0.get("containers")?.as_array());
                if containers.is_none_or(Vec::is_empty) {
                    errors.required(&processor_field.key("job").key("podSpec").key("containers"), "what to run");
                }
            }
            (None, Some(script)) => {
                if script.source.is_empty() {
                    errors.required(&processor_field.key("script").key("source"), "the script's text");
                }
                let collides = |mount: &VolumeMount| mount.0.get("mountPath").is_some_and(|path| path == mount_path);
                for (index, _) in script.volume_mounts.iter().flatten().enumerate().filter(|(_, mount)| collides(mount))
                {
                    let colliding_field =
                        processor_field.key("script").key("volumeMounts").index(index).key("mountPath");
                    errors.invalid(&colliding_field, mount_path, "is where the dataset is mounted");
                }
            }
        }
    }
}

operation::operation!(DataProcess, DataProcess::dataset);

impl Resource for DataProcess {
    const INFO: KindInfo = KindInfo {
        kind: "DataProcess",
        plural: "dataprocesses",
        singular: "dataprocess",
        categories: &[],
        columns: &[
            PrinterColumn { name: "Dataset", kind: "string", pointer: "/spec/dataset/name", priority: 0 },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            AGE,
            PrinterColumn { name: "Duration", kind: "string", pointer: "/status/duration", priority: 0 },
        ],
        ..KindInfo::FLUID
    };

    common_methods!();
    common_spec::unknown_flattened!(DataProcessSpec);

    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        self.spec.check(errors);
        // Check the datasets' names only for a new process. They cannot change later, and a failed check must not block
        // its cancellation.
        if old.is_none() {
            self.check_names(errors);
        }
        operation::check_run_after(OperationKind::DataProcess, &self.metadata, self.spec.run_after.as_ref(), errors);
        let when =
            (self.spec.common.policy.as_str(), self.spec.common.schedule.as_str(), self.spec.common.trigger.as_ref());
        trigger::check(&self.metadata, when, self.spec.run_after.is_some(), errors);
        if let Some(old) = old {
            operation::check_update! {
                DataProcessSpec, old, self, errors;
                fixed: dataset, processor, cluster, retries, timeout_seconds, run_after;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors_of(spec: Value) -> String {
        let mut errors = FieldErrors::default();
        DataProcess::new("n", "train", serde_json::from_value(spec).unwrap()).validate(None, &mut errors);
        errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn invalid_processes_are_rejected_with_the_field_path() {
        let dataset = json!({ "name": "d", "mountPath": "/data" });
        let script = json!({ "script": { "source": "exit 0" } });
        let job = |containers| json!({ "job": { "podSpec": { "containers": containers } } });
        assert_eq!(errors_of(json!({ "dataset": dataset, "processor": script })), "");
        assert_eq!(errors_of(json!({ "dataset": dataset, "processor": job(json!([{ "name": "a" }])) })), "");
        let mounted = json!({ "script": { "source": "x", "volumeMounts": [{ "name": "v", "mountPath": "/data" }] } });
        for (dataset, processor, field) in [
            (dataset.clone(), json!({}), "spec.processor:"),
            (dataset.clone(), json!({ "script": { "source": "" } }), "spec.processor.script.source"),
            (dataset.clone(), job(json!([])), "spec.processor.job.podSpec.containers"),
            (dataset.clone(), mounted, "spec.processor.script.volumeMounts[0].mountPath"),
            (json!({ "name": "d", "mountPath": "/" }), script.clone(), "spec.dataset.mountPath"),
            (json!({ "name": "d", "mountPath": "/a/../b" }), script.clone(), "spec.dataset.mountPath"),
            (json!({ "name": "d", "mountPath": "/a", "subPath": "../b" }), script.clone(), "spec.dataset.subPath"),
            (json!({ "name": "d", "mountPath": "/a", "namespace": "../o" }), script.clone(), "spec.dataset:"),
            (json!({ "name": "o/d", "mountPath": "/a" }), script.clone(), "spec.dataset.name"),
        ] {
            let message = errors_of(json!({ "dataset": dataset, "processor": processor }));
            assert!(message.starts_with(field) && !message.contains("; "), "{field}: {message}");
        }
    }

    // A volume that names a PersistentVolumeClaim refers to the dataset of that name. A job with other types of volume,
    // with several containers, or with values from Secrets is refused.
    #[test]
    fn pvc_volumes_refer_to_additional_datasets() {
        let volumes = json!([
            { "name": "a", "persistentVolumeClaim": { "claimName": "models" } }, { "name": "b", "emptyDir": {} },
        ]);
        let mounts = json!([
            { "name": "a", "mountPath": "/models", "subPath": "new" }, { "name": "b", "mountPath": "/scratch" },
        ]);
        let expected = ClaimedDataset {
            version: None,
            dataset: "models".into(),
            mount_path: "/models".into(),
            sub_path: "new".into(),
            read_only: false,
        };
        let container = json!({ "name": "c", "volumeMounts": mounts });
        for processor in [
            json!({ "script": { "source": "x", "volumes": volumes, "volumeMounts": mounts } }),
            json!({ "job": { "podSpec": { "containers": [container], "volumes": volumes } } }),
        ] {
            let spec = DataProcessSpec { processor: serde_json::from_value(processor).unwrap(), ..Default::default() };
            assert_eq!(spec.claims(), std::slice::from_ref(&expected));
        }
    }

    // Promise: processes/retries
    #[test]
    fn retries_are_opt_in() {
        let retries = |processor: Value, retries: Option<u32>| {
            DataProcessSpec { processor: serde_json::from_value(processor).unwrap(), retries, ..Default::default() }
                .retries()
        };
        assert_eq!(retries(json!({ "script": { "source": "x" } }), None), 0);
        assert_eq!(retries(json!({ "script": { "source": "x", "restartPolicy": "OnFailure" } }), None), 3);
        assert_eq!(retries(json!({ "job": { "podSpec": { "restartPolicy": "OnFailure" } } }), None), 3);
        assert_eq!(retries(json!({ "script": { "source": "x", "restartPolicy": "OnFailure" } }), Some(1)), 1);
    }
}
