//! `fluvial placement`: which datasets are cached in which clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{Args, Subcommand};
use fluvial_base::cache::CachePhase;
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::{ClusterChoice, DatasetChoice, Placement, PlacementSpec, PlacementStatus};
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::selector::LabelSelector;
use jiff::Timestamp;
use kube::Client;

use crate::args::{Namespace, duration};
use crate::client::{self, JSON};
use crate::commands::data::dataset::name_and_version;
use crate::kinds::in_path;
use crate::scans::scan_problem;
use crate::wait::{self, Check, interruptible};
use crate::{objects, output};

/// How long a cache must stay failed before `--wait` reports the failure. At first, the cache's status may still be
/// from before the placement.
const FAILURE_GRACE: Duration = Duration::from_secs(3);

/// A placement whose caches are all ready.
pub(crate) struct Filled {
    pub status: PlacementStatus,
    pub locations: Vec<CacheLocation>,
}

/// Why a placement is not complete.
enum Incomplete {
    Waiting(String),
    /// A cache has failed or is out of space.
    Failed(String),
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a Placement.
    Create(Create),
}

#[derive(Debug, Args)]
pub struct Create {
    name: String,
    /// A dataset to cache; repeat it for more. With a number, tag or root after the @, the caches stay at that version.
    #[arg(long = "dataset", value_name = "NAME[@REF]", required_unless_present = "dataset_selector")]
    datasets: Vec<String>,
    /// Datasets with these labels, such as tier=hot,team!=a.
    #[arg(long, value_name = "LABELS", value_parser = LabelSelector::parse)]
    dataset_selector: Option<LabelSelector>,
    /// A cluster to cache in. Default: all eligible clusters.
    #[arg(long = "cluster", value_name = "NAME")]
    clusters: Vec<String>,
    /// Clusters with these labels, such as fluvial.io/cloud=aws.
    #[arg(long, value_name = "LABELS", value_parser = LabelSelector::parse)]
    cluster_selector: Option<LabelSelector>,
    /// How many of the eligible clusters to use. Default: all.
    #[arg(long)]
    count: Option<u32>,
    /// Spread over cloud, region, zone or the values of a label.
    #[arg(long, value_name = "LABEL")]
    spread_by: Option<String>,
    /// A cluster taint to tolerate.
    #[arg(long = "tolerate", value_name = "TAINT")]
    tolerations: Vec<String>,
    /// Only this path of each dataset.
    #[arg(long = "path")]
    paths: Vec<String>,
    /// Replace a cluster that has been Unreachable this long, such as 5m. Default: never.
    #[arg(long, value_name = "DURATION")]
    failover_after: Option<String>,
    /// Fetch nothing ahead: cache files when they are read or loaded.
    #[arg(long, conflicts_with_all = ["paths", "pinned"])]
    on_demand: bool,
    /// Release the caches at this time: 2030-01-31 (at 00:00 UTC), 2030-01-31T18:00:00Z, or from now, such as 7d.
    #[arg(long, value_name = "TIME", value_parser = future_time)]
    expires_at: Option<Timestamp>,
    /// Release the caches once they have been unused for this long, such as 30d.
    #[arg(long, value_name = "DURATION")]
    expire_after_idle: Option<String>,
    /// Never evict.
    #[arg(long)]
    pinned: bool,
    #[command(flatten)]
    namespace: Namespace,
    /// Wait until all chosen caches are filled.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "1h", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    print: output::CreateOutput,
}

/// Parses a date, a timestamp or a duration from now. Refuses a time that has passed.
fn future_time(text: &str) -> Result<Timestamp, String> {
    let now = Timestamp::now();
    // A duration needs a unit here, because a bare number could be meant as a year.
    let from_now = if text.ends_with(char::is_alphabetic) { duration(text).ok() } else { None };
    // Count from the next whole second.
    let from_now =
        from_now.and_then(|duration| Timestamp::from_second(now.as_second() + 1).ok()?.checked_add(duration).ok());
    // A date alone means midnight UTC.
    match from_now.or_else(|| text.parse().ok()).or_else(|| format!("{text}T00:00:00Z").parse().ok()) {
        Some(time) if time > now => Ok(time),
        Some(time) => Err(format!("{time} has already passed")),
        None => Err("write a date (2030-01-31), a time (2030-01-31T18:00:00Z) or a duration (7d)".to_owned()),
    }
}

/// Checks and creates a Placement. With `--wait`, waits until its caches are filled and prints them.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    let Command::Create(arguments) = command;
    let namespace = in_path("namespace", arguments.namespace.of(client))?.to_owned();
    let (names, version) = names_and_version(&arguments.datasets)?;
    let spec = PlacementSpec {
        version,
        on_demand: arguments.on_demand,
        datasets: DatasetChoice { names, selector: arguments.dataset_selector },
        clusters: ClusterChoice {
            names: arguments.clusters,
            selector: arguments.cluster_selector,
            count: arguments.count,
            spread_by: arguments.spread_by.unwrap_or_default(),
            tolerations: arguments.tolerations,
        },
        paths: arguments.paths,
        failover_after: arguments.failover_after,
        expires_at: arguments.expires_at,
        expire_after_idle: arguments.expire_after_idle,
        pinned: arguments.pinned,
    };
    // A missing dataset or cluster is an error only with --wait. Without it, the placement may be meant for ones that
    // come later.
    match check_matches(client, &namespace, &spec).await {
        Err(error) if client::is_forbidden(&error) => {}
        Err(error) if !arguments.wait => eprintln!("warning: {error:#}"),
        checked => checked.context("the placement was not created")?,
    }
    check_version(client, &namespace, &spec).await.context("the placement was not created")?;
    let name_and_namespace = format!("{} -n {namespace}", arguments.name);
    let advice = format!(
        "see its caches with `fluvial describe placement {name_and_namespace}`, or change it with \
         `fluvial placement edit {name_and_namespace}`"
    );
    let (placement, outcome) = match create(client, &namespace, &arguments.name, spec.clone()).await {
        Ok(placement) => (placement, "created"),
        Err(error) => {
            if !error.downcast_ref().is_some_and(client::Failure::is_already_exists) {
                return Err(error);
            }
            // Repeating the same command succeeds. Only a different placement of this name is an error.
            let existing = objects::get::<Placement>(client, &namespace, &arguments.name).await.ok().flatten();
            let identical_placement =
                existing.filter(|other| other.spec == spec && other.metadata.deletion_timestamp.is_none());
            (identical_placement.ok_or_else(|| client::advise_if_exists(error, &advice))?, "unchanged")
        }
    };
    let outcome_line = format!("placement.fluvial.io/{} {outcome}", placement.metadata.name);
    if !arguments.wait {
        return arguments.print.print(&outcome_line, &placement);
    }
    if !arguments.print.is_object() {
        output::print(&outcome_line)?;
    }

    // Wait until the caches are filled, and print them or the object.
    let until_filled = Box::pin(filled(client, &namespace, &arguments.name, arguments.timeout));
    let Filled { status, locations } = interruptible(&format!("placement {name_and_namespace}"), until_filled).await?;
    if arguments.print.is_object() {
        return arguments.print.print("", &Placement { status: Some(status), ..placement });
    }
    print_filled(&spec, &status, locations)
}

/// Prints why the clusters were chosen, and what each cache holds.
fn print_filled(spec: &PlacementSpec, status: &PlacementStatus, locations: Vec<CacheLocation>) -> Result<()> {
    // If the user named the clusters, only the reasons why one of them was left out are worth showing.
    let shows_all_reasons = spec.clusters.names.is_empty() || spec.clusters.count.is_some() || output::is_verbose();
    let is_worth_showing = |cluster: &String| {
        shows_all_reasons || (spec.clusters.names.contains(cluster) && !status.clusters.contains(cluster))
    };
    for (cluster, reason) in status.reasons.iter().filter(|(cluster, _)| is_worth_showing(cluster)) {
        output::print(&format!("  {cluster}: {reason}"))?;
    }
    for location in locations {
        let status = location.status.unwrap_or_default();
        let dataset = location.spec.dataset;
        let cluster = location.spec.cluster;
        let files = text::count(status.cached_files, "file", "files");
        output::print(&format!(
            "{dataset} in {cluster}: {}, {}, {files}",
            status.phase,
            display::human_bytes(status.cached_bytes)
        ))?;
        if !status.relay.is_empty() {
            output::print(&format!("  {}", status.route))?;
        }
        if !status.message.is_empty() {
            output::print(&format!("  {}", status.message))?;
        }
    }
    Ok(())
}

/// Splits `NAME[@REF]` arguments into their names and their common version, which is empty if none is given. Fails if
/// the versions differ.
fn names_and_version(datasets: &[String]) -> Result<(Vec<String>, String)> {
    let split: Vec<_> = datasets.iter().map(|text| name_and_version(text, None)).collect::<Result<_>>()?;
    let version = split.first().and_then(|(_, version)| *version);
    if split.iter().any(|(_, other)| *other != version) {
        bail!("{} differ after the @, and a placement has one version: create one for each", datasets.join(", "));
    }
    Ok((split.into_iter().map(|(name, _)| name.to_owned()).collect(), version.unwrap_or_default().to_owned()))
}

/// Fails if a dataset that the placement names has versions, but not the one that the placement asks for. Datasets that
/// cannot be read are skipped.
async fn check_version(client: &Client, namespace: &str, spec: &PlacementSpec) -> Result<()> {
    if spec.version.is_empty() {
        return Ok(());
    }
    for name in &spec.datasets.names {
        crate::commands::common::times::explain_time(client, namespace, (name, Some(&spec.version))).await;
        if let Ok(Some(Dataset { status: Some(status), .. })) = objects::get(client, namespace, name).await
            && !status.versions.is_empty()
            && let Err(unknown) = status.resolve_at(&spec.version, Timestamp::now())
        {
            bail!("dataset \"{name}\" {unknown}");
        }
    }
    Ok(())
}

/// Fails if the placement names something that does not exist, or if a selector matches nothing.
async fn check_matches(client: &Client, namespace: &str, spec: &PlacementSpec) -> Result<()> {
    for dataset in &spec.datasets.names {
        objects::check_exists::<Dataset>(client, namespace, dataset).await?;
    }
    if spec.datasets.names.is_empty() && selected_datasets(client, namespace, &spec.datasets).await?.is_empty() {
        bail!("no dataset matches the selector: label one with `fluvial dataset label NAME KEY=VALUE`");
    }
    for cluster in &spec.clusters.names {
        objects::check_exists::<Cluster>(client, "", cluster).await?;
    }
    if let Some(selector) = &spec.clusters.selector
        && !objects::list::<Cluster>(client, "").await?.iter().any(|cluster| selector.matches(cluster.labels()))
    {
        bail!("no cluster matches the selector: label one with `fluvial cluster label NAME KEY=VALUE`");
    }
    Ok(())
}

/// Creates a Placement.
pub(crate) async fn create(client: &Client, namespace: &str, name: &str, spec: PlacementSpec) -> Result<Placement> {
    let object = Placement::new(namespace, name, spec).to_value().context("writing it as JSON")?;
    let path = objects::path(&Placement::INFO, namespace, None);
    let created = client::create(client, &path, &object).await?;
    objects::decode::<Placement>(&created)
}

/// Waits until the Placement has selected its clusters and every cache of its datasets in them is Ready.
///
/// # Errors
/// If a cache fails or on timeout; the other caches keep filling.
pub(crate) async fn filled(client: &Client, namespace: &str, name: &str, within: Duration) -> Result<Filled> {
    let path = objects::path(&Placement::INFO, namespace, Some(in_path("placement", name)?));
    let ended = wait::until(within, async |wait| match cache_progress(client, namespace, &path).await? {
        Ok(done) => Ok(Check::Done(done)),
        Err(Incomplete::Failed(why)) if wait.lasted(&why) >= FAILURE_GRACE => {
            bail!("placement \"{name}\" was created but cannot be completed: {why}")
        }
        Err(Incomplete::Waiting(why) | Incomplete::Failed(why)) => Ok(Check::Waiting(why)),
    });
    ended.await?.map_err(|why| {
        anyhow!(
            "placement \"{name}\" is not complete after {within:?}{why}; it is still in progress: look at \
             its status with `fluvial describe placement {name} -n {namespace}`"
        )
    })
}

/// Returns the placement's caches if all are filled, and otherwise the reason why the placement is incomplete.
///
/// The outer error means that a request failed or that the placement has expired. `path` is the API path of the
/// placement.
async fn cache_progress(client: &Client, namespace: &str, path: &str) -> Result<Result<Filled, Incomplete>> {
    let placement = objects::decode::<Placement>(&client::get(client, path, JSON).await?)?;
    let status = placement.status.clone().unwrap_or_default();
    if status.observed_generation != placement.metadata.generation {
        return Ok(Err(Incomplete::Waiting("no placement decision yet".to_owned())));
    }
    if let Some(time) = status.expired_at {
        bail!("placement \"{}\" expired at {time}", placement.metadata.name);
    }
    if status.clusters.is_empty() || status.datasets == 0 {
        let reasons: Vec<String> = status.reasons.iter().map(|(cluster, why)| format!("{cluster}: {why}")).collect();
        let problem_text = if status.datasets == 0 { "no dataset is selected" } else { "no cluster is selected" };
        return Ok(Err(Incomplete::Waiting([vec![problem_text.to_owned()], reasons].concat().join("; "))));
    }
    let locations = objects::list::<CacheLocation>(client, namespace).await?;
    let datasets = selected_datasets(client, namespace, &placement.spec.datasets).await?;
    // The placement needs a cache of each dataset in each cluster. An entry stays `None` until its cache reports.
    let mut required_caches: BTreeMap<(String, String), Option<CacheLocation>> = BTreeMap::new();
    for dataset in &datasets {
        required_caches.extend(status.clusters.iter().map(|cluster| ((dataset.clone(), cluster.clone()), None)));
    }
    for mut location in locations {
        // CacheLocations are updated shortly after the placement's status. Ignore a status that does not reflect this
        // placement yet.
        location.status = location.status.and_then(|status| status.for_placement(&placement));
        if location.status.is_some()
            && let Some(slot) = required_caches.get_mut(&(location.spec.dataset.clone(), location.spec.cluster.clone()))
        {
            *slot = Some(location);
        }
    }
    // Look for failures first, so that a cache that is still filling does not hide one that has failed.
    if let Some(why) = required_caches.values().flatten().find_map(|cache| failure_of(cache, &placement)) {
        return Ok(Err(Incomplete::Failed(why)));
    }

    // Every cache must have reached the required phase. The first one that has not is the reason to wait.
    let required_phase = if placement.spec.is_on_demand() { CachePhase::OnDemand } else { CachePhase::Ready };
    let mut filled_caches = Vec::new();
    for ((dataset, cluster), location) in required_caches {
        let status = location.as_ref().and_then(|location| location.status.clone()).unwrap_or_default();
        match location {
            Some(location) if CachePhase::parse(&status.phase) >= Some(required_phase) => {
                match status.claim_problem(&placement) {
                    Some(problem) => return Ok(Err(Incomplete::Waiting(problem.describe(&dataset, &cluster)))),
                    None => filled_caches.push(location),
                }
            }
            _ => {
                let phase = if status.phase.is_empty() { "not begun" } else { status.phase.as_str() };
                // A cache cannot fill before its dataset is scanned, so a problem with the scan is the better
                // explanation.
                let why = scan_problem(client, namespace, &dataset).await.unwrap_or_else(|| status.message.clone());
                let why = if why.is_empty() { why } else { format!(": {why}") };
                return Ok(Err(Incomplete::Waiting(format!("{dataset} in {cluster} is {phase}{why}"))));
            }
        }
    }
    Ok(Ok(Filled { status, locations: filled_caches }))
}

/// Says why `cache` has failed to hold what `placement` asks for. Returns `None` if it has not failed.
fn failure_of(cache: &CacheLocation, placement: &Placement) -> Option<String> {
    let spec = &cache.spec;
    let status = cache.status.as_ref()?;
    if let Some(problem) = status.claim_problem(placement)
        && problem.stalled
    {
        return Some(problem.describe(&spec.dataset, &spec.cluster));
    }
    let has_failed = matches!(CachePhase::parse(&status.phase), Some(CachePhase::Failed | CachePhase::Partial));
    has_failed.then(|| format!("{} in {} is {}: {}", spec.dataset, spec.cluster, status.phase, status.message))
}

/// The names of the datasets in the namespace that `choice` selects.
async fn selected_datasets(client: &Client, namespace: &str, choice: &DatasetChoice) -> Result<Vec<String>> {
    let all = objects::list::<Dataset>(client, namespace).await?;
    let chosen = all.into_iter().filter(|dataset| choice.includes(&dataset.metadata));
    Ok(chosen.map(|dataset| dataset.metadata.name).collect())
}
