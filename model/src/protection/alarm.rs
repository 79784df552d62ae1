//! ③ The early alarm: the copies do not follow a change that looks like damage, until a user accepts it or goes back.
//!
//! No threshold can tell damage from work, so restore points are what protects the files. The alarm only gets a user's attention
//! while the copies are still good. A pass may replace or remove half of the files, and half may leave within [`REMOVAL_WINDOW`].

use jiff::SignedDuration;

use super::context::{Need, State};
use crate::kinds::DataMigrate;
use crate::kinds::datamigrate::RECENTLY_REMOVED;
use crate::kinds::dataset::history::Version;
use crate::kinds::dataset::{CopyTask, Peak};
use crate::report::Problem;
use crate::transfer::UNLIMITED;

/// For this long, the removals of several passes count together.
const REMOVAL_WINDOW: SignedDuration = SignedDuration::from_hours(6);
/// This many files may be replaced in one pass, however few the dataset has.
const FEW_FILES: u64 = 4;

/// Whether a task's last pass has refused a change of the source.
pub(super) fn has_refused(task: &CopyTask) -> bool {
    ["TooManyDeletions", Problem::TOO_MANY_REPLACEMENTS, Problem::SOURCE_EMPTY].contains(&task.reason.as_str())
}

/// Records what the next passes are compared with, before `version` becomes the accepted one.
pub(super) fn note_new_version(state: &mut State<'_>, chosen: &[String], version: &Version) {
    let is_unattended = state.has_read_source || chosen.iter().any(|storage| state.has_follower(storage));
    let (now, protection) = (state.inputs.now, &mut state.protection);
    protection.previous = if is_unattended { protection.version } else { 0 };
    let mut peak = protection.peak.unwrap_or_default();
    if peak.files == protection.files {
        peak.time = now;
    }
    // Only a user can have allowed more than half to go, and then the count begins again.
    let is_shrinking = (peak.files / 2..peak.files).contains(&version.files);
    if !is_shrinking || now.duration_since(peak.time) >= REMOVAL_WINDOW {
        peak = Peak { files: version.files, time: now };
    }
    protection.peak = Some(peak);
}

/// Sets the limits of a sync into a Storage.
pub(super) fn limit(state: &State<'_>, storage: &str, need: Need, operation: &mut DataMigrate) {
    let (protection, home, spec) = (&state.protection, state.mirror(storage), &mut operation.spec);
    let half = |files: u64| (files > 0).then(|| (files / 2).max(FEW_FILES));
    let files = home.map_or(0, |home| home.files);
    match need {
        // The source is compared with the accepted version, also for a new copy while all others are away.
        Need::Source => {
            spec.max_replace = half(protection.files).or(half(files));
            let removed = protection.peak.map_or(0, |peak| peak.files.saturating_sub(files));
            if files > 0 && removed > 0 {
                operation.metadata.annotations.insert(RECENTLY_REMOVED.to_owned(), removed.to_string());
            }
        }
        Need::Version(_) => {
            spec.max_delete = Some(UNLIMITED);
            let previous = state.status().version_numbered(protection.previous);
            if previous.zip(home).is_some_and(|(previous, home)| previous.has_root(&home.root)) {
                // The pass that brought the version may have listed more changes than the scan before it.
                spec.max_replace = half(files);
            } else {
                spec.allow_empty = true;
            }
        }
        Need::Import(_) | Need::Verification => {}
    }
}

/// Says what a task has refused, and names both ways on.
pub(super) fn describe(state: &State<'_>, task: &CopyTask) -> String {
    let (meta, status, storage) = (&state.dataset.metadata, state.status(), &task.storage);
    let name = &meta.name;
    let namespace = if meta.namespace == "default" { String::new() } else { format!(" -n {}", meta.namespace) };
    let (fact, _) = task.message.split_once("; ").unwrap_or((&task.message, ""));
    let own = state.mirror(storage);
    let files = state.protection.peak.map_or(0, |peak| peak.files).max(own.map_or(0, |home| home.files));
    let empty = if status.files == 0 || task.reason == Problem::SOURCE_EMPTY { " --allow-empty" } else { "" };
    let accept = format!("fluvial sync {name}{namespace} --to {storage} --max-delete {files}{empty}");

    let held = own.and_then(|home| status.version_of(&home.root)).or(status.version_numbered(state.protection.version));
    let number = held.map_or(0, |version| version.number);
    let mut homes = own.into_iter().chain(&status.homes);
    let holder = held.and_then(|version| homes.find(|home| home.has_files_of(version)));
    let holder = holder.map_or(storage, |home| &home.storage);
    let go_back = format!("fluvial cutover {name}@{number}{namespace} --to {holder} --source-lost");
    format!(
        "the copies stay at version {number} ({fact}); if the change is meant, run `{accept}`; if it is damage, go back with \
         `{go_back}`, or to an earlier restore point"
    )
}
