//! Recognises a sync that repeats an earlier one. It stores nothing new, so its servers need not be tried first. That
//! saves several round trips, which is most of the time of a sync with nothing to do.

use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset};
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;

use super::access::{End, Side};
use super::context::{Argument, Inputs, Location, is_changeable};
use super::source;
use super::stored::{Stored, mirror_at};

/// A cheap test that precedes [`is_repeat`]: whether the command is a plain sync that involves a server, and a copy is
/// already recorded at each of its targets.
pub fn may_be_repeat(inputs: &Inputs<'_>, ends: &[End]) -> bool {
    // Only an ordinary sync is worth this shortcut. Followers, schedules and take-overs are started once, and
    // `deleteForeign` depends on whether the source is one file, which only a probe can tell.
    let is_plain_sync = inputs.sync.is_some_and(|spec| {
        let is_recurring = spec.follow.is_some() || !spec.common.schedule.is_empty();
        spec.mode == MigrateMode::Sync && !is_recurring && !spec.take_over && !spec.delete_foreign
    });
    let recorded_copies =
        || inputs.known.datasets.values().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    let is_source_or_has_copy =
        |end: &End| end.side == Side::Source || recorded_copies().any(|copy| copy.uri == end.uri.to_string());
    is_plain_sync
        && !inputs.request.dry_run
        && inputs.request.rule.is_none()
        && ends.iter().any(|end| !end.uri.is_folder())
        && ends.iter().all(is_source_or_has_copy)
}

/// Whether a sync only repeats an earlier one: a dataset has exactly its source, and an intact copy at each target with
/// the same options and keys.
///
/// At this point agents have tried only the command's folders, not its servers.
pub fn is_repeat(inputs: &Inputs<'_>) -> bool {
    let mut locations = inputs.sources.iter().chain(inputs.targets).filter_map(Argument::location);
    let are_usable = locations.all(|location| location.probed.problem.is_none() && !location.probed.is_file);
    let Some(dataset) = unchanged_dataset(inputs).filter(|_| are_usable) else { return false };
    // Only a probe tells a single file from a directory with one file.
    dataset.status.as_ref().is_some_and(|status| status.files > 1 && status.is_scanned())
        && inputs.target_locations().all(|target| has_unchanged_copy(inputs, dataset, target))
}

/// The dataset that the command's only source names, or that was registered for that location with exactly the same
/// filter, options and keys.
fn unchanged_dataset<'a>(inputs: &Inputs<'a>) -> Option<&'a Dataset> {
    match inputs.sources {
        [Argument::Name(name)] => inputs.known.datasets.get(name),
        [Argument::Location(location)] => {
            let (dataset, stored) = source::candidates(inputs, location).into_iter().next()?;
            let is_same = is_changeable(dataset) && source::difference(inputs, dataset, &stored, location).is_empty();
            is_same.then_some(dataset)
        }
        _ => None,
    }
}

/// Whether the dataset has a Ready, reachable copy at the target, in a Storage with the command's options and keys.
fn has_unchanged_copy(inputs: &Inputs<'_>, dataset: &Dataset, target: &Location) -> bool {
    let copy = mirror_at(inputs, dataset, target)
        .filter(|dataset_copy| dataset_copy.state == CopyState::Ready && dataset_copy.outage.is_none());
    let storage = copy.and_then(|dataset_copy| inputs.known.storages.get(&dataset_copy.storage));
    let stored = storage.and_then(|storage| Stored::storage(inputs, storage));
    stored.is_some_and(|stored| stored.difference(&target.end).is_empty())
}
