//! `fluvial process`: runs a job or script over a dataset. Also prints its log.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::operations::dataprocess::{
    DataProcess, DataProcessSpec, JobProcessor, MountedDataset, Processor, ScriptProcessor,
};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::embedded::{EnvVar, PodSpec, Volume, VolumeMount};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::{Value, json};

use crate::args::{duration, pair};
use crate::commands::common::operation;
use crate::commands::data::dataset::name_and_version;
use crate::kinds::in_path;
use crate::wait::WaitReason;
use crate::{objects, output};

/// How long `op logs --follow` waits for a process to begin.
const QUEUE_TIMEOUT: Duration = Duration::from_hours(1);

#[derive(Debug, Args)]
pub struct Arguments {
    /// A dataset, and a version's number, tag or root. A version is mounted read-only, and so is a dataset that another
    /// namespace has shared with you.
    #[arg(value_name = "[NAMESPACE/]NAME[@REF]")]
    dataset: String,
    /// The same as NAME@ROOT.
    #[arg(long)]
    root: Option<String>,
    /// Mount another dataset, such as one for the results. It is writable if the dataset is, unless a version or
    /// another namespace is named.
    #[arg(long = "volume", value_name = "[NAMESPACE/]NAME[@REF]=PATH", value_parser = pair)]
    volumes: Vec<(String, String)>,
    /// Where the dataset is mounted for the job.
    #[arg(long, value_name = "PATH", default_value = "/data")]
    mount_path: String,
    /// Mount only this file or directory of the dataset.
    #[arg(long, value_name = "PATH")]
    sub_path: Option<String>,
    /// A local script to run.
    #[arg(long, value_name = "FILE", conflicts_with = "command", required_unless_present = "command")]
    script: Option<PathBuf>,
    /// The script's interpreter, such as python3. Default: /bin/sh.
    #[arg(long, value_name = "PROGRAM", requires = "script")]
    interpreter: Option<String>,
    /// The program to run, and its arguments.
    #[arg(last = true)]
    command: Vec<String>,
    /// The container image on Kubernetes; host members use their own programs.
    #[arg(long)]
    image: Option<String>,
    /// An environment variable.
    #[arg(long = "env", value_name = "NAME=VALUE", value_parser = pair)]
    environment: Vec<(String, String)>,
    /// The cluster to run in. Default: the best one by `fluvial schedule explain`.
    #[arg(long)]
    cluster: Option<String>,
    /// Retries after a failure.
    #[arg(long, default_value_t = 0)]
    retries: u32,
    /// Stop it after this time.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    time_limit: Option<Duration>,
    /// Only show which cluster would run it. --timeout then defaults to 60s.
    #[arg(long, conflicts_with_all = ["wait", "name"])]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// Creates a `DataProcess`, and shows its plan or waits for it if requested.
pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let namespace = in_path("namespace", arguments.start.namespace.of(client))?.to_owned();
    let (dataset, version) = name_and_version(&arguments.dataset, arguments.root.as_deref())?;
    let (dataset_namespace, dataset) = split_namespace(dataset)?;
    crate::commands::common::times::explain_time(client, dataset_namespace.unwrap_or(&namespace), (dataset, version))
        .await;
    let operation::Made { name, stored: created } =
        operation::make(client, &new_operation(&namespace, &arguments)?).await?;
    let operation_ref = (&DataProcess::INFO, namespace.as_str(), name.as_str());
    if !arguments.dry_run {
        return operation::report_created(client, operation_ref, &created, &arguments.start).await;
    }

    // For a dry run, wait for the plan and print it.
    let planned = operation::plan(client, operation_ref, arguments.start.timeout).await?;
    let value_of = |field: &str| planned.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
    if value_of("phase") != "Complete" {
        bail!("the process cannot be run: {}: {}", value_of("reason"), value_of("message"));
    }
    if arguments.start.output != output::Form::Table {
        return output::value(&planned, arguments.start.output);
    }
    output::print(&text::plain(&value_of("message")))
}

/// Splits `[NAMESPACE/]NAME`.
fn split_namespace(text: &str) -> Result<(Option<&str>, &str)> {
    let Some((namespace, name)) = text.split_once('/') else { return Ok((None, text)) };
    if [namespace, name].iter().any(|part| part.is_empty() || part.contains('/') || part.starts_with('.')) {
        bail!("\"{text}\" is not a dataset: expected NAME or NAMESPACE/NAME, such as vision/photos");
    }
    Ok((Some(namespace), name))
}

/// Builds the DataProcess that the arguments describe.
fn new_operation(namespace: &str, arguments: &Arguments) -> Result<DataProcess> {
    let environment: Vec<Value> =
        arguments.environment.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect();
    let (name, version) = name_and_version(&arguments.dataset, arguments.root.as_deref())?;
    let (dataset_namespace, name) = split_namespace(name)?;
    let (volumes, mounts) = volumes(namespace, &arguments.volumes)?;
    // A DataProcess runs either a script or a pod, so a plain command becomes a pod with one container.
    let processor = match &arguments.script {
        Some(file) => {
            let source = std::fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))?;
            let env = environment.iter().filter_map(|variable| variable.as_object().cloned()).map(EnvVar).collect();
            let script = ScriptProcessor {
                source: as_unix_text(&source),
                image: arguments.image.clone(),
                command: Some(vec![arguments.interpreter.clone().unwrap_or_else(|| "/bin/sh".to_owned())]),
                env: Some(env),
                volumes: Some(volumes).filter(|list| !list.is_empty()),
                volume_mounts: Some(mounts).filter(|list| !list.is_empty()),
                ..ScriptProcessor::default()
            };
            Processor { script: Some(script), ..Processor::default() }
        }
        None => {
            let mut container = json!({ "name": "process", "command": arguments.command, "env": environment });
            container["volumeMounts"] = json!(mounts);
            if let Some(image) = &arguments.image {
                container["image"] = json!(image);
            }
            let pod = json!({ "restartPolicy": "Never", "containers": [container], "volumes": volumes });
            let pod = pod.as_object().cloned().map(PodSpec);
            Processor { job: Some(JobProcessor { pod_spec: pod }), ..Processor::default() }
        }
    };

    // Combine the processor with the dataset and the options that all operations have.
    let seconds = |limit: Duration| u32::try_from(limit.as_secs()).unwrap_or(u32::MAX);
    let spec = DataProcessSpec {
        dataset: MountedDataset {
            name: name.to_owned(),
            namespace: dataset_namespace.map(str::to_owned),
            version: version.map(str::to_owned),
            mount_path: arguments.mount_path.clone(),
            sub_path: arguments.sub_path.clone(),
        },
        processor,
        cluster: arguments.cluster.clone().unwrap_or_default(),
        retries: Some(arguments.retries),
        timeout_seconds: arguments.time_limit.map(seconds),
        common: CommonSpec {
            dry_run: arguments.dry_run,
            ttl_seconds_after_finished: arguments.dry_run.then_some(operation::DRY_RUN_TTL_SECONDS),
            ..arguments.schedule.common(&arguments.start)
        },
        ..DataProcessSpec::default()
    };
    let mut operation = DataProcess::new(namespace, arguments.start.name.as_deref().unwrap_or_default(), spec);
    if operation.metadata.name.is_empty() {
        operation.metadata.generate_name = format!("{name}-");
    }
    Ok(operation)
}

/// Converts the `DATASET=PATH` pairs of `--volume` to a pod's volumes and their mounts. Each volume is a
/// PersistentVolumeClaim that is named after its dataset.
fn volumes(namespace: &str, pairs: &[(String, String)]) -> Result<(Vec<Volume>, Vec<VolumeMount>)> {
    let volume = |(number, (dataset, path)): (usize, &(String, String))| {
        if !path.starts_with('/') {
            bail!("--volume {dataset}={path}: expected a dataset and an absolute path, such as results=/out");
        }
        let name = format!("volume-{number}");
        // Strip the job's own namespace, because a pod refers to the datasets there by their bare names.
        let dataset =
            dataset.strip_prefix(&format!("{namespace}/")).filter(|rest| !rest.contains('/')).unwrap_or(dataset);
        let claim = json!({ "name": name, "persistentVolumeClaim": { "claimName": dataset } });
        Ok(serde_json::from_value::<(Volume, VolumeMount)>(json!([claim, { "name": name, "mountPath": path }]))?)
    };
    pairs.iter().enumerate().map(volume).collect()
}

/// Prints a process's log; with `follow`, waits for the process to begin and streams the log until it ends.
///
/// # Errors
/// If the API call fails or the stream is interrupted.
pub(crate) async fn logs(client: &Client, namespace: &str, name: &str, follow: bool) -> Result<()> {
    let info = operation::find(client, namespace, name).await?;
    if info.kind != DataProcess::INFO.kind {
        bail!("\"{name}\" is a {}: only a DataProcess has a log", info.kind);
    }
    if follow {
        until_begun(client, namespace, name).await?;
    }
    crate::commands::common::logs::print(client, &operation::path(info, namespace, name)?, follow).await
}

/// Waits while a process is queued, and prints the reason. Returns immediately for a process that will never begin,
/// such as a schedule; the hub then refuses the log and says why.
async fn until_begun(client: &Client, namespace: &str, name: &str) -> Result<()> {
    let mut reason = WaitReason::new();
    // `Some(())` ends the wait, and `None` continues it. A process has begun once it has an executor.
    let has_begun = |process: Option<DataProcess>| {
        let Some(process) = process.filter(|process| process.repetition().is_none()) else { return Ok(Some(())) };
        let status = process.status.unwrap_or_default().operation;
        if !status.executor.is_empty() || status.phase.is_final() {
            return Ok(Some(()));
        }
        reason.update(&status.message);
        Ok(None)
    };
    objects::until(client, namespace, name, QUEUE_TIMEOUT, "the process", has_begun).await
}

/// Removes a byte order mark and converts Windows line ends, which a shell would read as parts of commands.
///
/// If the first line ends as on Unix, later carriage returns are taken to be intended, and stay.
fn as_unix_text(script: &str) -> String {
    let script = script.trim_start_matches('\u{feff}');
    let is_from_windows = script.split_once('\n').is_some_and(|(first, _)| first.ends_with('\r'));
    if is_from_windows { script.replace("\r\n", "\n") } else { script.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_from_a_windows_editor_is_converted() {
        assert_eq!(as_unix_text("\u{feff}#!/bin/bash\r\nls /data\r\n"), "#!/bin/bash\nls /data\n");
        assert_eq!(as_unix_text("cat <<END\na\r\nEND\n"), "cat <<END\na\r\nEND\n");
    }
}
