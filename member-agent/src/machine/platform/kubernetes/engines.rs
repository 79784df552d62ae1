//! External engines in a Kubernetes cluster: checks of the hub's engine assignments, and the cleanup of leftover pods.

use std::collections::BTreeSet;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_model::engines::{self, EngineMount, EngineWork, RUNTIMES, Runtime};
use fluvial_model::protocol::desired::Work;
use fluvial_operator::engines::EnginePods;
use kube::api::{Api, DynamicObject, ListParams};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::secret_cache::ALLOWED;
use super::{Kubernetes, api_problem, problem};

/// The interval for finding pods whose engine was removed while no agent ran.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

impl Kubernetes {
    /// The pods of external engines, if any is enabled.
    pub fn engine_pods(&self) -> Option<&EnginePods> {
        self.engine_pods.as_deref()
    }

    /// Whether engine work carries a template that differs from the cluster's own. Such work must not be sent to nodes,
    /// because a template contains commands that they would run.
    pub fn has_foreign_template(&self, work: &Work) -> bool {
        let (Work::Engine(work), Some(pods)) = (work, self.engine_pods()) else { return false };
        let assigned = work.topology.as_ref().and_then(|topology| topology.template.as_ref());
        assigned.is_some() && assigned != pods.template(&work.engine).as_ref()
    }

    /// Fetches the object of this kind that is named `work.runtime` in the dataset's namespace. Returns JSON null if
    /// there is none.
    async fn named_object(&self, kind: &KindInfo, work: &EngineWork) -> Result<Value, Problem> {
        let kind = fluvial_operator::resource(kind);
        let objects = Api::<DynamicObject>::namespaced_with(self.client.clone(), &work.dataset.namespace, &kind);
        match objects.list(&ListParams::default().fields(&format!("metadata.name={}", work.runtime))).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Value::Null),
            listed => Ok(json!(listed.map_err(|error| api_problem(&error))?.items.first())),
        }
    }

    /// Checks that an engine may use this cluster's Secrets: a local Dataset and runtime must ask for exactly the
    /// work's mounts, engine and settings. Each of those can decide where a secret is sent.
    pub(super) async fn authorize_engine(&self, work: &EngineWork) -> Result<(), Problem> {
        let request_key = EngineWork { topology: None, ..work.clone() };
        if self.remembered().engines.get(&request_key).is_some_and(|checked_at| checked_at.elapsed() < ALLOWED) {
            return Ok(());
        }
        if !self.is_engine_requested(work).await? {
            let EngineWork { dataset, runtime, engine, .. } = work;
            let message = format!(
                "no Dataset and runtime {}/{runtime} in this cluster use Secrets with {engine} and these settings",
                dataset.namespace
            );
            return Err(problem(Reason::AccessDenied, message, true));
        }
        let mut remembered = self.remembered();
        remembered.engines.retain(|_, checked_at| checked_at.elapsed() < ALLOWED);
        remembered.engines.insert(request_key, Instant::now());
        Ok(())
    }

    /// Whether this cluster has a Dataset with the work's mounts, and a runtime of the same name with its engine and
    /// settings.
    async fn is_engine_requested(&self, work: &EngineWork) -> Result<bool, Problem> {
        let dataset = Dataset::from_value(&self.named_object(&Dataset::INFO, work).await?);
        let (Ok(mut dataset), Some(definition)) = (dataset, engines::definition(&work.engine)) else {
            return Ok(false);
        };
        dataset.spec = DatasetRegistration { spec: dataset.spec, ..DatasetRegistration::default() }.spec(&self.cluster);
        if EngineMount::of(&dataset) != work.unconfined().mounts {
            return Ok(false);
        }

        // Look for the runtime among the kinds that can select this engine: the engine's own kind, and any kind that
        // selects it without a spec.
        for kind in RUNTIMES {
            let default_engine = Runtime::new(kind.kind, &work.runtime, &Value::Null).engine;
            if kind.kind != definition.kind && default_engine.as_ref() != Some(&work.engine) {
                continue;
            }
            let object = self.named_object(kind, work).await?;
            let runtime = Runtime::new(kind.kind, &work.runtime, &object["spec"]);
            let settings = runtime.settings.honoured(|field| definition.honours_in_pods(field));
            if !object.is_null() && runtime.engine.as_ref() == Some(&work.engine) && settings == work.settings {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The uids of the datasets whose engine is assigned or still being removed.
    pub(super) fn engine_datasets(&self) -> BTreeSet<String> {
        let entries = self.ledger.changed_since(0).entries;
        let engines = entries.iter().map(|entry| &entry.assignment.work).filter(|work| matches!(work, Work::Engine(_)));
        engines.map(|work| work.dataset().uid.clone()).collect()
    }

    /// Periodically deletes the pods of engines that are no longer assigned to this cluster. Never returns.
    pub(super) async fn sweep_engine_pods(&self) {
        let Some(pods) = self.engine_pods() else { return std::future::pending().await };
        let mut suspects = BTreeSet::new();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            // A new ledger is empty until a hub has filled it, so until then every pod would look orphaned.
            if self.ledger.position().cursor == 0 {
                continue;
            }
            let orphans = &pods.datasets() - &self.engine_datasets();
            // Remove only the pods that were already orphaned in the previous round.
            let removals = orphans.intersection(&suspects).map(|uid| pods.remove(uid));
            for error in futures::future::join_all(removals).await.into_iter().filter_map(Result::err) {
                tracing::warn!(error = chain(&error), "failed to delete the pods of a removed engine");
            }
            suspects = orphans;
        }
    }
}
