//! ③ The damage alarm: copies do not follow a change of the sources that looks like damage, until a user accepts the
//! change or rolls back.
//!
//! No threshold can tell damage from intended changes, so the real protection comes from restore points. The alarm only
//! alerts a user while the copies are still good. One pass may replace or remove half of the files, and all passes
//! within [`REMOVAL_WINDOW`] together may remove half of the files.

use fluvial_base::copies::transfer::UNLIMITED;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyTask, Peak};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, RECENTLY_REMOVED};
use jiff::SignedDuration;

use super::context::{Need, State};

/// The period in which the removals of several passes are added up.
const REMOVAL_WINDOW: SignedDuration = SignedDuration::from_hours(6);
/// One pass may always replace this many files, even if that is more than half of the dataset.
const FEW_FILES: u64 = 4;

/// Whether a task's last pass refused to copy a change because the change looked like damage.
pub(super) fn has_refused(task: &CopyTask) -> bool {
    [Reason::TooManyDeletions, Reason::TooManyReplacements, Reason::SourceEmpty].contains(&task.reason)
}

/// Records the previous version and the recent peak file count, against which the damage alarm measures later changes.
/// Call it before `version` becomes the version that the copies are synced to.
pub(super) fn note_new_version(state: &mut State<'_>, chosen: &[String], version: &Version) {
    // The previous version is remembered only if the new one arrived automatically, through a rule's sync or a
    // follower.
    let is_unattended = state.has_read_source || chosen.iter().any(|storage| state.is_followed(storage));
    let now = state.inputs.now;
    let protection = &mut state.protection;
    protection.previous = if is_unattended { protection.version } else { 0 };
    let mut peak = protection.peak.unwrap_or_default();
    if peak.files == protection.files {
        peak.time = now;
    }
    // The peak is the file count against which removals are measured. It is reset if the dataset has not shrunk, if the
    // window has ended, or if more than half of the files are gone, which only a user can have allowed.
    let is_shrinking = (peak.files / 2..peak.files).contains(&version.files);
    if !is_shrinking || now.duration_since(peak.time) >= REMOVAL_WINDOW {
        peak = Peak { files: version.files, time: now };
    }
    protection.peak = Some(peak);
}

/// Sets how many files a rule's sync into a Storage may replace or remove.
pub(super) fn limit(state: &State<'_>, storage: &str, need: Need, operation: &mut DataMigrate) {
    let protection = &state.protection;
    let copy = state.mirror(storage);
    let spec = &mut operation.spec;
    let replace_limit = |files: u64| (files > 0).then(|| (files / 2).max(FEW_FILES));
    let files = copy.map_or(0, |copy| copy.files);
    match need {
        // The sync reads the sources. Its limit is based on the version that the other copies have, so it also applies
        // to a new copy while all of those are unreachable.
        Need::Source => {
            spec.max_replace = replace_limit(protection.files).or(replace_limit(files));
            let removed_files = protection.peak.map_or(0, |peak| peak.files.saturating_sub(files));
            if files > 0 && removed_files > 0 {
                operation.metadata.annotations.insert(RECENTLY_REMOVED.to_owned(), removed_files.to_string());
            }
        }
        Need::Version(_) => {
            spec.max_delete = Some(UNLIMITED);
            let previous_version = state.status().version_numbered(protection.previous);
            if previous_version.zip(copy).is_some_and(|(previous_version, copy)| previous_version.has_root(&copy.root))
            {
                // This copy takes the same step as the one that read the sources, so the limit applies here too. That
                // first pass may have copied more changes than the scan before it had seen.
                spec.max_replace = replace_limit(files);
            } else {
                spec.allow_empty = true;
            }
        }
        Need::Import(_) | Need::Verification => {}
    }
}

/// The alarm's message: what a task has refused, the command that accepts the change, and the command that rolls back.
pub(super) fn describe(state: &State<'_>, task: &CopyTask) -> String {
    let meta = &state.dataset.metadata;
    let status = state.status();
    let storage = &task.storage;
    let name = &meta.name;
    // Drop the advice after the semicolon, because the two commands replace it.
    let (refused_change, _) = task.message.split_once("; ").unwrap_or((&task.message, ""));
    let mirror = state.mirror(storage);
    let files = state.protection.peak.map_or(0, |peak| peak.files).max(mirror.map_or(0, |copy| copy.files));
    let allow_empty = if status.files == 0 || task.reason == Reason::SourceEmpty { " --allow-empty" } else { "" };
    let accept_command =
        format!("fluvial sync {name} {} --max-delete {files}{allow_empty}", state.target_options(storage));

    // Build the command that goes back to the version which the copies still have.
    let good_version =
        mirror.and_then(|copy| status.version_of(&copy.root)).or(status.version_numbered(state.protection.version));
    let number = good_version.map_or(0, |version| version.number);
    let mut copies = mirror.into_iter().chain(&status.homes);
    let good_copy = good_version.and_then(|version| copies.find(|copy| copy.has_files_of(version)));
    let path = good_copy.filter(|copy| state.mirrors(&copy.storage).count() > 1).and_then(|copy| state.path_of(copy));
    let holder_options = state.options_for(good_copy.map_or(storage, |copy| &copy.storage), path);
    let rollback_command = format!("fluvial cutover {name}@{number} {holder_options} --source-lost");
    format!(
        "the copies stay at version {number} ({refused_change}); if the change is meant, run `{accept_command}`; if \
         it is damage, go back with `{rollback_command}`, or to an earlier restore point"
    )
}
