//! ③⑧ The cache assignment and the CacheLocation of each cluster that holds a dataset.
//!
//! One assignment lists all versions that a cluster holds. When the current version changes, a pinned version therefore
//! takes over the cached files in the same step, and they are not evicted in between.

use fluvial_base::cache::{CachePhase, CacheReport, CacheVerification};
use fluvial_base::copies::file_report::Summary;
use fluvial_base::owner::Owner;
use fluvial_kinds::kinds::data::dataset::annotations;
use fluvial_kinds::kinds::fleet::cachelocation::{
    CacheLocation, CacheLocationSpec, CacheLocationStatus, VersionCacheStatus,
};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::registration;
use jiff::Timestamp;

use super::desired_caches::{self, DesiredCache, DesiredVersion, PENDING, placed_paths};
use super::followed::{self, Followed};
use super::pins::Pins;
use super::routes::{Route, Routes};
use super::writes::{self, WriteTargets};
use super::{mountable, notices, priced, runtimes, write_reach};
use crate::datasets::dataset_controller::context::{Inputs, Limits, Plan, WorkById};
use crate::datasets::unlisted;
use crate::engines::NATIVE;
use crate::engines::definition::Access;
use crate::protocol::desired::{CacheWork, CachedModel, ExternalCache, PinnedVersion, Work};
use crate::routing::route;

/// The longest value of the annotation that requests a cache verification. A longer one is ignored, because every
/// report would repeat it.
const MAX_REQUEST_BYTES: usize = 128;

/// Plans a cache in every cluster that a Placement selected, that mounts the dataset, or whose own runtime serves it.
pub(crate) fn plan<'a>(inputs: &Inputs<'a>, routes: &Routes<'_>, pins: &Pins<'a>, next: &mut Plan) {
    let dataset = &routes.dataset;
    let sources = route::sources(dataset, inputs.storages);
    for (cluster, mut desired_cache) in desired_caches::collect(inputs, routes, pins, next) {
        let cluster_object = inputs.clusters.get(&cluster);
        // Pods on Kubernetes read through PersistentVolumeClaims instead of DatasetMounts.
        let has_claims = cluster_object.is_some_and(|cluster| !mountable::can_mount(cluster));
        let lost_tags = if has_claims { notices::settle_tags(&next.status, &mut desired_cache) } else { Vec::new() };
        let notices = if has_claims {
            notices::collect(&next.status, pins, &cluster, &desired_cache)
        } else {
            Default::default()
        };
        // Find the version to serve as the current one. If the cluster cannot get the current version, an older one is
        // substituted. A cache that merely pins the current version ignores both a substitute and a failed lookup.
        let needs_current = desired_cache.follows || desired_cache.versions.contains_key(&next.status.version);
        let objects_work = if needs_current { objects_version(next, &cluster) } else { None };
        let followed_lookup = if needs_current && objects_work.is_none() {
            followed::find(inputs, routes, &sources, &cluster)
        } else {
            None
        };
        let (followed, failure) = match followed_lookup {
            Some(Ok(followed)) if desired_cache.follows || followed.outdated.is_none() => {
                let failure = followed.outdated.clone();
                (Some(followed), failure)
            }
            Some(Err(why)) if desired_cache.follows => (None, Some(why)),
            _ => (None, None),
        };
        // Build the assignment and those of its relays. The route of the main version is first in `used_routes`.
        let pinned_routes = desired_cache.versions.keys().rev().filter_map(|number| pins.route(&cluster, *number));
        let used_routes: Vec<&Route> = followed.iter().map(|followed| &followed.route).chain(pinned_routes).collect();
        next.assignments.extend(used_routes.iter().filter_map(|route| route.serving.clone()));
        let main_work =
            objects_work.or_else(|| followed.as_ref().map(followed_version)).or_else(|| newest_pin(&desired_cache));
        let work = main_work.map(|main_work| {
            let probes = used_routes.iter().filter_map(|route| route.probe.clone()).collect();
            let outdated = failure.clone().unwrap_or_default();
            let is_priced = used_routes.iter().any(|route| priced::is_priced(inputs, route, &cluster));
            let main_work = CacheWork { probes, outdated, notices, is_priced, ..main_work };
            cache_work(inputs, next, &cluster, &desired_cache, main_work)
        });

        // Build the status from the agent's report, and describe the route of each version.
        let mut status =
            work.as_ref().map_or_else(pending, |work| location_status(inputs, &cluster, &desired_cache, work));
        if work.as_ref().is_some_and(|work| work.external.is_none() && !work.served_by_fluid) {
            (status.route, status.relay) =
                explain_route(used_routes.first().copied(), &mut status.phase, &mut status.message);
        }
        for version in &mut status.versions {
            let route = version.version.and_then(|number| pins.route(&cluster, number));
            (version.route, version.relay) = explain_route(route, &mut version.phase, &mut version.message);
        }
        // The status has room for one message, so the most fundamental problem takes precedence.
        if next.status.root.is_none() {
            status.message = unlisted::waiting_message(&next.status);
        } else if let Some(why) = failure {
            CachePhase::Failed.as_str().clone_into(&mut status.phase);
            status.message = why;
        } else if let (None, Some(refused)) = (&work, desired_cache.refused.first()) {
            status.phase = refused.phase.clone();
            status.message = refused.message.clone();
        }
        if status.message.is_empty()
            && let Some(advice) = cluster_object.and_then(Cluster::upgrade_advice)
        {
            status.message = advice;
        }
        if status.message.is_empty()
            && let Some(work) = &work
            && !work.read_only_reason.is_empty()
        {
            status.message = format!("pods can read the dataset, but not write: {}", work.read_only_reason);
        }
        // The notice under the empty key concerns the cache as a whole.
        if status.message.is_empty()
            && let Some(notice) = work.as_ref().and_then(|work| work.notices.get(""))
        {
            status.message.clone_from(&notice.message);
        }

        // Complete the status, and add the CacheLocation and the assignment to the plan.
        status.claim_problems = lost_tags;
        status.versions.extend(desired_cache.refused);
        status.verification = verification(inputs, &cluster, work.as_ref()).map(Box::new);
        let meta = &dataset.metadata;
        let spec = CacheLocationSpec { dataset: meta.name.clone(), cluster: cluster.clone() };
        let location = CacheLocation::new(&meta.namespace, &format!("{}.{cluster}", meta.name), spec);
        next.cache_locations.push(CacheLocation { status: Some(status), ..location });
        next.assignments.extend(work.map(|work| (cluster, WorkById(Work::Cache(work)))));
    }
}

/// Returns the description of a route and the name of its relay's cluster; each is empty if there is none.
///
/// If the route has an obstacle and the cache still needs files, also overwrites `phase` with Pending or Failed, and
/// `message` with the obstacle.
fn explain_route(route: Option<&Route>, phase: &mut String, message: &mut String) -> (String, String) {
    let Some(route) = route else { return Default::default() };
    if let Some(obstacle) = &route.obstacle
        && !matches!(CachePhase::parse(phase), Some(CachePhase::Ready | CachePhase::Partial))
    {
        let shown_phase = if route.is_broken { CachePhase::Failed.as_str() } else { PENDING };
        shown_phase.clone_into(phase);
        message.clone_from(obstacle);
    }
    let relayed = route.relayed.as_ref().or(route.cheaper_cache.as_ref());
    (route.description.clone(), relayed.map(|relayed| relayed.relay.cluster.clone()).unwrap_or_default())
}

/// A partial cache assignment for a cluster whose engine stores objects, and so reads no source. `None` if the cluster
/// has no such engine, or the dataset has no version.
fn objects_version(next: &Plan, cluster: &str) -> Option<CacheWork> {
    let (_, Access::Socket) = runtimes::assigned(next, cluster)? else { return None };
    let root = next.status.root.clone()?;
    Some(CacheWork { root, sources_may_change: next.status.digested, ..CacheWork::default() })
}

/// A partial cache assignment with the root and sources of the version that the cluster serves as the current one.
fn followed_version(followed: &Followed) -> CacheWork {
    let route = &followed.route;
    let is_mirror = route.source.as_ref().is_some_and(|source| source.is_mirror);
    CacheWork {
        root: followed.root.clone(),
        current_version: Some(followed.number),
        sources: route.endpoints(),
        relayed: route.relayed.clone(),
        cheaper_cache: route.cheaper_cache.clone(),
        sources_may_change: route.may_change && (followed.is_digested || is_mirror || route.relayed.is_some()),
        reads_copy: route.reads_copy,
        fallbacks: followed.fallbacks.clone(),
        ..CacheWork::default()
    }
}

/// A partial cache assignment with the root and sources of the newest pinned version, for a cache that does not hold
/// the current version.
fn newest_pin(desired: &DesiredCache<'_>) -> Option<CacheWork> {
    let PinnedVersion { root, sources, relayed, cheaper_cache, sources_may_change, reads_copy, fallbacks, .. } =
        desired.versions.last_key_value()?.1.pin.clone();
    Some(CacheWork {
        root,
        sources,
        relayed,
        cheaper_cache,
        sources_may_change,
        reads_copy,
        fallbacks,
        only_pinned: true,
        ..CacheWork::default()
    })
}

/// Fills in the remaining fields of the cache assignment `main_work`, which has its root and sources already.
fn cache_work(
    inputs: &Inputs<'_>,
    next: &Plan,
    cluster: &str,
    desired: &DesiredCache<'_>,
    mut main_work: CacheWork,
) -> CacheWork {
    // Decide which paths are prefetched: `None` means none, and an empty list means all.
    let mut placements = if main_work.only_pinned { Vec::new() } else { desired.placements.clone() };
    // A Placement that pins the main version also decides what is prefetched of that version.
    for version in desired.versions.values().rev().filter(|version| version.pin.root == main_work.root) {
        placements.extend(&version.placements);
    }
    let versions = pinned_versions(desired, &main_work);
    let is_last_copy =
        desired.versions.values().any(|version| version.is_last_copy && version.pin.root == main_work.root);
    let prefetched_paths = if is_last_copy { Some(Vec::new()) } else { placed_paths(&placements) };
    let is_placed = prefetched_paths.is_some() || versions.iter().any(|version| !version.on_demand);

    // Note the external engine, unless its mount merely serves as the source of the native cache.
    let engine = runtimes::assigned(next, cluster);
    let external = engine.filter(|(_, access)| *access != Access::Cached).map(|(work, _)| ExternalCache {
        engine: work.engine.clone(),
        workers: work.topology.clone().unwrap_or_default().workers,
    });
    // A placed dataset is cached in full on every node, and an external engine has its own limits.
    let Limits { replicas, worker_nodes, quota_bytes } =
        if is_placed || external.is_some() { Limits::default() } else { desired.limits.clone() };
    // Pods get write targets only if this cluster can write to them. Otherwise the volume is read-only, with a reason.
    let targets = writes::volume_write_targets(inputs.dataset, &next.status, engine.map(|(work, _)| work));
    let reach = write_reach::find(inputs, &next.status, cluster, &targets.endpoints, &main_work);
    main_work.probes.extend(reach.probe);
    let unreached_targets = if reach.is_cut_off { &targets.endpoints[..] } else { &[] };
    let refusal = writes::refusal_in(cluster, &targets.endpoints, unreached_targets);
    let WriteTargets { endpoints: write_targets, read_only_paths } =
        if refusal.is_some() { WriteTargets::default() } else { targets };
    // A writable dataset that is only relayed to this cluster cannot be written from it either.
    let has_pods = inputs.clusters.get(cluster).is_some_and(|cluster| !mountable::can_mount(cluster));
    let is_writable = writes::access(&inputs.dataset.spec.access_modes) != writes::WriteAccess::None;
    let refusal = refusal.or_else(|| {
        (is_writable && write_targets.is_empty() && main_work.relayed.is_some())
            .then(|| format!("the dataset is relayed from another cluster; {}", writes::ADVICE))
    });

    // Only a cache that takes writes itself is asked to pause them for a cutover.
    let write_hold = if engine.is_none() && !write_targets.is_empty() { next.status.write_hold.as_ref() } else { None };
    // Unreadable source files are reported only to the cluster that has registered the Dataset.
    let is_own_cluster = registration::cluster_of(inputs.dataset) == Some(cluster);
    let failure_report = next.status.report.as_ref().filter(|report| is_own_cluster && report.failed > 0);
    let roots = versions.iter().map(|version| &version.root).chain([&main_work.root]);
    let model = CachedModel::of(inputs.dataset, &next.status, roots).map(Box::new);
    CacheWork {
        dataset: inputs.dataset.work_key(),
        model,
        verification: requested_verification(inputs).cloned().unwrap_or_default(),
        versions,
        released: desired.is_released && !main_work.only_pinned,
        on_demand: prefetched_paths.is_none(),
        paths: prefetched_paths.unwrap_or_default(),
        pinned: placements.iter().any(|placement| placement.spec.pinned),
        own: is_own_cluster,
        owner: owner(inputs),
        unreadable: failure_report.map(Summary::line).unwrap_or_default(),
        served_by_fluid: !is_placed && registration::is_served_by_fluid(inputs.dataset, cluster),
        replicas,
        worker_nodes,
        quota_bytes,
        load_first: if external.is_none() { annotations::load_first(&inputs.dataset.metadata) } else { None },
        external,
        write_targets,
        read_only_reason: if has_pods { refusal.unwrap_or_default() } else { String::new() },
        read_only_paths,
        hold: write_hold.map(|hold| hold.id.clone()),
        ..main_work
    }
}

/// The pinned versions that the cache assignment `main_work` lists, newest first.
fn pinned_versions(desired: &DesiredCache<'_>, main_work: &CacheWork) -> Vec<PinnedVersion> {
    let mut versions = Vec::new();
    for version in desired.versions.values().rev() {
        let DesiredVersion { pin, references, is_mounted_by_alias, .. } = version;
        if pin.root == main_work.root {
            // A pin that adds no references or sources to the cache of the current version, as for most jobs, is left
            // out so that the assignment does not change.
            let has_same_route = pin.sources == main_work.sources && pin.relayed == main_work.relayed;
            if !main_work.only_pinned && has_same_route && references.is_empty() && !is_mounted_by_alias {
                continue;
            }
        }
        let paths = version.paths();
        let references = references.iter().cloned().collect();
        versions.push(PinnedVersion {
            on_demand: paths.is_none(),
            paths: paths.unwrap_or_default(),
            references,
            released: version.is_released,
            ..pin.clone()
        });
    }
    versions
}

/// The value of the annotation that requests a verification of the caches, unless it is empty or too long.
fn requested_verification<'a>(inputs: &Inputs<'a>) -> Option<&'a String> {
    let request = inputs.dataset.metadata.annotations.get(annotations::VERIFY_CACHES_REQUESTED)?;
    (1..=MAX_REQUEST_BYTES).contains(&request.len()).then_some(request)
}

/// The result of the last requested verification of a cluster's cache, or the reason why it is skipped. `None` if none
/// was requested, or the result is still to come.
fn verification(inputs: &Inputs<'_>, cluster: &str, work: Option<&CacheWork>) -> Option<CacheVerification> {
    let request = requested_verification(inputs)?;
    let reported = work.and(inputs.cache_report(cluster));
    if let Some(result) =
        reported.and_then(|report| report.verification.as_deref()).filter(|result| result.request == *request)
    {
        return Some(result.clone());
    }
    let skipped = match work {
        None => "it has no assignment",
        Some(work) if work.external.is_some() || work.served_by_fluid => "an external engine keeps it",
        Some(_) if inputs.clusters.get(cluster).is_none_or(|cluster| cluster.state() != ClusterState::Ready) => {
            "its cluster is not Ready"
        }
        Some(_) => return None,
    };
    Some(CacheVerification { request: request.clone(), skipped: skipped.to_owned(), ..CacheVerification::default() })
}

/// The dataset's `owner`, if it has a valid user id or group id. A missing id defaults to that of root.
fn owner(inputs: &Inputs<'_>) -> Option<Owner> {
    let named = inputs.dataset.spec.owner.as_ref()?;
    let [uid, gid] = [named.uid, named.gid].map(|id| u32::try_from(id?).ok().filter(|id| *id != u32::MAX));
    if uid.is_none() && gid.is_none() {
        return None;
    }
    Some(Owner { uid: uid.unwrap_or(0), gid: gid.unwrap_or(0) })
}

/// The status of a cache whose agent has not reported yet.
fn pending() -> CacheLocationStatus {
    CacheLocationStatus { engine: NATIVE.to_owned(), phase: PENDING.to_owned(), ..Default::default() }
}

/// The status of a cluster's CacheLocation and of each pinned version, from the agent's report on the assignment
/// `work`.
fn location_status(
    inputs: &Inputs<'_>,
    cluster: &str,
    desired: &DesiredCache<'_>,
    work: &CacheWork,
) -> CacheLocationStatus {
    let cache_report = inputs.cache_report(cluster);
    let has_other_paths = cache_report.is_some_and(|report| report.describes_other_paths(&work.paths_digest()));
    let status_from = |report: Option<&CacheReport>, root: &str, on_demand: bool| {
        let Some(report) = report else { return pending() };
        let mut status = cache_status(report, inputs.now);
        // The agent has not seen the new paths or the new version yet.
        if has_other_paths || (report.phase == CachePhase::Ready && !report.root.is_empty() && report.root != root) {
            let phase = if on_demand { CachePhase::OnDemand } else { CachePhase::Filling };
            phase.as_str().clone_into(&mut status.phase);
        }
        status
    };
    let status_of_version = |version @ DesiredVersion { pin, placements, .. }: &DesiredVersion<'_>| {
        // An external engine reports figures for its whole cache, and not for each version.
        let placeholder = CacheReport { phase: CachePhase::OnDemand, ..CacheReport::default() };
        let report = cache_report.and_then(|whole_report| {
            if work.external.is_some() { Some(&placeholder) } else { whole_report.of_root(&pin.root) }
        });
        let mut status = status_from(report, &pin.root, version.paths().is_none());
        // The report on the main version also carries the failed reads of the others.
        let failed_read =
            report.filter(|report| report.problem.is_none()).and_then(|report| report.failed_read.as_ref());
        if failed_read.is_some_and(|read| read.root != pin.root && !pin.aliases.contains(&read.root)) {
            status.message.clear();
        }
        VersionCacheStatus {
            version: Some(pin.number),
            root: Some(pin.root.clone()),
            placements: placements.iter().map(|placement| placement.metadata.name.clone()).collect(),
            ..version_status(&status)
        }
    };
    let mut status = status_from(cache_report, &work.root, work.on_demand);
    status.versions = desired.versions.values().map(status_of_version).collect();
    // While the cache fills, the paths are left out, because a long list would be stored again with each progress
    // report.
    if status.phase != CachePhase::Filling.as_str() {
        status.paths.clone_from(&work.paths);
    }
    status
}

/// Extracts the fields that describe a single version from a cache's status.
fn version_status(cache: &CacheLocationStatus) -> VersionCacheStatus {
    let CacheLocationStatus { root, phase, cached_bytes, total_bytes, cached_files, total_files, message, .. } =
        cache.clone();
    VersionCacheStatus {
        root,
        phase,
        cached_bytes,
        total_bytes,
        cached_files,
        total_files,
        message,
        ..Default::default()
    }
}

/// Converts a cache report received at `now` to a CacheLocation status.
pub fn cache_status(reported: &CacheReport, now: Timestamp) -> CacheLocationStatus {
    let problem = reported.problem.as_ref().or(reported.failed_read.as_ref().map(|read| &read.problem));
    CacheLocationStatus {
        engine: if reported.engine.is_empty() { NATIVE.to_owned() } else { reported.engine.clone() },
        phase: reported.phase.as_str().to_owned(),
        phase_since: None,
        paths: Vec::new(),
        route: String::new(),
        relay: String::new(),
        versions: reported.versions.iter().map(|version| version_status(&cache_status(version, now))).collect(),
        claim_problems: Vec::new(),
        verification: None,
        cached_bytes: reported.cached_bytes,
        total_bytes: reported.total_bytes,
        cached_files: reported.cached_files,
        total_files: reported.total_files,
        cached_fraction: fraction(reported.cached_bytes, reported.total_bytes, reported.phase == CachePhase::Ready),
        nodes: reported.nodes.clone(),
        opens: reported.opens,
        root: Some(reported.root.clone()).filter(|root| !root.is_empty()),
        message: problem.map_or_else(String::new, |problem| format!("{}: {}", problem.reason, problem.message)),
        reported_time: Some(now),
    }
}

/// `part / whole`, at most 1. If `whole` is 0, the result is 1 if the cache is `complete`, and 0 otherwise.
#[allow(clippy::cast_precision_loss, reason = "the fraction is for display only")]
pub(crate) fn fraction(part: u64, whole: u64, complete: bool) -> f64 {
    match whole {
        // With no bytes to cache, only the cache's own report can tell whether it is complete.
        0 => f64::from(u8::from(complete)),
        _ => (part as f64 / whole as f64).min(1.0),
    }
}
