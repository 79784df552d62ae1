//! MultiKueue's external dispatcher: gathers the inputs of [`fluvial_model::fleet::kueue::dispatch`], and writes each
//! waiting Workload's `status.nominatedClusterNames`.
//!
//! Invariant: a nomination changes only on complete answers from both the hub and the management cluster.

// A MultiKueueCluster stands for the hub's Cluster of the same name, or the one in its label `fluvial.io/cluster`. The
// dispatcher recognises only claims named `NAME` or `NAME.REF`, not models by name, and offers other jobs to all
// clusters at once.
//
// The annotation `fluvial.io/cluster-selector: gpu=yes` on a job's pods restricts the choice of clusters, and
// `fluvial.io/tolerate: TAINT,TAINT` extends it to tainted clusters.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use fluvial_client::args::duration;
use fluvial_client::client;
use fluvial_client::objects;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::registration::CLUSTER_LABEL;
use fluvial_kinds::resource::Resource;
use fluvial_model::fleet::kueue::dispatch::{self, Inputs, Worker};
use fluvial_operator::dataset::{MANAGED_BY, MANAGER};
use fluvial_operator::kueue::{Waiting, Workloads, is_active, kind};
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Client, ResourceExt as _};
use serde_json::json;
use tokio::time::{Instant, sleep};

/// The `controllerName` of MultiKueue's AdmissionChecks.
const MULTIKUEUE: &str = "kueue.x-k8s.io/multikueue";
/// Kueue's own field manager. Kueue clears a nomination by leaving it out of a server-side apply, which works only if
/// no other manager owns it.
const KUEUE_MANAGER: &str = "kueue-admission";
const PASS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Options {
    /// Nominate MultiKueue's worker clusters for each job, as `schedule explain` ranks them.
    #[arg(long)]
    dispatch: bool,
    /// How long a job waits for its nominated clusters before the next best one is added.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration, requires = "dispatch")]
    widen_after: Duration,
    /// Also nominate clusters that do not have a job's datasets yet, and create Placements for them.
    #[arg(long, requires = "dispatch")]
    place: bool,
}

/// The dispatcher's state for one waiting Workload.
struct Wait {
    /// When the Workload is ranked again.
    due: Instant,
    /// When a cluster was last added to the nominated ones.
    widened: Instant,
    /// The last problem that was recorded as an event, so that it is not recorded again.
    problem: String,
}

/// The objects that one pass of the dispatcher has read from the hub.
struct Fleet {
    hub: Client,
    clusters: BTreeMap<String, Cluster>,
    storages: BTreeMap<String, Storage>,
    links: BTreeMap<String, Link>,
    /// The CacheLocations of each namespace that has been read so far.
    caches: HashMap<String, Vec<CacheLocation>>,
    datasets: HashMap<(String, String), Option<Dataset>>,
}

impl Fleet {
    async fn read(kubeconfig: &Path) -> Result<Self> {
        let hub = client::connect(Some(kubeconfig.to_owned())).await?;
        let clusters = objects::by_name(&hub).await?;
        let storages = objects::by_name(&hub).await?;
        let links = objects::by_name(&hub).await?;
        Ok(Self { hub, clusters, storages, links, caches: HashMap::new(), datasets: HashMap::new() })
    }

    /// Ranks `workers` for a Workload, after fetching the datasets and caches that this pass does not have yet. Returns
    /// `None` if the Workload mounts no dataset of the hub.
    ///
    /// `workers` maps worker clusters to their names on the hub. `may_place` allows clusters that would first need a
    /// Placement.
    async fn rank(
        &mut self,
        waiting: &Waiting,
        workers: &BTreeMap<String, String>,
        may_place: bool,
    ) -> Result<Option<Vec<Worker>>> {
        let namespace = waiting.namespace();
        let workload = &waiting.workload;
        if !self.caches.contains_key(namespace) {
            self.caches.insert(namespace.to_owned(), objects::list(&self.hub, namespace).await?);
        }
        let caches = &self.caches[namespace];
        let mut datasets = BTreeMap::new();
        let is_valid = |name: &String| Dataset::INFO.name_rule.problem(name).is_none();
        for name in dispatch::dataset_names(workload, caches).into_iter().filter(is_valid) {
            let key = (namespace.to_owned(), name.clone());
            if !self.datasets.contains_key(&key) {
                self.datasets.insert(key.clone(), objects::get(&self.hub, namespace, &name).await?);
            }
            datasets.extend(self.datasets[&key].clone().map(|dataset| (name, dataset)));
        }
        let clusters = &self.clusters;
        let storages = &self.storages;
        let links = &self.links;
        let inputs = Inputs { workload, workers, datasets: &datasets, caches, clusters, storages, links, may_place };
        dispatch::rank(&inputs).map_err(anyhow::Error::msg)
    }

    /// Creates a Placement unless it exists. An expired Placement of the same name is replaced.
    async fn ensure_placement(&self, placement: &Placement) -> Result<()> {
        let namespace = &placement.metadata.namespace;
        let name = &placement.metadata.name;
        match objects::get::<Placement>(&self.hub, namespace, name).await? {
            Some(existing) if !existing.is_expired() => return Ok(()),
            Some(_) => {
                let path = objects::path(&Placement::INFO, namespace, Some(name));
                client::delete(&self.hub, &path).await?;
            }
            None => {}
        }
        let mut placement = placement.clone();
        placement.metadata.labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
        let path = objects::path(&Placement::INFO, namespace, None);
        let placement = placement.to_value()?;
        client::create(&self.hub, &path, &placement).await?;
        Ok(())
    }
}

/// One pass over the Workloads that are due.
struct Pass<'a> {
    options: &'a Options,
    hub: &'a Path,
    workloads: &'a Workloads,
    /// For each MultiKueueConfig, its active worker clusters with their names on the hub.
    workers: HashMap<String, BTreeMap<String, String>>,
    /// The hub's objects. They are read only once a Workload has a volume claim, so that other Workloads can be
    /// dispatched while the hub is down.
    fleet: Option<Result<Fleet>>,
}

/// For each MultiKueueConfig, a map from its active worker clusters to the names of their Clusters on the hub.
async fn active_workers(cluster: &Client) -> Result<HashMap<String, BTreeMap<String, String>>> {
    let list = async |name: &str| {
        let listed = Api::<DynamicObject>::all_with(cluster.clone(), &kind(name)).list(&ListParams::default()).await;
        listed.with_context(|| format!("listing the {name}s"))
    };
    let configs = list("MultiKueueConfig").await?;
    let mut workers = list("MultiKueueCluster").await?.items;
    workers.retain(is_active);
    let workers_of_config = |config: &DynamicObject| {
        let names = config.data["spec"]["clusters"].as_array().cloned().unwrap_or_default();
        let members = workers.iter().filter(|worker| names.contains(&worker.name_any().into()));
        let name_on_hub =
            |worker: &DynamicObject| worker.labels().get(CLUSTER_LABEL).cloned().unwrap_or_else(|| worker.name_any());
        (config.name_any(), members.map(|worker| (worker.name_any(), name_on_hub(worker))).collect())
    };
    Ok(configs.iter().map(workers_of_config).collect())
}

/// Lists workers with the reasons for their rank, for an event.
fn explain<'a>(workers: impl Iterator<Item = &'a Worker>) -> String {
    workers
        .map(|worker| format!("{} ({})", worker.name, worker.total.reasons.join("; ")))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The worker clusters to nominate for a Workload.
struct Nomination {
    chosen: Vec<String>,
    /// Why the newly added clusters were chosen, or why no cluster fits.
    message: String,
}

impl Pass<'_> {
    /// Chooses the worker clusters for a Workload. With `widen`, the next best cluster is added to the nominated ones.
    async fn choose(&mut self, waiting: &Waiting, widen: bool) -> Result<Nomination> {
        let config_name = &waiting.parameters;
        let nominated_names = &waiting.workload.nominated;
        let workers = self.workers.get(config_name).filter(|workers| !workers.is_empty());
        let workers = workers.with_context(|| format!("MultiKueueConfig \"{config_name}\" has no active cluster"))?;
        // A Workload with volume claims may mount datasets, so rank the workers by where those are.
        if !waiting.workload.claims.is_empty() {
            // The hub is read once in a pass. A failure is remembered too, and fails the later Workloads.
            let fleet = match self.fleet.take() {
                Some(fleet) => fleet,
                None => Fleet::read(self.hub).await,
            };
            let fleet = self.fleet.insert(fleet).as_mut().map_err(|error| anyhow!("{error:#}"))?;
            if let Some(ranked_workers) = fleet.rank(waiting, workers, self.options.place).await? {
                let chosen = dispatch::nominate(&ranked_workers, nominated_names, widen);
                if chosen.is_empty() {
                    let message = format!("no cluster fits: {}", explain(ranked_workers.iter()));
                    return Ok(Nomination { chosen: Vec::new(), message });
                }
                for placement in chosen.iter().flat_map(|worker| &worker.placements) {
                    fleet.ensure_placement(placement).await.context("creating a Placement")?;
                }
                let message = explain(chosen.iter().copied().filter(|worker| !nominated_names.contains(&worker.name)));
                return Ok(Nomination { chosen: chosen.iter().map(|worker| worker.name.clone()).collect(), message });
            }
        }
        // Without a dataset, no worker is better than another.
        let all_workers = dispatch::nominate_all(workers, &waiting.object.uid().unwrap_or_default());
        let message = format!("{} (its pods mount no dataset of the hub)", all_workers.join(", "));
        Ok(Nomination { chosen: all_workers, message })
    }

    /// Chooses clusters for a Workload, and writes them to its status if they have changed. Fails if no cluster fits.
    async fn dispatch(&mut self, waiting: &Waiting, wait: &mut Wait) -> Result<()> {
        let should_widen = wait.widened.elapsed() >= self.options.widen_after;
        let Nomination { chosen: chosen_clusters, message } = self.choose(waiting, should_widen).await?;
        let nominated_clusters = &waiting.workload.nominated;
        if chosen_clusters != *nominated_clusters {
            // A server-side apply deletes the fields that its manager owned and that the patch omits, so send the whole
            // status.
            let kind = kind("Workload");
            let mut status = waiting.object.data["status"].clone();
            status["nominatedClusterNames"] = json!(chosen_clusters);
            let metadata = json!({ "resourceVersion": waiting.object.resource_version() });
            let patch =
                json!({ "apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, "status": status });
            let options = PatchParams::apply(KUEUE_MANAGER).force();
            let is_written = self
                .workloads
                .patch_status(waiting, &options, &Patch::Apply(patch))
                .await
                .context("nominating clusters")?;
            if !is_written {
                // The Workload has changed or is gone, so look at it again in the next pass.
                wait.due = Instant::now();
                return Ok(());
            }
            if chosen_clusters.iter().any(|name| !nominated_clusters.contains(name)) {
                wait.widened = Instant::now();
                self.workloads.record(waiting, EventType::Normal, "Nominated", &message).await;
            }
        }
        ensure!(!chosen_clusters.is_empty(), message);
        wait.problem.clear();
        Ok(())
    }
}

/// Watches the Workloads that wait for MultiKueue, and nominates worker clusters for each of them every `interval`.
/// Returns immediately without `--dispatch`.
pub(super) async fn run(options: &Options, hub: &Path, cluster: &Client, interval: Duration) {
    if !options.dispatch {
        return;
    }
    let (workloads, watch) = Workloads::watch(cluster, MULTIKUEUE);
    let passes = async {
        let mut waits = HashMap::<String, Wait>::new();
        loop {
            sleep(PASS_INTERVAL).await;
            // `waits` is rebuilt in each pass, which drops the Workloads that no longer wait.
            let now = Instant::now();
            let mut previous_waits = std::mem::take(&mut waits);
            let mut due_workloads = Vec::new();
            for waiting in workloads.waiting() {
                // Skip a Workload that has a cluster already, or whose other checks have not passed: MultiKueue would
                // not send it anywhere yet.
                let mut other_checks = waiting.workload.checks.iter().filter(|check| **check != waiting.check);
                if waiting.workload.is_assigned || other_checks.any(|check| check.state != "Ready") {
                    continue;
                }
                let key = waiting.key();
                let wait =
                    previous_waits.remove(&key).unwrap_or(Wait { due: now, widened: now, problem: String::new() });
                if wait.due <= now {
                    due_workloads.push(waiting);
                }
                waits.insert(key, wait);
            }
            if due_workloads.is_empty() {
                continue;
            }

            // Dispatch the Workloads that are due. A problem is logged and recorded as an event only when it changes.
            let mut pass = match active_workers(cluster).await {
                Ok(workers) => Pass { options, hub, workloads: &workloads, workers, fleet: None },
                Err(error) => {
                    tracing::warn!("cannot dispatch; retrying: {error:#}");
                    sleep(interval).await;
                    continue;
                }
            };
            for waiting in due_workloads {
                let Some(wait) = waits.get_mut(&waiting.key()) else { continue };
                wait.due = now + interval;
                let Err(error) = pass.dispatch(&waiting, wait).await else { continue };
                let problem = format!("{error:#}");
                if problem != wait.problem {
                    tracing::warn!(
                        namespace = waiting.namespace(),
                        name = waiting.object.name_any(),
                        "not dispatched: {problem}"
                    );
                    workloads.record(&waiting, EventType::Warning, "NotNominated", &problem).await;
                    wait.problem = problem;
                }
            }
        }
    };
    // The watch keeps `workloads` current only while it is polled, so run it beside the passes.
    tokio::select! {
        () = watch => {}
        () = passes => {}
    }
}
