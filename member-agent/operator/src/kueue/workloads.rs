//! ⑤ Watches Kueue's AdmissionChecks and Workloads, and lists the Workloads that wait for one controller.

use std::future::ready;
use std::sync::Arc;

use fluvial_base::reporting::causes::chain;
use fluvial_model::fleet::kueue::workload::{Check, Workload};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::events::{Event, EventType, Recorder};
use kube::runtime::watcher;
use kube::{Client, Resource as _, ResourceExt as _};
use serde_json::Value;

use crate::dataset::MANAGER;
use crate::informer::{Informer, follow, follow_part};

/// The API server's limit for an event's message.
const EVENT_BYTES: usize = 1024;

/// Returns the API resource of the Kueue kind with this name, such as `Workload`.
pub fn kind(name: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("kueue.x-k8s.io", "v1beta2", name))
}

/// Whether an AdmissionCheck or a MultiKueueCluster has the condition `Active`.
pub fn is_active(object: &DynamicObject) -> bool {
    let mut conditions = object.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Active" && condition["status"] == "True")
}

/// A Workload that has reserved quota, together with one of its pending checks.
#[derive(Debug, Clone)]
pub struct Waiting {
    pub object: Arc<DynamicObject>,
    pub workload: Workload,
    pub check: Check,
    /// The name of the check's `spec.parameters`.
    pub parameters: String,
}

impl Waiting {
    /// A key that identifies this wait. It changes when the Workload is evicted and gets quota again.
    pub fn key(&self) -> String {
        let uid = self.object.uid().unwrap_or_default();
        let Check { name, retries, .. } = &self.check;
        format!("{uid}/{name}/{retries}/{}", self.workload.reserved_at)
    }

    pub fn namespace(&self) -> &str {
        self.object.metadata.namespace.as_deref().unwrap_or_default()
    }
}

/// Informer caches of Kueue's Workloads and AdmissionChecks, for the controller with one `controllerName`.
pub struct Workloads {
    client: Client,
    controller: &'static str,
    checks: Informer<DynamicObject>,
    workloads: Informer<DynamicObject>,
}

impl Workloads {
    /// Returns the caches, and a future that fills them and never ends.
    pub fn watch(client: &Client, controller: &'static str) -> (Self, BoxFuture<'static, ()>) {
        let all = |name: &str| Api::<DynamicObject>::all_with(client.clone(), &kind(name));
        let (checks, of_checks) = follow(all("AdmissionCheck"), kind("AdmissionCheck"), watcher::Config::default());
        // Drop the contents of Workloads that wait for no check. Most are queued, running or finished, and their pod
        // templates are large.
        let strip = |object: &mut DynamicObject| {
            if Workload::waiting(&object.data).is_none() {
                object.data = Value::Null;
            }
        };
        let (workloads, of_workloads) =
            follow_part(all("Workload"), kind("Workload"), watcher::Config::default(), strip);
        let fill = stream::select(of_checks, of_workloads).for_each(|_| ready(())).boxed();
        (Self { client: client.clone(), controller, checks, workloads }, fill)
    }

    /// The controller's AdmissionChecks.
    pub(super) fn checks(&self) -> Vec<Arc<DynamicObject>> {
        let mut checks = self.checks.state();
        checks.retain(|check| check.data["spec"]["controllerName"] == self.controller);
        checks
    }

    /// The Workloads that wait for this controller's checks, in the order in which they got their quota.
    pub fn waiting(&self) -> Vec<Waiting> {
        let fluvial_checks = self.checks();
        let mut waiting = Vec::new();
        for object in self.workloads.state().iter().filter(|object| object.metadata.deletion_timestamp.is_none()) {
            let Some(workload) = Workload::waiting(&object.data) else { continue };
            for check in workload.checks.iter().filter(|check| check.state == "Pending") {
                let Some(admission_check) = fluvial_checks.iter().find(|other| other.name_any() == check.name) else {
                    continue;
                };
                let parameters =
                    admission_check.data["spec"]["parameters"]["name"].as_str().unwrap_or_default().to_owned();
                waiting.push(Waiting {
                    object: object.clone(),
                    workload: workload.clone(),
                    check: check.clone(),
                    parameters,
                });
            }
        }
        waiting.sort_by(|a, b| a.workload.reserved_at.cmp(&b.workload.reserved_at));
        waiting
    }

    /// Patches a Workload's status. The patch must contain the Workload's `resourceVersion`. Returns false if the
    /// Workload has changed or is gone.
    ///
    /// # Errors
    /// If the API server refuses the patch for another reason, or does not answer.
    pub async fn patch_status(
        &self,
        waiting: &Waiting,
        options: &PatchParams,
        patch: &Patch<Value>,
    ) -> Result<bool, Box<kube::Error>> {
        let workloads =
            Api::<DynamicObject>::namespaced_with(self.client.clone(), waiting.namespace(), &kind("Workload"));
        match workloads.patch_status(&waiting.object.name_any(), options, patch).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(false),
            Err(error) => Err(Box::new(error)),
        }
    }

    /// Records a Kubernetes event on a Workload and on its first owner. A failure is only logged.
    pub async fn record(&self, waiting: &Waiting, type_: EventType, reason: &str, message: &str) {
        let note = Some(message[..message.floor_char_boundary(EVENT_BYTES)].to_owned());
        let event = Event { type_, reason: reason.to_owned(), note, action: "Admit".to_owned(), secondary: None };
        let workload = waiting.object.object_ref(&kind("Workload"));
        // Record the event on the Workload's owner too, because people look at their Job and seldom at its Workload.
        let owners = waiting.object.owner_references().iter().map(|owner| ObjectReference {
            api_version: Some(owner.api_version.clone()),
            kind: Some(owner.kind.clone()),
            namespace: workload.namespace.clone(),
            name: Some(owner.name.clone()),
            uid: Some(owner.uid.clone()),
            ..ObjectReference::default()
        });
        for object in Vec::from_iter(owners.take(1)).iter().chain([&workload]) {
            // Use a new recorder each time, because a recorder that is reused would count a new message as a repetition
            // of the first.
            let recorder = Recorder::new(self.client.clone(), MANAGER.to_owned().into());
            if let Err(error) = recorder.publish(&event, object).await {
                tracing::warn!(name = object.name, reason, error = chain(&error), "cannot record an event");
            }
        }
    }
}
