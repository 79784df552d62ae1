//! ⑤⑦ Finds the claim through which pods get a dataset of the hub, or the reason why there is none. Jobs mount that
//! claim, and Placements are ready only when it exists.
//!
//! Invariant: a claim's name proves nothing, because the cluster may use the hub's name for something else. A claim
//! counts only if it is bound to a volume whose handle names the dataset.

// A Placement gives a dataset a claim in its own namespace. To use the dataset in another namespace, create a
// PersistentVolume and a claim:
//
//     apiVersion: v1
//     kind: PersistentVolume
//     metadata: { name: vision-imagenet }
//     spec:
//       accessModes: [ReadOnlyMany]
//       capacity: { storage: 1Gi }          # required by Kubernetes; not a limit
//       storageClassName: fluvial
//       claimRef: { namespace: vision, name: imagenet }
//       csi: { driver: csi.fluvial.io, volumeHandle: default/imagenet, readOnly: true }
//     ---
//     apiVersion: v1
//     kind: PersistentVolumeClaim
//     metadata: { namespace: vision, name: imagenet }
//     spec:
//       accessModes: [ReadOnlyMany]
//       storageClassName: fluvial
//       volumeName: vision-imagenet
//       resources: { requests: { storage: 1Gi } }
//
// Anyone who can create PersistentVolumes can therefore give a namespace access to a dataset.
//
// Even with a full cache, a Placement waits if the cluster lacks the namespace (`NamespaceMissing`), has another
// Dataset of that name (`NameTaken`), or has not bound the Dataset. `ClaimInUse` and `TagMoved` mean that the claim of
// a tag shows another version. With `ClusterUnreachable`, pods there may still read.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::{ClaimStates, numbered_claim};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetPhase, annotations};
use fluvial_model::protocol::desired::CacheWork;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use tokio::time::Instant;

use crate::agent::{CacheClaims, NamespacedName};
use crate::context::{Context, RETRY, claimed_by, read};
use crate::controllers::binding::dataset_of;
use crate::controllers::released::UsedClaims;
use crate::controllers::shared;
use crate::controllers::version_claims::{VERSION_CLAIM, claim_name};
use crate::dataset::{self, is_from_hub};
use crate::informer::{debounce, reference};

/// The shortest pause between two checks of all claims.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Keeps reporting to the agent, for each cached dataset, which of its claims pods can mount, which versions are no
/// longer used, and whether a rescan is requested.
pub(crate) async fn report(context: Arc<Context>) {
    if !context.datasets.wait_for_sync().await || !context.wait_for_sync().await {
        return;
    }
    loop {
        let started = Instant::now();
        let finder = ClaimFinder::new(&context);
        let states = context.dataset_states();
        let mut used_claims = UsedClaims::default();
        let mut claims_by_cache = HashMap::new();
        let mut awaits_pods = false;
        for state in states.values() {
            let Some(cache) = &state.cache else { continue };
            let pod_pins = state.pod_pins.clone();
            let mut released = cache.released_claims();
            released.pinned.retain(|number| !pod_pins.contains(number));
            let unused_versions = used_claims.unused(&context, cache, released.clone()).await;
            // Pods are not watched, so poll while they still use a version that the hub has released.
            awaits_pods |= unused_versions != released;
            let rescan_requested = finder.rescan_requested(cache).unwrap_or_default();
            claims_by_cache.insert(
                cache.dataset.cache_id(),
                CacheClaims { states: finder.states(cache), unused: unused_versions, pod_pins, rescan_requested },
            );
        }
        context.agent.record_claims(claims_by_cache);
        tokio::time::sleep(debounce(started, DEBOUNCE)).await;
        tokio::select! {
            () = context.claims_changed.notified() => {}
            () = tokio::time::sleep(RETRY), if awaits_pods => {}
        }
    }
}

fn pending(message: String) -> Problem {
    Problem { reason: Reason::ClaimPending, message, retrying: true }
}

/// Looks up claims in the informer caches.
pub(crate) struct ClaimFinder<'a> {
    context: &'a Context,
    /// The names of the cluster's own Datasets, by their names on the hub.
    local_names: HashMap<NamespacedName, NamespacedName>,
}

impl<'a> ClaimFinder<'a> {
    pub(crate) fn new(context: &'a Context) -> Self {
        // A restarted agent has not registered its Datasets yet, so also take their names on the hub from their
        // volumes.
        let of_volumes = context.volumes.state().into_iter().filter_map(|volume| {
            let (namespace, on_hub) = volume.spec.as_ref()?.csi.as_ref()?.volume_handle.split_once('/')?;
            let (_, name) = claimed_by(&volume)?;
            Some(((namespace.to_owned(), on_hub.to_owned()), (namespace.to_owned(), name.clone())))
        });
        Self { context, local_names: of_volumes.chain(context.called()).collect() }
    }

    /// Maps each claim of a cached dataset to the problem that keeps pods from using it, if any.
    ///
    /// The current version has the empty key. A pinned version has two keys for each of its references: with and
    /// without its number.
    fn states(&self, cache: &CacheWork) -> ClaimStates {
        let mut states = ClaimStates::from([(String::new(), self.problem(cache, None))]);
        for version in &cache.versions {
            for reference in &version.references {
                let problem = self.problem(cache, Some(reference));
                states.insert(numbered_claim(reference, version.number), problem.clone());
                states.insert(reference.clone(), problem);
            }
        }
        states
    }

    /// Returns a short hash of the requests for a rescan, if there are any: the annotation on a Dataset that the hub
    /// placed here, which may be of any length, and the time of the last request for a pod's missing path.
    fn rescan_requested(&self, cache: &CacheWork) -> Option<String> {
        let key = (cache.dataset.namespace.clone(), cache.dataset.name.clone());
        let object = self.context.datasets.get(&reference(&self.context.kind, &key.0, &key.1));
        let placed = object.filter(|object| object.labels().contains_key(dataset::FROM_HUB));
        let by_user = placed.and_then(|object| object.annotations().get(annotations::REQUESTED).cloned());
        let for_pods = self.context.scan_requests.locked().get(&key).map(ToString::to_string);
        let requests: Vec<String> = by_user.into_iter().chain(for_pods).collect();
        (!requests.is_empty()).then(|| short_hash(&requests.join(" "), 16))
    }

    /// Why pods cannot use a claim. Even a bound claim may be unusable, for example if its Dataset's engine is down.
    fn problem(&self, cache: &CacheWork, version: Option<&str>) -> Option<Problem> {
        let claim = match self.find(cache, version) {
            Ok(claim) => claim,
            Err(problem) => return Some(problem),
        };
        let object = self.context.datasets.get(&reference(&self.context.kind, &cache.dataset.namespace, &claim))?;
        // The phase `Failed` does not make a bound claim unusable. It refers to the last scan or to the cache, and the
        // cache reports its failures separately.
        if matches!(object.data["status"]["phase"].as_str(), Some("Bound" | "Failed")) {
            return None;
        }
        read(&object).ok().as_ref().map(from_status)
    }

    /// Finds the bound claim through which pods get a cache's dataset, or its pinned `version`. Returns the claim's
    /// name, or the problem that explains why there is none.
    pub(crate) fn find(&self, cache: &CacheWork, version: Option<&str>) -> Result<String, Problem> {
        let namespace = &cache.dataset.namespace;
        let name = self.local_name(cache)?;
        let Some(version) = version else {
            return if self.shows(name, cache, None) { Ok(name.clone()) } else { Err(self.why_no_claim(cache, name)) };
        };
        let waiting_problem = || pending(format!("waiting for the claim of {name}@{version}"));
        let number = cache.version(version).ok_or_else(waiting_problem)?.number;
        // A version's claim is named after the reference, or after the number if that would be an invalid name.
        let mut claim = claim_name(name, version);
        if NameRule::Dns1123Subdomain.problem(&claim).is_some() {
            claim = claim_name(name, &number.to_string());
        }
        if self.shows(&claim, cache, Some(number)) {
            return Ok(claim);
        }
        // The version has no claim. If the main Dataset has a permanent problem, report that as the cause. A refusal of
        // the main claim does not count while the Dataset exists, because a version's claim does not depend on it.
        if let Err(problem) = self.find(cache, None)
            && !problem.retrying
            && (problem.reason != Reason::ClaimRefused || self.dataset(namespace, name).is_none())
        {
            return Err(problem);
        }
        // Otherwise the cause is in the version's own Dataset, or a user's Dataset has taken its name.
        let owner = self.dataset(namespace, &claim).ok_or_else(waiting_problem)?;
        if owner.metadata.labels.contains_key(VERSION_CLAIM) {
            Err(from_status(&owner))
        } else {
            Err(name_taken(&owner))
        }
    }

    /// The name of a cache's Dataset in this cluster. One that the hub placed has the hub's name. The cluster's own may
    /// have another name, which is unknown until it is registered.
    fn local_name<'b>(&'b self, cache: &'b CacheWork) -> Result<&'b String, Problem> {
        if !cache.own {
            return Ok(&cache.dataset.name);
        }
        let known = self.local_names.get(&(cache.dataset.namespace.clone(), cache.dataset.name.clone()));
        known.map(|(_, name)| name).ok_or_else(|| pending("its Dataset is being registered".to_owned()))
    }

    /// Whether a new pod that mounts `claim` gets the cache's dataset, at the version `number` if there is one.
    fn shows(&self, claim: &str, cache: &CacheWork, number: Option<u64>) -> bool {
        let Some(handle) = self.volume_handle(&cache.dataset.namespace, claim) else { return false };
        let (dataset, version) = split_reference(dataset_of(&handle));
        let has_version = match version {
            Some(version) => cache.version(version).is_some_and(|pinned| Some(pinned.number) == number),
            None => number.is_none(),
        };
        has_version && dataset == format!("{}/{}", cache.dataset.namespace, cache.dataset.name)
    }

    /// The CSI handle of the volume that a claim is bound to. `None` if the claim is unbound, is being deleted, or does
    /// not belong to the current Dataset of its name.
    fn volume_handle(&self, namespace: &str, claim: &str) -> Option<String> {
        let claim = self.context.claims.get(&ObjectRef::new(claim).within(namespace))?;
        if claim.metadata.deletion_timestamp.is_some() || claim.status.as_ref()?.phase.as_deref() != Some("Bound") {
            return None;
        }
        let owner = self.context.datasets.get(&reference(&self.context.kind, namespace, &claim.name_any()))?;
        if dataset::is_left_over(&claim.metadata, &owner.uid()?) {
            return None;
        }
        let volume = self.context.volumes.get(&ObjectRef::new(claim.spec.as_ref()?.volume_name.as_ref()?))?;
        Some(volume.spec.as_ref()?.csi.as_ref()?.volume_handle.clone())
    }

    fn dataset(&self, namespace: &str, name: &str) -> Option<Dataset> {
        let object = self.context.datasets.get(&reference(&self.context.kind, namespace, name))?;
        read(&object).ok()
    }

    /// Explains why there is no bound claim `name` for a cache's dataset: its Dataset is missing, is not ready, or is a
    /// different dataset with the same name.
    fn why_no_claim(&self, cache: &CacheWork, name: &str) -> Problem {
        let namespace = &cache.dataset.namespace;
        let Some(dataset) = self.dataset(namespace, name) else {
            let uncreated = self.context.uncreated.locked();
            let problem = uncreated.get(&(namespace.clone(), name.to_owned())).cloned();
            return problem.unwrap_or_else(|| pending("its Dataset is being created".to_owned()));
        };
        if cache.own || is_from_hub(&dataset) {
            return from_status(&dataset);
        }
        // The hub placed the dataset here, but a user's Dataset has its name. Decide whether that is a conflict.
        let has_failed = dataset.status.as_ref().is_some_and(|status| status.phase == DatasetPhase::Failed);
        match self.context.hub_name_of(namespace, name) {
            Some(on_hub) if on_hub != cache.dataset.name => name_taken(&dataset),
            None if has_failed || shared::refers_to(&dataset).is_some() => name_taken(&dataset),
            // Once registered, the Dataset may turn out to be the wanted one, as after the cluster has joined again.
            _ => pending(format!("the cluster's Dataset \"{name}\" is being registered")),
        }
    }
}

/// The problem to report when the cluster's Dataset `other` has the name that a dataset of the hub needs.
fn name_taken(other: &Dataset) -> Problem {
    let message = format!(
        "the cluster has another Dataset \"{}\" in namespace {}, with other data: give one of the two another name",
        other.metadata.name, other.metadata.namespace
    );
    Problem { reason: Reason::NameTaken, message, retrying: false }
}

/// Why a Dataset has no usable claim, according to its status.
fn from_status(dataset: &Dataset) -> Problem {
    if let Some(status) = dataset.status.as_ref().filter(|status| status.phase != DatasetPhase::Bound)
        && let Some(ready) = dataset::ready_condition(status)
    {
        let needs_user = status.phase == DatasetPhase::Failed
            || [dataset::NO_RUNTIME, dataset::SCAN_FAILED].contains(&ready.reason.as_str());
        return Problem { reason: ready.reason.clone().into(), message: ready.message.clone(), retrying: !needs_user };
    }
    pending(format!("the claim \"{}\" is not bound yet", dataset.metadata.name))
}
