//! ③ The versions that mounts, Placements and jobs pin, and where each cluster reads them.
//!
//! Invariants: a reference to a version is resolved only once; a new pin needs a place with all files of the
//! version, but an existing pin stays when the last one is gone, because cached and unchanged files can still be read.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::registration;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::status::loss;

use super::routes::{Route, Routes};
use super::writes::Refusal;
use super::{complete_caches, followed, mountable, runtimes};
use crate::datasets::dataset_controller::context::{Inputs, Plan, show_problems};
use crate::datasets::unlisted;
use crate::engines::definition::Access;
use crate::protocol::desired::{Fallback, PinnedVersion};
use crate::routing::fallbacks::{self, MAX_FALLBACKS};
use crate::routing::reads;
use crate::routing::route::{self, Source};

/// The name of this module's condition, which appears in the dataset's status only while it is false.
const CONDITION: &str = "VersionsPlaced";

/// The version that a cluster is to serve, or why it cannot.
pub(crate) type Pin = Result<PinnedVersion, Refusal>;

/// The pins of all mounts, Placements and jobs that name a version of the dataset.
#[derive(Default)]
pub(crate) struct Pins<'a> {
    /// The pin of each mount, by the mount's name.
    pub mounts: BTreeMap<&'a str, Pin>,
    /// One pin for each Placement and each of its clusters.
    pub placements: Vec<(&'a Placement, &'a str, Pin)>,
    /// The pins of jobs that run in pods, each with the job's cluster.
    pub jobs: Vec<(&'a str, PinnedVersion)>,
    /// The pins that pods may be using, each with their cluster.
    pub claimed: Vec<(&'a str, PinnedVersion)>,
    /// The versions that only caches have, each with the cluster that must keep it.
    pub last_copies: Vec<(String, PinnedVersion)>,
    routes: BTreeMap<(String, u64), Route>,
}

impl Pins<'_> {
    /// How a cluster reads the pinned version with this number.
    pub(crate) fn route(&self, cluster: &str, number: u64) -> Option<&Route> {
        self.routes.get(&(cluster.to_owned(), number))
    }
}

/// Resolves the version references of mounts, Placements and jobs, and marks those versions as in use.
pub(crate) fn resolve<'a>(inputs: &Inputs<'a>, routes: &Routes<'a>, next: &mut Plan) -> Pins<'a> {
    let mut resolver = Resolver { inputs, plan: next, routes, chosen: BTreeMap::new() };
    let mut pins = Pins::default();
    let mut placed_numbers = BTreeMap::new();
    let mut used_numbers: BTreeSet<u64> = inputs.jobs.iter().map(|job| job.version).collect();

    // Pin the versions that mounts, Placements, jobs and pods use, in that order.
    for mount in mountable::live(inputs).filter(|mount| !mount.spec.version.is_empty()) {
        let pin = resolver.mount(mount);
        // A mount keeps its version in use even while that version cannot be served.
        used_numbers.extend(pin.as_ref().ok().map(|pin| pin.number).or_else(|| mount.status.as_ref()?.version));
        pins.mounts.insert(&mount.metadata.name, pin);
    }
    for (placement, decision) in inputs.placements.iter().filter(|(placement, _)| !placement.spec.version.is_empty()) {
        // The resolved number is remembered, so that the Placement stays at its version if a tag moves later. The key
        // contains the reference, so that an edit of the Placement resolves it again.
        let placement_key = format!("{}@{}", placement.metadata.uid, placement.spec.version);
        let resolved_number = next.status.placed_versions.get(&placement_key).copied();
        let version = resolver.version(&placement.spec.version, resolved_number);
        let mut number = resolved_number;
        for cluster in &decision.clusters {
            let pin = version.clone().and_then(|version| resolver.serve(version, cluster, resolved_number.is_some()));
            number = number.or(pin.as_ref().ok().map(|pin| pin.number));
            used_numbers.extend(number);
            pins.placements.push((placement, cluster, pin));
        }
        placed_numbers.extend(number.map(|number| (placement_key, number)));
    }
    for job in inputs.jobs {
        if let Some((cluster, version)) = job.pods_in.zip(next.status.version_numbered(job.version)) {
            pins.jobs.extend(resolver.keep_serving(version, cluster).map(|pin| (cluster, pin)));
        }
    }
    for (cluster, claimed) in routes.claimed() {
        // An agent's report can keep a version pinned for its pods, and pin the current one. It cannot bring back
        // an earlier version that was not in use.
        let versions = claimed.pinned.iter().filter_map(|number| next.status.version_numbered(*number));
        for version in versions.filter(|version| version.in_use || version.number == next.status.version) {
            used_numbers.insert(version.number);
            pins.claimed.extend(resolver.keep_serving(version, cluster).map(|pin| (cluster, pin)));
        }
    }
    // If a version may exist only in caches, one of them is made to keep it.
    let may_be_only_cached = |version: &&Version| {
        let is_placed = placed_numbers.values().any(|number| *number == version.number);
        loss::must_stay_cached(inputs.dataset, &next.status, version, is_placed)
            || complete_caches::awaits_scan(&next.status, version)
    };
    let placed_versions = complete_caches::Placed { current: next.status.version, pinned: &placed_numbers };
    for version in next.status.versions.iter().filter(may_be_only_cached) {
        // Prefer a cache that a Placement keeps filled with this version anyway, so that no other cache has to keep it.
        let staying_clusters = version.cached_in.iter().filter(|cluster| routes.stays(cluster));
        if let Some(cluster) =
            staying_clusters.min_by_key(|cluster| !placed_versions.has_whole(inputs, version.number, cluster))
        {
            used_numbers.insert(version.number);
            pins.last_copies.extend(resolver.keep_serving(version, cluster).map(|pin| (cluster.clone(), pin)));
        }
    }

    // Record the results in the status, and report the first Placement that was refused.
    pins.routes = resolver.chosen;
    next.status.placed_versions = placed_numbers;
    for version in &mut next.status.versions {
        version.in_use = used_numbers.contains(&version.number);
    }
    let first_refusal = pins.placements.iter().find_map(|(placement, _, pin)| match pin {
        Err(Refusal::Fails(why) | Refusal::NoVersion(_, why)) => {
            Some(format!("placement \"{}\": {why}", placement.metadata.name))
        }
        _ => None,
    });
    show_problems(inputs, &mut next.status, CONDITION, "Refused", first_refusal.as_slice());
    pins
}

/// The manifest root that a mount shows. A mount keeps the root that it started with, because another manifest of the
/// same version would give its files new inodes.
pub(crate) fn mounted_root<'a>(mount: &'a DatasetMount, pin: &'a PinnedVersion) -> &'a String {
    mount
        .status
        .as_ref()
        .and_then(|status| status.root.as_ref())
        .filter(|root| pin.aliases.contains(root))
        .unwrap_or(&pin.root)
}

/// The refusal for a version that does not exist or is gone. Its message begins with the reason.
fn no_version(reason: Reason, why: &str) -> Refusal {
    let message = format!("{reason}: {why}");
    Refusal::NoVersion(reason, message)
}

struct Resolver<'a> {
    inputs: &'a Inputs<'a>,
    plan: &'a Plan,
    routes: &'a Routes<'a>,
    /// The route of each pin so far, by cluster and version number.
    chosen: BTreeMap<(String, u64), Route>,
}

impl<'a> Resolver<'a> {
    /// Pins the version that a mount names. A mount whose version was found not to exist, or to be gone, keeps that
    /// refusal.
    fn mount(&mut self, mount: &DatasetMount) -> Pin {
        let status = mount.status.clone().unwrap_or_default();
        if let reason @ (Reason::NoSuchVersion | Reason::VersionGone) = status.reason {
            return Err(Refusal::NoVersion(reason, status.message));
        }
        let version = self.version(&mount.spec.version, status.version)?;
        // A job's version counts as already pinned if it was current when the mount was created. The dataset may have
        // changed before the mount was first planned.
        let is_of_job = mount.metadata.owner_references.iter().any(|owner| owner.kind == DataProcess::INFO.kind);
        let was_current = is_of_job && version.replaced_time >= mount.metadata.creation_timestamp;
        self.serve(version, &mount.spec.cluster, status.version.is_some() || was_current)
    }

    /// Looks up a version. `known` is the number to which `reference` was resolved earlier, and takes precedence so
    /// that a moved tag changes nothing.
    fn version(&self, reference: &str, known: Option<u64>) -> Result<&'a Version, Refusal> {
        if self.plan.status.versions.is_empty() {
            return Err(Refusal::Waits(unlisted::waiting_message(&self.plan.status)));
        }
        let reference = known.map_or_else(|| reference.to_owned(), |number| number.to_string());
        let found = self.plan.status.resolve_at(&reference, self.inputs.now);
        let name = &self.inputs.dataset.metadata.name;
        found.map_err(|unknown| no_version(Reason::NoSuchVersion, &format!("dataset \"{name}\" {unknown}")))
    }

    /// Pins a version in a cluster, and records the route by which the cluster reads it.
    ///
    /// A version that was pinned before (`was_pinned`) stays pinned even if the cluster reaches no source or
    /// copy that has all of it.
    fn serve(&mut self, version: &Version, cluster: &str, was_pinned: bool) -> Pin {
        let Inputs { storages, clusters, .. } = *self.inputs;
        let dataset = &self.routes.dataset;
        let tags = if version.tags.is_empty() { String::new() } else { format!(" ({})", version.tags.join(", ")) };
        let version_label = format!("version {}{tags} of dataset \"{}\"", version.number, dataset.metadata.name);

        // Find the sources and copies that have the version.
        let holders = version.root.parse().map(|root| reads::sources(dataset, storages, root)).unwrap_or_default();
        let holders = route::lent_to(&holders, clusters.get(cluster));
        // A copy is preferred to the sources, because it still has the version after the sources change.
        let holder = nearest_preferring(&holders, cluster, |source| source.root.is_some() && !source.has_outage);
        // A cached version counts only while it is pinned or still served. Otherwise the cache is about to drop it.
        let is_served = || {
            let followed = followed::find(self.inputs, self.routes, &route::sources(dataset, storages), cluster);
            matches!(followed, Some(Ok(followed)) if followed.number == version.number)
        };
        let is_cached = self.routes.is_fully_cached(version, cluster) && (version.in_use || is_served());
        let is_at_sources = holders.is_empty() && self.plan.status.has_all_files_at_sources(version);
        // Without a route to the whole version, fall back to the unchanged files at the sources, or refuse.
        let (route, fallbacks) = match self.routes.find(cluster, &version.root, &holders, holder.as_ref()) {
            Ok(route) => {
                let fallbacks = route.source.as_ref().zip(clusters.get(cluster)).map(|(holder, cluster)| {
                    fallbacks_of(holder, &holders, route::own_sources(dataset, storages), cluster)
                });
                (route, fallbacks.unwrap_or_default())
            }
            Err(_) if was_pinned || is_cached || is_at_sources => (self.unchanged_files(version, cluster), Vec::new()),
            Err(_) if holders.is_empty() && !self.routes.is_cached_anywhere(version) => {
                return Err(no_version(Reason::VersionGone, &reads::version_gone(dataset, version)));
            }
            Err(why) => {
                return Err(Refusal::Fails(format!(
                    "cluster \"{cluster}\" reaches no copy of {version_label}: migrate it to a Storage that the \
                     cluster reaches (it {why})"
                )));
            }
        };
        let sources = route.endpoints();
        let needs_engine = sources.iter().any(|source| source.uri.is_engine());
        // An engine that stands between the cluster and the files knows nothing of versions, so it cannot serve a pin.
        let engine = runtimes::assigned(self.plan, cluster)
            .filter(|(_, access)| *access == Access::Socket || (*access != Access::Cached && needs_engine));
        let fluid_engine = registration::is_served_by_fluid(dataset, cluster).then_some("Fluid");
        if let Some(engine) = engine.map(|(work, _)| work.engine.as_str()).or(fluid_engine) {
            return Err(Refusal::Fails(format!(
                "cluster \"{cluster}\" cannot serve {version_label}: it reads through {engine}, which has only the \
                 newest data"
            )));
        }
        let pin = PinnedVersion {
            number: version.number,
            root: version.root.clone(),
            aliases: version.aliases.clone(),
            sources,
            relayed: route.relayed.clone(),
            cheaper_cache: route.cheaper_cache.clone(),
            sources_may_change: route.may_change,
            reads_copy: route.reads_copy,
            fallbacks,
            ..PinnedVersion::default()
        };
        self.chosen.insert((cluster.to_owned(), version.number), route);
        Ok(pin)
    }

    /// Pins a version that is already in use, even if no source or copy that the cluster reaches has all of it. Returns
    /// `None` if the cluster cannot serve pinned versions.
    fn keep_serving(&mut self, version: &Version, cluster: &str) -> Option<PinnedVersion> {
        let is_existing = true;
        self.serve(version, cluster, is_existing).ok()
    }

    /// A route that reads an earlier `version` from the sources and copies of the current version. It can supply only
    /// the files that have not changed since.
    fn unchanged_files(&self, version: &Version, cluster: &str) -> Route {
        let mut sources = route::sources(&self.routes.dataset, self.inputs.storages);
        sources.sort_by_key(|source| source.root.is_some());
        let nearest = nearest_preferring(&sources, cluster, |source| source.root.is_none());
        let route = self.routes.find(cluster, &version.root, &sources, nearest.as_ref());
        let route =
            route.map(|route| Route { description: format!("unchanged files only: {}", route.description), ..route });
        Route { may_change: true, ..route.unwrap_or_default() }
    }
}

/// The locations from which a cluster reads a pinned version if `first` fails.
///
/// They are the version's other `holders`, and then the dataset's `own` sources, which can supply the files that have
/// not changed.
fn fallbacks_of(first: &Source, holders: &[Source], mut own: Vec<Source>, cluster: &Cluster) -> Vec<Fallback> {
    own.retain(|own| {
        !holders.iter().any(|holder| holder == own || fallbacks::confuses_secrets(&holder.endpoints, &own.endpoints))
    });
    let mut all = fallbacks::choose(first, holders, cluster);
    all.extend(fallbacks::choose(first, &own, cluster));
    all.truncate(MAX_FALLBACKS);
    all
}

/// The nearest of the preferred sources that the cluster reaches, or else the nearest of all sources.
fn nearest_preferring(sources: &[Source], cluster: &str, is_preferred: fn(&Source) -> bool) -> Option<Source> {
    let preferred: Vec<Source> =
        sources.iter().filter(|source| is_preferred(source) && source.reached_by(cluster)).cloned().collect();
    route::nearest(&preferred, cluster).or_else(|| route::nearest(sources, cluster)).cloned()
}
