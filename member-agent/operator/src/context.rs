//! ⑤ The state, timings and helpers that the controllers share.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::parts::operation_ref::OperationKind;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use crate::agent::{Agent, DatasetState, NamespacedName};
use crate::claim_sharing::ClaimUsers;
use crate::dataset::{Binding, MANAGER};
use crate::error::Error;
use crate::informer::Informer;
use crate::service::Service;

/// The maximum number of Datasets that are reconciled concurrently.
pub(crate) const CONCURRENCY: u16 = 16;
/// Interval for re-registering an unchanged dataset.
pub(crate) const REREGISTER_INTERVAL: Duration = Duration::from_secs(600);
/// Retry delay after a hub or API server error.
pub(crate) const RETRY: Duration = Duration::from_secs(5);
/// How often a state that no watch reports is checked again, such as a refusal, a claim in use, or a dataset that the
/// hub has lost.
pub(crate) const RECHECK: Duration = Duration::from_secs(15);

/// The grace period after the operator's start, in which missing assignments from the hub and disconnected exporter
/// pods are not yet treated as problems.
pub(crate) const SETTLING: Duration = Duration::from_secs(60);

/// A Dataset's last successful registration with the hub: what was sent, the name that the hub returned, and the time.
pub(crate) struct LastRegistration {
    pub(crate) offer: DatasetRegistration,
    pub(crate) name: String,
    pub(crate) at: Instant,
}

/// State shared by the controllers.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) agent: Arc<dyn Agent>,
    /// The name of the CSI driver.
    pub(crate) driver: String,
    pub(crate) service: Service,
    pub(crate) kind: ApiResource,
    pub(crate) datasets: Informer<DynamicObject>,
    pub(crate) runtimes: Vec<(ApiResource, Informer<DynamicObject>)>,
    pub(crate) operations: Operations,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) claims: Informer<PersistentVolumeClaim>,
    /// The status of each dataset, by its name on the hub. `None` before the first contact with a hub.
    pub(crate) dataset_states: watch::Sender<Option<Arc<BTreeMap<NamespacedName, DatasetState>>>>,
    /// Registrations by the Dataset's name in the cluster.
    pub(crate) registrations: Mutex<HashMap<NamespacedName, LastRegistration>>,
    /// Each Dataset's exporter Deployment, and when it was applied.
    pub(crate) exporters: Mutex<HashMap<NamespacedName, (Value, Instant)>>,
    /// By namespace, the pods that use claims, and when they were listed.
    pub(crate) claim_users: Mutex<HashMap<String, (ClaimUsers, Instant)>>,
    /// For each reference Dataset, the Dataset that it refers to.
    pub(crate) references: Mutex<BTreeMap<NamespacedName, DatasetReference>>,
    /// For each dataset that the hub placed here but whose Dataset object could not be created, the reason.
    pub(crate) uncreated: Mutex<HashMap<NamespacedName, Problem>>,
    /// For each Dataset that lacks a `subPath` for which a pod waits, the message for its status.
    pub(crate) missing_paths: Mutex<HashMap<NamespacedName, String>>,
    /// When a scan for such a path was last requested, by the dataset's name on the hub.
    pub(crate) scan_requests: Mutex<HashMap<NamespacedName, Timestamp>>,
    /// Triggers a new check of which claims pods can mount.
    pub(crate) claims_changed: Notify,
    /// Recent status writes by uid, which the informer cache may not show yet.
    pub(crate) recent_statuses: Mutex<HashMap<String, (Value, Instant)>>,
    /// When any new Dataset last made progress; see [`crate::dataset::Inputs::status_delay`].
    pub(crate) last_progress: Mutex<Timestamp>,
    /// Wakes the controller.
    pub(crate) reconcile_trigger: mpsc::Sender<ObjectRef<DynamicObject>>,
    /// Read-locked during a registration and write-locked while sending the full list, so that the hub does not
    /// deregister something in flight.
    pub(crate) registration_lock: tokio::sync::RwLock<()>,
    /// The node rules for host directories that were already evaluated and reported to the agent. Maps each rule's name
    /// to the hash of its node requirements.
    pub(crate) folder_rules: Mutex<BTreeMap<String, String>>,
    /// Triggers a new evaluation of the rules for host directories.
    pub(crate) folders_changed: Notify,
    pub(crate) started: Instant,
}

/// Converts a cluster object into the model's Dataset.
pub(crate) fn read(object: &DynamicObject) -> Result<Dataset, Error> {
    let mut dataset = Dataset::from_value(&serde_json::to_value(object)?)?;
    // A status that is exactly the CRD's default means that no status has been written. The comparison is exact because
    // Fluid's controllers may have added their fields to the default.
    if object.data["status"]
        == serde_json::json!({ "observedGeneration": fluvial_kinds::status::readiness::UNOBSERVED })
    {
        dataset.status = None;
    }
    Ok(dataset)
}

/// The requeue delay for a Dataset whose claim is in this state.
pub(crate) fn check_again(binding: &Binding) -> Duration {
    match binding {
        Binding::Bound => REREGISTER_INTERVAL,
        Binding::InUse { .. } => RETRY,
        Binding::Pending | Binding::Terminating | Binding::Refused(_) => RECHECK,
    }
}

/// The current time in whole seconds, like Kubernetes timestamps.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default()
}

/// Forced server-side apply with our field manager.
pub fn apply_params() -> PatchParams {
    PatchParams::apply(MANAGER).force()
}

/// Namespace and name of the claim that a volume is for.
pub(crate) fn claimed_by(volume: &PersistentVolume) -> Option<(&String, &String)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    claim.namespace.as_ref().zip(claim.name.as_ref())
}

/// Builds a controller's error policy, which logs the error and requeues the object: soon after a transient API error,
/// and later after any other error.
pub(crate) fn waits(kind: &'static str) -> impl Fn(Arc<DynamicObject>, &Error, Arc<Context>) -> Action {
    move |object, error, _| {
        let namespace = object.namespace().unwrap_or_default();
        let name = object.name_any();
        tracing::warn!(
            kind,
            namespace,
            name,
            error = error as &dyn std::error::Error,
            "reconcile failed; the object is waiting for a retry"
        );
        let is_transient = matches!(error, Error::Api { .. }) && error.refusal().is_none();
        Action::requeue(if is_transient { RETRY } else { RECHECK * 2 })
    }
}

/// The informer caches of the installed operation kinds.
#[derive(Default)]
pub(crate) struct Operations(BTreeMap<OperationKind, Informer<DynamicObject>>);

impl Operations {
    pub(crate) fn add(&mut self, kind: OperationKind, operations: Informer<DynamicObject>) {
        self.0.insert(kind, operations);
    }

    pub(crate) fn of(&self, kind: OperationKind) -> Option<&Informer<DynamicObject>> {
        self.0.get(&kind)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Informer<DynamicObject>> {
        self.0.values()
    }

    /// The informer caches of the operation kinds that are registered with the hub. That is every kind except
    /// DataProcess, which runs in the cluster.
    pub(crate) fn offered(&self) -> impl Iterator<Item = &Informer<DynamicObject>> {
        self.0.iter().filter(|(kind, _)| **kind != OperationKind::DataProcess).map(|(_, operations)| operations)
    }
}

/// The Dataset that a reference Dataset refers to, and whether the reference is being served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DatasetReference {
    pub(crate) of: NamespacedName,
    pub(crate) is_served: bool,
}

/// Deletes an object that may be gone already.
pub(crate) async fn delete<K: Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
    name: &str,
    op: &'static str,
) -> Result<(), Error> {
    match api.delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        gone => gone.map(drop).map_err(Error::api(op)),
    }
}
