//! ③ What stands between a pass and its target: the neighbours of that place, and the claim of the copy there.

use super::context::{Next, State};
use super::follow;
use crate::claim::{Claim, DIRECTORY};
use crate::claims::{self, Hold};
use crate::cutover::CATALOG_DIRECTORY;
use crate::desired::{Endpoint, MigrateWork, Task};
use crate::guard::Guard;
use crate::kinds::{Dataset, Home, MigrateMode, OperationPhase, Storage};
use crate::neighbours::{self, Occupant, Target};
use crate::report::{MigrateReport, PassResult, Problem};
use crate::uri::Uri;
use crate::{folders, route};

/// The guard for a place that the operation writes to, or the refusal.
fn guard(state: &State<'_>, dataset: &Dataset, endpoint: &Endpoint, cluster: &str) -> Result<Guard, String> {
    let (inputs, meta) = (state.inputs, &dataset.metadata);
    let spec = &inputs.operation.spec;
    let is_in_source = |storage: &Storage| {
        dataset.sources().iter().any(|source| crate::uri::contains(&source.mount_point, &storage.spec.uri))
    };
    let advice = match spec.mode {
        _ if spec.to.external_storage.is_some() => "choose another location",
        MigrateMode::Sync | MigrateMode::Cutover if state.storage().is_some_and(is_in_source) => {
            "choose another Storage, or exclude this one from the source"
        }
        MigrateMode::Sync | MigrateMode::Cutover => "choose another --path",
        MigrateMode::Copy | MigrateMode::Move => "choose another Storage",
        MigrateMode::Verify => "it is not repaired while that is so",
    };
    let only_checks = spec.mode == MigrateMode::Verify || spec.source_lost;
    let storage = if only_checks { checked_storage(state) } else { state.storage() };
    let is_itself = |home: &&Home| {
        let is_same_kind = only_checks || home.mirror != spec.mode.makes_new_copy();
        is_same_kind && home.uri == endpoint.uri.to_string() && storage.is_some_and(|storage| home.is_in(storage))
    };
    let home = state.known.homes.iter().find(is_itself);
    let itself = home.map(Home::id);
    let own = neighbours::of_dataset(dataset, inputs.storages);
    let others = inputs.registry.occupants.iter().filter(|it| !it.is_of(&meta.namespace, &meta.name));
    let target = Target { endpoint, cluster, dataset: (&meta.namespace, &meta.name), advice };
    let came_first = home.is_some_and(neighbours::is_established_mirror);
    let others = others.filter(|it| !(came_first && it.is_source_on(target, inputs.clusters)));
    let occupants = own.iter().filter(|it: &&Occupant| Some(&it.copy) != itself.as_ref()).chain(others);
    neighbours::guard(target, occupants, inputs.clusters)
}

/// The Storage of the copy that a verification is at, or else the operation's.
fn checked_storage<'a>(state: &State<'a>) -> Option<&'a Storage> {
    state.status.copies.last().map_or_else(|| state.storage(), |copy| state.inputs.storages.get(&copy.storage))
}

/// A follower outlasts a claim that is not its own, even in its first pass.
fn refuse(state: &mut State<'_>, reason: &str, message: &str) -> Next {
    if reason == Problem::NOT_OWNER {
        follow::end_pass(state, OperationPhase::Failed, reason, message)
    } else {
        follow::fail_unless_begun(state, reason, message)
    }
}

/// Refuses a copy at `uri` whose names show that the place is taken.
pub(super) fn check_place(state: &mut State<'_>, dataset: &Dataset, storage: &Storage, uri: &Uri) -> Result<(), Next> {
    let is_mirror = !state.inputs.operation.spec.mode.makes_new_copy();
    let inside = Uri::parse(&storage.spec.uri).ok().and_then(|base| uri.path().strip_prefix(base.path()));
    let is_new = !state.known.homes.iter().any(|home| home.is_in(storage) && home.uri == uri.to_string());
    let reserved = if uri.path().split('/').any(|name| name == DIRECTORY) {
        Some("the files that are kept for earlier versions")
    } else {
        (is_new && inside.and_then(|path| path.split('/').nth(1)) == Some(CATALOG_DIRECTORY))
            .then_some("the exports of the catalog")
    };
    let checked = match reserved {
        Some(what) => {
            Err(format!("{uri} overlaps {what}; choose another {}", if is_mirror { "--path" } else { "Storage" }))
        }
        None => guard(state, dataset, &route::storage_endpoint(storage, uri.clone()), &storage.spec.cluster).map(drop),
    };
    checked.map_err(|why| refuse(state, Problem::OVERLAP, &why))
}

/// Whether the user's consent to take the copy over is still to be used.
pub(super) fn takes_over(state: &State<'_>) -> bool {
    state.inputs.operation.spec.take_over && !state.status.passes.took_over
}

/// Holds back work on a copy whose claim is not known to be the dataset's.
pub(super) fn check_claim(state: &mut State<'_>, home: &Home) -> Result<(), Next> {
    match Hold::of(home).filter(|_| !takes_over(state)) {
        None => Ok(()),
        Some(Hold::Unconfirmed(why)) => Err(state.wait(format!("waiting because {why}"))),
        Some(Hold::Conflict(why)) => Err(refuse(state, Problem::NOT_OWNER, &why)),
    }
}

/// Gives a pass that begins its guard, and counts it in the claim of its copy.
pub(super) fn attach(state: &mut State<'_>, executor: &str, work: &mut MigrateWork) -> Result<(), Next> {
    let (inputs, Some(dataset)) = (state.inputs, state.dataset()) else { return Ok(()) };
    if work.root.is_none() {
        let reader = work.relay.as_ref().map_or(executor, |relay| &relay.cluster);
        work.folders = folders::check(&dataset, reader, inputs.clusters);
    }
    let spec = &inputs.operation.spec;
    let only_reads = spec.undo || spec.old_source || (*work.task() == Task::Check && work.sources.is_empty());
    // An import is meant to write into the dataset's source.
    if only_reads || spec.to.dataset.is_some() {
        return Ok(());
    }
    let mut guard = match guard(state, &dataset, &work.target, executor) {
        Ok(guard) => guard,
        Err(why) => {
            super::running::interrupt_mirror(state, work, false);
            state.charge = None;
            return Err(refuse(state, Problem::OVERLAP, &why));
        }
    };
    let storage = if *work.task() == Task::Check { checked_storage(state) } else { state.storage() };
    if let Some(storage) = storage {
        let uri = work.target.uri.to_string();
        let at = state.known.homes.iter().position(|home| home.is_in(storage) && home.uri == uri);
        let mut home = at.map_or_else(|| state.new_home(storage, work), |at| state.known.homes[at].clone());
        let mut claim: Claim = claims::wanted(&dataset, &state.known, &home, inputs.registry);
        // A place that is new to the dataset may have a copy of the team that had the namespace's name before.
        let may_inherit = !claim.predecessor.is_empty() && home.root.is_empty();
        let takes_over = takes_over(state) && (!may_inherit || inputs.operation.metadata.trusted() == Some(true));
        // The switch must not come before the record, or a hub that is lost between them would leave no trace of it.
        let is_proof = spec.mode == MigrateMode::Cutover && state.status.passes.deadline.is_some();
        claim.is_source |= is_proof;
        let writes = *work.task() != Task::Check;
        if writes {
            if takes_over {
                claims::take_over(&mut home, inputs.now);
            }
            claims::count_pass(&mut home, &claim);
        }
        let writer = format!("{} {}", work.operation, inputs.now);
        guard.claim = claims::token(&home, storage, claim, writes.then_some(&writer));
        if work.is_dry_run() {
            // Passes and tags go on beside it, so only a claim that is somebody else's stops it.
            guard.claim.iter_mut().for_each(|(_, token)| token.known = u64::MAX);
        } else {
            guard.claim.iter_mut().for_each(|(_, token)| token.always = is_proof);
            state.status.passes.took_over |= takes_over && writes;
            if let Some(at) = at {
                state.known.homes[at] = home;
            }
        }
    }
    work.guard = Some(Box::new(guard));
    Ok(())
}

/// Records what the agent of a pass that has ended found of its claim and its folders.
pub(super) fn ended(state: &mut State<'_>, cluster: &str, work: &MigrateWork, report: &MigrateReport) {
    let refusal = report.problem.as_ref().filter(|problem| problem.reason == Problem::NOT_OWNER);
    // A repair or a dry run does not count in the claim, which may have moved on since it was assigned.
    if let Some(problem) = refusal.filter(|_| *work.task() != Task::Check && !work.is_dry_run())
        && let Some(home) = state.home_of(work).filter(|home| !home.root.is_empty() || !home.mirror)
    {
        claims::lose(home, &problem.message, false);
    }
    // The claim has such a pass even if the version is the same, and so must the description.
    let had_work = |it: &PassResult| it.stopped_by.is_none() && (!it.changes.is_empty() || it.changes.compared > 0);
    if let Some(home) =
        state.home_of(work).filter(|_| work.updates_mirror() && report.result.as_deref().is_some_and(had_work))
    {
        home.claim.changed_at = home.claim.counter;
    }
    let found = report.result.as_ref().map_or(&[][..], |result| &result.folders);
    if let Some(dataset) = state.inputs.dataset.filter(|_| !found.is_empty() && !work.folders.is_elsewhere)
        && let Some(owner) = state.known.source_folders.first().map(|folder| folder.cluster.clone())
        && folders::share_machine(&owner, cluster, state.inputs.clusters)
        && found.len() == state.known.source_folders.len()
        && found.iter().zip(&state.known.source_folders).all(|(found, known)| found.uri == known.uri)
    {
        folders::record(dataset, &mut state.known, &owner, found);
    }
}
