//! ⑤ The controller of the AdmissionChecks with `controllerName: fluvial.io/datasets`.
//!
//! One loop handles all waiting Workloads, because they share loads. The decisions are made in
//! [`fluvial_model::fleet::kueue::admission`]. The controller's state is only in memory: after a restart, it joins the
//! running loads or starts new ones.

// The check loads the dataset or version behind each claim, and the pods' models. If the pods mount only `subPath`s,
// and no `subPathExpr`, it loads only those. It skips:
//
// - datasets that the pods can write to, so set `readOnly: true` on the volume's `persistentVolumeClaim`;
// - the claims in the pod annotation `fluvial.io/skip-load: NAME,NAME` (or `*`), for datasets that are larger than the
//   cache;
// - Vineyard datasets.
//
// If the ClusterQueue stays inactive, the agent lacks the ClusterRole `fluvial-kueue`, or runs with `--adopt`, which
// has no check.
//
// The check needs the ClusterRole `fluvial-kueue` only until the cluster is removed from the hub. If you installed the
// agent with `kubectl`, also delete that ClusterRole and its binding.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_model::fleet::kueue::admission::{self, Finding, State, Waited};
use fluvial_model::fleet::kueue::workload::Workload;
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use kube::runtime::events::EventType;
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::claims::{Claims, Need};
use super::loads::{Joined, Loads};
use super::workloads::{Waiting, Workloads, is_active, kind};
use crate::context::{Context, RETRY, apply_params, now};
use crate::dataset::MANAGER;
use crate::error::Error;
use crate::webhook::models;

const CONTROLLER: &str = "fluvial.io/datasets";
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// How often a cluster without Kueue, or without the chart's value `kueue`, is checked again.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two messages that only show progress.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(3);
/// Kueue's limit for a check's message.
const MESSAGE_BYTES: usize = 32_768;

/// What the controller remembers about one waiting Workload.
struct Wait {
    since: Instant,
    /// The value of [`admission::progress`], and when it last changed.
    progress: (u64, Instant),
    joined: Joined,
    /// Whether the second round of loads is running. After each of the Workload's datasets has been loaded once, all
    /// are loaded again to check that none was evicted meanwhile.
    is_confirming: bool,
    written: Option<Instant>,
    /// After an error, the Workload is not reconciled again before this time.
    resume: Instant,
}

struct Controller {
    context: Arc<Context>,
    workloads: Workloads,
    claims: Claims,
    loads: Loads,
}

/// Whether the cluster has Kueue, and the agent may update the status of Workloads.
async fn is_enabled(client: &Client) -> Result<bool, Error> {
    let kind = kind("Workload");
    match client.list_api_group_resources(&kind.api_version).await {
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(false),
        found => found.map_err(Error::api("look for Kueue"))?,
    };
    let request = json!({ "group": kind.group, "resource": kind.plural, "subresource": "status", "verb": "patch" });
    let review: SelfSubjectAccessReview = serde_json::from_value(json!({ "spec": { "resourceAttributes": request } }))?;
    let reviews = Api::<SelfSubjectAccessReview>::all(client.clone());
    let review =
        reviews.create(&PostParams::default(), &review).await.map_err(Error::api("review the agent's rights"))?;
    Ok(review.status.is_some_and(|status| status.allowed))
}

/// Runs the controller of Kueue's admission check. It first waits until Kueue is installed and the agent may update
/// Workloads.
pub(crate) async fn run(context: Arc<Context>) {
    loop {
        match is_enabled(&context.client).await {
            Ok(true) => break,
            Ok(false) => {}
            Err(error) => tracing::warn!(error = chain(&error), "cannot tell whether to run Kueue's admission check"),
        }
        sleep(DISCOVERY_INTERVAL).await;
    }
    let (workloads, fill) = Workloads::watch(&context.client, CONTROLLER);
    let controller = Controller { context, workloads, claims: Claims::default(), loads: Loads::default() };
    tokio::join!(fill, controller.run());
}

/// A Workload with the claims that the webhook will add for its pods' models, or why the webhook would refuse the pods.
fn with_models(context: &Context, waiting: &Waiting) -> Result<Workload, String> {
    let mut object = waiting.object.data.clone();
    for pods in object.pointer_mut("/spec/podSets").and_then(Value::as_array_mut).into_iter().flatten() {
        let template = models::add(context, waiting.namespace(), &pods["template"])?;
        pods["template"] = template;
    }
    Workload::waiting(&object).ok_or_else(|| "the Workload does not wait".to_owned())
}

impl Controller {
    /// Reconciles all waiting Workloads once in every `PASS_INTERVAL`, and forgets those that no longer wait.
    async fn run(mut self) {
        let mut waits = HashMap::<String, Wait>::new();
        loop {
            sleep(PASS_INTERVAL).await;
            if !self.context.datasets.is_synced() || !self.loads.refresh(&self.context) {
                continue;
            }
            self.claims.expire();
            let mut previous_waits = std::mem::take(&mut waits);
            for waiting in self.workloads.waiting() {
                let key = waiting.key();
                let now = Instant::now();
                let new_wait = || Wait {
                    since: now,
                    progress: (0, now),
                    joined: Joined::new(),
                    is_confirming: false,
                    written: None,
                    resume: now,
                };
                let mut wait = previous_waits.remove(&key).unwrap_or_else(new_wait);
                if wait.resume <= now
                    && let Err(error) = self.reconcile(&waiting, &mut wait).await
                {
                    let namespace = waiting.namespace();
                    let name = waiting.object.name_any();
                    tracing::warn!(namespace, name, error = chain(&error), "cannot update a Workload; retrying");
                    wait.resume = Instant::now() + RETRY;
                }
                waits.insert(key, wait);
            }
            if let Err(error) = self.activate().await {
                tracing::warn!(error = chain(&error), "cannot activate an AdmissionCheck; retrying");
                sleep(RETRY).await;
            }
        }
    }

    /// Sets the condition `Active` on this controller's AdmissionChecks. Without it, Kueue stops the queues that use
    /// the check.
    async fn activate(&self) -> Result<(), Error> {
        let kind = kind("AdmissionCheck");
        let checks = Api::<DynamicObject>::all_with(self.context.client.clone(), &kind);
        for check in self.workloads.checks() {
            if is_active(&check) {
                continue;
            }
            let active = json!({
                "type": "Active", "status": "True", "reason": "Active", "lastTransitionTime": now(),
                "message": "Fluvial's agent holds Workloads until their datasets are cached",
                "observedGeneration": check.metadata.generation,
            });
            let patch =
                json!({ "apiVersion": kind.api_version, "kind": kind.kind, "status": { "conditions": [active] } });
            let patched = checks.patch_status(&check.name_any(), &apply_params(), &Patch::Apply(patch)).await;
            Error::unless_stale(patched, "write its status")?;
        }
        Ok(())
    }

    /// Determines, for each of a Workload's claims that belongs to a dataset, whether its files are cached, still
    /// loading or unavailable.
    ///
    /// Starts the loads that are needed. An error becomes that claim's finding, and delays the next attempt.
    async fn findings<'a>(
        &mut self,
        namespace: &str,
        workload: &'a Result<Workload, String>,
        wait: &mut Wait,
    ) -> Vec<(&'a str, Finding)> {
        let workload = match workload {
            Ok(workload) => workload,
            Err(why) => return vec![("its pods would be refused", Finding::Missing(why.clone()))],
        };
        let mut needs = Vec::new();
        for (name, claim) in Vec::from_iter(workload.claims_to_load()) {
            let need = self.claims.need(&self.context, (namespace.to_owned(), name.clone()), claim).await;
            needs.push((name.as_str(), need));
        }
        // If the datasets cannot all fit in the cache, start no load, and report one failure under the first claim.
        let demands = needs.iter().filter_map(|(name, need)| match need {
            Ok(Need::Files(files)) => Some((*name, files.demand.clone()?)),
            _ => None,
        });
        let demands: Vec<_> = demands.collect();
        if let Some((why, (name, _))) = admission::lack_of_room(&demands).zip(demands.first()) {
            return vec![(name, Finding::Failed(why, 0))];
        }
        let mut findings = Vec::new();
        for (name, need) in needs {
            let outcome = match need {
                Ok(Need::Nothing) => continue,
                Ok(Need::Known(finding)) => Ok(finding),
                Ok(Need::Files(files)) if files.are_cached && !wait.is_confirming => {
                    Ok(Finding::Done("cached".to_owned()))
                }
                Ok(Need::Files(files)) => self.loads.follow(&self.context, files.load, &mut wait.joined).await,
                Err(error) => Err(error),
            };
            let finding = outcome.unwrap_or_else(|error| {
                wait.resume = Instant::now() + RETRY;
                match error.refusal() {
                    Some(refusal) => Finding::Missing(refusal),
                    None => Finding::Waiting(format!("cannot {}", chain(&error)), 0),
                }
            });
            findings.push((name, finding));
        }
        findings
    }

    /// Starts or follows the loads that a Workload needs, and updates the state of its check. Messages that only show
    /// progress are rate-limited.
    async fn reconcile(&mut self, waiting: &Waiting, wait: &mut Wait) -> Result<(), Error> {
        let workload = with_models(&self.context, waiting);
        let mut findings = self.findings(waiting.namespace(), &workload, wait).await;
        // Loading one of the Workload's datasets may have evicted another, which the cache reports show only later. So
        // load them all once more, together. That costs little if they are still cached.
        let has_loaded =
            !wait.joined.is_empty() && findings.iter().all(|(_, finding)| matches!(finding, Finding::Done(_)));
        if has_loaded && findings.len() > 1 && !wait.is_confirming {
            wait.is_confirming = true;
            wait.joined.clear();
            findings = self.findings(waiting.namespace(), &workload, wait).await;
        }
        // Decide the check's state from the findings, and from how long the Workload has waited.
        let progress = admission::progress(&findings);
        if progress != wait.progress.0 {
            wait.progress = (progress, Instant::now());
        }
        let in_all = wait.since.elapsed();
        let without_progress = wait.progress.1.elapsed();
        let (state, mut message) =
            admission::decide(&findings, Waited { in_all, without_progress, retries: waiting.check.retries });
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES));
        // While the check stays pending, skip a message that is unchanged or follows the last one too soon.
        let is_recent = wait.written.is_some_and(|written_at| written_at.elapsed() < MESSAGE_INTERVAL);
        if state == State::Pending && (message == waiting.check.message || is_recent) {
            return Ok(());
        }
        if !self.write_check_state(waiting, state, &message).await? {
            return Ok(());
        }
        wait.written = Some(Instant::now());
        // Also record an event, because Kueue replaces the check's message when it evicts the Workload.
        if matches!(state, State::Retry(_) | State::Rejected) {
            self.workloads.record(waiting, EventType::Warning, "DatasetsNotCached", &message).await;
        }
        Ok(())
    }

    /// Sets the state of a Workload's check. False if the Workload has changed since it was read.
    async fn write_check_state(&self, waiting: &Waiting, state: State, message: &str) -> Result<bool, Error> {
        let mut checks = waiting.object.data["status"]["admissionChecks"].as_array().cloned().unwrap_or_default();
        let ours = checks.iter_mut().filter(|check| check["name"] == waiting.check.name);
        for check in ours.filter_map(|check| check.as_object_mut()) {
            check.insert("state".to_owned(), state.as_str().into());
            check.insert("message".to_owned(), message.into());
            if state != State::Pending {
                check.insert("lastTransitionTime".to_owned(), json!(now()));
            }
            match state {
                State::Retry(seconds) => check.insert("requeueAfterSeconds".to_owned(), seconds.into()),
                _ => check.remove("requeueAfterSeconds"),
            };
        }
        let patch = json!({
            "metadata": { "resourceVersion": waiting.object.resource_version() }, "status": { "admissionChecks": checks },
        });
        let options = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let patched = self.workloads.patch_status(waiting, &options, &Patch::Merge(patch)).await;
        patched.map_err(|source| Error::Api { op: "write its status", source })
    }
}
