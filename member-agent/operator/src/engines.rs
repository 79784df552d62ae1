//! ⑤ Runs the components of external engines as pods: one for each node and role that a node reports.
//!
//! The pods are in the agent's namespace, because a FUSE client is privileged, and whoever may create a Dataset may
//! usually execute commands in the pods of its namespace.
//!
//! Invariants: images come from [`Config`] or from a cluster-scoped profile or class, never from a runtime; a restart
//! of an agent restarts no pod.

// Limits of engines on Kubernetes:
// - A class with fixed ports serves one Dataset on each node.
// - Sidecars read the last scan through the native cache, and cannot use Vineyard.
// - After `fluvial cluster remove`, secrets may remain in `engines/UID` below the chart's `folder`, on nodes that were
//   disconnected or whose pods still used the engine after 30 seconds.
//
// Short host names resolve in the Dataset's namespace. A component's `resources` apply to its pods.

mod config;
mod history;
mod plan;
mod render;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_kinds::kinds::engines::cacheruntimeclass::CacheRuntimeClass;
use fluvial_kinds::kinds::engines::fluid_runtimes::ThinRuntimeProfile;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::engines::{EngineReport, EngineWork, Template};
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PostParams};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::config::{Config, Images, PodSettings};
pub use self::history::PodHistory;
use self::plan::Changes;
use self::render::{DATASET_UID, Renderer, Source};
use crate::context::apply_params;
use crate::error::ignore_stale;
use crate::informer::{Informer, follow, resource};

/// How long the agent's start waits for the first listings.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a removal waits for pods to end. The pods of an unreachable node never end.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The pods of a cluster's engines, and the profiles and classes that define some of them.
pub struct EnginePods {
    client: Client,
    config: Config,
    /// The DNS suffix of Services, such as `svc.cluster.local`.
    service_domain: String,
    pods: Informer<Pod>,
    /// The profile and class informers, each with the prefix of its engines' names.
    templates: Vec<(&'static str, ApiResource, Informer<DynamicObject>)>,
    templates_changed: watch::Sender<()>,
    _watches: JoinSet<()>,
}

impl EnginePods {
    /// Starts the watches, and waits briefly for their first listings.
    pub async fn start(client: Client, config: Config) -> Self {
        let mut watches = JoinSet::new();
        let mut templates = Vec::new();
        let templates_changed = watch::Sender::new(());
        let engine_pods_only = watcher::Config::default().labels(DATASET_UID);
        let (pods, changes) = follow(Api::<Pod>::default_namespaced(client.clone()), (), engine_pods_only);
        watches.spawn(changes.for_each(|_| std::future::ready(())));
        if config.profiles {
            for (prefix, info) in [("thin/", &ThinRuntimeProfile::INFO), ("cache/", &CacheRuntimeClass::INFO)] {
                let kind = resource(info);
                let change_signal = templates_changed.clone();
                let api = Api::<DynamicObject>::all_with(client.clone(), &kind);
                let (informer, changes) = follow(api, kind.clone(), watcher::Config::default());
                watches.spawn(changes.map(move |_| change_signal.send_replace(())).collect::<()>());
                templates.push((prefix, kind, informer));
            }
        }
        // Take the cluster's Service domain from this pod's DNS search path.
        let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let service_domain = resolv_conf.split_whitespace().rfind(|word| word.starts_with("svc."));
        let service_domain = service_domain.unwrap_or("svc.cluster.local").to_owned();
        let engines = Self { client, config, service_domain, pods, templates, templates_changed, _watches: watches };
        let _ = tokio::time::timeout(SYNC_TIMEOUT, engines.wait_for_sync()).await;
        engines
    }

    async fn wait_for_sync(&self) {
        self.pods.wait_for_sync().await;
        for (_, _, informer) in &self.templates {
            informer.wait_for_sync().await;
        }
    }

    /// Whether the pods, profiles and classes have been listed.
    pub fn is_synced(&self) -> bool {
        self.pods.is_synced() && self.templates.iter().all(|(_, _, informer)| informer.is_synced())
    }

    /// The names of the enabled engines, profiles and classes included.
    pub fn enabled(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.config.images.keys().cloned().collect();
        for (prefix, _, informer) in &self.templates {
            names.extend(informer.state().iter().map(|object| format!("{prefix}{}", object.name_any())));
        }
        names
    }

    /// Notifies when a profile or class changes.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.templates_changed.subscribe()
    }

    /// What defines an engine: its profile or class, or else its configured images. `None` if it is not enabled.
    fn source(&self, engine: &str) -> Option<Source> {
        let template = self.templates.iter().find_map(|(prefix, kind, informer)| {
            let object = informer.get(&ObjectRef::new_with(engine.strip_prefix(prefix)?, kind.clone()))?;
            Some(Source::Template(json!(*object)))
        });
        template.or_else(|| self.config.images.get(engine).cloned().map(Source::Images))
    }

    /// The description of an engine's profile or class that is sent to the nodes. `None` for a built-in or unknown
    /// engine.
    pub fn template(&self, engine: &str) -> Option<Template> {
        self.source(engine)?.template()
    }

    /// The uids of the datasets that have engine pods, not counting pods that are being deleted.
    pub fn datasets(&self) -> BTreeSet<String> {
        let live = self.pods.state().into_iter().filter(|pod| pod.metadata.deletion_timestamp.is_none());
        live.filter_map(|pod| pod.labels().get(DATASET_UID).cloned()).collect()
    }

    fn pods_of(&self, uid: &str) -> Vec<Arc<Pod>> {
        let mut pods = self.pods.state();
        pods.retain(|pod| pod.labels().get(DATASET_UID).is_some_and(|label| label == uid));
        pods
    }

    /// Creates and deletes pods as the nodes in `report` ask. Adds the pods' problems to `report`, with the values in
    /// `secrets` redacted. Returns the number of restarts since the last call.
    pub async fn reconcile(
        &self,
        work: &EngineWork,
        secrets: &[&str],
        report: &mut EngineReport,
        history: &mut PodHistory,
    ) -> u32 {
        if !self.is_synced() {
            report.problem = Some("the cluster's pods, profiles and classes are not listed yet".to_owned());
            return 0;
        }
        let Some(source) = self.source(&work.engine) else {
            report.problem = Some(format!("engine {} is not enabled: see the chart's value `engines`", work.engine));
            return 0;
        };
        let renderer =
            Renderer { work, source: &source, service_domain: &self.service_domain, settings: &self.config.pods };
        let pods = self.pods_of(&work.dataset.uid);
        let changes = plan::plan(&renderer, &pods, report, secrets, jiff::Timestamp::now());
        // After a failed write, wait for `RETRY_DELAY` before the next attempt.
        if history.failure.as_ref().is_none_or(|(failed_at, _)| failed_at.elapsed() > RETRY_DELAY) {
            history.failure = self.apply(&renderer, changes).boxed().await.err().map(|error| match error {
                kube::Error::Api(status) => (Instant::now(), status.message),
                error => (Instant::now(), chain(&error)),
            });
        }
        if let Some((_, message)) = &history.failure {
            report.problem = Some(format!("cannot update the engine's pods: {message}"));
        }
        history.quote_logs(&Api::default_namespaced(self.client.clone()), &pods, report, secrets).boxed().await;
        history.new_restarts(work, report)
    }

    fn api(&self, kind: &ApiResource) -> Api<DynamicObject> {
        Api::default_namespaced_with(self.client.clone(), kind)
    }

    /// Deletes and creates the planned pods. The Services and ConfigMaps that they need are applied before any pod is
    /// created.
    async fn apply(&self, renderer: &Renderer<'_>, changes: Changes) -> kube::Result<()> {
        let pods = self.api(&ApiResource::erase::<Pod>(&()));
        for pod in changes.delete {
            // Delete by uid, because the informer cache may be out of date, and the pod's successor has the same name.
            let same_uid = kube::api::Preconditions { uid: pod.uid(), resource_version: None };
            ignore_stale(pods.delete(&pod.name_any(), &DeleteParams::default().preconditions(same_uid)).await)?;
        }
        if changes.create.is_empty() {
            return Ok(());
        }
        for (kind, objects) in companion_kinds().into_iter().zip([renderer.services(), renderer.config_maps()]) {
            for object in objects {
                let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                self.api(&kind).patch(&name, &apply_params(), &Patch::<Value>::Apply(object)).await?;
            }
        }
        for pod in changes.create {
            let pod = serde_json::from_value(pod).map_err(kube::Error::SerdeError)?;
            ignore_stale(pods.create(&PostParams::default(), &pod).await)?;
        }
        Ok(())
    }

    /// Deletes everything of a dataset's engine, and waits for its pods to end.
    pub async fn remove(&self, uid: &str) -> kube::Result<()> {
        let labelled = ListParams::default().labels(&format!("{DATASET_UID}={uid}"));
        // Delete pods last: leftover pods are how an interrupted removal is detected.
        for kind in companion_kinds().into_iter().chain([ApiResource::erase::<Pod>(&())]) {
            self.api(&kind).delete_collection(&DeleteParams::default(), &labelled).await?;
        }
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while !self.pods_of(uid).is_empty() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// The kinds of objects that a CacheRuntimeClass needs in addition to its pods: Services and ConfigMaps, in that order.
fn companion_kinds() -> [ApiResource; 2] {
    [ApiResource::erase::<Service>(&()), ApiResource::erase::<ConfigMap>(&())]
}
