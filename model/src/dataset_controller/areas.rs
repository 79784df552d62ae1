//! ③⑧ Maintains the areas of a dataset's homes: removes the files that no version needs any more, and hands the kept versions
//! of a replaced home to its successor before it is removed.

use super::context::{Inputs, Plan, WorkById, condition, key, report};
use super::{candidates, ownership};
use crate::claims::Hold;
use crate::desired::{Endpoint, KeepWork, Work};
use crate::guard::Guard;
use crate::kinds::dataset::{Maintenance, MaintenanceFailure};
use crate::kinds::{Dataset, DatasetStatus, Home, HomeState, Storage};
use crate::manifest::short_hash;
use crate::meta::ConditionStatus;
use crate::report::{Inventory, KeepReport, Report};
use crate::versions::{Keeping, keeping};
use crate::{features, home_state, kept, route};

/// The dataset has these conditions only while they are false.
const VERSIONS_KEPT: &str = "VersionsKept";
const AREAS_MAINTAINED: &str = "KeptFilesMaintained";

pub(super) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut problems = Vec::new();
    for at in 0..next.status.homes.len() {
        let mut home = next.status.homes[at].clone();
        let Some(storage) = inputs.storages.get(&home.storage) else { continue };
        home.keeping.fills_storage = home.mirror && kept::area(&home, storage).is_none();
        home.keeping.pass.take_if(|operation| !inputs.syncs.contains(operation));
        // Until a take-over is recorded, the claim would refuse the work.
        let is_taking_over = home.claim.taken_over && home.claim.writing.is_some();
        if home.state == HomeState::Removing || home.claim.conflict.is_some() {
            home.keeping.maintenance = None;
        } else if home.keeping.pass.is_none() && Hold::of(&home).is_none() && !is_taking_over {
            let problem = maintain(inputs, next, &mut home, storage).err();
            problems.extend(problem.map(|why| format!("{}: {why}", home.uri)));
        }
        next.status.homes[at] = home;
    }
    problems.extend(release_replaced(inputs, &mut next.status));
    show(inputs, &mut next.status, AREAS_MAINTAINED, "Blocked", &problems);
    let unkept = unkept(inputs, &next.status);
    show(inputs, &mut next.status, VERSIONS_KEPT, "NoCopy", &unkept);
}

fn show(inputs: &Inputs<'_>, status: &mut DatasetStatus, kind: &str, reason: &str, problems: &[String]) {
    const NAMED: usize = 5;
    if problems.is_empty() {
        status.conditions.retain(|condition| condition.kind != kind);
    } else {
        condition(
            inputs,
            status,
            kind,
            ConditionStatus::False,
            reason,
            &problems[..problems.len().min(NAMED)].join("; "),
        );
    }
}

/// The tagged versions that no copy keeps, newest first.
fn unkept(inputs: &Inputs<'_>, status: &DatasetStatus) -> Vec<String> {
    let dataset = std::cell::LazyCell::new(|| Dataset { status: Some(status.clone()), ..inputs.dataset.clone() });
    let tagged = status.versions.iter().rev().filter(|version| !version.tags.is_empty());
    let unkept = tagged.filter_map(|version| match keeping(&dataset, version) {
        Keeping::NotKept(why) => Some(format!("{}: {why}", kept::label(version))),
        _ => None,
    });
    unkept.collect()
}

/// Takes the result of a home's maintenance, and assigns the next. The error says what is in the way.
fn maintain(inputs: &Inputs<'_>, next: &mut Plan, home: &mut Home, storage: &Storage) -> Result<(), String> {
    if let Some(task) = home.keeping.maintenance.take()
        && let Some(work) = work(inputs, &next.status, home, storage, &task)
    {
        let nothing = KeepReport::default();
        let reported = if let Some(Report::Keep(it)) = report(inputs, &task.cluster, &work) { it } else { &nothing };
        let problem = reported.problem.as_ref().map(|it| (it.retrying, format!("{}: {}", it.reason, it.message)));
        let failure = match (&reported.inventory, problem) {
            (Some(_), _) | (None, Some((false, _))) if !task.candidates.is_empty() => {
                candidates::record(&mut next.status.versions, home, &task.candidates, &reported.covered);
                None
            }
            (Some(inventory), _) => finish(&next.status, home, &task, inventory),
            (None, Some((false, message))) => Some(message),
            (None, problem) => {
                next.assignments.insert((task.cluster.clone(), WorkById(work)));
                home.keeping.maintenance = Some(task);
                return problem.map_or(Ok(()), |(_, message)| Err(message));
            }
        };
        let attempt = fingerprint(home, storage, &task);
        home.keeping.failure = failure.map(|message| MaintenanceFailure { attempt, message });
    }
    if inputs.clusters.get(&home.cluster).is_some_and(|it| !features::supports(it, features::KEPT_IMPORTS)) {
        // An older agent cannot compare, and a tag must not wait for that.
        let candidates = candidates::due(inputs.dataset, &next.status, home);
        candidates::record(&mut next.status.versions, home, &candidates, &[]);
    }
    let Some(task) = due(inputs, &next.status, home) else {
        home.keeping.failure = None;
        return Ok(());
    };
    if let Some(failure) = home.keeping.failure.as_ref().filter(|it| it.attempt == fingerprint(home, storage, &task)) {
        return Err(format!("{}; it is tried again after the next sync or verification", failure.message));
    }
    // Syncs would wait for a task that cannot begin.
    let cluster = inputs.clusters.get(&task.cluster).filter(|cluster| route::is_available(cluster));
    let cluster = cluster.ok_or_else(|| format!("cluster {} is not connected", task.cluster))?;
    features::cluster_too_old(cluster, &[features::KEPT_VERSIONS.to_owned()]).map_or(Ok(()), Err)?;
    if let Some(work) = work(inputs, &next.status, home, storage, &task) {
        if task.candidates.is_empty() {
            kept::retain(home, &task.roots);
        }
        task.imports.iter().for_each(|root| kept::add(&mut home.keeping.written_for, root));
        next.assignments.insert((task.cluster.clone(), WorkById(work)));
        home.keeping.maintenance = Some(task);
    }
    Ok(())
}

/// Changes when it is worth trying a failed task again.
fn fingerprint(home: &Home, storage: &Storage, task: &Maintenance) -> String {
    let mut roots = task.roots.clone();
    roots.sort();
    short_hash(&format!("{roots:?} {} {} {}", task.from, home.verified_time, storage.metadata.generation), 16)
}

/// Records a task that has run to its end. Returns why a version could not be taken over.
fn finish(status: &DatasetStatus, home: &mut Home, task: &Maintenance, inventory: &Inventory) -> Option<String> {
    home.kept_bytes = inventory.bytes;
    home.keeping.written_for.clone_from(&task.roots);
    let mut failure = None;
    for (root, missing) in &inventory.versions {
        if let Some(path) = missing {
            let version = kept::describe(status, std::slice::from_ref(root));
            failure = Some(format!("the previous copy lacks {path:?} of {version}, and stays while that is kept"));
        } else {
            kept::add(&mut home.kept, root);
            home.keeping.damaged.remove(root);
        }
    }
    failure
}

/// The maintenance that a home needs.
fn due(inputs: &Inputs<'_>, status: &DatasetStatus, home: &Home) -> Option<Maintenance> {
    let mut roots = home.keeping.written_for.clone();
    roots.retain(|root| (home.root == *root || home.kept.contains(root)) && kept::is_wanted(status, home, root));
    let mut replaced =
        status.homes.iter().filter(|old| old.keeping.replaced_by.as_ref().is_some_and(|id| *id == home.id()));
    let handover = replaced.find_map(|old| {
        let imports = outstanding(status, old, home);
        let is_due = home.state == HomeState::Ready && old.state != HomeState::Removing && !imports.is_empty();
        is_due.then_some((executor(inputs, old, home)?, old.id(), imports))
    });
    let collection = || (roots != home.keeping.written_for).then(|| (home.cluster.clone(), String::new(), Vec::new()));
    let Some((cluster, from, imports)) = handover.or_else(collection) else { return comparison(inputs, status, home) };
    imports.iter().for_each(|root| kept::add(&mut roots, root));
    let id = short_hash(&format!("{} {roots:?} {from} {}", home.id(), inputs.now), 16);
    Some(Maintenance { id, cluster, roots, from, imports, candidates: Vec::new() })
}

/// The search for tagged versions among a home's files. It leaves the area as it is.
fn comparison(inputs: &Inputs<'_>, status: &DatasetStatus, home: &Home) -> Option<Maintenance> {
    let candidates = candidates::due(inputs.dataset, status, home);
    let cluster = inputs.clusters.get(&home.cluster)?;
    if candidates.is_empty() || !route::is_available(cluster) {
        return None;
    }
    let id = short_hash(&format!("{} {candidates:?} {}", home.id(), inputs.now), 16);
    let (cluster, roots) = (home.cluster.clone(), home.keeping.written_for.clone());
    Some(Maintenance { id, cluster, roots, candidates, ..Maintenance::default() })
}

/// The versions for which a replaced home stays. One that was migrated to the successor's Storage on its own has arrived too.
fn outstanding(status: &DatasetStatus, old: &Home, new: &Home) -> Vec<String> {
    let stays_beside = |it: &&Home| it.storage == new.storage && !it.mirror && it.keeping.replaced_by.is_none();
    let mut roots = kept::to_hand_over(status, old, new);
    roots.retain(|root| !status.homes.iter().filter(stays_beside).any(|home| home.is_ready_with(root)));
    roots
}

/// The cluster whose agent reaches both homes.
fn executor(inputs: &Inputs<'_>, old: &Home, new: &Home) -> Option<String> {
    let ends = [route::home_source(old, inputs.storages)?, route::home_source(new, inputs.storages)?];
    // Only its own cluster reaches a folder. Between buckets, a granted one stands in.
    let (scope, has_folder) = (inputs.scope(), ends.iter().any(|end| end.endpoints.iter().any(|it| it.uri.is_local())));
    let others = inputs
        .clusters
        .iter()
        .take_while(|_| !scope.may_choose(&new.cluster))
        .filter(|(_, it)| route::is_available(it));
    [&new.cluster, &old.cluster]
        .into_iter()
        .chain(others.map(|(name, _)| name))
        .filter(|name| has_folder || scope.may_choose(name))
        .find(|name| ends.iter().all(|end| end.opened_by(name, inputs.clusters)))
        .cloned()
}

/// `None` if the task's cluster or origin is gone.
fn work(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    home: &Home,
    storage: &Storage,
    task: &Maintenance,
) -> Option<Work> {
    inputs.clusters.get(&task.cluster)?;
    let origin = status.homes.iter().find(|old| old.id() == task.from && old.state != HomeState::Removing);
    let import = |root: &String| route::version_source(origin?, inputs.storages, root)?.endpoints.pop();
    Some(Work::Keep(KeepWork {
        dataset: key(inputs.dataset),
        request: task.id.clone(),
        area: route::storage_endpoint(storage, kept::area(home, storage)?),
        root: home.root.clone(),
        roots: task.roots.clone(),
        imports: task.imports.iter().map(import).collect::<Option<Vec<Endpoint>>>()?,
        candidates: task.candidates.clone(),
        guard: Some(Box::new(ownership::guard(inputs, status, home, Guard::default()))),
    }))
}

/// Marks the replaced homes that have nothing left to hand over for removal. Returns why others never will.
fn release_replaced(inputs: &Inputs<'_>, status: &mut DatasetStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for at in 0..status.homes.len() {
        let old = &status.homes[at];
        let Some(id) = old.keeping.replaced_by.as_ref().filter(|_| old.state != HomeState::Removing) else { continue };
        let successor = status.homes.iter().find(|new| new.id() == *id && new.state != HomeState::Removing);
        let Some(new) = successor.filter(|_| !inputs.dataset.has_source_in(old)) else {
            status.homes[at].keeping.replaced_by = None;
            continue;
        };
        let roots = outstanding(status, old, new);
        if !roots.is_empty() && executor(inputs, old, new).is_none() {
            problems.push(format!(
                "{} stays for {}, because no agent reaches both it and Storage {storage}: run `fluvial migrate {}@VERSION --to {storage}`",
                old.uri,
                kept::describe(status, &roots),
                inputs.dataset.metadata.name,
                storage = new.storage,
            ));
        } else if roots.is_empty() && new.state == HomeState::Ready && inputs.migrations.is_empty() {
            // A running migration may be reading it.
            home_state::retired(&mut status.homes[at]);
        }
    }
    problems
}
