//! Converts a DataProcess to the host command that its supervisor runs. Pure.
//!
//! The image is ignored: programs come from the host. Pod-only features are rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_kinds::kinds::operations::dataprocess::{JobProcessor, ScriptProcessor};
use fluvial_kinds::kinds::parts::embedded::{EnvVar, Quantity, ResourceRequirements};
use fluvial_model::protocol::desired::{JobNetwork, ProcessWork};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::machine::control_group::Limits;

/// The default script interpreter.
const SHELL: &str = "/bin/sh";

/// The specification of a host job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The program and its arguments. A script's path is appended.
    pub command: Vec<String>,
    pub script: Option<String>,
    pub environment: BTreeMap<String, String>,
    /// The command's working directory. Defaults to the job's home directory.
    pub working_directory: Option<PathBuf>,
    /// The bind mounts of the job's datasets, as (directory on the host, path at which the job sees it).
    pub shows: Vec<(PathBuf, PathBuf)>,
    /// The mount point of the job's home directory.
    pub own: PathBuf,
    /// The uid and gid under which the job runs. Defaults to the agent's.
    pub user: Option<(u32, u32)>,
    pub retries: u32,
    pub timeout_seconds: Option<u32>,
    pub limits: Limits,
    /// The targets in `shows` at which only a `subPath` of the dataset is mounted.
    #[serde(default)]
    pub sub_path_mounts: Vec<PathBuf>,
    /// Requested resources that a host neither reserves nor limits.
    #[serde(default)]
    pub ignored_resources: BTreeSet<String>,
    /// The files and directories that appear empty to the job. The job is isolated if there are any.
    #[serde(default)]
    pub hidden: Vec<PathBuf>,
    /// The Fluvial namespace whose mounted datasets an isolated job may see.
    #[serde(default)]
    pub namespace: String,
    #[serde(default)]
    pub folder_access: FolderAccess,
    /// The network of an isolated job.
    #[serde(default)]
    pub network: JobNetwork,
}

/// Parent of the jobs' home directories. Unlike the dataset mount root, it is accessible to unprivileged users.
pub(super) const HOMES: &str = "/run/fluvial/homes";

fn unsupported(field: &str, why: &str) -> Problem {
    let message = format!("spec.processor.{field}: {why}");
    Problem { reason: Reason::Unsupported, message, retrying: false }
}

impl JobSpec {
    /// Builds the spec for a host job.
    ///
    /// # Errors
    /// If the job uses pod-only features.
    pub fn of(work: &ProcessWork, user: Option<(u32, u32)>) -> Result<Self, Problem> {
        let home = Path::new(HOMES).join(&work.operation);
        // Each dataset, or its `subPath`, is bind-mounted from its directory on the host to its mount path.
        let source = |directory: &str, sub_path: &str| match sub_path {
            "" => PathBuf::from(directory),
            sub_path => Path::new(directory).join(sub_path),
        };
        let main_mount = (source(&work.directory, &work.sub_path), PathBuf::from(&work.mount_path));
        let other_mounts = work.others.iter();
        let other_mounts =
            other_mounts.map(|other| (source(&other.directory, &other.sub_path), PathBuf::from(&other.mount_path)));
        let paths = work.others.iter().map(|other| (&other.sub_path, &other.mount_path));
        let paths = paths.chain([(&work.sub_path, &work.mount_path)]);
        let spec = Self {
            sub_path_mounts: paths
                .filter(|(sub_path, _)| !sub_path.is_empty())
                .map(|(_, mount_path)| mount_path.into())
                .collect(),
            shows: [main_mount].into_iter().chain(other_mounts).collect(),
            own: home,
            user,
            namespace: work.dataset.namespace.clone(),
            folder_access: work.folder_access.clone(),
            network: work.network,
            retries: work.retries,
            timeout_seconds: work.timeout_seconds,
            ..Self::default()
        };
        match (&work.processor.script, &work.processor.job) {
            (Some(script), _) => spec.with_script(script),
            (None, Some(job)) => spec.with_job(job),
            (None, None) => Err(unsupported("script", "there is neither a script nor a job")),
        }
    }

    /// Completes the spec from a script processor. The script runs with `/bin/sh` unless the processor names a command.
    fn with_script(self, script: &ScriptProcessor) -> Result<Self, Problem> {
        let volumes = script.volumes.iter().flatten().map(|volume| Value::Object(volume.0.clone()));
        check_volumes("script.volumes", &volumes.collect::<Vec<_>>())?;
        let mut command = script.command.clone().unwrap_or_default();
        if command.is_empty() {
            command.push(SHELL.to_owned());
        }
        Ok(Self {
            command,
            script: Some(script.source.clone()),
            environment: environment("script.env", script.env.as_deref().unwrap_or_default())?,
            limits: limits("script.resources", script.resources.as_ref())?,
            ignored_resources: ignored(script.resources.as_ref()),
            ..self
        })
    }

    /// Completes the spec from a pod template, which must have exactly one container with a command. Fails for features
    /// that need a pod.
    fn with_job(self, job: &JobProcessor) -> Result<Self, Problem> {
        let pod = job.pod_spec.clone().unwrap_or_default().0;
        let array_field = |object: &Map<String, Value>, name: &str| {
            object.get(name).and_then(Value::as_array).cloned().unwrap_or_default()
        };
        check_volumes("job.podSpec.volumes", &array_field(&pod, "volumes"))?;
        if !array_field(&pod, "initContainers").is_empty() {
            let why = "is not supported for a host process: set spec.cluster to run it in a Kubernetes cluster";
            return Err(unsupported("job.podSpec.initContainers", why));
        }
        let containers = array_field(&pod, "containers");
        let [Value::Object(container)] = containers.as_slice() else {
            return Err(unsupported(
                "job.podSpec.containers",
                "a machine runs a single process: there must be exactly one container",
            ));
        };

        // Take the command line, the environment and the resources from that container.
        let container_field = |field: &str| format!("job.podSpec.containers[0].{field}");
        let string_list =
            |name: &str| array_field(container, name).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        let mut command: Vec<String> = string_list("command");
        if command.is_empty() {
            return Err(unsupported(
                &container_field("command"),
                "must be set: a host process cannot use the image's entrypoint",
            ));
        }
        command.extend::<Vec<String>>(string_list("args"));
        if !array_field(container, "envFrom").is_empty() {
            return Err(unsupported(
                &container_field("envFrom"),
                "is supported only for pods: list the variables with their values",
            ));
        }
        let variables: Vec<EnvVar> = array_field(container, "env")
            .into_iter()
            .filter_map(|variable| serde_json::from_value(variable).ok())
            .collect();
        let resources = container.get("resources").and_then(Value::as_object).cloned().map(ResourceRequirements);
        Ok(Self {
            command,
            environment: environment(&container_field("env"), &variables)?,
            limits: limits(&container_field("resources"), resources.as_ref())?,
            ignored_resources: ignored(resources.as_ref()),
            working_directory: container.get("workingDir").and_then(Value::as_str).map(PathBuf::from),
            ..self
        })
    }
}

/// Fails unless all volumes are PVCs, which stand for datasets. A host job sees the host's files without a volume, and
/// other volume types need a pod.
fn check_volumes(field: &str, volumes: &[Value]) -> Result<(), Problem> {
    let other = volumes.iter().any(|volume| volume.get("persistentVolumeClaim").is_none());
    let why = "a host process supports only the claims of datasets";
    if other { Err(unsupported(field, why)) } else { Ok(()) }
}

/// Collects the names and values of environment variables. Fails for one with `valueFrom`, naming `field` in the error.
fn environment(field: &str, variables: &[EnvVar]) -> Result<BTreeMap<String, String>, Problem> {
    let name_and_value = |variable: &EnvVar| {
        let text = |name: &str| variable.0.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        if variable.0.get("valueFrom").is_some_and(|source| !source.is_null()) {
            let why = format!("{} has a valueFrom, which only pods support: set its value directly", text("name"));
            return Err(unsupported(field, &why));
        }
        Ok((text("name"), text("value")))
    };
    variables.iter().map(name_and_value).collect()
}

/// The requested resources other than CPU and memory, such as GPUs. They are ignored: the job sees whatever the host
/// has.
fn ignored(resources: Option<&ResourceRequirements>) -> BTreeSet<String> {
    let lists = ["limits", "requests"].into_iter().filter_map(|list| resources?.0.get(list)?.as_object());
    lists.flat_map(Map::keys).filter(|name| !["cpu", "memory"].contains(&name.as_str())).cloned().collect()
}

/// Parses the CPU and memory limits of `resources`. Fails for one that is not a positive quantity, naming `field` in
/// the error.
fn limits(field: &str, resources: Option<&ResourceRequirements>) -> Result<Limits, Problem> {
    let Some(limits) = resources.and_then(|resources| resources.0.get("limits")) else { return Ok(Limits::default()) };
    let amount = |name: &str, convert: fn(&Quantity) -> Option<u64>| match limits.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => {
            let amount = serde_json::from_value::<Quantity>(value.clone()).ok().as_ref().and_then(convert);
            let amount = amount.filter(|amount| *amount > 0);
            amount
                .map(Some)
                .ok_or_else(|| unsupported(field, &format!("limits.{name}: {value} is not a valid quantity")))
        }
    };
    Ok(Limits { cpu_millis: amount("cpu", Quantity::millis)?, memory_bytes: amount("memory", Quantity::bytes)? })
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::DatasetKey;
    use fluvial_model::protocol::desired::ProcessMount;
    use serde_json::json;

    use super::*;

    fn orders(processor: Value) -> Result<JobSpec, String> {
        let other = ProcessMount { directory: "/run/o".into(), mount_path: "/models".into(), sub_path: String::new() };
        let work = ProcessWork {
            versions: Default::default(),
            datasets: Default::default(),
            dataset: DatasetKey { namespace: "n".into(), name: "d".into(), uid: "u".into() },
            operation: "o".into(),
            name: "train".into(),
            directory: "/run/p".into(),
            others: vec![other],
            mount_path: "/data".into(),
            sub_path: "images".into(),
            processor: serde_json::from_value(processor).unwrap(),
            retries: 2,
            timeout_seconds: None,
            cancel: false,
            has_started: false,
            folder_access: Default::default(),
            hidden_folders: Vec::new(),
            confined: false,
            network: JobNetwork::Own,
        };
        JobSpec::of(&work, None).map_err(|problem| problem.message)
    }

    #[test]
    fn scripts_and_containers_convert_to_commands() {
        let script = json!({ "script": {
            "source": "print(1)", "command": ["python3"], "env": [{ "name": "A", "value": "b" }],
            "resources": { "limits": { "cpu": "500m", "memory": "1Gi", "nvidia.com/gpu": 1 } },
        } });
        let orders_of_it = orders(script).unwrap();
        assert_eq!(orders_of_it.command, ["python3"]);
        assert_eq!(orders_of_it.environment["A"], "b");
        assert_eq!(orders_of_it.limits, Limits { cpu_millis: Some(500), memory_bytes: Some(1 << 30) });
        assert_eq!(
            (orders_of_it.shows[0].0.to_str(), orders_of_it.own.to_str()),
            (Some("/run/p/images"), Some("/run/fluvial/homes/o"))
        );
        assert_eq!(orders_of_it.shows[1], ("/run/o".into(), "/models".into()));
        assert_eq!(orders(json!({ "script": { "source": "true" } })).unwrap().command, [SHELL]);
        let container =
            json!({ "name": "a", "image": "any", "command": ["ls"], "args": ["-l"], "workingDir": "/data" });
        let job = orders(json!({ "job": { "podSpec": { "containers": [container] } } })).unwrap();
        assert_eq!((job.command, job.working_directory), (vec!["ls".into(), "-l".into()], Some("/data".into())));
    }

    #[test]
    fn pod_only_features_are_rejected_naming_the_field() {
        let job = |pod: Value| json!({ "job": { "podSpec": pod } });
        let from = json!([{ "name": "A", "valueFrom": { "secretKeyRef": {} } }]);
        for (processor, field) in [
            (json!({ "script": { "source": "x", "env": from } }), "script.env"),
            (json!({ "script": { "source": "x", "volumes": [{}] } }), "script.volumes"),
            (json!({ "script": { "source": "x", "resources": { "limits": { "cpu": "much" } } } }), "script.resources"),
            (job(json!({ "containers": [{ "name": "a" }, { "name": "b" }] })), "job.podSpec.containers"),
            (job(json!({ "containers": [{ "name": "a" }] })), "job.podSpec.containers[0].command"),
            (
                job(json!({ "containers": [{ "command": ["a"] }], "initContainers": [{}] })),
                "job.podSpec.initContainers",
            ),
        ] {
            let refused = orders(processor).unwrap_err();
            assert!(refused.starts_with(&format!("spec.processor.{field}: ")), "{refused}");
        }
    }
}
