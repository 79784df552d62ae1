//! ⑤ The DataProcess controller: runs each process as a Job, including those from the hub.
//!
//! Invariants: a process has one Job, suspended while the process is paused; if the Job is deleted, the process fails
//! and is not rerun; a finished process never changes.

mod following;
mod pinned;
mod recurring;

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::decoding::field::FieldErrors;
use fluvial_kinds::kinds::operations::dataprocess::{DataProcess, DataProcessStatus, PODS_END};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::{OperationKind, OperationPhase};
use fluvial_kinds::kinds::parts::trigger::EventKind;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::operations::dependency;
use futures::StreamExt as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::runtime::controller::{Action, Config, Controller};
use serde_json::{Value, json};

use self::pinned::Blocked;
use crate::chart_settings::restricted_context;
use crate::context::{CONCURRENCY, Context, RETRY, apply_params, now, waits};
use crate::dataset::{FROM_HUB, Obstacle};
use crate::error::Error;
use crate::informer::{ChangeStream, Informer, reference, resource};
use crate::pods::namespaces::security;
use crate::pods::obstacles::{CRASH_LOOP, is_active, last_warning, pod_obstacle};
use crate::work::jobs::{DATASETS, JobEnd, ended, job, job_name, result as pod_result, without_image};

/// Job status poll interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Context {
    /// Reconciles one DataProcess: schedules its runs if it recurs, and otherwise advances its Job and writes its
    /// status.
    async fn process(&self, object: &DynamicObject) -> Result<Action, Error> {
        let process = DataProcess::from_value(&serde_json::to_value(object)?)?;
        let meta = &process.metadata;
        if meta.deletion_timestamp.is_some() {
            return Ok(Action::await_change());
        }
        // A process that can never run is treated as a single run, so that it fails with the reason.
        let repetition = match process.repetition() {
            Some(_) if refusal(&process).is_some() => None,
            repetition => repetition,
        };
        if process.phase().is_final() && repetition.is_none() {
            self.add_readiness(&resource(&DataProcess::INFO), object).await?;
            return self.expire_after_ttl(&process).await;
        }
        let (namespace, dataset) = process.dataset();
        if namespace == meta.namespace {
            self.set_owner(&resource(&DataProcess::INFO), object, dataset).await;
        }
        if let Some(repetition) = repetition {
            return self.schedule_runs(object, &process, &repetition).await;
        }
        let mut status = process.status.clone().unwrap_or_default();
        status.operation.observed_generation = meta.generation;
        let requeue_delay = self.advance(&process, &mut status).await?;
        if process.status.as_ref() != Some(&status) {
            self.write_status(&resource(&DataProcess::INFO), object, &status).await?;
        } else {
            self.add_readiness(&resource(&DataProcess::INFO), object).await?;
        }
        Ok(if status.operation.phase.is_final() { Action::await_change() } else { Action::requeue(requeue_delay) })
    }

    /// Takes the next step of a process: cancels, follows or creates its Job. Returns the requeue delay.
    async fn advance(&self, process: &DataProcess, status: &mut DataProcessStatus) -> Result<Duration, Error> {
        let meta = &process.metadata;
        let jobs = Api::<Job>::namespaced(self.client.clone(), &meta.namespace);
        let name = job_name(process);
        let existing = jobs.get_opt(&name).await.map_err(Error::api("look up the Job of a DataProcess"))?;
        if process.spec.common.cancel {
            let Some(job) = existing else {
                status.operation.finish(OperationPhase::Cancelled, Reason::Cancelled, "it was stopped", now());
                return Ok(POLL_INTERVAL);
            };
            if job.metadata.deletion_timestamp.is_none() {
                // Foreground deletion keeps the Job until its pods are gone.
                let stopped = jobs.delete(&name, &DeleteParams::foreground()).await;
                stopped.map_err(Error::api("delete the Job of a DataProcess that is cancelled"))?;
            }
            return Ok(POLL_INTERVAL);
        }
        match existing {
            Some(job) => self.follow_job(process, &jobs, &job, status).await,
            None => self.create_job(process, &jobs, status).await,
        }
    }

    /// Copies the state of a process's Job into its status, and suspends or resumes the Job as the spec asks. Returns
    /// the requeue delay.
    async fn follow_job(
        &self,
        process: &DataProcess,
        jobs: &Api<Job>,
        job: &Job,
        DataProcessStatus { operation: status, result, inputs, .. }: &mut DataProcessStatus,
    ) -> Result<Duration, Error> {
        use OperationPhase::{Complete, Executing, Failed};
        let meta = &process.metadata;
        let name = job_name(process);
        if status.started_time.is_none() {
            status.begin("", format!("by Job {name}"), now());
            status.reason = Reason::Running;
        }

        // If the Job has ended, finish the process. It fails despite a complete Job if an input dataset changed
        // meanwhile.
        let may_have_ended = job.status.as_ref().is_some_and(|status| status.conditions.is_some());
        let pods = if may_have_ended { self.pods_of(&meta.namespace, &name).await? } else { Vec::new() };
        if let Some(JobEnd { phase, reason, message }) = ended(job, &pods) {
            *result = pod_result(&pods);
            match self.first_version_change(&meta.namespace, inputs) {
                Some(change) if phase == Complete => status.finish(Failed, Reason::DatasetChanged, &change, now()),
                _ => status.finish(phase, reason, &message, now()),
            }
            return Ok(POLL_INTERVAL);
        }

        // The Job still runs. Suspend or resume it, and report whether it is paused, blocked or executing.
        let is_paused = job.spec.as_ref().and_then(|spec| spec.suspend) == Some(true);
        let is_pause_requested = process.spec.common.pause;
        if is_paused != is_pause_requested {
            let suspend = Patch::Merge(json!({ "spec": { "suspend": is_pause_requested } }));
            let outcome = jobs.patch(&name, &PatchParams::default(), &suspend).await;
            outcome.map_err(Error::api("suspend or resume the Job of a DataProcess"))?;
        }
        if is_pause_requested {
            status.pause(PODS_END);
        } else if let Some(Obstacle { reason, message }) = self.job_obstacle(job).await? {
            status.wait(message);
            status.reason = reason.into();
            return Ok(POLL_INTERVAL * 3);
        } else if status.phase != Executing {
            status.resume();
            status.reason = Reason::Running;
            status.message = format!("by Job {name}");
        }
        Ok(POLL_INTERVAL)
    }

    /// Creates the Job of a process that has none, unless the process must wait or can never run. Returns the requeue
    /// delay.
    async fn create_job(
        &self,
        process: &DataProcess,
        jobs: &Api<Job>,
        DataProcessStatus { operation: status, inputs, .. }: &mut DataProcessStatus,
    ) -> Result<Duration, Error> {
        use OperationPhase::{Failed, Paused};
        let meta = &process.metadata;
        let name = job_name(process);
        // A process that has started once had a Job. Creating another would run it a second time.
        if status.started_time.is_some() {
            let message = format!("its Job {name} was deleted before it finished");
            status.finish(Failed, Reason::JobDeleted, &message, now());
            return Ok(POLL_INTERVAL);
        }
        if let Some((reason, message)) = refusal(process) {
            status.finish(Failed, reason, &message, now());
            return Ok(POLL_INTERVAL);
        }

        // Wait while the process is paused, its `runAfter` dependency is unmet, or its dataset has no PVC.
        if process.spec.common.pause {
            status.pause("it begins when `spec.pause` is cleared");
            return Ok(POLL_INTERVAL);
        }
        if status.phase == Paused {
            status.resume();
        }
        let dependency_state = self.dependency_state(OperationKind::DataProcess, process).await;
        if !dependency::check(status, dependency_state.as_ref(), now()) {
            return Ok(POLL_INTERVAL);
        }
        let (namespace, dataset) = process.dataset();
        let Some(claim) = self.claim_of(process, namespace, dataset) else {
            status.wait(format!("waiting until Dataset \"{dataset}\" in this namespace is bound"));
            return Ok(RETRY.min(POLL_INTERVAL * 2));
        };

        // Build the Job, and pin its volumes to the dataset versions that it must read.
        let mut job = job(process, &claim);
        if let Err(blocked) = self.pin_volumes(process, &mut job) {
            match blocked {
                Blocked::Waits(message) => status.wait(message),
                Blocked::Fails((reason, message)) => status.finish(Failed, reason, &message, now()),
            }
            return Ok(POLL_INTERVAL);
        }
        // A script's container is built here, so it must be fitted to the namespace's rules. A user's own pod spec is
        // left as written.
        if fluvial_model::operations::process::processor(&process.spec).script.is_some() {
            self.make_admissible(process, &claim, &mut job["spec"]["template"]["spec"]["containers"][0]).await?;
        }
        if !meta.labels.contains_key(FROM_HUB) {
            *inputs = self.followed_versions(&meta.namespace, &job);
        }

        // Create the Job.
        let creation = jobs.patch(&name, &apply_params(), &Patch::Apply(job)).await;
        match creation {
            Ok(_) => {
                status.begin("", format!("by Job {name}"), now());
                status.reason = Reason::Running;
            }
            // Bad Request, Forbidden and Unprocessable Entity are permanent rejections, so the process fails.
            Err(kube::Error::Api(rejection)) if [400, 403, 422].contains(&rejection.code) => {
                status.finish(Failed, Reason::Refused, &rejection.message, now());
            }
            Err(error) => return Err(Error::api("create the Job of a DataProcess")(error)),
        }
        Ok(POLL_INTERVAL)
    }

    /// Why a Job has no running pod, or `None` if nothing prevents one.
    async fn job_obstacle(&self, job: &Job) -> Result<Option<Obstacle>, Error> {
        let namespace = job.namespace().unwrap_or_default();
        let status = job.status.clone().unwrap_or_default();
        if status.ready.is_some_and(|ready| ready > 0) {
            return Ok(None);
        }
        let pods = self.pods_of(&namespace, &job.name_any()).await?;
        if let Some(pod) = pods.iter().find(|pod| is_active(pod)) {
            // A crash loop is no obstacle: the container does run, until the Job's retries are used up.
            return Ok(pod_obstacle(&self.client, pod).await?.filter(|obstacle| obstacle.reason != CRASH_LOOP));
        }
        if pods.iter().any(|pod| pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Succeeded")))
        {
            return Ok(None);
        }
        // No pod is active or has succeeded, so check whether Kubernetes refused to create one.
        let refusal = last_warning(&self.client, &namespace, &job.uid().unwrap_or_default())
            .await?
            .filter(|event| event.reason == "FailedCreate");
        Ok(refusal.map(|event| {
            Obstacle::new("PodRefused", format!("Job {} cannot create its pod: {}", job.name_any(), event.message))
        }))
    }

    /// Adds the security context and resources without which the namespace would refuse a script's container. In a
    /// namespace without such rules, the container may still run as root.
    async fn make_admissible(&self, process: &DataProcess, claim: &str, container: &mut Value) -> Result<(), Error> {
        let namespace = &process.metadata.namespace;
        let security = security(&self.client, namespace).await?;
        if security.is_restricted {
            // Run as the dataset's owner unless that is root, and otherwise as the namespace's default user.
            let dataset = self.datasets.get(&reference(&self.kind, namespace, claim));
            let owner =
                dataset.and_then(|dataset| dataset.data["spec"]["owner"]["uid"].as_i64()).filter(|user| *user != 0);
            container["securityContext"] = restricted_context(owner.or(security.default_user));
        }

        // Fill in each value that the namespace requires. Their names have the form `requests.cpu` or `limits.memory`.
        let defaults = self.agent.sidecar().unwrap_or_default().settings.resources();
        for (kind, resource) in self.required_resources(namespace).await?.iter().filter_map(|name| name.split_once('.'))
        {
            let stated_value = |kind: &str| container.pointer(&format!("/resources/{kind}/{resource}")).cloned();
            // Reuse a value that the container states: Kubernetes uses the limit if the request is missing, and refuses
            // a limit below the request.
            let value = stated_value(kind).or_else(|| stated_value("limits")).or_else(|| stated_value("requests"));
            container["resources"][kind][resource] = value.unwrap_or_else(|| defaults["limits"][resource].clone());
        }
        Ok(())
    }

    /// Returns the name of the PVC through which a process's pods read a dataset, or `None` if the process must wait
    /// for that PVC.
    fn claim_of(&self, process: &DataProcess, namespace: &str, dataset: &str) -> Option<String> {
        let named = (namespace.to_owned(), dataset.to_owned());
        // A process from the hub names the dataset as the hub does, which may differ from the Dataset's name here.
        let from_hub = process.metadata.labels.contains_key(FROM_HUB);
        let (_, name) = if from_hub { self.called().remove(&named).unwrap_or(named) } else { named };
        let claim = kube::runtime::reflector::ObjectRef::new(&name).within(namespace);
        // If the process lists datasets of the hub, do not wait for the claim here: `pin_volumes` checks those claims
        // later, and can say why one is missing.
        (process.metadata.annotations.contains_key(DATASETS) || self.claims.get(&claim).is_some()).then_some(name)
    }

    async fn pods_of(&self, namespace: &str, job: &str) -> Result<Vec<Pod>, Error> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let of_job = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={job}"));
        Ok(pods.list(&of_job).await.map_err(Error::api("look up the pods of a DataProcess"))?.items)
    }
}

/// Returns the reason and message if a process can never run in a member cluster, and `None` if it can.
fn refusal(process: &DataProcess) -> Option<(Reason, String)> {
    let mut errors = FieldErrors::default();
    process.validate(None, &mut errors);
    if let Some(error) = errors.0.first() {
        return Some((Reason::Invalid, error.to_string()));
    }
    if let Some(why) = process.pods_refusal() {
        return Some((Reason::Invalid, why));
    }
    let has_hub_only_trigger = process
        .repetition()
        .is_some_and(|repetition| repetition.trigger.events.iter().any(|rule| rule.event != EventKind::SourceChanged));
    if has_hub_only_trigger {
        let message =
            "in a cluster, only a schedule or SourceChanged triggers a process: for other events, create it on the hub";
        return Some((Reason::NotRun, message.to_owned()));
    }
    without_image(process).map(|field| (Reason::Invalid, format!("{field}: required value: pods need an image")))
}

/// Runs the DataProcess controller.
pub(crate) async fn run(context: Arc<Context>, touched: Option<ChangeStream<DynamicObject>>) {
    let (Some(processes), Some(touched)) =
        (context.operations.of(OperationKind::DataProcess).map(Informer::store), touched)
    else {
        return;
    };
    let controller = Controller::for_stream_with(touched, processes, resource(&DataProcess::INFO));
    let controller = controller.with_config(Config::default().concurrency(CONCURRENCY));
    let reconcile = |object: Arc<DynamicObject>, context: Arc<Context>| async move {
        let result = context.process(&object).await;
        context.record_result(&resource(&DataProcess::INFO), &object, result).await
    };
    // The error policy logs failures.
    controller.run(reconcile, waits("DataProcess"), context).for_each(|_| std::future::ready(())).await;
}
