//! The warnings of `dataset set-source`: its side effects on copies and cutovers, and the settings that have no effect
//! after a cutover.

use fluvial_kinds::kinds::data::dataset::{CopyState, Cutover, Dataset, DatasetSpec};
use fluvial_kinds::kinds::parts::source::Mount;

/// Which kinds of change the command line asks for, even if the spec stays the same.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub(super) mounts: bool,
    pub(super) secrets: bool,
    pub(super) no_filters: bool,
}

/// The warnings to print when the dataset's sources are replaced by `mounts`: about its cutover, and about files that
/// its copies will lose.
pub(super) fn of(dataset: &Dataset, mounts: &[Mount], requested_changes: Asked) -> Vec<String> {
    let locations = DatasetSpec { mounts: mounts.to_vec(), ..DatasetSpec::default() }.locations();
    // After a cutover, the dataset reads from a copy. The cutover stays in force only if the new sources are at the
    // locations that it replaced.
    let cutover = dataset.cutover().filter(|cutover| cutover.replaces == locations);
    let mut warnings =
        cutover.map(|cutover| after_cutover(dataset, cutover, mounts, requested_changes)).unwrap_or_default();
    if cutover.is_none()
        && let Some(ended_cutover) = dataset.cutover()
    {
        let mirror_uri = &ended_cutover.source.mount_point;
        warnings
            .push(format!("this ends the cutover: what was written to {mirror_uri} is not copied to the new sources"));
    }

    // Find the copies that a sync keeps equal to the sources, except the one that the dataset reads from since its
    // cutover.
    let copies = dataset.status.iter().flat_map(|status| &status.homes);
    let mirror_uris: Vec<&str> = copies
        .filter(|copy| copy.mirror && copy.state != CopyState::Removing)
        .filter(|copy| {
            cutover.is_none_or(|cutover| (&cutover.storage, &cutover.source.mount_point) != (&copy.storage, &copy.uri))
        })
        .map(|copy| copy.uri.as_str())
        .collect();
    let has_other_locations = cutover.is_none() && locations != dataset.spec.locations();
    if !mirror_uris.is_empty() && has_other_locations {
        warnings.push(format!(
            "the next pass of a sync or a rule makes the copies ({}) equal to the new sources, and removes the files that \
             those lack; `fluvial sync --dry-run` names them",
            mirror_uris.join(", ")
        ));
    } else if !mirror_uris.is_empty() && may_leave_out_more(&dataset.spec.mounts, mounts) {
        warnings.push(format!(
            "the next pass of a sync removes the files that the new patterns leave out from the copies ({}); only tagged \
             versions keep them there, and `fluvial sync --dry-run` names them",
            mirror_uris.join(", ")
        ));
    }
    warnings
}

/// Whether any new source has changed, non-empty patterns, which may drop files that the dataset has now.
fn may_leave_out_more(old_mounts: &[Mount], new_mounts: &[Mount]) -> bool {
    new_mounts.iter().any(|mount| {
        let old_mount = old_mounts.iter().find(|old| old.tree_path() == mount.tree_path());
        let has_new_includes = !mount.include.is_empty() && old_mount.is_none_or(|old| old.include != mount.include);
        let has_new_excludes = !mount.exclude.is_empty() && old_mount.is_none_or(|old| old.exclude != mount.exclude);
        has_new_includes || has_new_excludes
    })
}

/// The warnings for a dataset that still reads from a copy since its cutover. They name the requested changes that have
/// no effect on that copy.
fn after_cutover(dataset: &Dataset, cutover: &Cutover, mounts: &[Mount], requested_changes: Asked) -> Vec<String> {
    let name = &dataset.metadata.name;
    let copy_uri = &cutover.source.mount_point;
    let storage = &cutover.storage;
    let without_patterns = |mount: &Mount| Mount { include: Vec::new(), exclude: Vec::new(), ..mount.clone() };
    let old_mounts = &dataset.spec.mounts;
    let mut warnings = Vec::new();
    let changes_more_than_patterns = requested_changes.mounts
        || requested_changes.secrets
        || !old_mounts.iter().map(without_patterns).eq(mounts.iter().map(without_patterns));
    if changes_more_than_patterns {
        warnings.push(format!(
            "since its cutover the dataset reads from {copy_uri}, with the options of Storage {storage}; only the \
             patterns apply there, and the other settings apply after `fluvial cutover {name} --undo`"
        ));
    }
    let excluded_count = cutover.excluded_paths().count();
    if requested_changes.no_filters && excluded_count > 0 {
        warnings.push(format!(
            "{excluded_count} paths in {copy_uri} stay left out, because they were not the dataset's at its cutover; \
             `fluvial dataset report {name}` lists them"
        ));
    }
    let is_filter_loosened = |(old, new): (&Mount, &Mount)| {
        (!old.include.is_empty() && old.include != new.include)
            || old.exclude.iter().any(|pattern| !new.exclude.contains(pattern))
    };
    if old_mounts.iter().zip(mounts).any(is_filter_loosened) {
        warnings.push(format!("files that the patterns left out before the cutover were never copied to {copy_uri}"));
    }
    warnings
}
