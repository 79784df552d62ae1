//! What the dataset commands share: API paths, totals, and waiting for a scan.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::history::VersionInfo;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::dataset::{
    Dataset, DatasetStatus, QUEUE_READABLE, SOURCE_IS_MIRROR, annotations, scanned,
};
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::resource::Resource as _;
use http::Method;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::{self, JSON};
use crate::commands::common::options::OptionsSecret;
use crate::commands::common::times::{LISTING, explain_listed_time};
use crate::kinds::in_path;
use crate::wait::{self, Check, Unusable, interruptible};
use crate::{objects, output};

/// How long sources may stay unreadable before the command fails. The agent retries meanwhile.
const UNREADABLE_FOR: Duration = Duration::from_secs(5);
/// How long [`scan_now`] waits for its scan.
const SCAN_TIMEOUT: Duration = Duration::from_hours(1);

/// Describes the Secret that holds the secret options `values` of the dataset `name`. Nothing is stored yet.
pub(crate) fn options_secret(
    namespace: &str,
    name: &str,
    values: BTreeMap<String, secrecy::SecretString>,
) -> OptionsSecret {
    OptionsSecret::new(namespace, format!("{name}-options"), format!("dataset.{name}"), values)
}

/// Waits until a dataset has been scanned, like [`scanned()`], but stops on Ctrl-C.
///
/// Then warns if a source lies in another dataset's copy, or if the queue of its bucket notifications cannot be
/// read.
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
        eprintln!("warning: {}", text::plain(&condition.message));
    }
    if let Some(problem) = queue_problem(client, namespace, name).await {
        eprintln!(
            "warning: its queue cannot be read, so changes show only at the next scan: {}",
            text::plain(&problem)
        );
    }
    Ok(status)
}

/// A scan that has been requested.
pub(super) struct RequestedScan {
    /// The value of the request's annotation. The dataset's status repeats it once the scan is done.
    pub request: String,
    /// The dataset as it was before the scan.
    pub before: Dataset,
}

/// Asks the hub to scan a dataset again and, if `digests` is set, to compute the digests of its files afterwards.
/// Returns without waiting.
pub(super) async fn request_scan(client: &Client, namespace: &str, name: &str, digests: bool) -> Result<RequestedScan> {
    let request = jiff::Timestamp::now().to_string();
    let mut patch = json!({ "metadata": { "annotations": { annotations::REQUESTED: request } } });
    if digests {
        patch["metadata"]["annotations"][annotations::DIGESTS_REQUESTED] = request.as_str().into();
    }
    let before = client::patch(client, &path(namespace, name)?, &patch).await?;
    Ok(RequestedScan { request, before: objects::decode(&before)? })
}

/// Waits until the agent has computed the digests of a dataset's files for `request`. Fails if any file could not be
/// read, or after `within`.
pub(super) async fn wait_for_digests(
    client: &Client,
    namespace: &str,
    name: &str,
    within: Duration,
    request: &str,
) -> Result<()> {
    let ended = wait::until(within, async |_| {
        let dataset = objects::require::<Dataset>(client, namespace, name).await?;
        let state = dataset.status.map(|status| status.contents).unwrap_or_default();
        // If a later request has replaced this one, wait for that one instead: it covers this one too.
        let latest = dataset.metadata.annotations.get(annotations::DIGESTS_REQUESTED).map_or(request, String::as_str);
        Ok(match state.digests_problem {
            problem if state.digests_handled == latest => Check::Done(problem),
            problem if problem.is_empty() => Check::Waiting("its files are being read".to_owned()),
            problem => Check::Waiting(problem),
        })
    });
    match ended.await? {
        Ok(problem) if problem.is_empty() => output::print(&format!("{name}: every file has a digest")),
        Ok(problem) => bail!("{}; run the command again for these files", text::plain(&problem)),
        Err(_) => bail!(
            "the files of dataset {name} were not all read within {within:?}; the agent goes on, and `fluvial dataset rescan \
             {name} --digests` waits again"
        ),
    }
}

/// Scans a dataset and waits for the result, so that its current version matches its sources.
///
/// # Errors
/// If the scan fails, because the last version would then pass for the sources as they are now. A user who may not
/// request a scan always sees the last version, and gets a warning.
pub(super) async fn scan_now(client: &Client, namespace: &str, name: &str) -> Result<()> {
    let Some(why) = Box::pin(try_scan(client, namespace, name)).await? else { return Ok(()) };
    bail!(
        "the sources of dataset {name} cannot be scanned: {why}; to take an earlier listing, write {name}@NUMBER with a \
         number from `fluvial dataset versions {name}`"
    )
}

/// As [`scan_now`], but returns why the scan has failed, for callers that can go on without it.
pub(crate) async fn try_scan(client: &Client, namespace: &str, name: &str) -> Result<Option<String>> {
    let url = format!("{}/scan", path(namespace, name)?);
    let scan = async {
        let mut first_answer = Some(client::write(client, Method::POST, &url, None).await?);
        // Poll until the scan is done. The hub delays each answer until then, but by at most a few seconds. The answer
        // to the POST serves as the first poll.
        wait::until(SCAN_TIMEOUT, async |_| {
            let answer = match first_answer.take() {
                Some(answer) => answer,
                None => client::get(client, &url, JSON).await?,
            };
            Ok(if answer["done"] == false {
                Check::Waiting("its sources are being listed".to_owned())
            } else {
                Check::Done(answer["warning"].as_str().map(text::plain))
            })
        })
        .await
    };
    let status_code = |error: &anyhow::Error| error.downcast_ref().and_then(client::Failure::code);
    Ok(match scan.await {
        Ok(Ok(warning)) => warning,
        Err(error) if status_code(&error) == Some(403) => {
            eprintln!("warning: this is dataset {name} as of its last scan, because you may not request a scan");
            None
        }
        // There is no such dataset, which the caller's next request reports.
        Err(error) if status_code(&error) == Some(404) => None,
        Err(error) => Some(error.to_string()),
        Ok(Err(_)) => Some(format!("the scan has not ended within {SCAN_TIMEOUT:?}")),
    })
}

/// Why the queue with the notifications of the dataset's bucket cannot be read. `None` if it has no queue, the queue is
/// readable, or the agent has not reported on it within a few seconds.
async fn queue_problem(client: &Client, namespace: &str, name: &str) -> Option<String> {
    const PATIENCE: Duration = Duration::from_secs(5);
    let reported = wait::until(PATIENCE, async |_| {
        let dataset = objects::require::<Dataset>(client, namespace, name).await?;
        let has_queue = dataset
            .spec
            .mounts
            .iter()
            .any(|mount| mount.options.contains_key(fluvial_base::storage::backends::QUEUE_OPTION));
        if !has_queue {
            return Ok(Check::Done(None));
        }
        let Some(status) = dataset.status else { return Ok(Check::Done(None)) };
        Ok(match status.conditions.into_iter().find(|condition| condition.kind == QUEUE_READABLE) {
            Some(condition) => Check::Done((condition.status == ConditionStatus::False).then_some(condition.message)),
            None => Check::QUIET,
        })
    });
    // An error or a timeout also yields `None`, since the result is only used for a warning.
    reported.await.ok()?.ok()?
}

/// Waits until a dataset has been scanned. If `request` is not empty, waits for the scan that answers that request.
/// Tolerates brief hub outages.
///
/// # Errors
/// If the sources are unreadable, or on timeout, in which case the scan continues.
pub(crate) async fn scanned(
    client: &Client,
    namespace: &str,
    name: &str,
    timeout: Duration,
    request: &str,
) -> Result<DatasetStatus> {
    let path = path(namespace, name)?;
    let mut unreadable_since = None::<Instant>;
    let mut last_message = "its sources are being listed".to_owned();
    let until_scanned = wait::until(timeout, async |wait| {
        let object = client::get(client, &path, JSON).await?;
        wait.watch(client, &path, &object);
        let dataset = objects::decode::<Dataset>(&object)?;
        let status = dataset.status.unwrap_or_default();
        let condition = status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION);
        let reason = condition.map_or("", |condition| condition.reason.as_str());
        let is_current = status.observed_generation == dataset.metadata.generation;
        // If a later request has replaced ours, the scan for that request answers ours too.
        let is_handled = status.scan.rescan_handled == request
            || dataset.metadata.annotations.get(annotations::REQUESTED) == Some(&status.scan.rescan_handled);
        if is_current && status.root.is_some() && (request.is_empty() || is_handled) {
            return Ok(Check::Done(status));
        }

        // The scan is not done. Give up immediately if the sources can never be scanned, and after `UNREADABLE_FOR` if
        // they stay unreadable.
        if let Some(condition) = condition.filter(|condition| condition.status == ConditionStatus::False) {
            last_message.clone_from(&condition.message);
        }
        let is_hopeless = [scanned::UNSUPPORTED, scanned::NO_MOUNTS].contains(&reason);
        if reason != scanned::SOURCE_UNREADABLE {
            unreadable_since = None;
        } else if unreadable_since.is_none() {
            unreadable_since = Some(Instant::now());
        }
        if is_hopeless || unreadable_since.is_some_and(|since| since.elapsed() > UNREADABLE_FOR) {
            return Err(Unusable(last_message.clone())).with_context(|| format!("dataset \"{name}\""));
        }
        Ok(Check::Waiting(last_message.clone()))
    });
    until_scanned.await?.map_err(|why| {
        anyhow!(
            "dataset \"{name}\" was not scanned within {timeout:?}{why}; the scan continues: look at its \
             status with `fluvial describe dataset {name} -n {namespace}`"
        )
    })
}

/// Warns if a dataset of local folders seems to hold only symbolic links. That happens with a snapshot in Hugging
/// Face's cache, whose links would be broken in a mount or a copy.
pub(super) fn warn_if_only_links(dataset: &Dataset, status: &DatasetStatus) {
    let keeps_links =
        dataset.readable_sources().iter().any(|(mount, uri)| uri.is_folder() && !mount.filter().follow_links);
    if keeps_links && status.files > 0 && status.total_bytes == 0 {
        let name = &dataset.metadata.name;
        eprintln!(
            "warning: {name} has only links or empty files; to take what links point to, run `fluvial dataset set-source \
             {name} --follow-links`"
        );
    }
}

/// A one-line summary of a dataset: its numbers of files, directories and bytes, the cluster that listed it, and the
/// entries that the scan skipped.
pub(crate) fn totals(name: &str, status: &DatasetStatus) -> String {
    let by = status.source_cluster.as_deref().map(|cluster| format!(", listed by {cluster}")).unwrap_or_default();
    let skipped = status
        .report
        .as_ref()
        .map(|report| format!("; {}; see `fluvial dataset report {name}`", text::plain(&report.line())));
    let skipped = skipped.unwrap_or_default();
    format!(
        "{name}: {}, {}, {} ({}){by}{skipped}",
        text::count(status.files, "file", "files"),
        text::count(status.directories, "directory", "directories"),
        display::human_bytes(status.total_bytes),
        text::count(status.total_bytes, "byte", "bytes"),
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

/// Splits `NAME[@REF]` into the dataset's name and its version. `flag` is the value of `--root`, which may name the
/// version instead.
pub(crate) fn name_and_version<'a>(text: &'a str, flag: Option<&'a str>) -> Result<(&'a str, Option<&'a str>)> {
    let (name, reference) = split_reference(text);
    match (reference, flag) {
        (Some(""), _) => bail!("\"{text}\" has no version after the @: give a number, a tag or a root"),
        (Some(_), Some(flag)) => bail!("both \"{text}\" and --root {flag} name a version: leave out one"),
        _ => Ok((name, reference.or(flag))),
    }
}

/// Resolves `NAME[@REF]` to the root hash of that version's manifest. Without `@REF`, it is the current version's.
pub(super) async fn root(client: &Client, namespace: &str, text: &str) -> Result<String> {
    let (name, reference) = name_and_version(text, None)?;
    explain_listed_time(client, namespace, (name, reference)).await;
    let dataset = path(namespace, name)?;
    let (url, pointer) = match reference {
        Some(reference) => {
            (client::with_query(&format!("{dataset}/tree"), [("root", reference), ("stat", "true"), LISTING]), "/root")
        }
        None => (dataset, "/status/root"),
    };
    let root = client::get(client, &url, JSON).await?.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    root.with_context(|| format!("dataset \"{name}\" has not been scanned yet: its contents are unknown"))
}

/// A table cell that says where a version's files are: in Storages, only in caches, at the source, only partly kept
/// (`incomplete`), `lost` with the nodes of its only cache, or nowhere (`none`).
pub(super) fn copies_of(info: &VersionInfo) -> String {
    match info.kept_in.as_slice() {
        [] if info.version.lost => "lost".to_owned(),
        [] if info.version.only_cached => format!("cache in {}", info.version.cached_in.join(",")),
        [] if info.readable => "source".to_owned(),
        [] if info.incomplete => "incomplete".to_owned(),
        [] => "none".to_owned(),
        storages => storages.join(","),
    }
}
