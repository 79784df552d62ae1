//! Finds the conflicts that prevent writing to a target: a copy of another source, or work that uses the same places.

use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::uri::contains;
use jiff::Timestamp;

use super::context::{Argument, Inputs, Location, Refusal, is_changeable};
use super::other_work::{self, OtherWork};
use super::paths::{are_nested, argument};
use super::source;
use super::stored::{Stored, mirror_at, mirrors_beside, source_at};
use crate::copies::kept::has_lasting_versions;
use crate::copies::overlaps::{self, Target};
use crate::routing::route;

/// The known datasets except `dataset`.
fn others<'a>(inputs: &Inputs<'a>, dataset: &Dataset) -> Vec<&'a Dataset> {
    inputs.known.datasets.values().filter(|other| other.metadata.name != dataset.metadata.name).collect()
}

/// The command's first source, if it is a folder or URI.
fn source_location<'a>(inputs: &Inputs<'a>) -> Option<&'a Location> {
    inputs.sources.first().and_then(Argument::location)
}

/// Describes a dataset's source for a message. If the command's source has the same URI, the text adds that this one is
/// on another server.
fn source_text(inputs: &Inputs<'_>, dataset: &Dataset) -> String {
    let name = &dataset.metadata.name;
    match Stored::source(inputs, dataset) {
        Some(source) if source_location(inputs).is_some_and(|own| own.end.uri == source.uri) => {
            format!("{} on another server (dataset {name})", source.uri)
        }
        Some(source) => source.uri.to_string(),
        None => format!("dataset {name}"),
    }
}

/// Returns a message that explains why the command may no longer write to the copy of dataset `owner`, if the cause is
/// a cutover or a rollback.
///
/// After a cutover the dataset's source differs from the command's, whereas after a rollback it is the same.
fn explain_switch(inputs: &Inputs<'_>, owner: &Dataset, target: &Location, has_same_source: bool) -> Option<String> {
    let uri = &target.end.uri;
    let name = &owner.metadata.name;
    if has_same_source {
        owner.status.as_ref()?.rollback.as_ref()?;
        let release = inputs.command(&format!("dataset rollback {name} --release"));
        Some(format!(
            "{uri} is a copy of dataset {name}, which is rolled back; to copy the source again, first run {release}"
        ))
    } else {
        owner.cutover()?;
        let source = source_text(inputs, owner);
        let undo = inputs.command(&format!("cutover {name} --undo"));
        Some(format!(
            "{uri} belongs to dataset {name}, which reads from {source} since its cutover; give that as the source, \
             choose another target, or return to the old source with {undo}"
        ))
    }
}

/// Finds the existing copy at `target` that the command will update, and the dataset that owns it now.
///
/// Returns `None` if the command starts a new copy, and refuses if another dataset's copy may not be reused.
pub(super) fn copy_to_continue<'a>(
    inputs: &Inputs<'a>,
    dataset: &Dataset,
    target: &Location,
) -> Result<Option<(&'a Dataset, &'a DatasetCopy)>, Refusal> {
    let with_copy = |owner: &'a Dataset| Some((owner, mirror_at(inputs, owner, target)?));
    if let Some(own_copy) = inputs.known.datasets.get(&dataset.metadata.name).and_then(with_copy) {
        return Ok(Some(own_copy));
    }
    // The copy at the target belongs to another dataset, if there is one. `differences_of` lists how that dataset's
    // settings differ from the command's, or gives `None` if the dataset has another source altogether.
    let differences_of = |owner: &'a Dataset| {
        let location = source_location(inputs)?;
        let difference = source::difference(inputs, owner, &source_at(inputs, owner, location)?, location);
        Some(if difference.behaviour.is_empty() { difference.access } else { difference.behaviour }.join(", "))
    };
    let other_copies = others(inputs, dataset).into_iter().filter_map(with_copy);
    let Some((owner, copy)) =
        other_copies.max_by_key(|(owner, copy)| (differences_of(owner).is_some(), copy.verified_time))
    else {
        return Ok(None);
    };

    // Describe the owner and a way out, for the refusals below.
    let uri = &target.end.uri;
    let name = &owner.metadata.name;
    let differences = differences_of(owner);
    let owner_text = match &differences {
        Some(differences) => format!("dataset {name}, which has other settings than this command ({differences})"),
        // A command that only adds files can share the target with the copy of another source.
        None if inputs.is_upload() || (inputs.only_adds() && !inputs.takes_over()) => return Ok(None),
        None => source_text(inputs, owner),
    };
    let is_cutover = inputs.sync.is_some_and(|spec| spec.mode == MigrateMode::Cutover);
    let cutover_source = source_location(inputs).filter(|_| is_cutover && differences.is_some());
    let advice = match &differences {
        Some(_) if let Some(old) = cutover_source => {
            let command = inputs.command(&format!("cutover {} --to {}", argument(&old.end.uri), argument(uri)));
            format!("to cut over with those, run {command}")
        }
        Some(_) if inputs.request.rule.is_some() => {
            format!("to change those, add the new ones to {}", inputs.command(&format!("dataset set-source {name}")))
        }
        Some(_) => {
            format!("to sync with those, run {}", inputs.command(&format!("sync {name} --to {}", argument(uri))))
        }
        None => {
            let moved_source_hint = source_location(inputs).map(|source| {
                let command =
                    inputs.command(&format!("dataset set-source {name} --source {}", argument(&source.end.uri)));
                format!(", or if the source of dataset {name} has moved, run {command}")
            });
            format!("choose another target{}", moved_source_hint.unwrap_or_default())
        }
    };

    // Refuse if commands may not change the owner, or if other work uses its copy.
    if !is_changeable(owner) {
        let explanation = explain_switch(inputs, owner, target, differences.is_some());
        return Err(explanation.unwrap_or_else(|| format!("{uri} overlaps the copy of {owner_text}; {advice}")).into());
    }
    if let Some(work) = other_work::on_copy(inputs, owner, copy) {
        if cutover_source.is_some() && work.is_standing() {
            return Err(format!("{uri} is kept a copy of {owner_text}; {advice}").into());
        }
        return Err(work.refuse(inputs, &format!("keeps {uri} a copy of {owner_text}"), &advice));
    }
    let take_over_hint = if inputs.sync.is_some() { "add --take-over" } else { "first sync to it with --take-over" };
    let is_empty =
        (copy.files == 0 && !copy.root.is_empty()) || copy.outage.as_ref().is_some_and(|outage| outage.is_missing());
    let keeps_versions = has_lasting_versions(owner.status.as_ref(), copy);
    // Without --take-over, the command continues only a copy that keeps no versions, and that is either empty or a
    // copy of the same source.
    if inputs.takes_over() {
        Ok(Some((owner, copy)))
    } else if keeps_versions && (source_location(inputs).is_none() || !source::is_exclusive(inputs, owner)) {
        Err(format!("{uri} keeps tagged versions of {owner_text}; to give them up there, {take_over_hint}").into())
    } else if !keeps_versions && (differences.is_some() || is_empty) {
        Ok(Some((owner, copy)))
    } else {
        let can_share = inputs.sync.is_some() && !keeps_versions;
        let no_delete_hint =
            if can_share { "; to keep those whose names this source lacks, add --no-delete" } else { "" };
        Err(format!(
            "{uri} is the copy of {owner_text}; to replace that source and remove its files, \
             {take_over_hint}{no_delete_hint}"
        )
        .into())
    }
}

/// Returns the other datasets' copies at `target` that `--take-over` absorbs along with the copy of `owner`: those that
/// keep no versions and that no work uses. Without that flag the list is empty.
pub(super) fn absorbed_copies<'a>(
    inputs: &Inputs<'a>,
    owner: &Dataset,
    target: &Location,
) -> Vec<(&'a Dataset, &'a DatasetCopy)> {
    let idle_copy = |other: &'a Dataset| {
        let copy = mirror_at(inputs, other, target)?;
        (!has_lasting_versions(other.status.as_ref(), copy) && other_work::on_copy(inputs, other, copy).is_none())
            .then_some((other, copy))
    };
    others(inputs, owner)
        .into_iter()
        .filter(|other| inputs.takes_over() && !inputs.is_upload() && is_changeable(other))
        .filter_map(idle_copy)
        .collect()
}

/// Finds an operation or other work of `dataset` that writes to `location`, or to a directory above or below it.
fn writer_near<'a>(inputs: &Inputs<'a>, dataset: &'a Dataset, location: &Location) -> Option<OtherWork<'a>> {
    let mut copies =
        mirrors_beside(inputs, dataset, location).into_iter().filter(|(_, uri)| are_nested(uri, &location.end.uri));
    copies.find_map(|(copy, _)| other_work::on_copy(inputs, dataset, copy)).or_else(|| {
        // A sync records its copy only when its first pass begins.
        let will_write = |operation: &&DataMigrate| {
            other_work::targets_of(inputs, operation).into_iter().any(|(storage, uri)| {
                uri.is_some_and(|uri| are_nested(&uri, &location.end.uri))
                    && Stored::storage(inputs, storage).is_some_and(|stored| stored.is_on_server_of(inputs, location))
            })
        };
        other_work::operations_of(inputs, dataset).into_iter().find(will_write).map(OtherWork::Operation)
    })
}

/// The name of a rule that copies from `target`, or from a directory above or below it.
pub(super) fn rule_that_reads<'a>(inputs: &Inputs<'a>, target: &Location) -> Option<&'a str> {
    let is_near =
        |source: Stored<'_>| are_nested(&source.uri, &target.end.uri) && source.is_on_server_of(inputs, target);
    // The command's own source is ignored, because a source that contains its copy excludes that copy.
    let is_own_source =
        |dataset: &Dataset| source_location(inputs).and_then(|own| source_at(inputs, dataset, own)).is_some();
    let datasets = inputs.known.datasets.values();
    let mut readers =
        datasets.filter(|dataset| Stored::source(inputs, dataset).is_some_and(is_near) && !is_own_source(dataset));
    readers.find_map(|dataset| other_work::rule_of(inputs, dataset))
}

/// Refuses to write to a target while other work writes there, or copies from there into the command's source. In the
/// second case each would take the other's unfinished copy for its source, and remove files.
///
/// `is_new` says that the command starts a new copy at the target.
pub(super) fn check_other_work(
    inputs: &Inputs<'_>,
    dataset: &Dataset,
    target: &Location,
    is_new: bool,
) -> Result<(), Refusal> {
    let uri = &target.end.uri;
    for other in others(inputs, dataset) {
        // Refuse if the other dataset is copied in the opposite direction.
        let reads_target = Stored::source(inputs, other)
            .is_some_and(|source| are_nested(&source.uri, uri) && source.is_on_server_of(inputs, target));
        if reads_target
            && let Some(source) = source_location(inputs)
            && let Some(work) = writer_near(inputs, other, source)
        {
            let fetch_command = format!("sync {} --to {}-restored", argument(&source.end.uri), argument(uri));
            let advice =
                format!("fetch the files with {}, and then move them into place", inputs.command(&fetch_command));
            return Err(work.refuse(inputs, &format!("copies {uri} the other way, to {}", source.end.uri), &advice));
        }

        // Refuse if the other dataset is written to an overlapping target. A rule, follower or schedule is tolerated if
        // this copy already exists, or if both sides only add files.
        let Some(work) = writer_near(inputs, other, target) else { continue };
        let do_both_only_add =
            inputs.only_adds() && matches!(work, OtherWork::Operation(operation) if operation.spec.no_delete);
        if !work.is_standing() || (is_new && !do_both_only_add) {
            let activity = format!("writes a copy of dataset {} that overlaps {uri}", other.metadata.name);
            return Err(work.refuse(inputs, &activity, "choose another target"));
        }
    }

    // Refuse a new copy if a sync of the same dataset is just starting to write to the same target, through a Storage
    // with other settings than this command's.
    if !is_new {
        return Ok(());
    }
    let Some(stored_dataset) = inputs.known.datasets.get(&dataset.metadata.name) else { return Ok(()) };
    let has_other_settings = |storage: &Storage| {
        Stored::storage(inputs, storage).is_some_and(|stored| {
            is_registered(&storage.metadata)
                && stored.is_on_server_of(inputs, target)
                && !stored.serves(inputs, target, inputs.may_register_storages)
                && !stored.difference(&target.end).is_empty()
        })
    };
    let starting_sync = other_work::operations_of(inputs, stored_dataset).into_iter().find(|operation| {
        other_work::targets_of(inputs, operation)
            .into_iter()
            .any(|(storage, copy_uri)| copy_uri.as_ref() == Some(uri) && has_other_settings(storage))
    });
    starting_sync.map_or(Ok(()), |operation| {
        Err(OtherWork::Operation(operation).refuse(inputs, &format!("writes to {uri} with other settings"), ""))
    })
}

/// Refuses a new copy whose target overlaps its own source, or a protected source or copy of another dataset.
///
/// Each pass of the copy checks this again, for all namespaces. Checking early keeps a mistaken command from creating
/// datasets and Storages.
pub(super) fn check_overlaps(
    inputs: &Inputs<'_>,
    dataset: &Dataset,
    storage: &Storage,
    target: &Location,
) -> Result<(), Refusal> {
    let meta = &dataset.metadata;
    let known = inputs.known;
    let endpoint = &route::storage_endpoint(storage, target.end.uri.clone());
    let target_with_advice =
        |advice| Target { endpoint, cluster: &storage.spec.cluster, dataset: (&meta.namespace, &meta.name), advice };
    let contains_target =
        |source: &Location| source.end.uri != target.end.uri && source.end.uri.contains(&target.end.uri);
    let advice = if source_location(inputs).is_some_and(contains_target) {
        "choose another target, or leave this one out of the source with --exclude"
    } else {
        "choose another target"
    };
    overlaps::preconditions(target_with_advice(advice), &overlaps::sources(dataset), &known.clusters)?;
    let occupants = others(inputs, dataset).into_iter().flat_map(|other| overlaps::of_dataset(other, &known.storages));
    let occupants: Vec<_> = occupants.filter(|occupant| !occupant.admits(inputs.is_upload())).collect();
    let uri = target.end.uri.to_string();
    let has_moved_around = |other: &Dataset| {
        is_registered(&other.metadata)
            && other.cutover().is_some_and(|cutover| contains(&cutover.source.mount_point, &uri))
    };
    let advice = if others(inputs, dataset).into_iter().any(has_moved_around) {
        "after a cutover it may have the only copy of its files, so Fluvial writes only single files there: sync each \
         with `fluvial sync FILE --to DIRECTORY/`, copy the folder with any other program, or choose another target"
    } else {
        "choose another target"
    };
    overlaps::preconditions(target_with_advice(advice), &occupants, &known.clusters)?;
    Ok(())
}

/// Returns the time of the oldest earlier sync that this command reverses, that is, a sync from one of its targets into
/// its source. Returns `None` unless every target has such a sync.
///
/// A sync counts only if it was complete and included everything that the command selects. The command would otherwise
/// remove the omitted files from the target.
pub(super) fn fetched_time(inputs: &Inputs<'_>) -> Option<Timestamp> {
    let source = source_location(inputs)?;
    let reverse_sync_time = |other: &Dataset, target: &Location| {
        source_at(inputs, other, target).filter(|_| source::selects_all(inputs, other))?;
        let copy = mirror_at(inputs, other, source).filter(|copy| copy.state == CopyState::Ready)?;
        // The source is only as recent as the listing with which that sync began, which was recorded as a scan.
        let listing_time = other.status.as_ref()?.scanned_time;
        Some(listing_time.map_or(copy.verified_time, |time| time.min(copy.verified_time)))
    };
    let latest_reverse_sync = |target: &Argument| {
        inputs.known.datasets.values().filter_map(|other| reverse_sync_time(other, target.location()?)).max()
    };
    inputs.targets.iter().map(latest_reverse_sync).min()?
}
