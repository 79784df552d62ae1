//! ③⑧ Maintains the *area* of each copy: the directory in which replaced files are set aside for kept versions.
//!
//! Maintenance removes the files that no version needs any more. It also moves the kept versions of a replaced copy to
//! its successor, before the replaced copy is removed.

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::data::dataset::{
    CopyState, Dataset, DatasetCopy, DatasetStatus, Maintenance, MaintenanceFailure,
};
use fluvial_kinds::kinds::data::storage::Storage;

use super::{candidates, ownership};
use crate::copies::claims::Hold;
use crate::copies::versions::{Keeping, keeping};
use crate::copies::{copy_state, kept};
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, report, show_problems};
use crate::protocol::desired::{Endpoint, KeepWork, Work};
use crate::protocol::preconditions::Preconditions;
use crate::protocol::report::{Inventory, KeepReport, Report};
use crate::routing::route::{self};

/// The names of this module's conditions. Each appears in the dataset's status only while it is false.
const VERSIONS_KEPT: &str = "VersionsKept";
pub(super) const AREAS_MAINTAINED: &str = "KeptFilesMaintained";
const ATTRIBUTES_KEPT: &str = "AttributesKept";

/// Maintains the set-aside files of every copy, retires replaced copies, and sets the conditions that report problems
/// with kept versions and attributes.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let mut problems = Vec::new();
    for index in 0..next.status.homes.len() {
        let mut copy = next.status.homes[index].clone();
        let Some(storage) = inputs.storages.get(&copy.storage) else { continue };
        copy.keeping.fills_storage = copy.mirror && kept::fills_storage(&copy.uri, storage);
        // Forget a pass whose sync has ended.
        copy.keeping.pass.take_if(|operation| !inputs.syncs.contains(operation));
        // Until a user's take-over is written to the claim, the agent would refuse maintenance because of the old
        // claim.
        let is_taking_over = copy.claim.taken_over && copy.claim.writing.is_some();
        if copy.state == CopyState::Removing || copy.claim.conflict.is_some() {
            copy.keeping.maintenance = None;
        } else if copy.keeping.pass.is_none() && Hold::of(&copy).is_none() && !is_taking_over {
            let problem = maintain(inputs, next, &mut copy, storage).err();
            problems.extend(problem.map(|why| format!("{}: {why}", copy.uri)));
        }
        next.status.homes[index] = copy;
    }

    // Retire the replaced copies, then set or clear the three conditions.
    problems.extend(release_replaced(inputs, &mut next.status));
    show_problems(inputs, &mut next.status, AREAS_MAINTAINED, "Blocked", &problems);
    let unkept_versions = unkept(inputs, &next.status);
    show_problems(inputs, &mut next.status, VERSIONS_KEPT, "NoCopy", &unkept_versions);
    let advice = |copy: &DatasetCopy| {
        format!(
            "objects in {} lack their content types, metadata and tags: a sync from the source to Storage {} adds them",
            copy.uri, copy.storage
        )
    };
    let copies_without_attributes =
        next.status.homes.iter().filter(|copy| copy.keeping.lacks_attributes && !inputs.dataset.has_source_in(copy));
    let attribute_problems: Vec<String> = copies_without_attributes.map(advice).collect();
    show_problems(inputs, &mut next.status, ATTRIBUTES_KEPT, "CopiedFromFolder", &attribute_problems);
}

/// One message for each tagged version that no copy keeps, newest first.
fn unkept(inputs: &Inputs<'_>, status: &DatasetStatus) -> Vec<String> {
    let dataset = std::cell::LazyCell::new(|| Dataset { status: Some(status.clone()), ..inputs.dataset.clone() });
    let tagged = status.versions.iter().rev().filter(|version| !version.tags.is_empty());
    let unkept = tagged.filter_map(|version| match keeping(&dataset, version) {
        Keeping::NotKept(why) => Some(format!("{}: {why}", kept::label(version))),
        _ => None,
    });
    unkept.collect()
}

/// Records the result of a copy's maintenance task, and assigns the next task if one is due. The error says what blocks
/// the maintenance.
fn maintain(inputs: &Inputs<'_>, next: &mut Plan, copy: &mut DatasetCopy, storage: &Storage) -> Result<(), String> {
    // Follow the running task: keep it assigned until it ends, and then record its result.
    if let Some(task) = copy.keeping.maintenance.take()
        && let Some(work) = work(inputs, &next.status, copy, storage, &task)
    {
        let empty_report = KeepReport::default();
        let task_report =
            if let Some(Report::Keep(keep)) = report(inputs, &task.cluster, &work) { keep } else { &empty_report };
        let problem_message =
            task_report.problem.as_ref().map(|problem| format!("{}: {}", problem.reason, problem.message));
        let has_failed = task_report.problem.as_ref().is_some_and(|problem| !problem.retrying);
        if task_report.inventory.is_none() && !has_failed {
            next.assignments.insert((task.cluster.clone(), WorkById(work)));
            copy.keeping.maintenance = Some(task);
            return problem_message.map_or(Ok(()), Err);
        }
        let failure = if !task.candidates.is_empty() {
            candidates::record(&mut next.status.versions, copy, &task.candidates, &task_report.covered);
            None
        } else if let Some(inventory) = &task_report.inventory {
            finish(&next.status, copy, &task, inventory)
        } else {
            problem_message
        };
        let attempt = fingerprint(copy, storage, &task);
        copy.keeping.failure = failure.map(|message| MaintenanceFailure { attempt, message });
    }

    // Start the next task, unless it has already failed in the same circumstances.
    let Some(task) = due(inputs, &next.status, copy) else {
        copy.keeping.failure = None;
        return Ok(());
    };
    if let Some(failure) =
        copy.keeping.failure.as_ref().filter(|failure| failure.attempt == fingerprint(copy, storage, &task))
    {
        return Err(format!("{}; it is tried again after the next sync or verification", failure.message));
    }
    // Syncs wait for maintenance, so a task is started only if its cluster is available.
    if !inputs.clusters.get(&task.cluster).is_some_and(route::is_available) {
        return Err(route::absence(&task.cluster, inputs.clusters));
    }
    if copy.outage.is_some() {
        return Err(format!("it is {}", copy.state_name().to_lowercase()));
    }
    if let Some(work) = work(inputs, &next.status, copy, storage, &task) {
        if task.candidates.is_empty() {
            kept::retain(copy, &task.roots);
        }
        task.imports.iter().for_each(|root| kept::add(&mut copy.keeping.written_for, root));
        next.assignments.insert((task.cluster.clone(), WorkById(work)));
        copy.keeping.maintenance = Some(task);
    }
    Ok(())
}

/// A hash of a task's circumstances. A failed task is tried again only when this hash changes.
fn fingerprint(copy: &DatasetCopy, storage: &Storage, task: &Maintenance) -> String {
    let mut roots = task.roots.clone();
    roots.sort();
    let recovered_time = storage.status.as_ref().and_then(|status| status.recovered_time);
    // A task that only deletes files is cheap, so it is also retried whenever the copy's `seen_time` advances.
    let only_deletes = task.imports.is_empty() && task.candidates.is_empty();
    let seen_time = if only_deletes { copy.seen_time } else { None };
    let verified_time = copy.verified_time;
    let generation = storage.metadata.generation;
    short_hash(&format!("{roots:?} {} {verified_time} {generation} {recovered_time:?} {seen_time:?}", task.from), 16)
}

/// Records the result of a finished maintenance task in its copy. Returns a message if a version could not be imported
/// from the copy that this one replaces.
fn finish(status: &DatasetStatus, copy: &mut DatasetCopy, task: &Maintenance, inventory: &Inventory) -> Option<String> {
    copy.kept_bytes = inventory.bytes;
    copy.keeping.written_for.clone_from(&task.roots);
    copy.keeping.needs_cleanup = false;
    let mut failure = None;
    for (root, missing) in &inventory.versions {
        if let Some(path) = missing {
            let version = kept::describe(status, std::slice::from_ref(root));
            failure = Some(format!("the previous copy lacks {path:?} of {version}, and stays while that is kept"));
        } else {
            kept::add(&mut copy.kept, root);
            kept::clear_damage(copy, root);
        }
    }
    failure
}

/// The next maintenance task for a copy: importing versions from a copy that it replaces, removing files that no
/// version needs, or else searching its files for tagged versions.
fn due(inputs: &Inputs<'_>, status: &DatasetStatus, copy: &DatasetCopy) -> Option<Maintenance> {
    // Of the versions that have set-aside files, keep those that are still wanted.
    let mut wanted_roots = copy.keeping.written_for.clone();
    wanted_roots.retain(|root| (copy.root == *root || copy.kept.contains(root)) && kept::is_wanted(status, copy, root));

    // A handover is (the cluster that does the work, the id of the replaced copy, the roots to import).
    let mut replaced_copies =
        status.homes.iter().filter(|old_copy| old_copy.keeping.replaced_by.as_ref().is_some_and(|id| *id == copy.id()));
    let handover = replaced_copies.find_map(|old_copy| {
        let imports = outstanding(status, old_copy, copy);
        if copy.state != CopyState::Ready || old_copy.state == CopyState::Removing || imports.is_empty() {
            return None;
        }
        Some((executor(inputs, old_copy, copy)?, old_copy.id(), imports))
    });
    let (cluster, old_copy_id, imports) = match handover {
        Some(handover) => handover,
        None if wanted_roots != copy.keeping.written_for || copy.keeping.needs_cleanup => {
            (copy.cluster.clone(), String::new(), Vec::new())
        }
        None => return comparison(inputs, status, copy),
    };
    imports.iter().for_each(|root| kept::add(&mut wanted_roots, root));
    let id = short_hash(&format!("{} {wanted_roots:?} {old_copy_id} {}", copy.id(), inputs.now), 16);
    Some(Maintenance { id, cluster, roots: wanted_roots, from: old_copy_id, imports, candidates: Vec::new() })
}

/// The maintenance task that searches a copy's files for tagged versions, without changing any file. `None` if there is
/// nothing to search for, or the copy's cluster is unavailable.
fn comparison(inputs: &Inputs<'_>, status: &DatasetStatus, copy: &DatasetCopy) -> Option<Maintenance> {
    let candidates = candidates::due(inputs.dataset, status, copy);
    let cluster = inputs.clusters.get(&copy.cluster)?;
    if candidates.is_empty() || !route::is_available(cluster) {
        return None;
    }
    let id = short_hash(&format!("{} {candidates:?} {}", copy.id(), inputs.now), 16);
    let cluster = copy.cluster.clone();
    let roots = copy.keeping.written_for.clone();
    Some(Maintenance { id, cluster, roots, candidates, ..Maintenance::default() })
}

/// The roots of the needed versions that the replaced copy `old` must still hand over to its successor `new`.
///
/// A version does not count if it was migrated to the successor's Storage as a separate copy.
fn outstanding(status: &DatasetStatus, old: &DatasetCopy, new: &DatasetCopy) -> Vec<String> {
    let stays_beside =
        |copy: &&DatasetCopy| copy.storage == new.storage && !copy.mirror && copy.keeping.replaced_by.is_none();
    let mut roots = kept::to_hand_over(status, old, new);
    roots.retain(|root| !status.homes.iter().filter(stays_beside).any(|copy| copy.is_ready_with(root)));
    roots
}

/// A cluster whose agent can reach both copies.
fn executor(inputs: &Inputs<'_>, old: &DatasetCopy, new: &DatasetCopy) -> Option<String> {
    let ends = [route::copy_source(old, inputs.storages)?, route::copy_source(new, inputs.storages)?];
    // A folder is reachable only from its own cluster. If both copies are in buckets, the cluster must be one that the
    // namespace is allowed to use.
    let scope = inputs.scope();
    let has_folder = ends.iter().any(|end| end.endpoints.iter().any(|endpoint| endpoint.uri.is_local()));
    let mut names = vec![&new.cluster, &old.cluster];
    if !scope.may_choose(&new.cluster) {
        names.extend(inputs.clusters.iter().filter(|(_, cluster)| route::is_available(cluster)).map(|(name, _)| name));
    }
    names
        .into_iter()
        .filter(|name| has_folder || scope.may_choose(name))
        .find(|name| ends.iter().all(|end| end.opened_by(name, inputs.clusters)))
        .cloned()
}

/// The assignment for a maintenance task. `None` if the task's cluster, or the copy that it imports from, no longer
/// exists.
fn work(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    copy: &DatasetCopy,
    storage: &Storage,
    task: &Maintenance,
) -> Option<Work> {
    inputs.clusters.get(&task.cluster)?;
    let origin = status.homes.iter().find(|old| old.id() == task.from && old.state != CopyState::Removing);
    let import = |root: &String| route::version_source(origin?, inputs.storages, root)?.endpoints.pop();
    // Another fleet may have inherited the kept files since, and added versions that this hub does not know.
    let mut preconditions = ownership::preconditions(inputs, status, copy, Preconditions::default());
    if let Some((_, token)) = &mut preconditions.claim {
        token.known_predecessor = Some(copy.claim.predecessor.clone());
    }
    Some(Work::Keep(KeepWork {
        dataset: inputs.dataset.work_key(),
        request: task.id.clone(),
        area: route::storage_endpoint(storage, kept::area(copy, storage)?),
        root: copy.root.clone(),
        roots: task.roots.clone(),
        imports: task.imports.iter().map(import).collect::<Option<Vec<Endpoint>>>()?,
        candidates: task.candidates.clone(),
        recorded_run: copy.keeping.displacing_runs.unwrap_or(0),
        preconditions: Some(Box::new(preconditions)),
    }))
}

/// Marks replaced copies for removal once their successors have all their kept versions. Returns a message for each
/// copy whose versions no agent can move.
fn release_replaced(inputs: &Inputs<'_>, status: &mut DatasetStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for index in 0..status.homes.len() {
        let old_copy = &status.homes[index];
        if old_copy.state == CopyState::Removing {
            continue;
        }
        let Some(successor_id) = &old_copy.keeping.replaced_by else { continue };
        let successor = status
            .homes
            .iter()
            .find(|new_copy| new_copy.id() == *successor_id && new_copy.state != CopyState::Removing);
        let new_copy = match successor {
            Some(new_copy) if !inputs.dataset.has_source_in(old_copy) => new_copy,
            _ => {
                status.homes[index].keeping.replaced_by = None;
                continue;
            }
        };
        let missing_roots = outstanding(status, old_copy, new_copy);
        if !missing_roots.is_empty() && executor(inputs, old_copy, new_copy).is_none() {
            problems.push(format!(
                "{} stays for {}, because no agent reaches both it and Storage {storage}: run `fluvial migrate {}@VERSION --to {storage}`",
                old_copy.uri,
                kept::describe(status, &missing_roots),
                inputs.dataset.metadata.name,
                storage = new_copy.storage,
            ));
        } else if missing_roots.is_empty() && new_copy.state == CopyState::Ready && inputs.migrations.is_empty() {
            // The copy is retired only while no migration runs, because a migration may be reading it.
            copy_state::retired(&mut status.homes[index]);
        }
    }
    problems
}
