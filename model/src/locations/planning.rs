//! Puts the decisions for a command's sources and targets together.

use std::collections::BTreeMap;
use std::time::Duration;

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::helpers::text::printable;
use fluvial_base::storage::backends::FILE_NAME_OPTION;
use fluvial_kinds::answers::locations::{CONTINUES, LocationRequest, REGISTERED, UMASK, UPLOAD};
use fluvial_kinds::display::human_duration;
use fluvial_kinds::kinds::data::dataset::history::{Cause, Version};
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DatasetRef, MigrateMode, StorageRef};
use fluvial_kinds::uri::Uri;

use super::access::{End, Side};
use super::context::{Argument, Handover, Inputs, Known, Location, Plan, Refusal, Topic};
use super::other_work::{self, OtherWork};
use super::stored::{SKIP_UNSUPPORTED, Stored, mirror_at, mirror_of_file, source_at};
use super::{conflicts, moves, paths, remembered, repositories, source, synced_pair, target};
use crate::copies::versions::restore_points;
use crate::copies::{copy_state, kept};

/// Adjusts a command's source or target (`end`) before an agent tries it. For a target, `source` is the command's
/// source, which has been tried already.
///
/// A folder or SFTP source skips unsupported entries by default. A single file keeps its name, so a target that ends in
/// that name is replaced by its parent directory, unless a copy is already recorded at that target.
pub fn complete_end(end: &mut End, source: Option<&Location>, known: &Known) {
    if end.side == Side::Source && (end.uri.is_folder() || end.uri.scheme() == "sftp") {
        end.options.entry(SKIP_UNSUPPORTED.to_owned()).or_insert_with(|| "true".to_owned());
    }
    let is_named_file =
        |source: &Location| source.probed.is_file && paths::last_part(&source.end.uri) == paths::last_part(&end.uri);
    let mut copies = known.datasets.values().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    if end.side == Side::Target
        && source.is_some_and(is_named_file)
        && !copies.any(|copy| copy.uri == end.uri.to_string())
        && let Some(parent) = paths::parent(&end.uri)
    {
        end.uri = parent;
    }
}

/// Detects a sync that copies one file to a new name, such as `a.csv` to `dir/b.csv`. If so, sets the new name as an
/// option of `source` and returns the target's parent directory.
///
/// The only target must be an existing file or have the source's extension. It counts as a directory if it is one
/// already, or was written with a final slash.
pub fn rename_file(request: &LocationRequest, source: &mut Location, target: &Location, known: &Known) -> Option<Uri> {
    let [target_text] = &request.targets[..] else { return None };
    let new_name = paths::last_part(&target.end.uri);
    // A numeric ending, as in `model-1.2`, is not an extension.
    let extension =
        |name: &str| Some(name.rsplit_once('.')?.1.to_lowercase()).filter(|end| end.parse::<u64>().is_err());
    let has_same_type =
        extension(new_name).is_some() && extension(new_name) == extension(paths::last_part(&source.end.uri));
    let mut copies = known.datasets.values().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    let is_rename = request.sync.is_some()
        && source.probed.is_file
        && source.end.uri.backend().is_some_and(|backend| backend.option(FILE_NAME_OPTION).is_some())
        && target.probed.may_be_file
        && !target_text.ends_with('/')
        // `complete_end` has already taken a target with the file's own name for the directory above.
        && Uri::parse(target_text).is_ok_and(|uri| uri == target.end.uri)
        && (target.probed.is_file || has_same_type)
        && !copies.any(|copy| copy.uri == target.end.uri.to_string());
    if !is_rename {
        return None;
    }
    let parent = paths::parent(&target.end.uri)?;
    source.end.options.insert(FILE_NAME_OPTION.to_owned(), new_name.to_owned());
    Some(parent)
}

/// Whether an agent must try to open a location with the command's options.
///
/// On the user's own fleet it always must, because only the agent can tell which server a profile selects. On a shared
/// fleet it need not for the source of a verification, or if a dataset or Storage with stored keys covers the location.
/// After a cutover, only a location with keys of its own is tried.
pub fn needs_probe(inputs: &Inputs<'_>, location: &Location) -> bool {
    if inputs.sync.is_some_and(moves::needs_known_pair) {
        return remembered::has_own_access(inputs, location);
    }
    if synced_pair::is_remembered(inputs, location) {
        return false;
    }
    inputs.is_own_fleet
        || repositories::is_at(inputs.request, location.end.side)
        || match location.end.side {
            Side::Source => !is_verification(inputs) && !source::is_served(inputs, location),
            Side::Target => !target::is_served(inputs, location),
        }
}

fn is_verification(inputs: &Inputs<'_>) -> bool {
    inputs.sync.is_some_and(|spec| spec.mode == MigrateMode::Verify)
}

/// Decides which datasets and Storages a command uses. A dry run gets the same plan.
///
/// # Errors
/// Why the command cannot be carried out, with what to do instead.
pub fn plan(inputs: &Inputs<'_>) -> Result<Plan, Refusal> {
    let request = inputs.request;
    if inputs.sync.is_some_and(|spec| spec.mode == MigrateMode::Verify && !spec.old_source)
        && let [Argument::Location(location)] = inputs.sources
    {
        return verification(inputs, location);
    }
    if !request.path.is_empty() && inputs.target_locations().next().is_some() {
        let why = "--path is for a Storage that is given by name: add the directory to the folder or URI after --to";
        return Err(why.to_owned().into());
    }
    if let Some(plan) = synced_pair::plan(inputs)? {
        return Ok(plan);
    }
    if let Some(plan) = moves::plan(inputs)? {
        return Ok(plan);
    }
    let mut plan = Plan::default();
    if inputs.is_one_file() && inputs.sync.is_some_and(|spec| spec.delete_foreign) {
        let warning = "the source is one file, so --delete-foreign removes nothing beside its copy";
        plan.warnings.push(warning.to_owned());
    }

    // Choose a dataset for each source.
    for argument in inputs.sources {
        let dataset = match argument {
            Argument::Location(location) => match moves::for_way_back(inputs, location, &mut plan)? {
                Some(dataset) => dataset,
                None => source::resolve(inputs, location, &mut plan)?,
            },
            Argument::Name(name) if request.has_filter() => {
                let change = inputs.command(&format!("dataset set-source {} --help", split_reference(name).0));
                return Err(
                    format!("a dataset has its own filter: give its folder or URI instead, or see {change}").into()
                );
            }
            Argument::Name(name) => named(&inputs.known.datasets, "dataset", split_reference(name).0)?,
        };
        plan.resolved.datasets.push(dataset);
    }
    add_named_storages(inputs, &mut plan)?;
    // Targets that already hold a copy come first, so that no new target takes the Storage that they need.
    let mut targets: Vec<&Location> = inputs.target_locations().collect();
    targets.sort_by_key(|target| {
        plan.resolved.datasets.iter().all(|dataset| mirror_at(inputs, dataset, target).is_none())
    });
    for location in targets {
        if inputs.is_single() {
            add_copy(inputs, location, &mut plan)?;
        } else {
            let storage = target::for_new_copy(inputs, location, &mut plan)?;
            plan.resolved.storages.push((storage, String::new()));
        }
    }
    Ok(plan)
}

/// Looks up a dataset or Storage by name. The refusal explains how to name a folder instead.
fn named<R: Clone>(known: &BTreeMap<String, R>, kind: &str, name: &str) -> Result<R, Refusal> {
    let shown = printable(name);
    let missing = || format!("there is no {kind} \"{shown}\" that you may use: for a folder, write ./{shown}").into();
    known.get(name).cloned().ok_or_else(missing)
}

/// Adds the targets that are given as the names of Storages to the plan, each with the request's `--path`.
fn add_named_storages(inputs: &Inputs<'_>, plan: &mut Plan) -> Result<(), Refusal> {
    for argument in inputs.targets {
        if let Argument::Name(name) = argument {
            let storage = named(&inputs.known.storages, "Storage", name)?;
            plan.resolved.storages.push((storage, inputs.request.path.clone()));
        }
    }
    Ok(())
}

/// Plans the copy of the command's only dataset at `location`: continues an existing copy there or starts a new one,
/// chooses its Storage, and adds notes for the user.
fn add_copy(inputs: &Inputs<'_>, location: &Location, plan: &mut Plan) -> Result<(), Refusal> {
    let uri = &location.end.uri;
    let dataset = plan.resolved.datasets[0].clone();
    let existing_copy = conflicts::copy_to_continue(inputs, &dataset, location)?;
    conflicts::check_other_work(inputs, &dataset, location, existing_copy.is_none())?;
    let storage = match existing_copy {
        Some((owner, dataset_copy)) => target::for_copy(inputs, owner, dataset_copy, location, plan)?,
        None => target::for_new_copy(inputs, location, plan)?,
    };
    let path = paths::path_in(&storage, uri);
    let can_keep = moves::make_place_for_old_files(inputs, uri, &storage, plan);

    // An existing copy is handed over to the command's dataset. A new one is checked for overlaps.
    if let Some((owner, dataset_copy)) = existing_copy {
        add_handover(owner, dataset_copy, &storage, plan);
        let old_name = &owner.metadata.name;
        let new_name = &dataset.metadata.name;
        if old_name != new_name && !inputs.takes_over() {
            let note = format!(
                "{uri} passes from dataset {old_name} to {new_name}, which has this command's source, filter and keys"
            );
            plan.note(Topic::Effect, note);
        }
        for (sharing_dataset, copy) in conflicts::absorbed_copies(inputs, owner, location) {
            let from = sharing_dataset.metadata.name.clone();
            plan.handovers.push(Handover { from, copy: copy.id(), storage: copy.storage.clone(), is_absorbed: true });
        }
        plan.warn_of_other_work(inputs, other_work::on_copy(inputs, owner, dataset_copy), uri);
    } else {
        conflicts::check_overlaps(inputs, &dataset, &storage, location)?;
        if let Some(file) = inputs.sources[0].location().filter(|source| source.probed.is_file) {
            let note = match file.end.options.get(FILE_NAME_OPTION) {
                Some(name) => format!("the copy is the file {uri}/{name}; for a directory, end the target with /"),
                None => format!("a single file keeps its name: its copy is {uri}/{}", paths::last_part(&file.end.uri)),
            };
            plan.note(Topic::Effect, note);
        }
        let is_current_sync = inputs.sync.is_some_and(|spec| spec.mode == MigrateMode::Sync && spec.version.is_empty());
        if is_current_sync && can_keep && !inputs.only_adds() && !inputs.request.dry_run {
            let seconds = inputs.sync.map_or(0, |spec| spec.action().mirror().keep_seconds);
            let undoing = if seconds > 0 {
                // Whoever may read a bucket may read the old files too.
                let root = storage.spec.uri.trim_end_matches('/');
                let area = if location.end.uri.is_object_store() {
                    format!(", and old files stay in {root}/{DIRECTORY}")
                } else {
                    String::new()
                };
                format!(
                    "`fluvial restore` undoes that for {}{area}",
                    human_duration(Duration::from_secs(seconds.into()))
                )
            } else {
                "with --keep 0, they cannot be undone".to_owned()
            };
            plan.note(Topic::Effect, format!("later syncs copy deletions too; {undoing}"));
        }
    }
    if let Some(rule) = conflicts::rule_that_reads(inputs, location).filter(|_| inputs.sync.is_some()) {
        plan.note(Topic::Effect, format!("rule {rule} protects {uri}, so its copies get these changes too"));
    }
    plan.resolved.storages.push((storage, if path.is_empty() { "/".to_owned() } else { path }));
    Ok(())
}

/// Plans to move an existing copy's record to the command's dataset and to `storage`, unless it is there already.
fn add_handover(owner: &Dataset, copy: &DatasetCopy, storage: &Storage, plan: &mut Plan) {
    let dataset = &mut plan.resolved.datasets[0];
    let is_own = owner.metadata.name == dataset.metadata.name;
    if is_own && copy.is_in(storage) {
        return;
    }
    let handover = Handover {
        from: owner.metadata.name.clone(),
        copy: copy.id(),
        storage: storage.metadata.name.clone(),
        is_absorbed: false,
    };
    hand_over(&handover, (!is_own).then(|| owner.clone()).as_mut(), dataset, storage);
    plan.handovers.push(handover);
}

/// Moves a copy's record to `new_owner` and into `storage`. `old_owner` is `None` if the copy stays with its dataset.
///
/// Returns false if the copy is gone or is being written.
pub fn hand_over(
    handover: &Handover,
    old_owner: Option<&mut Dataset>,
    new_owner: &mut Dataset,
    storage: &Storage,
) -> bool {
    let changes_dataset = old_owner.is_some();
    let old_status = old_owner.unwrap_or(&mut *new_owner).status.get_or_insert_default();
    let Some(index) =
        old_status.homes.iter().position(|copy| copy.id() == handover.copy && copy.keeping.pass.is_none())
    else {
        return false;
    };
    let mut copy = old_status.homes.remove(index);
    let is_undo_point = |version: &&Version| {
        copy.kept.contains(&version.root) && kept::is_only_for_undoing(old_status, &copy, &version.root)
    };
    // To the new dataset they are displaced files, because they were never its state.
    let displaced = |version: &Version| Version { cause: Cause::Displaced, ..version.clone() };
    let undo_points: Vec<Version> = old_status.versions.iter().filter(is_undo_point).map(displaced).collect();

    // Another copy in the same directory takes over the files, so this record is simply dropped.
    if handover.is_absorbed {
        return true;
    }
    copy.storage.clone_from(&storage.metadata.name);
    copy.storage_uid.clone_from(&storage.metadata.uid);
    copy.cluster.clone_from(&storage.spec.cluster);
    copy.server = storage.server();
    if changes_dataset {
        // The copy's root is kept because it still identifies the files that belong to the copy. It names no version of
        // the new dataset, so the copy no longer counts as Ready.
        copy_state::may_have_changed(&mut copy);
        // The syncs so far can still be undone, through the new dataset.
        copy.kept.retain(|root| undo_points.iter().any(|point| point.root == *root));
        undo_points.iter().for_each(|point| restore_points::inherit(new_owner.status.get_or_insert_default(), point));
        copy.rule.clear();
        copy.claim.description = None;
        copy.claim.writing = None;
    }
    new_owner.status.get_or_insert_default().homes.push(copy);
    true
}

/// Decides what `verify LOCATION` checks: the copies of the source at that location, or the copy that lies there. A
/// location that was synced in both directions is both, and then the latest sync decides.
fn verification(inputs: &Inputs<'_>, location: &Location) -> Result<Plan, Refusal> {
    // Collect (time of the last sync, dataset, copy) for each use of the location. No copy means that it is the source.
    let mut location_uses = Vec::new();
    for dataset in inputs.known.datasets.values() {
        let copies = dataset.status.iter().flat_map(|status| &status.homes);
        let last_sync_time = source_at(inputs, dataset, location)
            .and_then(|_| copies.map(|dataset_copy| dataset_copy.verified_time).max());
        location_uses.extend(last_sync_time.map(|time| (time, dataset, None)));
        let copy = mirror_at(inputs, dataset, location).or_else(|| mirror_of_file(inputs, dataset, location));
        location_uses.extend(copy.map(|dataset_copy| (dataset_copy.verified_time, dataset, Some(dataset_copy))));
    }
    location_uses.sort_by_key(|(time, ..)| *time);
    let uri = &location.end.uri;
    let Some((_, dataset, copy)) = location_uses.pop() else {
        return Err(Refusal::from(format!(
            "nothing has been synced from or to {uri}; to compare two locations, name both: fluvial verify SOURCE TARGET"
        )));
    };
    let mut plan = Plan::default();

    // Warn about the other matches, which this command does not check.
    for (_, other, other_copy) in &location_uses {
        let name = &other.metadata.name;
        let command = inputs.command(&format!("verify {name}"));
        if other_copy.is_some() == copy.is_some() {
            plan.warnings.push(format!("{uri} also belongs to dataset {name}, which {command} checks"));
        } else if other_copy.is_some() {
            plan.warnings.push(format!(
                "only the copies of {uri} are checked; it is itself a copy of dataset {name}, which {command} checks"
            ));
        }
    }

    // Plan to check the copy at the location, or else the source's copies in the named Storages.
    plan.resolved.datasets.push(dataset.clone());
    match copy.and_then(|dataset_copy| Some((dataset_copy, inputs.known.storages.get(&dataset_copy.storage)?))) {
        Some((dataset_copy, storage)) => {
            // Use the command's keys, but keep the Storage's own options for how the copy is read and written.
            let mut location = location.clone();
            location.end.uri = Uri::parse(&dataset_copy.uri).unwrap_or(location.end.uri);
            if let Some(stored_storage) = Stored::storage(inputs, storage) {
                stored_storage.keep_behaviour(&mut location.end);
            }
            let storage = target::for_copy(inputs, dataset, dataset_copy, &location, &mut plan)?;
            add_handover(dataset, dataset_copy, &storage, &mut plan);
            // The Storage may hold other copies of the dataset, which the command must neither check nor repair.
            let path_in_storage =
                dataset_copy.uri.strip_prefix(storage.spec.uri.trim_end_matches('/')).unwrap_or_default();
            let path = Some(path_in_storage.trim_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/");
            plan.resolved.storages.push((storage, path.to_owned()));
        }
        None => add_named_storages(inputs, &mut plan)?,
    }
    Ok(plan)
}

/// Completes the command's DataMigrate with its dataset and Storages.
pub fn operation(inputs: &Inputs<'_>, plan: &Plan, mut operation: DataMigrate) -> DataMigrate {
    let dataset = plan.resolved.datasets.first().map(|dataset| dataset.metadata.name.clone()).unwrap_or_default();
    let meta = &mut operation.metadata;
    meta.namespace.clone_from(&inputs.caller.namespace);
    meta.inherit_creator(inputs.caller);
    meta.labels.insert(REGISTERED.to_owned(), "true".to_owned());
    if !inputs.is_own_fleet {
        // The files will belong to the agent's user, so the caller's umask could shut the caller out.
        meta.annotations.remove(UMASK);
    }
    if meta.name.is_empty() {
        meta.generate_name = format!("{dataset}-");
    }
    if let Some(time) = conflicts::fetched_time(inputs).filter(|_| !is_verification(inputs) && !inputs.only_adds()) {
        meta.annotations.insert(CONTINUES.to_owned(), time.to_string());
    }
    let spec = &mut operation.spec;
    spec.common.dry_run |= inputs.request.dry_run;
    // When one file is synced, the copy is the directory that contains it. The other files there must not be deleted.
    spec.delete_foreign &= !inputs.is_one_file();
    if inputs.is_upload() {
        spec.no_delete = true;
        spec.delete_before = false;
        meta.annotations.insert(UPLOAD.to_owned(), "true".to_owned());
    }
    spec.from.dataset = Some(DatasetRef { name: dataset, ..DatasetRef::default() });
    spec.to.storages = if spec.old_source || spec.undo { Vec::new() } else { storage_references(plan) };
    spec.to.storage = if spec.to.storages.len() == 1 { spec.to.storages.pop() } else { None };
    operation
}

/// The plan's target Storages with the paths of their copies, in the form that a DataMigrate names them.
pub fn storage_references(plan: &Plan) -> Vec<StorageRef> {
    let storages = plan.resolved.storages.iter();
    storages.map(|(storage, path)| StorageRef { name: storage.metadata.name.clone(), path: path.clone() }).collect()
}

/// Finds a running follower or schedule with the same dataset, targets and flags as `operation`. If `operation` has a
/// name, that must match too.
pub fn running_twin<'a>(inputs: &Inputs<'a>, plan: &Plan, operation: &DataMigrate) -> Option<&'a DataMigrate> {
    let name = &operation.metadata.name;
    let is_twin = |other: &&DataMigrate| {
        OtherWork::Operation(other).is_standing()
            && other.spec.to == operation.spec.to
            && other_work::have_same_flags(&other.spec, &operation.spec)
            && (name.is_empty() || *name == other.metadata.name)
    };
    other_work::operations_of(inputs, plan.resolved.datasets.first()?).into_iter().find(is_twin)
}
