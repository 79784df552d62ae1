//! ⑤ The Dataset controller: registers each Dataset with the hub, creates its PV and PVC once the cluster's cache
//! serves it, and updates its status.
//!
//! It gathers from the in-memory [`Context`], plans in [`crate::dataset`] (pure), and applies here.
//!
//! Invariants: no redundant writes; Datasets are re-registered periodically in case the hub lost them; no finalizers:
//! owned objects are deleted with their Dataset and [`crate::controllers::inventory`] cleans up the rest.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{BoundRuntime, Dataset, DatasetPhase, DatasetStatus};
use fluvial_kinds::kinds::engines::runtime::RunAs;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::status::readiness::{self, Server};
use fluvial_model::engines;
use futures::{Stream, StreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::ObjectRef;
use serde::{Deserialize as _, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::agent::{DatasetState, NamespacedName, Refusal};
use crate::claims;
use crate::context::{
    CONCURRENCY, Context, DatasetReference, LastRegistration, RECHECK, REREGISTER_INTERVAL, RETRY, SETTLING,
    apply_params, check_again, claimed_by, now, read, waits,
};
use crate::controllers::shared;
use crate::dataset::{self, Binding, FROM_HUB, Inputs, MANAGED_BY, Obstacle, Surroundings, is_from_hub};
use crate::engine_choice::{Choice, show_as_profile_would};
use crate::error::Error;
use crate::informer::{ChangeStream, reference};
use crate::node_shares;
use crate::runtime::{self, Runtime};
use crate::service::Service;

/// How long the informer cache may take to show a status write.
const INFORMER_LAG: Duration = Duration::from_secs(2);
/// The number of remembered status writes at which expired ones are pruned.
const MAX_RECENT_WRITES: usize = 1000;

impl Context {
    /// The runtime that serves the Dataset of this name, with its kind.
    pub(crate) fn runtime(&self, namespace: &str, name: &str) -> Option<(&ApiResource, Arc<DynamicObject>)> {
        let uid = self.datasets.get(&reference(&self.kind, namespace, name))?.uid()?;
        let mut named = self.runtimes_named(namespace, name).into_iter();
        named.find(|(_, runtime)| !dataset::is_left_over(&runtime.metadata, &uid))
    }

    /// The runtimes of all kinds that have this name, including those that are left over from an earlier Dataset.
    fn runtimes_named(&self, namespace: &str, name: &str) -> Vec<(&ApiResource, Arc<DynamicObject>)> {
        let all = self.runtimes.iter();
        all.filter_map(|(kind, informer)| Some((kind, informer.get(&reference(kind, namespace, name))?))).collect()
    }

    /// Registers a Dataset with the hub, unless it was recently registered unchanged. Returns its name on the hub.
    async fn register_with_hub(&self, dataset: &Dataset, runtime: Option<&BoundRuntime>) -> Result<String, Refusal> {
        let meta = &dataset.metadata;
        let dataset_key = (meta.namespace.clone(), meta.name.clone());
        let mut spec = dataset.spec.clone();
        spec.runtimes = runtime.cloned().into_iter().collect();
        let offer = DatasetRegistration::new(meta, spec);
        let dataset_states = self.dataset_states();
        let is_fresh = |registration: &LastRegistration| {
            // Register again soon if the hub has lost the dataset. A dataset with a runtime always has a scan or cache
            // assignment here, unless it was deleted on the hub.
            let is_lost =
                runtime.is_some() && !dataset_states.contains_key(&(meta.namespace.clone(), registration.name.clone()));
            registration.at.elapsed() < if is_lost { RETRY } else { REREGISTER_INTERVAL }
        };
        let registered_name = |registrations: &HashMap<NamespacedName, LastRegistration>| {
            let current = registrations
                .get(&dataset_key)
                .filter(|registration| registration.offer == offer && is_fresh(registration));
            current.map(|registration| registration.name.clone())
        };
        if let Some(name) = registered_name(&self.registrations()) {
            return Ok(name);
        }
        let _guard = self.registration_lock.read().await;
        let name = self.agent.offer(&offer).await?;
        self.registrations().insert(dataset_key, LastRegistration { offer, name: name.clone(), at: Instant::now() });
        Ok(name)
    }

    fn registrations(&self) -> std::sync::MutexGuard<'_, HashMap<NamespacedName, LastRegistration>> {
        self.registrations.locked()
    }

    pub(crate) fn references(&self) -> std::sync::MutexGuard<'_, BTreeMap<NamespacedName, DatasetReference>> {
        self.references.locked()
    }

    /// Forgets the registrations not in `kept`, which must be sorted.
    pub(crate) fn retain_registrations(&self, kept: &[NamespacedName]) {
        self.registrations().retain(|named, _| kept.binary_search(named).is_ok());
    }

    pub(crate) fn dataset_states(&self) -> Arc<BTreeMap<NamespacedName, DatasetState>> {
        self.dataset_states.borrow().clone().unwrap_or_default()
    }

    /// Maps the name that each registered Dataset has on the hub to its name in this cluster.
    pub(crate) fn called(&self) -> HashMap<NamespacedName, NamespacedName> {
        let registrations = self.registrations();
        registrations.iter().map(|(named, offered)| ((named.0.clone(), offered.name.clone()), named.clone())).collect()
    }

    /// The name under which the hub knows this cluster's Dataset `name`, which may be a different one. `None` if the
    /// Dataset has not been registered yet and was not placed here by the hub.
    pub(crate) fn hub_name_of(&self, namespace: &str, name: &str) -> Option<String> {
        let offered =
            self.registrations().get(&(namespace.to_owned(), name.to_owned())).map(|offered| offered.name.clone());
        let placed_by_hub = || {
            let object = self.datasets.get(&reference(&self.kind, namespace, name))?;
            object.labels().contains_key(FROM_HUB).then(|| name.to_owned())
        };
        offered.or_else(placed_by_hub)
    }

    /// Whether the PVC of this name belongs, or will belong, to a Dataset.
    ///
    /// That requires a Dataset of the same name that the hub placed, that has a runtime, or that refers to another.
    /// Otherwise the PVC may be unrelated.
    pub(crate) fn has_claim(&self, namespace: &str, name: &str) -> bool {
        let is_served = |object: Arc<DynamicObject>| {
            object.labels().contains_key(FROM_HUB)
                || self.runtime(namespace, name).is_some()
                || self.source_of(namespace, name).is_some()
        };
        self.datasets.get(&reference(&self.kind, namespace, name)).is_some_and(is_served)
    }

    /// Waits for the informer caches to sync, so that unlisted objects are not mistaken for deleted ones. Returns false
    /// if an informer has stopped.
    pub(crate) async fn wait_for_sync(&self) -> bool {
        for (_, runtimes) in &self.runtimes {
            if !runtimes.wait_for_sync().await {
                return false;
            }
        }
        self.volumes.wait_for_sync().await && self.claims.wait_for_sync().await
    }

    /// Registers one Dataset with the hub, binds or removes its claim, and writes its status and that of its runtime.
    async fn reconcile(&self, object: &DynamicObject) -> Result<Action, Error> {
        if !self.wait_for_sync().await {
            return Ok(Action::requeue(RETRY));
        }
        let mut dataset = read(object)?;
        let meta = &dataset.metadata;
        if meta.deletion_timestamp.is_some() {
            return Ok(Action::await_change());
        }
        if dataset::is_applied_over_placed(&dataset) {
            return self.hand_over_to_user(&dataset).await.map(|()| Action::requeue(RETRY));
        }
        // Two sorts of Dataset take a shorter path: those that only refer to another Dataset, and those that an
        // existing Fluid installation serves.
        match shared::refers_to(&dataset) {
            Some(_) if self.service == Service::Fluids => return Ok(Action::await_change()),
            Some(referenced_dataset) => return self.show(object, &dataset, referenced_dataset).await,
            None if self.service == Service::Fluids => return Ok(self.register_fluid_dataset(&dataset).await),
            None => {}
        }
        // Wait until the nodes that have the Dataset's host directories are known.
        if !self.are_folders_located(&dataset) {
            return Ok(Action::requeue(INFORMER_LAG / 10));
        }
        // Make the Dataset the owner of its runtimes. Its files' owner defaults to the runtime's `runAs`.
        for (kind, runtime) in self.runtimes_named(&meta.namespace, &meta.name) {
            self.set_owner(kind, &runtime, &meta.name).await;
        }
        let runtime_object = self.runtime(&meta.namespace, &meta.name);
        if dataset.spec.owner.is_none() && !is_from_hub(&dataset) {
            dataset.spec.owner = runtime_object
                .as_ref()
                .and_then(|(_, runtime)| RunAs::deserialize(&runtime.data["spec"]["runAs"]).ok());
        }
        // A failure here is returned only at the end, so that the claim and the statuses are still updated.
        let exporter_result = self.reconcile_pvc_exporter(&dataset).await;
        // Choose the cache engine, and add it to the runtime that is registered with the hub.
        let Some(choice) = &self.choose_engine(&dataset, runtime_object.as_ref()) else {
            return Ok(Action::requeue(RETRY));
        };
        show_as_profile_would(&mut dataset, runtime_object.as_ref().map(|(kind, _)| kind.kind.as_str()), choice);
        let meta = &dataset.metadata;
        let mut bound_runtime = runtime_object.as_ref().map(|(kind, object)| runtime::bound(&kind.kind, object));
        if let (Some(bound_runtime), Choice::External(engine)) = (&mut bound_runtime, choice) {
            bound_runtime.engine = Some(engine.name.clone());
            bound_runtime.settings = Some(engine.settings.clone());
        }
        let runtime = bound_runtime.as_ref();
        // A Dataset that the hub placed here is already known there, under the same name.
        let hub_name =
            if is_from_hub(&dataset) { Ok(meta.name.clone()) } else { self.register_with_hub(&dataset, runtime).await };
        let dataset_states = self.dataset_states();
        let dataset_state =
            hub_name.as_ref().ok().and_then(|name| dataset_states.get(&(meta.namespace.clone(), name.clone())));
        // While the true state is unknown, leave a bound Dataset's claim and status as they are.
        if (runtime.is_some() || is_from_hub(&dataset)) && self.stays_bound(&dataset, &hub_name, dataset_state) {
            return exporter_result.map(|_| Action::requeue(RETRY));
        }
        // Gather the inputs of the pure planning functions, and reconcile the claim.
        let obstacle = exporter_result.as_ref().ok().cloned().flatten();
        let surroundings =
            self.surroundings(&dataset, dataset_state, &dataset_states, runtime.is_some(), obstacle).await?;
        let referrers = self.referenced_by(&meta.namespace, &meta.name);
        let now = now();
        let served_names = referrers.iter().filter(|referrer| referrer.is_served).map(|referrer| &referrer.name);
        let referencing_datasets: Vec<String> =
            served_names.map(|(namespace, name)| format!("{namespace}/{name}")).collect();
        let referencing_datasets = referencing_datasets.as_slice();
        let inputs = Inputs {
            dataset: &dataset,
            runtime,
            choice,
            known_as: hub_name.as_deref(),
            dataset_state,
            referencing_datasets,
            binding: &Binding::Pending,
            surroundings: &surroundings,
            now,
        };
        let (binding, mut requeue_delay) = self.reconcile_claim(&inputs).await?;
        // Pods and other people's claims are not watched, so poll to notice when an exporter must release its claims.
        if claims::needs_exporter(&dataset) {
            requeue_delay = requeue_delay.min(RETRY);
        }
        // Write the statuses. A new Dataset's first status is deferred while it would only say "waiting".
        let inputs = Inputs { binding: &binding, ..inputs };
        if let Some(pause) = inputs.status_delay(self.record_progress(&inputs)) {
            return Ok(Action::requeue(pause.min(requeue_delay)));
        }
        if let Some(refresh_delay) = self.write_statuses(object, &inputs, runtime_object.as_ref()).await? {
            requeue_delay = requeue_delay.min(refresh_delay);
        }
        // The Datasets that refer to this one derive their status from it.
        for referrer in &referrers {
            self.wake(&referrer.name).await;
        }
        exporter_result?;
        Ok(Action::requeue(requeue_delay))
    }

    /// Gathers the problems around a Dataset that its status reports: a failing exporter pod, a read-only claim, a
    /// missing `subPath`, and a dataset of the same name that the hub placed.
    ///
    /// `obstacle` is why the exporter must not run, if that is known already.
    async fn surroundings(
        &self,
        dataset: &Dataset,
        dataset_state: Option<&DatasetState>,
        dataset_states: &BTreeMap<NamespacedName, DatasetState>,
        has_runtime: bool,
        obstacle: Option<Obstacle>,
    ) -> Result<Surroundings, Error> {
        // Look for a problem with the exporter's pod only while the dataset is not being served normally.
        let is_in_trouble = match dataset_state {
            Some(state) => state.problem.is_some() || state.lacks_exporter || state.cache.is_none(),
            None => has_runtime,
        };
        let exporter = if obstacle.is_none() && claims::needs_exporter(dataset) && is_in_trouble {
            self.exporter_obstacle(dataset, self.is_exporter_unreachable(dataset_state)).await?
        } else {
            obstacle
        };
        let name = (dataset.metadata.namespace.clone(), dataset.metadata.name.clone());
        Ok(Surroundings {
            exporter,
            has_read_only_claim: self.has_read_only_claim(dataset),
            missing_path: self.missing_paths.locked().get(&name).cloned(),
            is_name_placed: dataset_states.get(&name).is_some_and(DatasetState::is_placed_by_hub),
        })
    }

    /// Hands a Dataset that the hub placed here over to the user who has applied a manifest over it, by removing the
    /// labels that mark it as managed by Fluvial.
    async fn hand_over_to_user(&self, dataset: &Dataset) -> Result<(), Error> {
        let meta = &dataset.metadata;
        let datasets = Api::<DynamicObject>::namespaced_with(self.client.clone(), &meta.namespace, &self.kind);
        let patch = Patch::Merge(json!({ "metadata": { "labels": { FROM_HUB: null, MANAGED_BY: null } } }));
        let written = datasets.patch(&meta.name, &PatchParams::default(), &patch).await;
        Error::unless_stale(written, "hand a placed Dataset over to the user who has applied it")
    }

    /// Binds, keeps or removes a Dataset's claim. Returns the claim's state, and when to check it again.
    async fn reconcile_claim(&self, inputs: &Inputs<'_>) -> Result<(Binding, Duration), Error> {
        let dataset = inputs.dataset;
        if let Ok(name) = inputs.known_as
            && inputs.is_served()
        {
            let binding = self.serve(dataset, &format!("{}/{name}", dataset.metadata.namespace)).await?;
            let again = check_again(&binding);
            return Ok((binding, again));
        }
        let again = inputs.known_as.err().map_or(REREGISTER_INTERVAL, registration_retry_delay);
        if inputs.runtime.is_some() || is_from_hub(dataset) || self.is_claim_in_use(dataset).await? {
            // Even without a runtime, keep a claim that pods use. Deleting it would leave it terminating, and no new
            // pod could start under the next runtime.
            return Ok((Binding::Pending, again.min(RECHECK)));
        }
        self.unbind(dataset, "the Dataset has no runtime").await?;
        Ok((Binding::Pending, again))
    }

    /// Writes the status of a Dataset, and then that of its runtime. If the nodes' figures are put off, returns when
    /// they are due.
    async fn write_statuses(
        &self,
        object: &DynamicObject,
        inputs: &Inputs<'_>,
        runtime: Option<&(&ApiResource, Arc<DynamicObject>)>,
    ) -> Result<Option<Duration>, Error> {
        let mut status = dataset::status(inputs);
        status.nodes = inputs.dataset_state.and_then(|state| node_shares::of_version(state, None));
        let refresh_delay = node_shares::throttle(&mut status, inputs.dataset.status.as_ref(), inputs.now);
        if inputs.dataset.status.as_ref() != Some(&status) {
            self.write_status(&self.kind, object, &status).await?;
        } else {
            self.add_readiness(&self.kind, object).await?;
        }
        if let Some((kind, runtime)) = runtime {
            self.update_runtime(kind, runtime, &status, inputs.dataset_state).await?;
        }
        Ok(refresh_delay)
    }

    /// Whether a bound Dataset should keep its current status because the agent does not know its true state yet, as
    /// during a hub outage. The nodes keep serving the Dataset without a hub.
    fn stays_bound(&self, dataset: &Dataset, known_as: &Result<String, Refusal>, state: Option<&DatasetState>) -> bool {
        // The state is unknown after a temporary refusal, before the first contact with a hub, and shortly after the
        // operator's start while the cache has not reported.
        let is_unknown = match known_as {
            Err(refusal) => !matches!(refusal, Refusal::Final(_)),
            Ok(_) if self.dataset_states.borrow().is_none() => true,
            Ok(_) => {
                self.started.elapsed() < SETTLING
                    && state.is_none_or(|state| state.cache_report.is_none() && state.problem.is_none())
            }
        };
        let status = dataset.status.as_ref().filter(|status| status.observed_generation == dataset.metadata.generation);
        is_unknown && status.is_some_and(|status| status.phase == DatasetPhase::Bound) && self.has_live_claim(dataset)
    }

    /// Whether the agents cannot reach a dataset's exporter pod. An exporter that has not connected counts only once
    /// the operator has run for `SETTLING`.
    fn is_exporter_unreachable(&self, state: Option<&DatasetState>) -> bool {
        let is_unreachable =
            |state: &DatasetState| state.problem.as_ref().is_some_and(|problem| problem.reason == Reason::Unreachable);
        state.is_some_and(|state| is_unreachable(state) || (state.lacks_exporter && self.started.elapsed() > SETTLING))
    }

    /// Records when this Dataset last made progress, and returns the latest such time of all new Datasets.
    fn record_progress(&self, inputs: &Inputs<'_>) -> Timestamp {
        let mut last = self.last_progress.locked();
        // Limit the time to now, because the clock may have been set back.
        *last = inputs.progress_time().unwrap_or_default().max(*last).min(inputs.now);
        *last
    }

    /// Chooses the cache engine for a Dataset.
    ///
    /// Returns `None`, so that the caller retries, if the runtime names a profile or class and those are not listed
    /// yet. Falling back to the native cache then would stop a running engine.
    fn choose_engine(&self, dataset: &Dataset, runtime: Option<&(&ApiResource, Arc<DynamicObject>)>) -> Option<Choice> {
        if is_from_hub(dataset) {
            return Some(Choice::Native);
        }
        let Some((kind, object)) = runtime else { return Some(Choice::Native) };
        let runtime = engines::Runtime::new(&kind.kind, &dataset.metadata.name, &object.data["spec"]);
        let enabled = self.agent.engines();
        let is_template = runtime.engine.as_ref().is_some_and(|name| name.contains('/'));
        if is_template && enabled.incomplete { None } else { Some(Choice::new(dataset, runtime, &enabled)) }
    }

    /// Derives a runtime's status from its Dataset's `status`, and writes it if it has changed.
    pub(crate) async fn update_runtime(
        &self,
        kind: &ApiResource,
        object: &DynamicObject,
        status: &DatasetStatus,
        dataset_state: Option<&DatasetState>,
    ) -> Result<(), Error> {
        let runtime = Runtime {
            kind: &kind.kind,
            generation: object.metadata.generation.unwrap_or_default(),
            created: object.creation_timestamp().and_then(|time| Timestamp::from_second(time.0.as_second()).ok()),
            status: object.data.get("status"),
        };
        match runtime::status(&runtime, status, dataset_state, now())? {
            Some(reported) => self.write_status(kind, object, &reported).await,
            None => self.add_readiness(kind, object).await,
        }
    }

    /// Registers a Fluid-served Dataset with the hub and passes Fluid's status to the agent.
    async fn register_fluid_dataset(&self, dataset: &Dataset) -> Action {
        let meta = &dataset.metadata;
        let served_by = self.runtime(&meta.namespace, &meta.name).map(|(kind, _)| kind.kind.as_str());
        let runtime = served_by.map(runtime::bound_to_fluid);
        let refusal = match self.register_with_hub(dataset, runtime.as_ref()).await {
            Ok(known_as) => {
                let status = served_by.map(|kind| runtime::fluid_status(dataset, kind));
                self.agent.record_fluid_status((meta.namespace.clone(), known_as), status);
                return Action::requeue(REREGISTER_INTERVAL);
            }
            Err(refusal) => refusal,
        };
        tracing::warn!(meta.namespace, meta.name, %refusal, "a Dataset in the cluster is not registered with the hub");
        Action::requeue(registration_retry_delay(&refusal))
    }

    /// The status that was just written to an object, which the informer cache may not show yet.
    fn recently_written(&self, uid: &str) -> Option<Value> {
        let recent = self.recent_statuses.locked();
        recent.get(uid).filter(|(_, at)| at.elapsed() < INFORMER_LAG).map(|(last, _)| last.clone())
    }

    /// Remembers a status that was just written, until the informer cache can be expected to show it.
    fn record_status_write(&self, uid: String, status: Value) {
        let mut recent = self.recent_statuses.locked();
        if recent.len() >= MAX_RECENT_WRITES {
            recent.retain(|_, (_, at)| at.elapsed() < INFORMER_LAG);
        }
        recent.insert(uid, (status, Instant::now()));
    }

    /// Writes an object's status again if it lacks the conditions of [`readiness`]. Statuses from earlier releases lack
    /// them.
    pub(crate) async fn add_readiness(&self, kind: &ApiResource, object: &DynamicObject) -> Result<(), Error> {
        let status = &object.data["status"];
        if with_readiness(&kind.kind, object, status.clone()) == *status {
            return Ok(());
        }
        Box::pin(self.write_status(kind, object, status)).await
    }

    /// Writes an object's status, with the conditions of [`readiness`].
    pub(crate) async fn write_status(
        &self,
        kind: &ApiResource,
        object: &DynamicObject,
        status: &impl Serialize,
    ) -> Result<(), Error> {
        let namespace = object.namespace().unwrap_or_default();
        let name = object.name_any();
        let uid = object.uid().unwrap_or_default();
        let status = serde_json::to_value(status)?;
        let status = with_readiness(&kind.kind, object, status);
        let recent_status = self.recently_written(&uid);
        if recent_status.as_ref() == Some(&status) {
            return Ok(());
        }
        // Record the event first, so that it exists once the status is visible.
        self.record_status(kind, object, recent_status.as_ref().unwrap_or(&object.data["status"]), &status).await;
        let objects = Api::<DynamicObject>::namespaced_with(self.client.clone(), &namespace, kind);
        let patch_body = json!({
            "apiVersion": kind.api_version, "kind": kind.kind,
            "metadata": { "namespace": namespace, "name": name }, "status": status,
        });
        let mut patch_result = objects.patch_status(&name, &apply_params(), &Patch::<Value>::Apply(patch_body)).await;
        // Fluid's own CRDs lack some fields of Fluvial's statuses. A server-side apply fails on such fields, whereas a
        // merge patch drops them.
        if matches!(&patch_result, Err(kube::Error::Api(status)) if status.message.contains("not declared in schema")) {
            let merge = Patch::Merge(json!({ "status": merge_patch(&object.data["status"], &status) }));
            patch_result = objects.patch_status(&name, &PatchParams::default(), &merge).await;
        }
        match patch_result {
            // The object was deleted meanwhile, so there is no status to write.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            result => result.map_err(Error::api("write the status"))?,
        };
        self.record_status_write(uid, status);
        Ok(())
    }
}

/// A status for `object`, with the conditions that Helm and Flux wait for.
pub(crate) fn with_readiness(kind: &str, object: &DynamicObject, status: Value) -> Value {
    let metadata =
        json!({ "generation": object.metadata.generation, "creationTimestamp": object.metadata.creation_timestamp });
    let mut whole = json!({ "metadata": metadata, "spec": object.data["spec"], "status": status });
    readiness::derive(kind, Server::Cluster, &mut whole);
    whole["status"].take()
}

/// The JSON merge patch that turns `old` into `new`. A field that only `old` has becomes null, which deletes it.
fn merge_patch(old: &Value, new: &Value) -> Value {
    let (Some(old_fields), Some(new_fields)) = (old.as_object(), new.as_object()) else { return new.clone() };
    old_fields.keys().chain(new_fields.keys()).map(|key| (key.clone(), merge_patch(&old[key], &new[key]))).collect()
}

/// The retry delay after a failed registration.
fn registration_retry_delay(refusal: &Refusal) -> Duration {
    if matches!(refusal, Refusal::Final(_)) { RECHECK * 2 } else { RETRY }
}

/// What wakes the controller.
pub(crate) struct Triggers {
    pub(crate) datasets: ChangeStream<DynamicObject>,
    pub(crate) runtimes: Vec<(ApiResource, ChangeStream<DynamicObject>)>,
    pub(crate) volumes: ChangeStream<PersistentVolume>,
    pub(crate) claims: ChangeStream<PersistentVolumeClaim>,
}

/// Runs the Dataset controller. A Dataset is reconciled when it changes, when `changes` names it, and when its runtime,
/// volume or claim changes.
pub(crate) async fn run(
    context: Arc<Context>,
    triggers: Triggers,
    changes: impl Stream<Item = ObjectRef<DynamicObject>> + Send + 'static,
) {
    let kind = context.kind.clone();
    let mut controller = Controller::for_stream_with(triggers.datasets, context.datasets.store(), kind.clone())
        .with_config(Config::default().concurrency(CONCURRENCY))
        .reconcile_on(changes);
    for (runtime, runtime_changes) in triggers.runtimes {
        let kind = kind.clone();
        let dataset_of_same_name = move |object: DynamicObject| {
            object.namespace().map(|namespace| reference(&kind, &namespace, &object.name_any()))
        };
        controller = controller.watches_stream_with(runtime_changes, dataset_of_same_name, runtime);
    }
    let kind_for_volumes = kind.clone();
    let kind_for_claims = kind;
    controller = controller
        .watches_stream_with(
            triggers.volumes,
            move |volume: PersistentVolume| {
                claimed_by(&volume).map(|(namespace, name)| reference(&kind_for_volumes, namespace, name))
            },
            (),
        )
        .watches_stream_with(
            triggers.claims,
            move |claim: PersistentVolumeClaim| {
                claim.namespace().map(|namespace| reference(&kind_for_claims, &namespace, &claim.name_any()))
            },
            (),
        );
    let reconcile = |object: Arc<DynamicObject>, context: Arc<Context>| async move {
        let result = Box::pin(context.reconcile(&object)).await;
        context.claims_changed.notify_one();
        context.record_result(&context.kind, &object, result).await
    };
    // The error policy logs failures.
    controller.run(reconcile, waits("Dataset"), context).for_each(|_| std::future::ready(())).await;
}
