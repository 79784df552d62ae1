//! ③⑧ Keeps all of a dataset's work within its namespace's grants, and lists the dataset's places that lie outside the
//! grants.

use std::collections::BTreeMap;

use fluvial_base::cache::CachePhase;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::grants::{self, Need};
use fluvial_kinds::kinds::data::dataset::{OutsidePlace, scanned};
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase};
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocationStatus;
use fluvial_kinds::meta::ConditionStatus;

use super::context::{Inputs, Plan, WorkById, condition};
use super::scanning::contents;
use crate::protocol::desired::Work;
use crate::tenancy::lending;
use crate::tenancy::residency::{Boundary, Scope};

/// Fills in the folders that each assignment may use, and withdraws the assignments that lack a grant. Later steps of
/// the plan must not add assignments.
pub(super) fn enforce(inputs: &Inputs<'_>, next: &mut Plan) {
    next.status.outside.clear();
    let grants = &*inputs.registry.grants;
    let mut objects = inputs.mounts.iter().map(|mount| &mount.metadata).chain([&inputs.dataset.metadata]);
    // If everything is granted to everyone, and no object or runtime is confined, there is nothing to enforce.
    if grants.is_open()
        && !has_users_runtime(inputs)
        && !objects.any(|object| Boundary::of(grants, inputs.clusters, object).is_confined())
    {
        return;
    }
    // `cache_refusals` says, by cluster, why a cache or engine was refused. Assignments are ordered by id, so a cache
    // or an engine is checked before the mounts that read it.
    let mut cache_refusals: BTreeMap<String, String> = BTreeMap::new();
    let mut relay_refusals = refused_relays(inputs, next);
    for (cluster, WorkById(mut work)) in std::mem::take(&mut next.assignments) {
        let is_mount_of_work =
            |mount: &&DatasetMount| matches!(&work, Work::Mount(work) if work.mount == mount.metadata.uid);
        let mount = inputs.mounts.iter().copied().find(is_mount_of_work);
        // A mount is judged by the rights of its own creator, and all other work by those of the dataset's creator.
        let mut boundary =
            Boundary::of(grants, inputs.clusters, mount.map_or(&inputs.dataset.metadata, |mount| &mount.metadata));
        let write_refusal = confine(inputs, &boundary, &cluster, &mut work);
        // In a cluster that the namespace is not granted, a cache or engine may run only for an administrator.
        if matches!(work, Work::Cache(_) | Work::Engine(_))
            && !grants.allows_cluster(boundary.scope.namespace, &cluster)
        {
            // A cache may outlive what asked for it, as a last copy does. Without any grant, the dataset decides.
            let is_own_cache = matches!(work, Work::Cache(_)) && inputs.scope().is_unbound();
            boundary.scope.trusted = Some(is_own_cache || serves_administrator(inputs, next, &cluster));
        }
        let relay_refusal = if matches!(work, Work::Cache(_)) { relay_refusals.remove(&cluster) } else { None };
        // Keep the assignment, or show its refusal in the status. A mount is also refused if its cluster's cache was.
        let refusal = boundary
            .refusal(&cluster, &work)
            .or(write_refusal)
            .or(relay_refusal)
            .or_else(|| mount.and(cache_refusals.get(&cluster).cloned()));
        match refusal {
            None => {
                let admitted_work = boundary.admit(&cluster, &work, false);
                next.assignments.extend(admitted_work.map(|work| (cluster, WorkById(work.into_owned()))));
            }
            // The refusal of a relay is shown on the cache that reads through it; see `refused_relays`.
            Some(_) if matches!(work, Work::Serve(_)) => {}
            // A refused watch is dropped without a message, because scans and passes report the missing grant.
            Some(_) if matches!(work, Work::Watch(_)) => {}
            Some(why) if let Work::Contents(work) = &work => *contents::problem(&mut next.status, work.task) = why,
            Some(why) if matches!(work, Work::Scan(_)) => {
                next.status.scan.fail();
                condition(
                    inputs,
                    &mut next.status,
                    scanned::CONDITION,
                    ConditionStatus::False,
                    scanned::SOURCE_UNREADABLE,
                    &why,
                );
            }
            Some(why) => match mount.and_then(|mount| next.mounts.get_mut(&mount.metadata.name)) {
                Some(status) => {
                    status.phase = DatasetMountPhase::Pending;
                    status.reason = Reason::Unset;
                    status.message = why;
                }
                None => {
                    cache_refusals.insert(cluster, why);
                }
            },
        }
    }
    // A relay is not needed once the cache that reads through it has been refused.
    next.assignments
        .retain(|(_, work)| !matches!(&work.0, Work::Serve(serve) if cache_refusals.contains_key(&serve.peer)));
    show_refusals(inputs, next, cache_refusals);
    if !grants.is_open() && !inputs.scope().is_unbound() {
        next.status.outside = outside(inputs, next);
    }
}

/// Shows in the status of each engine and CacheLocation why its cluster was refused. `unserved` has the reasons by
/// cluster. The CacheLocation is dropped instead if the hub may not choose that cluster for the dataset.
fn show_refusals(inputs: &Inputs<'_>, next: &mut Plan, mut unserved: BTreeMap<String, String>) {
    for engine in &mut next.status.engines {
        if let Some(why) = unserved.get(&engine.cluster) {
            engine.ready = false;
            engine.message = why.clone();
        }
    }
    next.cache_locations.retain_mut(|location| {
        let Some(why) = unserved.remove(&location.spec.cluster) else { return true };
        let engine = location.status.take().unwrap_or_default().engine;
        let phase = CachePhase::Failed.as_str().to_owned();
        location.status = Some(CacheLocationStatus { engine, phase, message: why, ..Default::default() });
        inputs.scope().may_choose(&location.spec.cluster)
    });
}

/// The refusals of relays that lack a grant, by the cluster that reads through them. A cache needs the grant for its
/// source even if another cluster opens that source for it.
fn refused_relays(inputs: &Inputs<'_>, next: &Plan) -> BTreeMap<String, String> {
    let boundary = Boundary::of(&inputs.registry.grants, inputs.clusters, &inputs.dataset.metadata);
    let refusal = |(cluster, WorkById(work)): &(String, WorkById)| {
        let Work::Serve(serve) = work else { return None };
        let mut work = work.clone();
        confine(inputs, &boundary, cluster, &mut work);
        Some((serve.peer.clone(), boundary.refusal(cluster, &work)?))
    };
    next.assignments.iter().filter_map(refusal).collect()
}

/// Restricts the folders in an assignment to those that the namespace is granted. Returns a refusal if the work is a
/// writable mount or engine, and the namespace may not write to the dataset.
fn confine(inputs: &Inputs<'_>, boundary: &Boundary<'_>, cluster: &str, work: &mut Work) -> Option<String> {
    let write_refusal = boundary.scope.write_refusal(inputs.dataset);
    if matches!(
        work,
        Work::Scan(_) | Work::Contents(_) | Work::Watch(_) | Work::Cache(_) | Work::Mount(_) | Work::Serve(_)
    ) {
        boundary.confine_sources(inputs.dataset, cluster, lending::endpoints_mut(work));
    }
    match work {
        Work::Mount(mount) => {
            mount.folder_access = boundary.folder_access(cluster);
            let writes_to_source = mount.write_targets.iter().any(|target| !target.uri.is_engine());
            if writes_to_source { write_refusal } else { None }
        }
        Work::Engine(engine) => {
            // Locations that only the engine reads are restricted by the rights of whoever configured the runtime. The
            // others are restricted like the dataset's sources.
            let (engine_endpoints, native_endpoints): (Vec<_>, Vec<_>) = engine
                .mounts
                .iter_mut()
                .map(|mount| &mut mount.endpoint)
                .partition(|endpoint| endpoint.uri.is_engine());
            let author_boundary = if has_users_runtime(inputs) { boundary.of_user() } else { *boundary };
            engine_endpoints.into_iter().for_each(|endpoint| author_boundary.confine(cluster, endpoint));
            boundary.confine_sources(inputs.dataset, cluster, native_endpoints);
            if engine.writable { write_refusal } else { None }
        }
        Work::Cache(cache) => {
            if write_refusal.is_some() {
                cache.write_targets.clear();
            }
            None
        }
        _ => None,
    }
}

/// Whether an administrator's dataset has a runtime that an ordinary user has configured, even if only through the
/// runtime's Secret.
fn has_users_runtime(inputs: &Inputs<'_>) -> bool {
    inputs.runtimes.iter().any(|runtime| !runtime.is_trusted) && grants::is_exempt(&inputs.dataset.metadata)
}

/// Whether an administrator's mount, Placement or runtime asks for the dataset in this cluster. The dataset may then be
/// cached there even though its namespace is not granted the cluster.
fn serves_administrator(inputs: &Inputs<'_>, next: &Plan, cluster: &String) -> bool {
    let is_mounted = |mount: &&DatasetMount| mount.spec.cluster == *cluster && grants::is_exempt(&mount.metadata);
    inputs.mounts.iter().any(is_mounted)
        || (next.status.engine_in(cluster).is_some() && inputs.runtimes.iter().any(|runtime| runtime.is_trusted))
        || inputs.placements.iter().any(|(placement, _)| {
            Scope::of(&inputs.registry.grants, &placement.metadata)
                .may_place(cluster, placement.spec.clusters.names.contains(cluster))
        })
}

/// Lists the dataset's local sources, copies and caches that its namespace is not granted, each with the reason.
fn outside(inputs: &Inputs<'_>, next: &Plan) -> Vec<OutsidePlace> {
    let scope = inputs.scope();
    let mut places = Vec::new();
    let new_place = |kind: &str, cluster: &String, reason: String| OutsidePlace {
        kind: kind.to_owned(),
        cluster: cluster.clone(),
        reason,
        ..OutsidePlace::default()
    };
    // The sources in the spec still have their files after a cutover, so they are checked in the cluster that listed
    // them before the cutover.
    let listing_cluster =
        next.status.cutover.as_ref().map_or(&next.status.source_cluster, |cutover| &cutover.previous_cluster);
    for (_, uri) in inputs.dataset.spec.readable_mounts().into_iter().filter(|(_, uri)| uri.is_local()) {
        let Some(cluster) = listing_cluster else { break };
        let folder_need = Need::Folder { cluster: Some(cluster.clone()), path: uri.path().to_owned() };
        let need = if uri.is_folder() && !scope.is_exempt() { folder_need } else { Need::Cluster(cluster.clone()) };
        places.extend(
            scope.lacks(&[need]).map(|why| OutsidePlace { uri: uri.to_string(), ..new_place("source", cluster, why) }),
        );
    }
    for copy in &next.status.homes {
        let refusal = inputs.storages.get(&copy.storage).and_then(|storage| scope.copy_refusal(storage, false));
        places.extend(refusal.map(|why| OutsidePlace {
            storage: copy.storage.clone(),
            uri: copy.uri.clone(),
            bytes: Some(copy.bytes.saturating_add(copy.kept_bytes)),
            ..new_place(if copy.mirror { "mirror" } else { "home" }, &copy.cluster, why)
        }));
    }
    for (cluster, _) in next.assignments.iter().filter(|(_, work)| matches!(work.0, Work::Cache(_))) {
        places.extend(scope.lacks(&[Need::Cluster(cluster.clone())]).map(|why| new_place("cache", cluster, why)));
    }
    places
}
