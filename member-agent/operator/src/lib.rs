//! ⑤ The agent's Kubernetes controllers.
//!
//! [`crd`] generates the CRDs. [`run`] starts the controllers, which reach the agent through [`agent`] and the API
//! server through a client with timeouts (`fluvial-kube`); `informer` has their informer caches.
//!
//! `controller` registers Datasets with the hub and serves them to pods, and `inventory` syncs the list of them.
//! `placed_claims` finds the claim that shows a dataset of the hub, and `sub_paths` the paths that pods wait for.
//! `runtime` writes runtime statuses, `machines` evaluates node constraints, [`controllers::shared`] serves reference
//! Datasets, `claims` runs PVC exporters, and `claim_sharing` keeps them out of the way of other pods. `hub_operations`
//! forwards operations to the hub, and `processes` runs DataProcesses as [`work::jobs`]. [`webhook`] steers new pods to
//! their data. `binding` keeps volumes and claims bound, `owners` sets owner references, `events` records Events, and
//! [`leave()`] cleans up when the cluster is removed. `obstacles` says why a pod does not run. [`chart_settings`] and
//! `namespaces` decide what the pods of the operator look like. [`engine_choice`] decides whether an external engine
//! serves a Dataset, and [`engines`] runs its pods. [`kueue`] holds Kueue's Workloads until their datasets are cached.
//! [`namespace_roles`] renders what a namespace lets the agent read, and [`controllers::fluid`] takes over what Fluid
//! has left. `node_shares` describes what each node has cached.
//!
//! Deliberately absent: mounts. Pods get those from the agent's CSI driver.

// A cluster joins with `member join` or with the Helm chart. Both install the CRDs of Fluid's kinds and of
// NodeCacheRuntime, which the roles `view`, `edit` and `admin` cover. Fluvial's other kinds exist only on the hub.
//
// - Deployment `fluvial-member`. Does: connects to the hub, and reconciles Datasets. Rights: not root;
//   `deploy/chart/templates/access.yaml` explains its API permissions.
// - DaemonSet `fluvial-node`. Does: caches and mounts datasets. Rights: privileged, without API access.

pub mod agent;
pub mod chart_settings;
pub mod claim_sharing;
mod claims;
mod context;
pub mod controllers;
pub mod crd;
pub mod dataset;
pub mod engine_choice;
pub mod engines;
mod error;
mod events;
mod informer;
pub mod kueue;
pub mod namespace_roles;
mod node_selector;
mod node_shares;
pub mod pods;
pub mod runtime;
mod service;
pub mod webhook;
pub mod work;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_model::engines::RUNTIMES;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::{Api, DynamicObject};
use kube::runtime::watcher;
use thiserror::Error;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::agent::Agent;
pub use self::claims::receiver;
pub use self::context::apply_params;
use self::context::{Context, Operations};
use self::controllers::controller::Triggers;
pub use self::controllers::leave::{RemainingObjects, leave};
pub use self::error::Error as ObjectError;
use self::informer::Informer;
pub use self::informer::resource;
pub use self::service::Service;

/// Capacity of the queue of Datasets to reconcile after agent updates.
const RECONCILE_QUEUE_CAPACITY: usize = 1000;
/// The delay before a failed webhook is restarted, and the interval between checks for newly installed kinds.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why the operator cannot work.
#[derive(Debug, Error)]
pub enum Error {
    #[error("discover the API server's kinds")]
    Discovery(#[source] Box<kube::Error>),
    #[error("the Dataset CRD is not installed: run `fluvial member crds | kubectl apply --server-side -f -`")]
    NoDatasets,
}

/// Runs the operator for a cluster whose pods use the CSI driver `driver`. CRDs installed later, such as during its own
/// installation, are picked up too.
///
/// # Errors
/// If discovery fails or the Dataset CRD is missing.
pub fn run<'a>(
    client: Client,
    agent: Arc<dyn Agent>,
    driver: &'a str,
    webhook: Option<&'a webhook::Config>,
    service: Service,
) -> BoxFuture<'a, Result<(), Error>> {
    async move {
        loop {
            let served = served_kinds(&client).await?;
            if !served.contains(Dataset::INFO.kind) {
                return Err(Error::NoDatasets);
            }
            tokio::select! {
                () = run_controllers(client.clone(), agent.clone(), driver, service, webhook, &served) => return Ok(()),
                kinds = new_kinds(&client, &served) => tracing::info!(?kinds, "discovered more kinds in the cluster"),
            }
        }
    }
    .boxed()
}

/// Lists the kinds that the API server serves in Fluid's API group and in Fluvial's. A missing group has none.
async fn served_kinds(client: &Client) -> Result<BTreeSet<String>, Error> {
    let mut served = BTreeSet::new();
    for group in [&Dataset::INFO, RUNTIMES[0]] {
        match client.list_api_group_resources(&group.api_version()).await {
            Ok(list) => served.extend(list.resources.into_iter().map(|resource| resource.kind)),
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(Error::Discovery(Box::new(error))),
        }
    }
    Ok(served)
}

/// Polls until the API server serves kinds that are not in `known`, and returns them. Removed kinds are ignored,
/// because their watches keep retrying until the kinds are installed again.
async fn new_kinds(client: &Client, known: &BTreeSet<String>) -> Vec<String> {
    loop {
        tokio::time::sleep(RETRY_DELAY).await;
        let served = served_kinds(client).await.unwrap_or_default();
        let new: Vec<String> = served.difference(known).cloned().collect();
        if !new.is_empty() {
            return new;
        }
    }
}

/// Starts the watches, builds the shared context and runs all controllers. `served_kinds` names the kinds that the API
/// server has; other kinds are not watched.
async fn run_controllers(
    client: Client,
    agent: Arc<dyn Agent>,
    driver: &str,
    service: Service,
    webhook: Option<&webhook::Config>,
    served_kinds: &BTreeSet<String>,
) {
    let is_served = |kind: &str| served_kinds.contains(kind);
    // Each watch yields a cache of its objects, which goes into the shared context, and a stream of changes, which
    // wakes one controller.
    let watch = |info| {
        let kind = resource(info);
        let api = Api::<DynamicObject>::all_with(client.clone(), &kind);
        let (store, changes) = informer::follow(api, kind.clone(), watcher::Config::default());
        (kind, store, changes)
    };
    let (kind, datasets, dataset_changes) = watch(&Dataset::INFO);
    let runtimes = RUNTIMES.into_iter().filter(|info| is_served(info.kind)).map(watch);
    let (runtime_stores, runtime_changes) =
        runtimes.map(|(kind, store, changes)| ((kind.clone(), store), (kind, changes))).unzip();
    let (volumes, volume_changes) = informer::volumes(&client);
    let (claims, claim_changes) = informer::claims(&client);
    let (reconcile_trigger, reconcile_queue) = mpsc::channel(RECONCILE_QUEUE_CAPACITY);
    let mut operations = Operations::default();
    // Operations are watched only if the cluster has their kind and Fluid does not run them.
    let mut watch_operations = |kind: OperationKind, info: &'static KindInfo| {
        let (_, store, changes) = (service == Service::Ours && is_served(info.kind)).then(|| watch(info))?;
        operations.add(kind, store);
        Some(changes)
    };
    let load_changes = watch_operations(OperationKind::DataLoad, &DataLoad::INFO);
    let migration_changes = watch_operations(OperationKind::DataMigrate, &DataMigrate::INFO);
    let backup_changes = watch_operations(OperationKind::DataBackup, &DataBackup::INFO);
    let process_changes = watch_operations(OperationKind::DataProcess, &DataProcess::INFO);
    let context = Arc::new(Context {
        client: client.clone(),
        agent,
        driver: driver.to_owned(),
        service,
        kind,
        datasets,
        runtimes: runtime_stores,
        operations,
        volumes,
        claims,
        reconcile_trigger,
        dataset_states: Default::default(),
        registrations: Default::default(),
        exporters: Default::default(),
        claim_users: Default::default(),
        references: Default::default(),
        uncreated: Default::default(),
        missing_paths: Default::default(),
        scan_requests: Default::default(),
        claims_changed: Default::default(),
        recent_statuses: Default::default(),
        last_progress: Default::default(),
        registration_lock: Default::default(),
        folder_rules: Default::default(),
        folders_changed: Default::default(),
        started: tokio::time::Instant::now(),
    });
    let triggers = Triggers {
        datasets: dataset_changes,
        runtimes: runtime_changes,
        volumes: volume_changes,
        claims: claim_changes,
    };
    tokio::join!(
        controllers::controller::run(context.clone(), triggers, ReceiverStream::new(reconcile_queue)),
        controllers::inventory::follow(context.clone()),
        controllers::inventory::keep(context.clone()),
        work::hub_operations::run::<DataLoad>(context.clone(), load_changes),
        work::hub_operations::run::<DataMigrate>(context.clone(), migration_changes),
        work::hub_operations::run::<DataBackup>(context.clone(), backup_changes),
        work::processes::run(context.clone(), process_changes),
        async {
            // These controllers run only if Fluvial serves the Datasets. Otherwise Fluid manages nodes, claims and
            // pods.
            if service == Service::Ours {
                let (nodes, node_changes) = informer::nodes(&client);
                tokio::join!(
                    pods::machines::follow(context.clone(), nodes.clone(), node_changes),
                    controllers::version_claims::keep(context.clone()),
                    controllers::placed_claims::report(context.clone()),
                    controllers::sub_paths::follow(context.clone()).boxed(),
                    kueue::check::run(context.clone()).boxed(),
                    controllers::owners::report_unused_runtimes(context.clone()),
                    controllers::fluid::release_finalizers(context.clone()),
                    run_webhook(context, nodes, webhook)
                );
            }
        },
    );
}

/// Runs the webhook, restarting it when it ends. Without a config, deregisters it.
async fn run_webhook(context: Arc<Context>, nodes: Informer<Node>, config: Option<&webhook::Config>) {
    loop {
        let error: Box<dyn std::error::Error + Send + Sync> = match config {
            Some(config) => match webhook::run(context.clone(), nodes.clone(), config).await {
                Ok(()) => "it ended".into(),
                Err(error) => error.into(),
            },
            None => match webhook::forget(&context.client).await {
                Ok(()) => return,
                Err(error) => error.into(),
            },
        };
        tracing::error!(%error, "the pod admission webhook failed; retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
