//! ③ Collects what each cluster's cache should hold, from the runtimes, mounts, Placements and jobs of a dataset.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::CachePhase;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::fleet::cachelocation::VersionCacheStatus;
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::registration;

use super::pins::{self, Pins};
use super::routes::Routes;
use super::writes::{self, Refusal};
use super::{mountable, runtimes};
use crate::datasets::dataset_controller::context::{Inputs, Limits, Plan};
use crate::engines::definition::Access;
use crate::protocol::desired::PinnedVersion;

/// The phase of a cache until its agent has reported.
pub(crate) const PENDING: &str = "Pending";

/// What a cluster's cache should hold.
#[derive(Default)]
pub(crate) struct DesiredCache<'a> {
    /// Whether the cache must hold the dataset's current version, whichever that is.
    pub follows: bool,
    /// Whether the current version is kept only for pods that may still be using it.
    pub is_released: bool,
    /// The Placements that ask for the current version.
    pub placements: Vec<&'a Placement>,
    pub limits: Limits,
    pub versions: BTreeMap<u64, DesiredVersion<'a>>,
    /// The Placements whose version cannot be served.
    pub refused: Vec<VersionCacheStatus>,
}

#[derive(Default)]
pub(crate) struct DesiredVersion<'a> {
    pub pin: PinnedVersion,
    pub placements: Vec<&'a Placement>,
    pub references: BTreeSet<String>,
    pub is_mounted_by_alias: bool,
    /// No mount, Placement or job asks for the version any more.
    pub is_released: bool,
    /// No source and no copy has the version, so this cache must keep all of it.
    pub is_last_copy: bool,
}

impl DesiredVersion<'_> {
    /// The paths of this version to prefetch and keep. An empty list means all paths, and `None` means that files are
    /// cached only as they are read.
    pub(crate) fn paths(&self) -> Option<Vec<String>> {
        if self.is_last_copy { Some(Vec::new()) } else { placed_paths(&self.placements) }
    }
}

impl<'a> DesiredCache<'a> {
    /// The entry for a version that the cache must keep. If the entry is missing, it is added and marked as released,
    /// which means that no mount, Placement or job asks for the version.
    fn kept_version(&mut self, pin: &PinnedVersion) -> &mut DesiredVersion<'a> {
        let released = || DesiredVersion { pin: pin.clone(), is_released: true, ..DesiredVersion::default() };
        self.versions.entry(pin.number).or_insert_with(released)
    }

    /// The entry for a pinned version, which is added if it is missing.
    fn version(&mut self, pin: &PinnedVersion) -> &mut DesiredVersion<'a> {
        self.versions
            .entry(pin.number)
            .or_insert_with(|| DesiredVersion { pin: pin.clone(), ..DesiredVersion::default() })
    }
}

/// Collects what each cluster's cache should hold for the dataset's engines, mounts, Placements, jobs and pods. The
/// result is keyed by the cluster's name.
pub(crate) fn collect<'a>(
    inputs: &Inputs<'a>,
    routes: &Routes<'_>,
    pins: &Pins<'a>,
    next: &Plan,
) -> BTreeMap<String, DesiredCache<'a>> {
    let mut caches: BTreeMap<String, DesiredCache<'a>> = BTreeMap::new();
    for engine in &next.status.engines {
        caches.entry(engine.cluster.clone()).or_default().follows = true;
    }
    // Add the mounts. A writable mount needs a cache only if all sources are buckets, because it reads folders
    // directly.
    let has_only_buckets = writes::has_only_buckets(inputs.dataset);
    for mount in mountable::live(inputs).filter(|mount| has_only_buckets || !writes::wants_to_write(inputs, mount)) {
        let cache = caches.entry(mount.spec.cluster.clone());
        match pins.mounts.get(mount.metadata.name.as_str()) {
            None => cache.or_default().follows = true,
            Some(Ok(pin)) => {
                cache.or_default().version(pin).is_mounted_by_alias |= *pins::mounted_root(mount, pin) != pin.root
            }
            Some(Err(_)) => {}
        }
    }
    // A Kubernetes cluster that has registered the Dataset with a runtime caches it, within that runtime's limits.
    if let Some(cluster) = registration::cluster_of(inputs.dataset)
        && !inputs.dataset.spec.runtimes.is_empty()
        && inputs.clusters.get(cluster).is_some_and(|member| member.state() != ClusterState::Leaving)
    {
        let cache = caches.entry(cluster.to_owned()).or_default();
        cache.follows = true;
        cache.limits = Limits::of(&inputs.dataset.spec);
    }

    // Add the Placements of the current version, then the Placements and jobs that name a version.
    for (placement, decision) in inputs.placements.iter().filter(|(placement, _)| placement.spec.version.is_empty()) {
        for cluster in &decision.clusters {
            let cache = caches.entry(cluster.clone()).or_default();
            cache.follows = true;
            cache.placements.push(placement);
        }
    }
    add_pinned_placements(inputs, pins, next, &mut caches);
    for (cluster, pin) in &pins.jobs {
        caches.entry((*cluster).to_owned()).or_default().version(pin).references.insert(pin.number.to_string());
    }
    // Add the versions that pods may still be using. This must run after the mounts, Placements and jobs were added, so
    // that a version counts as released only if none of them asks for it.
    for (cluster, pin) in &pins.claimed {
        let version = caches.entry((*cluster).to_owned()).or_default().kept_version(pin);
        if version.references.insert(pin.number.to_string()) {
            version.is_released = true;
        }
    }
    for (cluster, pin) in &pins.last_copies {
        caches.entry(cluster.clone()).or_default().kept_version(pin).is_last_copy = true;
    }
    // Pods that may still use the current version keep it cached, even if nothing else asks for it any more.
    for (cluster, _) in routes.claimed().filter(|(_, claimed)| claimed.current) {
        let cache = caches.entry(cluster.to_owned()).or_default();
        cache.is_released = !cache.follows;
        cache.follows = true;
    }
    caches
}

/// Adds the versions that Placements name. A Placement whose version cannot be served is recorded as refused.
fn add_pinned_placements<'a>(
    inputs: &Inputs<'a>,
    pins: &Pins<'a>,
    next: &Plan,
    caches: &mut BTreeMap<String, DesiredCache<'a>>,
) {
    for (placement, cluster, pin) in &pins.placements {
        let cache = caches.entry((*cluster).to_owned()).or_default();
        let refusal_status = |phase: &str, message: &str| VersionCacheStatus {
            placements: vec![placement.metadata.name.clone()],
            phase: phase.to_owned(),
            message: message.to_owned(),
            ..VersionCacheStatus::default()
        };
        let is_external = runtimes::assigned(next, cluster).is_some_and(|(_, access)| access != Access::Cached);
        match pin {
            Ok(_) if is_external && !placement.spec.is_on_demand() => {
                let why = "beside an external engine, a version is cached only as it is read: set onDemand";
                cache.refused.push(refusal_status(CachePhase::Failed.as_str(), why));
            }
            Ok(pin) => {
                // A Kubernetes cluster also gets the PersistentVolumeClaim for the dataset's current version.
                cache.follows |= inputs.clusters.get(*cluster).is_some_and(|member| !mountable::can_mount(member));
                let version = cache.version(pin);
                version.placements.push(placement);
                version.references.extend([pin.number.to_string(), placement.spec.version.clone()]);
            }
            Err(Refusal::Waits(why)) => cache.refused.push(refusal_status(PENDING, why)),
            Err(Refusal::Fails(why)) => cache.refused.push(refusal_status(CachePhase::Failed.as_str(), why)),
            Err(Refusal::NoVersion(reason, why)) => {
                let failed_status = refusal_status(CachePhase::Failed.as_str(), why);
                cache.refused.push(VersionCacheStatus { reason: reason.clone(), ..failed_status });
            }
        }
    }
}

/// The paths that these Placements prefetch. An empty list means all paths, and `None` means that nothing is
/// prefetched.
pub(crate) fn placed_paths(placements: &[&Placement]) -> Option<Vec<String>> {
    let mut paths = BTreeSet::new();
    for placement in placements.iter().filter(|placement| !placement.spec.is_on_demand()) {
        paths.extend(placement.spec.paths.iter().map(|path| path.trim_matches('/').to_owned()));
        if placement.spec.paths.is_empty() || paths.contains("") {
            return Some(Vec::new());
        }
    }
    (!paths.is_empty()).then(|| paths.into_iter().collect())
}
