//! Finds the cutover that a command means by its old and its new location: to check the old source, to go back, or to
//! replace a lost source.
//!
//! Such a command registers nothing. Its ends are [`remembered`](super::remembered), so the two URIs are enough.

use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrateSpec, MigrateMode};
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::uri::Uri;

use super::context::{Argument, Inputs, Location, Plan, Refusal};
use super::notes::require_usable;
use super::paths::argument;
use super::remembered::{before_cutover, has_options, may_mean, use_storage, with_source_keys};
use super::source;
use super::stored::{Stored, mirror_at, source_at};
use crate::copies::cutover::is_mirror;
use crate::copies::kept;

/// Whether an operation works on a source and a copy that the hub must know already.
pub const fn needs_known_pair(spec: &DataMigrateSpec) -> bool {
    spec.old_source || spec.undo || spec.source_lost
}

fn copies(dataset: &Dataset) -> impl Iterator<Item = &DatasetCopy> {
    dataset.status.iter().flat_map(|status| &status.homes)
}

/// The copy that a cutover has made the dataset's source.
fn new_source(dataset: &Dataset) -> Option<&DatasetCopy> {
    let cutover = dataset.cutover()?;
    copies(dataset).find(|copy| is_mirror(cutover, copy))
}

fn names_source(inputs: &Inputs<'_>, argument: &Argument, dataset: &Dataset) -> bool {
    match argument {
        Argument::Name(name) => split_reference(name).0 == dataset.metadata.name,
        Argument::Location(location) => Stored::source(inputs, dataset)
            .is_some_and(|stored| stored.uri == location.end.uri && may_mean(inputs, &stored, location)),
    }
}

/// Whether an argument names the copy at `uri` in the Storage `storage`.
fn names_copy(inputs: &Inputs<'_>, argument: &Argument, storage: &str, uri: &str) -> bool {
    match argument {
        Argument::Name(name) => name == storage,
        Argument::Location(location) => {
            let stored = inputs.known.storages.get(storage).and_then(|storage| Stored::storage(inputs, storage));
            location.end.uri.to_string() == uri && stored.is_none_or(|stored| may_mean(inputs, &stored, location))
        }
    }
}

/// The argument as a word of a command.
fn word(given: &Argument) -> String {
    match given {
        Argument::Name(name) => name.clone(),
        Argument::Location(location) => argument(&location.end.uri),
    }
}

/// The only one of the known datasets that `matches`. `what` describes it for a refusal, and `advice` follows if there
/// is none.
fn only_dataset<'a>(
    inputs: &Inputs<'a>,
    what: &str,
    advice: &str,
    matches: impl Fn(&Dataset) -> bool,
) -> Result<&'a Dataset, Refusal> {
    let datasets = inputs.known.datasets.values();
    let found: Vec<&Dataset> =
        datasets.filter(|dataset| dataset.metadata.deletion_timestamp.is_none() && matches(dataset)).collect();
    match found[..] {
        [only] => Ok(only),
        [] => Err(format!("there is no {what}: {advice}").into()),
        _ => {
            let names: Vec<&str> = found.iter().map(|dataset| dataset.metadata.name.as_str()).collect();
            Err(Refusal::from(format!(
                "there is more than one {what}: name both ends with their profiles or endpoints, or name one of the \
                 datasets {}",
                names.join(", ")
            )))
        }
    }
}

/// Plans a command that [`needs_known_pair`], or a cutover that has been made already. `None` for any other command.
pub(super) fn plan(inputs: &Inputs<'_>) -> Result<Option<Plan>, Refusal> {
    let (Some(spec), [old], [] | [_]) = (inputs.sync, inputs.sources, inputs.targets) else { return Ok(None) };
    let new = inputs.targets.first();
    if !needs_known_pair(spec) {
        return old
            .location()
            .zip(new.and_then(Argument::location))
            .map_or(Ok(None), |(old, new)| repeated(inputs, spec, old, new));
    }
    let request = inputs.request;
    if request.has_filter() {
        return Err("the filter of the earlier sync or cutover applies: leave out this one".to_owned().into());
    }
    // Keys that do not work explain more than the cutover that is not found with them.
    let working_ends = new.into_iter().chain((!spec.source_lost).then_some(old)).filter_map(Argument::location);
    for location in working_ends.filter(|location| has_options(request, location.end.side)) {
        require_usable(request, location)?;
    }
    let plan = if spec.source_lost { for_lost_source(inputs, old, new) } else { after_cutover(inputs, old, new) };
    plan.map(Some)
}

/// What can be done with `old` if it was a dataset's source between two cutovers.
fn advice_for_former_source(inputs: &Inputs<'_>, old: &Argument) -> Option<String> {
    let uri = old.location()?.end.uri.to_string();
    let mut cutovers = inputs.known.datasets.values().filter_map(Dataset::cutover);
    let cutover =
        cutovers.find(|cutover| cutover.old_sources.as_ref().is_some_and(|old| old.former_sources.contains(&uri)))?;
    let (old, new) = (word(old), argument(&Uri::parse(&cutover.source.mount_point).ok()?));
    Some(format!(
        "only the first source of several moves is recorded; to find late writes to {old}, run {} and copy what is \
         missing yourself; to go back there, run {}; give each end its profile or options",
        inputs.command(&format!("verify {old} {new}")),
        inputs.command(&format!("cutover {new} --to {old}"))
    ))
}

/// Plans a verification of the old source, or an undo. A single argument may be either end.
fn after_cutover(inputs: &Inputs<'_>, old: &Argument, new: Option<&Argument>) -> Result<Plan, Refusal> {
    let is_old = |dataset: &Dataset| before_cutover(dataset).is_some_and(|before| names_source(inputs, old, &before));
    let is_new = |argument: &Argument, dataset: &Dataset| {
        dataset
            .cutover()
            .is_some_and(|cutover| names_copy(inputs, argument, &cutover.storage, &cutover.source.mount_point))
    };
    let what = match new {
        Some(new) => format!("cutover from {} to {} in force", word(old), word(new)),
        None => format!("cutover from or to {} in force", word(old)),
    };
    let advice = advice_for_former_source(inputs, old)
        .unwrap_or_else(|| "name the old location and then the new one, as the cutover did".to_owned());
    let dataset = only_dataset(inputs, &what, &advice, |dataset| match new {
        Some(new) => is_old(dataset) && is_new(new, dataset),
        None => is_old(dataset) || is_new(old, dataset),
    })?;

    let mut plan = Plan::default();
    let (old, new) = if is_old(dataset) { (Some(old), new) } else { (None, Some(old)) };
    let renewed = match old.and_then(Argument::location) {
        Some(location) => with_source_keys(inputs, dataset, location, &mut plan)?,
        None => dataset.clone(),
    };
    plan.resolved.datasets.push(renewed);
    if let Some((location, copy)) = new.and_then(Argument::location).zip(new_source(dataset)) {
        add_storage(inputs, copy, location, &mut plan)?;
    }
    Ok(plan)
}

/// Plans a cutover from a source that is gone.
fn for_lost_source(inputs: &Inputs<'_>, old: &Argument, new: Option<&Argument>) -> Result<Plan, Refusal> {
    let is_meant = |copy: &&DatasetCopy| new.is_none_or(|new| names_copy(inputs, new, &copy.storage, &copy.uri));
    let place = new.map(|new| format!(" at {}", word(new))).unwrap_or_default();
    let what = format!("copy of {}{place}", word(old));
    let advice = format!("{} lists the copies", inputs.command("status"));
    let dataset = only_dataset(inputs, &what, &advice, |dataset| {
        names_source(inputs, old, dataset) && copies(dataset).any(|copy| is_meant(&copy))
    })?;
    let mut plan = Plan::default();
    plan.resolved.datasets.push(dataset.clone());
    match (new, copies(dataset).find(is_meant)) {
        (Some(Argument::Location(location)), Some(copy)) => add_storage(inputs, copy, location, &mut plan)?,
        (Some(Argument::Name(_)), Some(copy)) => {
            plan.resolved.storages.push((storage_of(inputs, copy)?.clone(), inputs.request.path.clone()));
        }
        _ => {}
    }
    Ok(plan)
}

/// Handles a sync or a cutover between the two ends of a cutover that is in force. The same cutover is planned again,
/// which changes nothing but may relocate tables. The others would lose data or the way back, and are refused.
fn repeated(
    inputs: &Inputs<'_>,
    spec: &DataMigrateSpec,
    source: &Location,
    target: &Location,
) -> Result<Option<Plan>, Refusal> {
    let [from, to] = [source, target].map(|location| argument(&location.end.uri));
    let is_cutover = spec.mode == MigrateMode::Cutover;
    if is_cutover && moved(inputs, target, source).is_some() {
        return Err(way_back(inputs, &from, &to));
    }
    let Some((dataset, copy)) = moved(inputs, source, target) else { return Ok(None) };
    if !is_cutover {
        let repair = inputs.command(&format!("verify {from} {to} --old-source --repair"));
        return Err(Refusal::from(format!(
            "{from} was cut over to {to}, so a sync would undo what was written there since; to copy only what was \
             written to {from} since, run {repair}"
        )));
    }
    let mut plan = Plan::default();
    plan.resolved.datasets.push(dataset.clone());
    add_storage(inputs, copy, target, &mut plan)?;
    Ok(Some(plan))
}

/// Refuses a cutover that reverses the one in force.
pub(super) fn way_back(inputs: &Inputs<'_>, from: &str, to: &str) -> Refusal {
    let sync = inputs.command(&format!("sync {from} --to {to} --delete-foreign"));
    let undo = inputs.command(&format!("cutover {to} --to {from} --undo"));
    format!("{to} was cut over to {from}; to go back, run {sync}, and then {undo}").into()
}

/// The dataset that was cut over from exactly `old` to exactly `new`, with the copy that is its source now.
fn moved<'a>(inputs: &Inputs<'a>, old: &Location, new: &Location) -> Option<(&'a Dataset, &'a DatasetCopy)> {
    inputs.known.datasets.values().find_map(|dataset| {
        let copy = new_source(dataset).filter(|copy| mirror_at(inputs, dataset, new) == Some(*copy))?;
        let before = before_cutover(dataset)?;
        let is_old = source_at(inputs, &before, old).is_some();
        is_old.then_some((dataset, copy))
    })
}

/// The dataset of a sync from the new source of a cutover back to the old one. It must be the dataset that was cut
/// over, so that an undo knows of the sync. `None` for any other command.
pub(super) fn for_way_back(inputs: &Inputs<'_>, new: &Location, plan: &mut Plan) -> Result<Option<Dataset>, Refusal> {
    let mut targets = inputs.target_locations().filter(|_| inputs.sync.is_some());
    let Some((dataset, _)) = targets.find_map(|old| moved(inputs, old, new)) else { return Ok(None) };
    let has_filter = !source::asked_filter(inputs.request).is_empty();
    if has_filter && before_cutover(dataset).is_some_and(|before| !source::has_wanted_filter(inputs, &before)) {
        return Err("the filter of the cutover applies on the way back: leave out this one".to_owned().into());
    }
    if let Some(stored) = Stored::source(inputs, dataset) {
        let difference = stored.explicit_difference(inputs, &new.end);
        let unused = [difference.access, difference.behaviour].concat();
        if !unused.is_empty() {
            plan.warnings.push(format!(
                "{} is read as the cutover wrote it, not with {}",
                new.end.uri,
                unused.join(", ")
            ));
        }
        plan.note_server(&stored.uri, stored.options(), "the keys of the cutover");
    }
    Ok(Some(dataset.clone()))
}

/// A sync back into a whole Storage keeps old files inside the old source at `uri`, so this excludes them from it. A
/// dataset that no command has registered is not edited: the user is warned, and the result is false.
pub(super) fn make_place_for_old_files(inputs: &Inputs<'_>, uri: &Uri, storage: &Storage, plan: &mut Plan) -> bool {
    let uri = uri.to_string();
    let shows_them = |source: &Mount| kept::would_show_in(source, &uri, storage);
    let dataset = &mut plan.resolved.datasets[0];
    if inputs.sync.is_none() || dataset.cutover().is_none() || !dataset.spec.mounts.iter().any(shows_them) {
        return true;
    }
    if !is_registered(&dataset.metadata) {
        let warning = format!(
            "nothing is kept of what this sync replaces or removes in {uri}, unless the source of dataset {} excludes {}",
            dataset.metadata.name,
            kept::own_files()
        );
        plan.warnings.push(warning);
        return false;
    }
    for source in dataset.spec.mounts.iter_mut().filter(|source| shows_them(source)) {
        source.exclude.push(kept::own_files());
    }
    dataset.metadata.generation += 1;
    true
}

fn storage_of<'a>(inputs: &Inputs<'a>, copy: &DatasetCopy) -> Result<&'a Storage, Refusal> {
    let refusal = || Refusal::from(format!("{} lies in no Storage that you may use", copy.uri));
    inputs.known.storages.get(&copy.storage).ok_or_else(refusal)
}

/// Adds the Storage of the copy at `location` to the plan, with the command's keys if it has any. The copy stays in its
/// Storage, because a cutover ends when its copy is handed over.
fn add_storage(inputs: &Inputs<'_>, copy: &DatasetCopy, location: &Location, plan: &mut Plan) -> Result<(), Refusal> {
    use_storage(inputs, storage_of(inputs, copy)?, location, true, plan)
}
