//! Fills in a CopyRule from the locations of a command, and refuses the places that a rule cannot use.

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::helpers::quoting::shell_word;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::{LocationRequest, is_registered};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{
    DataEnd, DataMigrateSpec, DataMigrateStatus, DatasetRef, MigrateMode, StorageRef,
};
use fluvial_kinds::rule_change::RuleChange;
use fluvial_kinds::uri::Uri;

use super::context::{Argument, Location, Resolved};
use super::probed::Probed;
use crate::copies::archive;

/// Adds the names of the command's datasets and Storages, and the paths of its copies, to the user's settings.
///
/// # Errors
/// If a source names a version, a copy would leave no room for the rule's records beside it, or a target is an archive.
pub fn complete(mut change: RuleChange, request: &LocationRequest, resolved: &Resolved) -> Result<RuleChange, String> {
    if let Some(version) = request.sources.iter().find(|source| source.contains('@') && !source.contains("://")) {
        return Err(format!("{version} must be a name alone: a rule keeps the current version and all tagged ones"));
    }
    change.datasets.names = resolved.datasets.iter().map(|dataset| dataset.metadata.name.clone()).collect();
    for (storage, path) in &resolved.storages {
        if path == "/" {
            let uri = storage.spec.uri.trim_end_matches('/');
            let advice = if has_copy(resolved, storage, uri) {
                "and a sync has its copy there: choose a directory in another bucket or volume".to_owned()
            } else {
                format!("so name a directory in it: --to {}", argument(&format!("{uri}/{}", change.default_name())))
            };
            return Err(format!(
                "a rule keeps its records beside the copy; nothing can be written beside {uri}, {advice}"
            ));
        }
        let uri = Uri::parse(&storage.spec.uri).and_then(|top| top.join(path)).map(|uri| uri.to_string());
        for dataset in &resolved.datasets {
            let copies = dataset.status.iter().flat_map(|status| &status.homes).filter(|copy| copy.is_in(storage));
            let mut copies = copies.filter(|copy| path.is_empty() || uri.as_ref().is_ok_and(|uri| copy.uri == *uri));
            copies.find_map(|copy| archive::refusal(dataset, copy)).map_or(Ok(()), Err)?;
        }
        let choice = change.storages.get_or_insert_default();
        choice.names.push(storage.metadata.name.clone());
        if !path.is_empty() {
            choice.paths.insert(storage.metadata.name.clone(), path.clone());
        }
    }
    Ok(change)
}

/// Whether one of the command's datasets already has a copy at `uri` in this Storage.
fn has_copy(resolved: &Resolved, storage: &Storage, uri: &str) -> bool {
    let mut homes = resolved.datasets.iter().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    homes.any(|copy| copy.storage == storage.metadata.name && copy.uri.trim_end_matches('/') == uri)
}

/// A location as a user types it.
fn argument(location: &str) -> String {
    shell_word(location.strip_prefix("file://").unwrap_or(location))
}

/// Returns the directories in which a rule would keep restore points, so that an agent can try them. There is one for
/// each target that has been tried and lies in an automatically registered Storage.
pub fn restore_point_areas(targets: &[Argument], resolved: &Resolved) -> Vec<Location> {
    let area_of = |target: &Location| {
        let (storage, _) = resolved.storages.iter().find(|(storage, path)| {
            let root = Uri::parse(&storage.spec.uri);
            let copy_uri = if path.is_empty() { root } else { root.and_then(|root| root.join(path)) };
            is_registered(&storage.metadata)
                && storage.spec.options == target.end.options
                && copy_uri.is_ok_and(|uri| uri == target.end.uri)
        })?;
        let mut area = target.clone();
        area.end.uri = Uri::parse(&storage.spec.uri).ok()?.join(DIRECTORY).ok()?;
        Some(area)
    };
    let tried_targets =
        targets.iter().filter_map(Argument::location).filter(|target| target.probed != Probed::default());
    tried_targets.filter_map(area_of).collect()
}

/// Fails if the agent's findings (`probed`) show that restore points cannot be written to the directory `area`.
pub fn check_area(area: &Uri, probed: &Probed) -> Result<(), String> {
    let Some(why) = probed.problem.as_deref().or(probed.is_file.then_some("it is a file")) else { return Ok(()) };
    Err(format!(
        "a rule keeps its restore points beside the copy, but {area} cannot be written ({why}): make it writable, or \
         choose a target in another directory"
    ))
}

/// A target of the command at which the dataset has no copy yet.
pub struct NewCopy {
    pub uri: String,
    /// The first sync that the rule would run there.
    pub sync: DataMigrateSpec,
}

/// Lists the command's targets that have an explicit path and no copy of the dataset yet. Each comes with the first
/// sync that a rule would run there.
pub fn new_copies(resolved: &Resolved) -> Vec<NewCopy> {
    let new_copy = |(storage, path): &(Storage, String)| {
        let uri = Uri::parse(&storage.spec.uri).ok()?.join(path).ok()?.to_string();
        let dataset = DatasetRef { name: resolved.datasets.first()?.metadata.name.clone(), ..DatasetRef::default() };
        let target = StorageRef { name: storage.metadata.name.clone(), path: path.clone() };
        let sync = DataMigrateSpec {
            from: DataEnd { dataset: Some(dataset), ..DataEnd::default() },
            to: DataEnd { storage: Some(target), ..DataEnd::default() },
            mode: MigrateMode::Sync,
            keep_foreign: true,
            ..DataMigrateSpec::default()
        };
        (!has_copy(resolved, storage, &uri)).then_some(NewCopy { uri, sync })
    };
    resolved.storages.iter().filter(|(_, path)| !path.is_empty()).filter_map(new_copy).collect()
}

/// Judges the dry run of a new copy's first sync. Failures that may pass are left to the rule, which retries.
///
/// # Errors
/// If the place at `uri` has other people's files or belongs to other data, or if the filter selects nothing.
pub fn check_first_sync(request: &LocationRequest, uri: &str, ended: &DataMigrateStatus) -> Result<(), String> {
    let (reason, message) = match &ended.refusal {
        Some(refusal) => (&refusal.reason, &refusal.message),
        None => (&ended.operation.reason, &ended.operation.message),
    };
    let sync = format!("fluvial sync {} --to {}", argument(&request.sources.concat()), argument(uri));
    match reason {
        Reason::ForeignFiles => Err(format!(
            "{uri} has files that Fluvial did not write and that differ from the source's. A rule replaces none. Choose another \
             place, or first run `{sync}` with the same filters and keys: it keeps the equal files and replaces the others, \
             and lists them with --dry-run"
        )),
        Reason::NotOwner => Err(format!(
            "{uri} holds a copy that this rule does not own. Choose another place, or first run `{sync}`, which continues \
             that copy or says whose it is"
        )),
        Reason::Overlap => Err(message.clone()),
        Reason::SourceEmpty => {
            Err("the filter selects none of the source's files: correct --include and --exclude".to_owned())
        }
        _ => Ok(()),
    }
}
