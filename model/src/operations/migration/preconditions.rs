//! ③ The checks before a pass may write to its target: the target must not overlap other places, and the dataset must
//! hold the claim of the copy there.

use fluvial_base::copies::claim::{Claim, DIRECTORY};
use fluvial_base::copies::own_names::CATALOG_DIRECTORY;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::Uri;

use super::context::{Next, State};
use super::{follow, location_sync};
use crate::copies::claims::{self, Hold};
use crate::copies::overlaps::{self, Occupant, Target};
use crate::protocol::desired::{Endpoint, MigrateWork};
use crate::protocol::preconditions::Preconditions;
use crate::protocol::report::{MigrateReport, PassResult};
use crate::routing::route;
use crate::tenancy::folders;

/// Checks that `endpoint` overlaps no source, copy or repository that must not be overwritten. Returns the checks that
/// are left to the agent, or a refusal message.
fn preconditions(
    state: &State<'_>,
    dataset: &Dataset,
    endpoint: &Endpoint,
    cluster: &str,
) -> Result<Preconditions, String> {
    let inputs = state.inputs;
    let metadata = &dataset.metadata;
    let spec = &inputs.operation.spec;

    let advice = overlap_advice(state, dataset);

    // Find the dataset's copy at this very target, which is no obstacle.
    let only_checks = spec.mode == MigrateMode::Verify || state.action.replaces_lost_source();
    let storage = if only_checks { checked_storage(state) } else { state.storage() };
    let is_target_copy = |copy: &&DatasetCopy| {
        let is_same_kind = only_checks || copy.mirror != spec.mode.makes_new_copy();
        is_same_kind && copy.uri == endpoint.uri.to_string() && storage.is_some_and(|storage| copy.is_in(storage))
    };
    let copy = state.dataset_status.homes.iter().find(is_target_copy);
    let target_copy_id = copy.map(DatasetCopy::id);

    // Collect the other occupied locations. A mirror that has completed a pass ignores overlapping sources, because
    // they were created later. Such a mirror, or a target that the user has spelt out, may also overlap the namespace's
    // locations that only commands have synced (`gives_way`).
    let own_places = overlaps::of_dataset(dataset, inputs.storages);
    let other_places =
        inputs.registry.occupants.iter().filter(|occupant| !occupant.is_of(&metadata.namespace, &metadata.name));
    let target = Target { endpoint, cluster, dataset: (&metadata.namespace, &metadata.name), advice };
    let is_established_mirror = copy.is_some_and(overlaps::is_established_mirror);
    let other_places =
        other_places.filter(|occupant| !(is_established_mirror && occupant.is_source_on(target, inputs.clusters)));
    let may_share = is_established_mirror || names_location(state);
    let is_upload = location_sync::is_upload(inputs.operation);
    let gives_way = |other: &Occupant| may_share && other.admits(is_upload) && other.namespace == metadata.namespace;
    // Among the dataset's own places, only a copy nested with the target may be overlapped. Its source never may, and
    // neither may a copy with the target's URI, which could be the target itself under another Storage.
    let is_nested_copy = |place: &Occupant| place.role == overlaps::Role::Copy && place.endpoint.uri != endpoint.uri;
    let own_places = own_places
        .iter()
        .filter(|place| Some(&place.copy) != target_copy_id.as_ref() && !(is_nested_copy(place) && gives_way(place)));
    overlaps::preconditions(target, own_places.chain(other_places.filter(|other| !gives_way(other))), inputs.clusters)
}

/// What the user can do if the operation's target is refused because it overlaps another location.
fn overlap_advice(state: &State<'_>, dataset: &Dataset) -> &'static str {
    let spec = &state.inputs.operation.spec;
    if spec.to.external_storage.is_some() {
        return "choose another location";
    }
    let is_in_source = |storage: &Storage| {
        dataset.sources().iter().any(|source| fluvial_kinds::uri::contains(&source.mount_point, &storage.spec.uri))
    };
    match spec.mode {
        MigrateMode::Sync | MigrateMode::Cutover if names_location(state) => "choose another target",
        MigrateMode::Sync | MigrateMode::Cutover if state.storage().is_some_and(is_in_source) => {
            "choose another Storage, or exclude this one from the source"
        }
        MigrateMode::Sync | MigrateMode::Cutover => "choose another --path",
        MigrateMode::Copy | MigrateMode::Move => "choose another Storage",
        MigrateMode::Verify => "it is not repaired while that is so",
    }
}

/// Whether a user has spelt out the target of a sync, or of its rule, as a folder or a URI.
fn names_location(state: &State<'_>) -> bool {
    let operation = state.inputs.operation;
    let is_rules_location = operation.metadata.annotations.contains_key(FOR_RULE)
        && operation.storage_fields().all(|(storage, _)| !storage.path.is_empty())
        && state.storage().is_some_and(|storage| is_registered(&storage.metadata));
    location_sync::applies(operation) || (operation.spec.mode == MigrateMode::Sync && is_rules_location)
}

/// The Storage of the copy that a verification is currently checking, or else the Storage that the operation names.
fn checked_storage<'a>(state: &State<'a>) -> Option<&'a Storage> {
    state.status.copies.last().map_or_else(|| state.storage(), |copy| state.inputs.storages.get(&copy.storage))
}

/// Refuses a pass, which fails the operation. A follower instead retries later if it has already ended a pass, or if
/// the copy belongs to another owner.
fn refuse(state: &mut State<'_>, reason: Reason, message: &str) -> Next {
    if reason == Reason::NotOwner {
        follow::end_pass(state, OperationPhase::Failed, reason, message)
    } else {
        follow::fail_unless_begun(state, reason, message)
    }
}

/// Refuses a copy at `uri` if the path is reserved for Fluvial's own files, or is known to overlap a source, copy or
/// repository. `Err` carries the next action.
pub(super) fn check_place(state: &mut State<'_>, dataset: &Dataset, storage: &Storage, uri: &Uri) -> Result<(), Next> {
    let is_mirror = !state.inputs.operation.spec.mode.makes_new_copy();
    let path_in_storage = Uri::parse(&storage.spec.uri).ok().and_then(|base| uri.path().strip_prefix(base.path()));
    let is_new = state.copy_at(storage, uri).is_none();
    let reserved_for = if uri.path().split('/').any(|name| name == DIRECTORY) {
        Some("the files that are kept for earlier versions")
    } else if is_new && path_in_storage.and_then(|path| path.split('/').nth(1)) == Some(CATALOG_DIRECTORY) {
        Some("the exports of the catalog")
    } else {
        None
    };
    let overlap_check = match reserved_for {
        Some(contents) if location_sync::applies(state.inputs.operation) => {
            Err(format!("{uri} overlaps {contents}; choose another target"))
        }
        Some(contents) => {
            Err(format!("{uri} overlaps {contents}; choose another {}", if is_mirror { "--path" } else { "Storage" }))
        }
        None => preconditions(state, dataset, &route::storage_endpoint(storage, uri.clone()), &storage.spec.cluster)
            .map(drop),
    };
    overlap_check.map_err(|why| refuse(state, Reason::Overlap, &why))
}

/// Whether the user has set `takeOver`, and no pass has used it yet.
pub(super) fn takes_over(state: &State<'_>) -> bool {
    state.action.takes_over() && !state.status.passes.took_over
}

/// Whether a sync of folders or URIs may try again to write a copy whose ownership claim is known to conflict.
///
/// A retry raises the claim's counter, so it is not allowed after a hub restore, when the stored claim may be ahead of
/// the hub.
fn asks_again(state: &State<'_>, copy: &DatasetCopy) -> bool {
    let was_restored = state.inputs.registry.fleet.epoch > 1;
    location_sync::applies(state.inputs.operation)
        && !was_restored
        && !crate::copies::kept::has_lasting_versions(Some(&state.dataset_status), copy)
}

/// Makes the operation wait or fail, unless the ownership claim at the copy is known to be the dataset's or the user
/// takes the copy over. `Err` carries the next action.
pub(super) fn check_claim(state: &mut State<'_>, copy: &DatasetCopy) -> Result<(), Next> {
    if takes_over(state) {
        return Ok(());
    }
    match Hold::of(copy) {
        None => Ok(()),
        Some(Hold::Unconfirmed(why)) => Err(state.wait(format!("waiting because {why}"))),
        // Only the stored claim shows whether this sync may continue the other owner's copy, so the agent decides.
        Some(Hold::Conflict(_)) if asks_again(state, copy) => Ok(()),
        Some(Hold::Conflict(why)) => Err(refuse(state, Reason::NotOwner, &why)),
    }
}

/// Adds to a new pass the checks that its agent must make before it writes: the source folders, overlaps, and the
/// copy's ownership claim. For a writing pass, increases the claim's counter.
pub(super) fn attach(state: &mut State<'_>, executor: &str, work: &mut MigrateWork) -> Result<(), Next> {
    let (inputs, Some(dataset)) = (state.inputs, state.dataset()) else { return Ok(()) };
    if work.root.is_none() {
        let reader = work.relay.as_ref().map_or(executor, |relay| &relay.cluster);
        work.folders = folders::check(&dataset, reader, inputs.clusters);
    }
    let spec = &inputs.operation.spec;
    let only_reads = state.action.reads_old_sources() || (work.is_maintenance() && work.sources.is_empty());
    // An import needs no overlap check, because it is meant to write into the dataset's source.
    if only_reads || spec.to.dataset.is_some() {
        return Ok(());
    }
    let mut preconditions = match preconditions(state, &dataset, &work.target, executor) {
        Ok(preconditions) => preconditions,
        Err(why) => {
            let has_written = false;
            super::running::interrupt_mirror(state, work, has_written);
            state.charge = None;
            return Err(refuse(state, Reason::Overlap, &why));
        }
    };

    // A target in a Storage also has an ownership claim.
    let storage = if work.is_maintenance() { checked_storage(state) } else { state.storage() };
    if let Some(storage) = storage {
        attach_claim(state, &dataset, storage, work, &mut preconditions);
    }
    work.preconditions = Some(Box::new(preconditions));
    Ok(())
}

/// Adds to `preconditions` the token with which the agent checks and updates the ownership claim of the target copy.
/// For a pass that writes, also increases the claim's counter.
fn attach_claim(
    state: &mut State<'_>,
    dataset: &Dataset,
    storage: &Storage,
    work: &MigrateWork,
    preconditions: &mut Preconditions,
) {
    let inputs = state.inputs;
    let uri = work.target.uri.to_string();
    let copy_index = state.dataset_status.homes.iter().position(|copy| copy.is_in(storage) && copy.uri == uri);
    let mut copy = copy_index.map_or_else(
        || state.new_copy_record(storage, work),
        |copy_index| state.dataset_status.homes[copy_index].clone(),
    );
    if location_sync::applies(inputs.operation) {
        copy.claim.is_upload = location_sync::is_upload(inputs.operation);
    }
    let mut claim: Claim = claims::wanted(dataset, &state.dataset_status, &copy, inputs.registry);
    // A location that is new to the dataset may hold a copy from a deleted namespace of the same name. Only an
    // administrator may take over such a copy.
    let may_inherit = !claim.predecessor.is_empty() && copy.root.is_empty();
    let takes_over = takes_over(state) && (!may_inherit || inputs.operation.metadata.trusted() == Some(true));
    // The claim must mark the copy as the source before the switch. Otherwise, losing the hub between the two would
    // leave no trace of the cutover.
    let may_prove_cutover =
        inputs.operation.spec.mode == MigrateMode::Cutover && state.status.passes.deadline.is_some();
    claim.is_source |= may_prove_cutover;
    let writes = !work.is_maintenance();
    if writes {
        if takes_over {
            claims::take_over(&mut copy, inputs.now);
        }
        claims::count_pass(&mut copy, &claim);
    }
    let writer = format!("{} {}", work.operation, inputs.now);
    preconditions.claim = claims::token(&copy, storage, claim, writes.then_some(&writer));
    preconditions.claim.iter_mut().for_each(|(_, token)| token.location = location_sync::rights(inputs.operation));
    if work.is_dry_run() {
        // Other passes and tags may advance the claim during a dry run, so only a claim of another owner stops the
        // dry run.
        preconditions.claim.iter_mut().for_each(|(_, token)| token.known = u64::MAX);
    } else {
        if let Some((_, token)) = &mut preconditions.claim {
            token.always = may_prove_cutover;
            token.known_predecessor = work.updates_mirror().then(|| copy.claim.predecessor.clone());
        }
        state.status.passes.took_over |= takes_over && writes;
        if let Some(copy_index) = copy_index {
            state.dataset_status.homes[copy_index] = copy;
        }
    }
}

/// After a pass has ended, records what its agent found out about the copy's claim and the source folders.
pub(super) fn ended(state: &mut State<'_>, cluster: &str, work: &MigrateWork, report: &MigrateReport) {
    let ownership_refusal = report.problem.as_ref().filter(|problem| problem.reason == Reason::NotOwner);
    // If the agent found another owner's claim, record that the dataset has lost the copy. Repairs and dry runs are
    // exempt: they do not increase the claim's counter, so the claim may have advanced since they were assigned.
    if let Some(problem) = ownership_refusal
        && !work.is_maintenance()
        && !work.is_dry_run()
        && let Some(copy) = state.home_of(work).filter(|copy| !copy.root.is_empty() || !copy.mirror)
    {
        claims::lose(copy, &problem.message, false);
        // A sync between locations tries again after a conflict, and each attempt raises the counter. Undo that, or the
        // counter would in time catch up with a claim that is ahead of the hub.
        copy.claim.counter = copy.claim.counter.saturating_sub(work.location.is_some().into());
    }

    // A sync of folders or URIs that has a result was accepted at its target, so any earlier conflict is over.
    if work.updates_mirror()
        && work.location.is_some()
        && report.result.is_some()
        && let Some(copy) = state.home_of(work)
    {
        copy.claim.conflict = None;
    }
    // The stored claim records each pass that wrote or compared files, even if the version stayed the same. The copy's
    // description must match the claim, so record the pass here too.
    let wrote_or_compared = |result: &PassResult| {
        result.stopped_by.is_none()
            && (!result.changes.is_empty() || result.changes.compared > 0 || work.keeps_owners())
    };
    if work.updates_mirror()
        && report.result.as_deref().is_some_and(wrote_or_compared)
        && let Some(copy) = state.home_of(work)
    {
        copy.claim.changed_at = copy.claim.counter;
        // The pass has stored this plain claim, so mark it as written. Writing it again could overwrite the claim of
        // another source that shares the directory.
        if let Some((_, token)) = work.preconditions.as_ref().and_then(|preconditions| preconditions.claim.as_ref())
            && token.claim.is_plain()
        {
            copy.claim.recorded = claims::hash(&token.claim);
            copy.claim.taken_over = false;
        }
    }
    record_source_folders(state, cluster, work, report);
}

/// Updates the record of the source folders, but only if the pass has seen the same folders on the same machine.
fn record_source_folders(state: &mut State<'_>, cluster: &str, work: &MigrateWork, report: &MigrateReport) {
    let seen_folders = report.result.as_ref().map_or(&[][..], |result| &result.folders);
    if let Some(dataset) = state.inputs.dataset
        && !seen_folders.is_empty()
        && !work.folders.is_elsewhere
        && let Some(source_cluster) = state.dataset_status.source_folders.first().map(|folder| folder.cluster.clone())
        && folders::share_machine(&source_cluster, cluster, state.inputs.clusters)
        && seen_folders.len() == state.dataset_status.source_folders.len()
        && seen_folders
            .iter()
            .zip(&state.dataset_status.source_folders)
            .all(|(seen, recorded)| seen.uri == recorded.uri)
    {
        folders::record(dataset, &mut state.dataset_status, &source_cluster, seen_folders);
    }
}
