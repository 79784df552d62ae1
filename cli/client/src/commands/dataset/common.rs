//! What the dataset commands share: API paths, totals, and waiting for a scan.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_kinds::kinds::dataset::reference::split_reference;
use fluvial_kinds::kinds::dataset::{QUEUE_READABLE, SOURCE_IS_MIRROR, annotations, scanned};
use fluvial_kinds::kinds::{Cluster, Dataset, DatasetStatus};
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::resource::Resource as _;
use http::Method;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::{self, JSON, MERGE_PATCH};
use crate::commands::options::OptionsSecret;
use crate::kinds::in_path;
use crate::wait::{Pause, Unusable, WaitReason, interruptible};
use crate::{objects, output};

/// The poll interval while waiting for a dataset.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long sources may stay unreadable before the command fails. The agent retries meanwhile.
const UNREADABLE_FOR: Duration = Duration::from_secs(5);
/// How long a command waits for the scan that it needs first.
const SCAN_TIMEOUT: Duration = Duration::from_hours(1);

/// The Secret that holds the secret options of a dataset.
pub(crate) fn options_secret(
    namespace: &str,
    name: &str,
    values: BTreeMap<String, secrecy::SecretString>,
) -> OptionsSecret {
    OptionsSecret::new(namespace, format!("{name}-options"), format!("dataset.{name}"), values)
}

/// [`scanned()`], until Ctrl-C.
pub(super) async fn wait_for_scan(
    client: &Client,
    namespace: &str,
    name: &str,
    within: Duration,
    request: &str,
) -> Result<DatasetStatus> {
    let scan = Box::pin(scanned(client, namespace, name, within, request));
    let status = interruptible(&format!("dataset {name} -n {namespace}"), scan).await?;
    for condition in status.conditions.iter().filter(|condition| condition.kind == SOURCE_IS_MIRROR) {
        eprintln!("warning: {}", output::plain(&condition.message));
    }
    if let Some(problem) = queue_problem(client, namespace, name).await {
        eprintln!(
            "warning: its queue cannot be read, so changes show only at the next scan: {}",
            output::plain(&problem)
        );
    }
    Ok(status)
}

/// Asks for a scan. Returns the request, and the dataset as it is before that scan.
pub(super) async fn request_scan(client: &Client, namespace: &str, name: &str) -> Result<(String, Dataset)> {
    let request = jiff::Timestamp::now().to_string();
    let patch = json!({ "metadata": { "annotations": { annotations::REQUESTED: request } } });
    let before = client::write(client, Method::PATCH, &path(namespace, name)?, Some((MERGE_PATCH, &patch))).await?;
    Ok((request, objects::decode(&before)?))
}

/// Makes the current version that of the sources as they are now. If that is not possible, it warns that the last scan counts.
pub(super) async fn scan_now(client: &Client, namespace: &str, name: &str) -> Result<()> {
    // If the dataset cannot be read, the caller's own request says why.
    let Ok(Some(dataset)) = objects::get::<Dataset>(client, namespace, name).await else { return Ok(()) };
    let status = dataset.status.clone().unwrap_or_default();
    if status.root.is_none() || status.rollback.is_some() || dataset.sources().is_empty() {
        return Ok(());
    }
    let scan = async {
        if let Some(problem) = status.source_problem() {
            bail!("{problem}");
        }
        let (request, _) = request_scan(client, namespace, name).await?;
        tokio::select! {
            scanned = Box::pin(scanned(client, namespace, name, SCAN_TIMEOUT, &request)) => scanned.map(drop),
            problem = lost_agent(client, &status) => bail!("{problem}"),
        }
    };
    if let Err(error) = scan.await {
        let why =
            if client::is_forbidden(&error) { "you may not request a scan".to_owned() } else { format!("{error:#}") };
        eprintln!("warning: this is dataset {name} as of its last scan, and its sources may have changed since: {why}");
    }
    Ok(())
}

/// Returns once the cluster that scans a dataset is known not to be Ready.
async fn lost_agent(client: &Client, status: &DatasetStatus) -> String {
    let name = status.source_cluster.as_deref().unwrap_or_default();
    let path = client::with_query(&objects::path(&Cluster::INFO, "", Some(name)), [client::VISIBLE]);
    loop {
        // Another cluster may take over meanwhile.
        tokio::time::sleep(UNREADABLE_FOR).await;
        let cluster = client::get(client, &path, JSON).await.unwrap_or_default();
        if let Some(state) = cluster["status"]["state"].as_str().filter(|state| *state != "Ready") {
            return format!("its cluster {name} is {state}");
        }
    }
}

/// Why a dataset's queue of notifications cannot be read, if it has one and its agent says so soon.
async fn queue_problem(client: &Client, namespace: &str, name: &str) -> Option<String> {
    const POLLS: usize = 20;
    for _ in 0..POLLS {
        let dataset = objects::get::<Dataset>(client, namespace, name).await.ok()??;
        dataset.spec.mounts.iter().find(|mount| mount.options.contains_key(fluvial_base::backends::QUEUE_OPTION))?;
        if let Some(condition) = dataset.status?.conditions.into_iter().find(|it| it.kind == QUEUE_READABLE) {
            return (condition.status == ConditionStatus::False).then_some(condition.message);
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    None
}

/// Waits until a dataset is scanned; for the given `request`, unless that is empty. Tolerates brief hub outages.
///
/// # Errors
/// If the sources are unreadable, or on timeout, in which case the scan continues.
pub(crate) async fn scanned(
    client: &Client,
    namespace: &str,
    name: &str,
    within: Duration,
    request: &str,
) -> Result<DatasetStatus> {
    let path = path(namespace, name)?;
    let deadline = Instant::now() + within;
    let (mut unreadable_since, mut waiting) = (None, WaitReason::new());
    let mut last = "its sources are being listed".to_owned();
    let mut pause = Pause::default();
    loop {
        match client::get(client, &path, JSON).await {
            Ok(object) => {
                pause.watch(client, &path, &object);
                let dataset = objects::decode::<Dataset>(&object)?;
                let status = dataset.status.unwrap_or_default();
                let condition = status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION);
                let reason = condition.map_or("", |condition| condition.reason.as_str());
                let current = status.observed_generation == dataset.metadata.generation;
                // A later request replaces this one, and answers it too.
                let is_handled = status.rescan_handled == request
                    || dataset.metadata.annotations.get(annotations::REQUESTED) == Some(&status.rescan_handled);
                if current && status.root.is_some() && (request.is_empty() || is_handled) {
                    return Ok(status);
                }
                if let Some(condition) = condition.filter(|condition| condition.status == ConditionStatus::False) {
                    last.clone_from(&condition.message);
                }
                let never = [scanned::UNSUPPORTED, scanned::NO_MOUNTS].contains(&reason);
                let since = (reason == scanned::SOURCE_UNREADABLE).then(Instant::now);
                unreadable_since = since.and(unreadable_since).or(since);
                if never || unreadable_since.is_some_and(|since| since.elapsed() > UNREADABLE_FOR) {
                    return Err(Unusable(last)).with_context(|| format!("dataset \"{name}\""));
                }
            }
            Err(failure) if failure.is_transient() => last = failure.to_string(),
            Err(failure) => return Err(failure.into()),
        }
        if Instant::now() >= deadline {
            bail!(
                "dataset \"{name}\" was not scanned within {within:?}: {last}; the scan continues: look at its \
                 status with `fluvial describe dataset {name} -n {namespace}`"
            );
        }
        waiting.update(&last);
        pause.at_most(POLL_INTERVAL).await;
    }
}

/// A one-line summary of a dataset's size.
pub(crate) fn totals(name: &str, status: &DatasetStatus) -> String {
    let by = status.source_cluster.as_deref().map(|cluster| format!(", listed by {cluster}")).unwrap_or_default();
    let skipped = status
        .report
        .as_ref()
        .map(|report| format!("; {}; see `fluvial dataset report {name}`", output::plain(&report.line())));
    let skipped = skipped.unwrap_or_default();
    format!(
        "{name}: {}, {}, {} ({}){by}{skipped}",
        output::count(status.files, "file", "files"),
        output::count(status.directories, "directory", "directories"),
        output::bytes(status.total_bytes),
        output::count(status.total_bytes, "byte", "bytes"),
    )
}

/// The API path of a dataset.
///
/// # Errors
/// If no dataset can have that name.
pub(crate) fn path(namespace: &str, name: &str) -> Result<String> {
    in_path("namespace", namespace)?;
    Ok(objects::path(&Dataset::INFO, namespace, Some(in_path("dataset", name)?)))
}

/// The dataset and the version that `NAME[@REF]` and the flag `--root` name.
pub(crate) fn name_and_version<'a>(text: &'a str, flag: Option<&'a str>) -> Result<(&'a str, Option<&'a str>)> {
    let (name, reference) = split_reference(text);
    match (reference, flag) {
        (Some(""), _) => bail!("\"{text}\" has no version after the @: give a number, a tag or a root"),
        (Some(_), Some(flag)) => bail!("both \"{text}\" and --root {flag} name a version: leave out one"),
        _ => Ok((name, reference.or(flag))),
    }
}

/// The manifest root of `NAME[@REF]`.
pub(super) async fn root(client: &Client, namespace: &str, text: &str) -> Result<String> {
    let (name, reference) = name_and_version(text, None)?;
    let dataset = path(namespace, name)?;
    let (url, pointer) = match reference {
        Some(reference) => {
            (client::with_query(&format!("{dataset}/tree"), [("root", reference), ("stat", "true")]), "/root")
        }
        None => (dataset, "/status/root"),
    };
    let root = client::get(client, &url, JSON).await?.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    root.with_context(|| format!("dataset \"{name}\" has not been scanned yet: its contents are unknown"))
}
