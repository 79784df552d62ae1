//! ⑤ Computes a Dataset's PV, PVC and status. Pure.
//!
//! Names match Fluid's, so pods work with either: the PVC has the dataset's name and the PV is `NAMESPACE-NAME`.

// Why a Dataset is not `Bound`:
// - `ClaimRefused`: A quota, an unknown access mode or another claim is in the way. A claim requests 1Gi, or the size
//   in the annotation `pvc.fluid.io/resources.requests.storage`.
// - `ClaimTerminating`, `ClaimInUse`: The claim is replaced once its pods have ended.
// - `NotPlaced`: No Placement asks for the dataset any more.
// - `ScanFailed`, `SourceUnreadable`: A key is wrong, its Secret is not granted, or the source does not exist.
// - `ExporterNotReady`: The pod for a `pvc://` source cannot start, or a network policy blocks it.
// - `SourceUnreachable`, `NoRoute`: The cluster reaches neither the source nor a relay.
//
// A `Bound` Dataset can still report `VersionOutdated`, `FilesUnreadable` or `CacheDegraded`, and `ReadsFailing` when a
// pod's reads fail or hang. `SubPathMissing` names a path that keeps a pod from starting, often with
// `CreateContainerConfigError`. `status.nodes` has each node's share and failure. For a version, describe `NAME.TAG`.
// If a claim has gone, its event `ClaimDeleted` says why.

use std::time::Duration;

use fluvial_base::cache::{FailedRead, Reach};
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::fluid_bytes;
use fluvial_kinds::kinds::data::dataset::{BoundRuntime, Dataset, DatasetPhase, DatasetStatus, EngineStatus, models};
use fluvial_kinds::kinds::engines::fluid_runtimes::VineyardRuntime;
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::datasets::dataset_controller::caching::writes::{self, WriteAccess};
use fluvial_model::datasets::dataset_controller::{cache_states, cache_status, derive_size_texts};
use fluvial_model::engines;
use fluvial_model::protocol::desired::place_id;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};

use crate::agent::{DatasetState, Refusal};
use crate::engine_choice::Choice;
use crate::runtime::{NO_NODE_MATCHES, lacks_workers};

/// The operator's field manager and managed-by label value.
pub const MANAGER: &str = "fluvial";
/// The label of everything that the operator creates.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// The label of a Dataset that the hub placed in the cluster.
pub const FROM_HUB: &str = "fluvial.io/from-hub";
/// The annotation of a Dataset whose pods each keep the version with which they start.
pub(crate) const PIN_VERSION: &str = "fluvial.io/pin-version";
/// The mount option with which a volume tells that to the CSI driver.
pub const PIN_OPTION: &str = "pin-version";
/// Fluid's annotation for the size that the PVC requests. That size is unrelated to the dataset's size.
const SIZE: &str = "pvc.fluid.io/resources.requests.storage";
/// The capacity of the volume if the Dataset lacks the size annotation.
const ANY_SIZE: &str = "100Pi";
/// The size that the claim requests if the Dataset lacks the size annotation. It counts against the namespace's quota.
const REQUEST: &str = "1Gi";
/// The StorageClass name of Fluid's volumes. The class need not exist.
const CLASS: &str = "fluid";
/// The type of the condition that says whether pods can read the Dataset.
const READY: &str = "Ready";
/// The type of the condition that says that the hub has placed another dataset of the same name in the cluster.
const NAME_CONFLICT: &str = "NameConflict";
/// Length of the uid suffix that disambiguates volume names.
const UID_SUFFIX_LENGTH: usize = 8;

/// A new Dataset gets a status that says "waiting" only once no new Dataset has made progress for this long.
const STATUS_DEBOUNCE: SignedDuration = SignedDuration::from_secs(5);
/// The longest that a Dataset goes without a status while others keep making progress.
const MAX_STATUS_DELAY: SignedDuration = SignedDuration::from_mins(2);

// Reasons of the condition `Ready` that other modules act on.
pub(crate) const SERVED: &str = "Served";
pub(crate) const LISTING: &str = "Listing";
pub(crate) const SOURCE_UNREADABLE: &str = "SourceUnreadable";
pub(crate) const CLAIM_PENDING: &str = "ClaimPending";
pub(crate) const ENGINE_NOT_READY: &str = "EngineNotReady";
pub(crate) const HUB_AWAY: &str = "HubAway";
pub(crate) const HUB_BUSY: &str = "HubBusy";
pub(crate) const SOURCE_CLAIM_MISSING: &str = "SourceClaimMissing";
pub(crate) const SOURCE_CLAIM_IN_USE: &str = "SourceClaimInUse";
pub(crate) const EXPORTER_NOT_READY: &str = "ExporterNotReady";
pub(crate) const NO_RUNTIME: &str = "NoRuntime";
pub(crate) const SCAN_FAILED: &str = "ScanFailed";
const NO_ROUTE: &str = "NoRoute";
const SOURCE_UNREACHABLE: &str = "SourceUnreachable";
const CACHE_UNAVAILABLE: &str = "CacheUnavailable";
const FILES_UNREADABLE: &str = "FilesUnreadable";
const CLAIM_TERMINATING: &str = "ClaimTerminating";
const CLAIM_REFUSED: &str = "ClaimRefused";
const CLAIM_IN_USE: &str = "ClaimInUse";
pub(crate) const READS_FAILING: &str = "ReadsFailing";
pub(crate) const SUB_PATH_MISSING: &str = "SubPathMissing";
const NOT_PLACED: &str = "NotPlaced";

/// Why a pod or an exporter does not work: a reason and a message for a status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    pub reason: String,
    pub message: String,
}

impl Obstacle {
    pub(crate) fn new(reason: &str, message: String) -> Self {
        Self { reason: reason.to_owned(), message }
    }
}

/// A Dataset's phase, with the reason and the message of its condition `Ready`.
pub(crate) struct Readiness {
    pub phase: DatasetPhase,
    reason: String,
    message: String,
}

impl Readiness {
    pub(crate) fn new(phase: DatasetPhase, reason: &str, message: String) -> Self {
        Self { phase, reason: reason.to_owned(), message }
    }

    /// The condition `Ready`, which is true in the phase `Bound`.
    pub(crate) fn into_condition(self, observed_generation: i64, last_transition_time: Timestamp) -> Condition {
        let Self { phase, reason, message } = self;
        let status = if phase == DatasetPhase::Bound { ConditionStatus::True } else { ConditionStatus::False };
        Condition { kind: READY.to_owned(), status, observed_generation, reason, message, last_transition_time }
    }
}

/// The problems of related objects that a Dataset's status reports.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// Why the Dataset's `pvc://` sources are not exported.
    pub exporter: Option<Obstacle>,
    /// Whether the Dataset's claim is read-only because it was created before the Dataset allowed writing.
    pub has_read_only_claim: bool,
    /// A message about a `subPath` that a pod waits for, and that the dataset lacks.
    pub missing_path: Option<String>,
    /// Whether the hub has placed a dataset of the same name in this cluster, one that the cluster did not register.
    pub is_name_placed: bool,
}

/// The state of a Dataset's claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Binding {
    Bound,
    Pending,
    /// The previous claim is not gone yet.
    Terminating,
    /// The claim shows one version and should show another, but pods use it. Both are `NAMESPACE/NAME@VERSION`.
    InUse {
        shown: String,
        wanted: String,
    },
    /// The API server rejected the claim or its volume, for this reason.
    Refused(String),
}

impl Binding {
    /// Why new pods cannot use the claim, or `None` if they can.
    pub(crate) fn claim_blocker(&self, claim: &str) -> Option<Readiness> {
        let (phase, reason, message) = match self {
            Self::Bound => return None,
            Self::Pending => (DatasetPhase::NotBound, CLAIM_PENDING, format!("the claim \"{claim}\" is not bound yet")),
            Self::Terminating => {
                let message =
                    format!("the claim \"{claim}\" was deleted; it is recreated when the pods that use it are gone");
                (DatasetPhase::NotBound, CLAIM_TERMINATING, message)
            }
            Self::InUse { shown, wanted } => {
                let message = format!(
                    "the claim \"{claim}\" still shows {shown}, also to new pods, because pods use it; it switches to \
                     {wanted} once they have all ended"
                );
                (DatasetPhase::NotBound, CLAIM_IN_USE, message)
            }
            Self::Refused(message) => (DatasetPhase::Failed, CLAIM_REFUSED, message.clone()),
        };
        Some(Readiness::new(phase, reason, message))
    }
}

pub(crate) fn ready_condition(status: &DatasetStatus) -> Option<&Condition> {
    status.conditions.iter().find(|condition| condition.kind == READY)
}

/// The reason of the condition `Ready`.
pub(crate) fn reason(status: &DatasetStatus) -> &str {
    ready_condition(status).map_or("", |condition| &condition.reason)
}

/// Whether a Dataset's status shows that the cluster's cache serves a version of it.
///
/// That is so if it is `Bound`, or if it has a version and is unready only for a reason that leaves the cache in place,
/// such as a claim or scan problem.
pub(crate) fn has_cache(status: &DatasetStatus) -> bool {
    let reasons = [
        CLAIM_PENDING,
        CLAIM_TERMINATING,
        CLAIM_REFUSED,
        CLAIM_IN_USE,
        NOT_PLACED,
        SOURCE_UNREADABLE,
        ENGINE_NOT_READY,
        SOURCE_CLAIM_MISSING,
        EXPORTER_NOT_READY,
        FILES_UNREADABLE,
        CACHE_UNAVAILABLE,
        NO_ROUTE,
        SOURCE_UNREACHABLE,
    ];
    status.phase == DatasetPhase::Bound || (status.root.is_some() && reasons.contains(&reason(status)))
}

/// The inputs for a Dataset's status.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub dataset: &'a Dataset,
    /// The runtime with the same name.
    pub runtime: Option<&'a BoundRuntime>,
    pub choice: &'a Choice,
    /// The Dataset's name on the hub, or why its registration failed.
    pub known_as: Result<&'a str, &'a Refusal>,
    pub dataset_state: Option<&'a DatasetState>,
    /// The Datasets that reference this one, as `NAMESPACE/NAME`.
    pub referencing_datasets: &'a [String],
    pub binding: &'a Binding,
    pub surroundings: &'a Surroundings,
    pub now: Timestamp,
}

impl Inputs<'_> {
    fn is_from_hub(&self) -> bool {
        is_from_hub(self.dataset)
    }

    /// Whether the cluster's cache is ready to serve the Dataset to pods.
    pub fn is_served(&self) -> bool {
        self.is_to_be_served()
            && self
                .dataset_state
                .is_some_and(|dataset_state| dataset_state.cache.is_some() && dataset_state.cache_report.is_some())
    }

    /// Whether the Dataset should be served and is known to the hub.
    fn is_to_be_served(&self) -> bool {
        (self.runtime.is_some() || self.is_from_hub()) && self.known_as.is_ok()
    }

    /// When a new Dataset last made progress: now if its claim is bound, and otherwise its creation time. `None` if it
    /// already has a status.
    pub fn progress_time(&self) -> Option<Timestamp> {
        if self.dataset.status.is_some() {
            return None;
        }
        let created = self.dataset.metadata.creation_timestamp?;
        Some(if *self.binding == Binding::Bound { self.now } else { created.min(self.now) })
    }

    /// How long to defer a new Dataset's first status, or `None` to write it now.
    ///
    /// A status that would only say "waiting" is deferred until no new Dataset has made progress for `STATUS_DEBOUNCE`,
    /// and at most for `MAX_STATUS_DELAY`. In a burst of new Datasets, such writes would slow down the work that they
    /// wait for. `last_progress` is the latest [`Self::progress_time`] of all Datasets.
    pub fn status_delay(&self, last_progress: Timestamp) -> Option<Duration> {
        let is_healthy = self.known_as.is_ok()
            && self.surroundings.exporter.is_none()
            && self.dataset_state.is_none_or(|dataset_state| dataset_state.problem.is_none());
        let is_settled = self.is_served() && *self.binding != Binding::Pending;
        if self.dataset.status.is_some() || is_settled || !is_healthy {
            return None;
        }
        let age = self.now.duration_since(self.dataset.metadata.creation_timestamp?);
        let time_since_progress = self.now.duration_since(last_progress);
        let delay = (STATUS_DEBOUNCE - time_since_progress).min(MAX_STATUS_DELAY - age);
        Duration::try_from(delay).ok().filter(|delay| !delay.is_zero() && !age.is_negative())
    }
}

/// Whether the hub created the Dataset here for a Placement.
pub fn is_from_hub(dataset: &Dataset) -> bool {
    dataset.metadata.labels.contains_key(FROM_HUB)
}

/// Whether a user has applied a manifest with sources over a Dataset that was created for a Placement. `kubectl apply`
/// merges the two without a conflict, and pods would silently get the placed dataset instead of those sources.
pub(crate) fn is_applied_over_placed(dataset: &Dataset) -> bool {
    if !is_from_hub(dataset) {
        return false;
    }
    let applied = dataset.metadata.annotations.get("kubectl.kubernetes.io/last-applied-configuration");
    let applied = applied.and_then(|json| serde_json::from_str::<Value>(json).ok());
    applied.is_some_and(|applied| {
        applied["spec"]["mounts"].is_array() && applied["metadata"]["labels"][FROM_HUB].is_null()
    })
}

pub(crate) fn is_dataset(owner: &OwnerReference) -> bool {
    owner.kind == Dataset::INFO.kind && owner.api_version == Dataset::INFO.api_version()
}

/// Whether an object is owned by a Dataset other than the one with this uid.
pub(crate) fn is_left_over(object: &ObjectMeta, uid: &str) -> bool {
    object.owner_references.iter().flatten().any(|owner| is_dataset(owner) && owner.uid != uid)
}

/// Two candidate names for a Dataset's PersistentVolume. The preferred `NAMESPACE-NAME` can collide, as for `a-b/c` and
/// `a/b-c`, so the second appends part of the uid.
pub fn volume_names(dataset: &Dataset) -> [String; 2] {
    let meta = &dataset.metadata;
    let name = format!("{}-{}", meta.namespace, meta.name);
    let second = format!("{name}-{}", meta.uid.get(..UID_SUFFIX_LENGTH).unwrap_or_default());
    [name, second]
}

/// The access modes of a Dataset's volume and claim. The default is `ReadOnlyMany`.
pub(crate) fn access_modes(dataset: &Dataset) -> Vec<String> {
    let mut modes = dataset.spec.access_modes.clone();
    // Put `ReadWriteMany` first, because the kubelet passes only the first mode to the CSI driver.
    modes.sort_by_key(|mode| mode != "ReadWriteMany");
    if modes.is_empty() { vec!["ReadOnlyMany".to_owned()] } else { modes }
}

/// The `storage` quantity of a volume or claim: that of the Dataset's size annotation, or else `default`.
fn size(dataset: &Dataset, default: &str) -> Value {
    json!({ "storage": dataset.metadata.annotations.get(SIZE).map_or(default, String::as_str) })
}

/// Whether a Dataset's pods each keep their version. Those of a model do by default, since they could mix two models.
pub(crate) fn pins_version(dataset: &Dataset) -> bool {
    let is_model = || models::name_of(&dataset.metadata, &dataset.spec.mounts).is_some();
    dataset.metadata.annotations.get(PIN_VERSION).map_or_else(is_model, |value| value.eq_ignore_ascii_case("true"))
}

/// Whether a volume's new pods keep the version with which they start.
pub(crate) fn has_pin_option(volume: &PersistentVolume) -> bool {
    volume.spec.iter().flat_map(|spec| spec.mount_options.iter().flatten()).any(|option| option == PIN_OPTION)
}

/// The mount options of a Dataset's volume. Unlike its handle, they can change while pods use it.
pub(crate) fn mount_options(dataset: &Dataset) -> Vec<&'static str> {
    if pins_version(dataset) { vec![PIN_OPTION] } else { Vec::new() }
}

/// Builds the PersistentVolume `name`. `handle` is the dataset's `NAMESPACE/NAME` on the hub.
pub fn volume(dataset: &Dataset, name: &str, handle: &str, driver: &str) -> Value {
    let meta = &dataset.metadata;
    let read_only = !access_modes(dataset).iter().any(|mode| mode == "ReadWriteMany");
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": { "name": name, "labels": { MANAGED_BY: MANAGER } },
        "spec": {
            "accessModes": access_modes(dataset), "capacity": size(dataset, ANY_SIZE), "storageClassName": CLASS,
            "persistentVolumeReclaimPolicy": "Retain", "mountOptions": mount_options(dataset),
            "claimRef": { "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": meta.namespace, "name": meta.name },
            "csi": { "driver": driver, "volumeHandle": handle, "readOnly": read_only },
        },
    })
}

/// The PersistentVolumeClaim, owned by the Dataset.
///
/// The claim is bound through its volume's `claimRef`, and the selector excludes other people's volumes. `volumeName`
/// is not set: two workers of Kubernetes' volume controller would then race to update the volume, and after a conflict
/// the claim would wait up to 15 s for the next resync.
pub fn claim(dataset: &Dataset) -> Value {
    let meta = &dataset.metadata;
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {
            "namespace": meta.namespace, "name": meta.name, "labels": { MANAGED_BY: MANAGER },
            "ownerReferences": [{
                "apiVersion": Dataset::INFO.api_version(), "kind": Dataset::INFO.kind, "name": meta.name, "uid": meta.uid,
            }],
        },
        "spec": {
            "accessModes": access_modes(dataset), "storageClassName": CLASS,
            "selector": { "matchLabels": { MANAGED_BY: MANAGER } },
            "resources": { "requests": size(dataset, REQUEST) },
        },
    })
}

/// Computes the Dataset's status.
pub fn status(inputs: &Inputs<'_>) -> DatasetStatus {
    let Inputs { dataset, runtime, choice, dataset_state, referencing_datasets, now, .. } = *inputs;
    let meta = &dataset.metadata;
    let mut status = dataset.status.clone().unwrap_or_default();
    status.observed_generation = meta.generation;
    let report = dataset_state.and_then(|dataset_state| dataset_state.cache_report.as_ref());
    let engine = choice.engine(dataset_state);
    let readiness = readiness(inputs, engine.as_ref());
    status.phase = readiness.phase;
    set_condition(&mut status.conditions, readiness.into_condition(meta.generation, now));
    // Once the cache has a version, report its size and the cache's state.
    if let Some(report) = report.filter(|report| !report.root.is_empty()) {
        status.root = Some(report.root.clone());
        status.total_bytes = report.total_bytes;
        status.files = report.total_files;
        status.cache_states = cache_states([&cache_status(report, now)].into_iter());
        // An engine that stores objects instead of files reports their number and size instead.
        if let Some(objects) = engine.as_ref().and_then(|engine| engine.objects) {
            status.total_bytes = report.cached_bytes;
            status.files = objects;
        }
        let is_native =
            dataset_state.and_then(|dataset_state| dataset_state.cache.as_ref()?.external.as_ref()).is_none();
        let capacities = dataset_state.map(|state| &state.worker_capacities);
        if let Some(capacities) = capacities.filter(|capacities| is_native && !capacities.is_empty()) {
            status.cache_states.insert("cacheCapacity".to_owned(), fluid_bytes(capacities.values().sum()));
        }
        // A runtime's quota for each node takes precedence over the capacity of the nodes.
        if let Some(quota) = runtime.and_then(|runtime| runtime.quota_bytes)
            && is_native
        {
            let nodes =
                u64::try_from(dataset_state.map_or(0, |dataset_state| dataset_state.workers)).unwrap_or(u64::MAX);
            status.cache_states.insert("cacheCapacity".to_owned(), fluid_bytes(quota.saturating_mul(nodes)));
        }
    }
    // Fill in the fields that describe the Dataset's mounts, references, runtime and engine.
    derive_size_texts(&mut status);
    status.mounts.clone_from(&dataset.spec.mounts);
    status.dataset_ref = referencing_datasets.to_vec();
    status.runtimes = runtime.map(|runtime| BoundRuntime { settings: None, ..runtime.clone() }).into_iter().collect();
    status.engines = engine.into_iter().collect();
    choice.set_condition(&mut status, now);
    match name_conflict(inputs) {
        Some(conflict) => {
            set_condition(&mut status.conditions, conflict);
        }
        None => status.conditions.retain(|condition| condition.kind != NAME_CONFLICT),
    }
    status
}

/// Builds the condition `NameConflict` if the hub has placed a different dataset here under this Dataset's name. The
/// placed dataset then gets no claim.
fn name_conflict(inputs: &Inputs<'_>) -> Option<Condition> {
    let name = &inputs.dataset.metadata.name;
    let on_hub = inputs.known_as.ok().filter(|on_hub| on_hub != name && inputs.surroundings.is_name_placed)?;
    Some(Condition {
        kind: NAME_CONFLICT.to_owned(),
        status: ConditionStatus::True,
        observed_generation: inputs.dataset.metadata.generation,
        reason: Reason::NameTaken.to_string(),
        message: format!(
            "the hub's dataset \"{name}\" is placed in this cluster, but pods get this Dataset, which the hub calls \
             \"{on_hub}\": give one of the two another name"
        ),
        last_transition_time: inputs.now,
    })
}

/// Decides whether pods can read a Dataset, and why. `engine` is its external engine, if it has one.
fn readiness(inputs: &Inputs<'_>, engine: Option<&EngineStatus>) -> Readiness {
    use DatasetPhase::{Failed, NotBound};
    let Inputs { dataset, runtime, choice, known_as: hub_name, binding, surroundings, .. } = *inputs;
    let name = &dataset.metadata.name;
    if let Some(engine) = engine
        && engine.ready_workers == 0
        && inputs.is_to_be_served()
    {
        return Readiness::new(NotBound, ENGINE_NOT_READY, format!("{} is not ready: {}", engine.name, engine.message));
    }
    // Vineyard stores objects instead of files, so the native cache cannot stand in for it.
    let is_vineyard = runtime.and_then(|runtime| runtime.kind.as_deref()) == Some(VineyardRuntime::INFO.kind);
    if let Choice::Fallback(why) = choice
        && is_vineyard
        && dataset.spec.mounts.is_empty()
        && !why.is_empty()
    {
        return Readiness::new(NotBound, "EngineNotEnabled", why.clone());
    }
    if hub_name.is_ok()
        && let Some(obstacle) = &surroundings.exporter
    {
        return Readiness::new(NotBound, &obstacle.reason, obstacle.message.clone());
    }
    if inputs.is_served() {
        return binding.claim_blocker(name).unwrap_or_else(|| with_bound_claim(inputs));
    }
    if runtime.is_none() && !inputs.is_from_hub() {
        let message = format!("there is no runtime called \"{name}\", such as a NodeCacheRuntime");
        // Report a failed scan before the missing runtime, because a Dataset that is only copied needs no runtime.
        return match inputs.dataset_state.and_then(|state| state.problem.as_ref()) {
            Some(problem) => Readiness::new(NotBound, SCAN_FAILED, format!("{}; also, {message}", describe(problem))),
            None => Readiness::new(NotBound, NO_RUNTIME, message),
        };
    }
    match hub_name {
        Err(refusal @ Refusal::Final(_)) => Readiness::new(Failed, "Refused", refusal.to_string()),
        Err(refusal @ Refusal::Busy(_)) => Readiness::new(NotBound, HUB_BUSY, refusal.to_string()),
        Err(refusal @ Refusal::HubUnreachable(_)) => Readiness::new(NotBound, HUB_AWAY, refusal.to_string()),
        Ok(_) => without_cache(inputs, engine.is_some()),
    }
}

/// The readiness of a Dataset that the hub knows, but that no cache serves yet.
fn without_cache(inputs: &Inputs<'_>, has_engine: bool) -> Readiness {
    use DatasetPhase::{Failed, NotBound};
    if let Some(problem) = inputs.dataset_state.and_then(|state| state.problem.as_ref()) {
        let phase = if problem.retrying { NotBound } else { Failed };
        return Readiness::new(phase, SOURCE_UNREADABLE, describe(problem));
    }
    let spec = &inputs.dataset.spec;
    if !has_engine && let Some(unsupported) = spec.unsupported_mount() {
        let message = format!("{unsupported}; use an engine that mounts it, pvc://CLAIM or local://PATH");
        return Readiness::new(Failed, "Unsupported", message);
    }
    if spec.mounts.is_empty() && !has_engine && !inputs.is_from_hub() {
        return Readiness::new(Failed, "NoMounts", "spec.mounts is empty: name at least one source".to_owned());
    }
    Readiness::new(NotBound, LISTING, "waiting until its sources are listed".to_owned())
}

/// The readiness of a Dataset that has a cache and a bound claim.
///
/// It reports the first of these problems: a failed scan, an outdated version, an unreachable source, a failed read, a
/// notice from the hub, a failing cache, or a missing `subPath`.
fn with_bound_claim(inputs: &Inputs<'_>) -> Readiness {
    let state = inputs.dataset_state;
    // A failed scan does not count for a dataset that the hub placed here, because another cluster may scan it.
    if !inputs.is_from_hub()
        && let Some(problem) = state.and_then(|state| state.problem.as_ref())
    {
        let phase = if problem.retrying { DatasetPhase::Bound } else { DatasetPhase::Failed };
        let message = format!("{}; pods see the last version that was listed", describe(problem));
        return Readiness::new(phase, SOURCE_UNREADABLE, message);
    }
    // With `only_pinned`, the cache has pinned versions but no current one, so the claim is not usable.
    if let Some(cache) = state.and_then(|state| state.cache.as_ref()).filter(|cache| !cache.outdated.is_empty()) {
        let (phase, reason) = if cache.only_pinned {
            (DatasetPhase::NotBound, NO_ROUTE)
        } else {
            (DatasetPhase::Bound, "VersionOutdated")
        };
        return Readiness::new(phase, reason, cache.outdated.clone());
    }
    if let Some(readiness) = state.and_then(unreachable_source) {
        return readiness;
    }
    if let Some(read) = state.and_then(|state| state.cache_report.as_ref()?.failed_read.as_deref()) {
        return Readiness::new(DatasetPhase::Bound, READS_FAILING, describe_failed_read(read));
    }
    // The notice with the empty key concerns the current version.
    if let Some(cache) = state.and_then(|state| state.cache.as_ref())
        && let Some(notice) = cache.notices.get("")
    {
        let phase = if cache.only_pinned { DatasetPhase::NotBound } else { DatasetPhase::Bound };
        return Readiness::new(phase, notice.reason.as_str(), notice.message.clone());
    }
    let report = state.and_then(|state| state.cache_report.as_ref());
    let has_no_version = report.is_some_and(|report| report.total_files == 0 && report.nodes.is_empty());
    match report.and_then(|report| report.problem.as_ref()) {
        Some(problem) if has_no_version => {
            let phase = if problem.retrying { DatasetPhase::NotBound } else { DatasetPhase::Failed };
            Readiness::new(phase, CACHE_UNAVAILABLE, describe(problem))
        }
        Some(problem) => Readiness::new(DatasetPhase::Bound, "CacheDegraded", describe(problem)),
        None if let Some(message) = &inputs.surroundings.missing_path => {
            Readiness::new(DatasetPhase::Bound, SUB_PATH_MISSING, message.clone())
        }
        None => served(inputs),
    }
}

/// The readiness of a partly cached Dataset whose source, or the relay to it, has failed or has not answered yet.
/// `None` if the source is reachable or every file is cached.
fn unreachable_source(state: &DatasetState) -> Option<Readiness> {
    let cache = state.cache.as_ref()?;
    let report = state.cache_report.as_ref().filter(|report| report.cached_files < report.total_files)?;
    let key = cache.relayed.as_ref().map_or_else(|| place_id(&cache.sources), |relayed| relayed.operation.clone());
    let message = match report.reach.get(&key)? {
        Reach::Reached => return None,
        Reach::Probing => "waiting until its source answers".to_owned(),
        Reach::Failed(why) => format!("files that are not cached cannot be read: {why}"),
    };
    let phase = if report.cached_files == 0 { DatasetPhase::NotBound } else { DatasetPhase::Bound };
    Some(Readiness::new(phase, SOURCE_UNREACHABLE, message))
}

/// The readiness of a Dataset whose cache and claim work.
///
/// The message mentions a read-only claim, a different name on the hub and unreadable source files. The Dataset fails
/// only if no file is readable.
fn served(inputs: &Inputs<'_>) -> Readiness {
    let dataset = inputs.dataset;
    let state = inputs.dataset_state;
    let mut message = served_message(dataset, state);
    if inputs.surroundings.has_read_only_claim {
        message += ", but not write, since a claim's access modes cannot change: stop its pods and delete the claim, which is then \
                    created again";
    }
    if let Ok(hub_name) = inputs.known_as
        && hub_name != dataset.metadata.name
    {
        message += &format!("; the hub calls it \"{hub_name}\", because another dataset had its name");
    }
    let unreadable_files = state.and_then(|state| state.cache.as_ref()).map_or("", |cache| &cache.unreadable);
    if unreadable_files.is_empty() {
        return Readiness::new(DatasetPhase::Bound, SERVED, message);
    }
    let has_claims = dataset.spec.mounts.iter().any(|mount| mount.mount_point.starts_with("pvc://"));
    let advice = if has_claims {
        "set spec.owner to a user who may read them, or to uid 0 for the files of all users"
    } else {
        "make them readable and scan again"
    };
    let has_files = state.and_then(|state| state.cache_report.as_ref()).is_some_and(|report| report.total_files > 0);
    let (phase, consequence) =
        if has_files { (DatasetPhase::Bound, &*message) } else { (DatasetPhase::Failed, "pods would see no files") };
    let message = format!("some files of its sources cannot be read ({unreadable_files}): {advice}; {consequence}");
    Readiness::new(phase, FILES_UNREADABLE, message)
}

/// The message of a Dataset that is served. It names the claim, and explains why the volume is read-only if the access
/// modes allow writing.
fn served_message(dataset: &Dataset, state: Option<&DatasetState>) -> String {
    let mut message = format!("pods can read it through the claim \"{}\"", dataset.metadata.name);
    if state.is_some_and(lacks_workers) {
        message += &format!(" (it is cached only while they do, because {NO_NODE_MATCHES})");
    }
    let cache = state.and_then(|state| state.cache.as_ref());
    if let Some(cache) = cache.filter(|cache| !cache.read_only_reason.is_empty()) {
        return format!("{message}, but not write: {}", cache.read_only_reason);
    }
    let external = cache.and_then(|cache| cache.external.as_ref());
    let holds_objects = external.is_some_and(|external| engines::holds_objects(&external.engine));
    let is_read_only = !holds_objects && cache.is_some_and(|cache| cache.write_targets.is_empty());
    if is_read_only && writes::access(&dataset.spec.access_modes) != WriteAccess::None {
        format!(
            "{message}, but not write: that needs the access mode ReadWriteMany, and either s3:// sources or an engine \
             that can write"
        )
    } else {
        message
    }
}

/// Describes, for a status, a read that has failed or that pods are waiting for.
pub(crate) fn describe_failed_read(FailedRead { problem, .. }: &FailedRead) -> String {
    match problem {
        Problem { retrying: true, message, .. } => format!("pods wait for files that are not cached: {message}"),
        Problem { reason: Reason::SourceChanged, message, .. } => {
            format!(
                "a pod could not read a file that has changed at the source since its version was listed: {message}"
            )
        }
        Problem { message, .. } => format!("a pod could not read a file: {message}"),
    }
}

fn describe(problem: &Problem) -> String {
    format!("{}: {}", problem.reason, problem.message)
}

#[cfg(test)]
pub(crate) mod tests;
