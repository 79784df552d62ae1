//! ③⑧ Makes a sync undoable: its pass sets aside all that it replaces or removes, and the copy keeps that for a while.
//!
//! The version that the copy had becomes a restore point. So do the *displaced* files, which no kept version had, as a
//! version of their own. Nothing is recorded before a pass has changed the copy, so that an idle pass causes no work.
//! The passes of a CopyRule are not undone in this way, because the rule has its own restore points.

use fluvial_base::copies::transfer::Displaced;
use fluvial_base::helpers::text::count;
use fluvial_kinds::display::human_duration;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::history::{Cause, KeptFor};
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};
use fluvial_kinds::kinds::operations::datamigrate::RECENTLY_REMOVED;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::parts::duration;

use super::context::State;
use crate::copies::cutover::is_mirror;
use crate::copies::kept;
use crate::copies::versions::{self, Found, restore_points};
use crate::protocol::desired::{MigrateWork, Pass, Undo};
use crate::protocol::report::{MigrateReport, PassResult, Totals, Version};

/// For how many seconds the operation keeps what it replaces or removes. `None` unless it is a user's sync or cutover.
pub(super) fn keep_seconds(state: &State<'_>) -> Option<u32> {
    let is_by_user = !state.inputs.operation.metadata.annotations.contains_key(FOR_RULE);
    let writes_mirror = matches!(state.action, MigrateAction::Sync(_) | MigrateAction::Cutover(_));
    (is_by_user && writes_mirror).then(|| state.action.mirror().keep_seconds)
}

/// Whether the user has agreed to lose other people's files at the target, if they cannot be kept.
pub(super) fn may_lose_foreign(state: &State<'_>) -> bool {
    keep_seconds(state) == Some(0) || state.action.mirror().delete_foreign || state.action.takes_over()
}

/// Whether a mirror at `uri` has a place for old files. One that fills its Storage has them inside it. It must not if
/// it lies in a source of the dataset's spec that does not exclude them: they would become files of the dataset.
pub(super) fn has_place(state: &State<'_>, uri: &str) -> bool {
    let mut sources = state.inputs.dataset.iter().flat_map(|dataset| &dataset.spec.mounts);
    !state.storage().is_some_and(|storage| sources.any(|source| kept::would_show_in(source, uri, storage)))
}

/// Tells a new pass to keep what it replaces or removes, unless it is not to or has no place for that. `earlier_roots`
/// are the restore points of earlier syncs in its copy.
pub(super) fn begin(state: &mut State<'_>, work: &mut MigrateWork, mut earlier_roots: Vec<String>) {
    let may_lose_foreign = may_lose_foreign(state);
    let Some(copy) = state.home_of(work).cloned().filter(|_| keep_seconds(state) > Some(0)) else { return };
    let area = state.storage().and_then(|storage| kept::area(&copy, storage)).filter(|_| has_place(state, &copy.uri));
    let (Some(area), Pass::Mirror(mirror)) = (area, &mut work.pass) else { return };
    if state.dataset_status.versions.iter().any(|version| version.root == copy.root) {
        kept::add(&mut earlier_roots, &copy.root);
    }
    let recorded_run = copy.keeping.displacing_runs.unwrap_or(0);
    let kept_bytes = copy.kept_bytes;
    let room = mirror.spare_bytes;
    mirror.undo = Some(Undo { area, roots: earlier_roots, recorded_run, kept_bytes, room, may_lose_foreign });
}

/// The root of the version that the copy had when a pass began, if the pass keeps it.
fn previous_root(work: &MigrateWork) -> Option<&String> {
    work.mirror()?.previous_root.as_ref().filter(|root| work.undo().is_some_and(|undo| undo.roots.contains(root)))
}

/// For how many seconds the files that a pass has set aside are kept, and by which copy. Late writes go to the copy that
/// is the dataset's source.
fn keeping_copy<'a>(state: &'a mut State<'_>, work: &MigrateWork) -> Option<(u32, &'a mut DatasetCopy)> {
    if !matches!(work.pass, Pass::LateWrites(_)) {
        return keep_seconds(state).zip(state.home_of(work));
    }
    let status = &mut state.dataset_status;
    let cutover = status.cutover.as_deref()?;
    Some((duration::keep_seconds(None), status.homes.iter_mut().find(|copy| is_mirror(cutover, copy))?))
}

/// Makes a restore point of the version `root`, which the pass's copy keeps.
fn record_point(state: &mut State<'_>, work: &MigrateWork, root: &str, kept_for: KeptFor) {
    let Some(number) = state.dataset_status.version_of(root).map(|version| version.number) else { return };
    let Some((keep_seconds, copy)) = keeping_copy(state, work) else { return };
    kept::add(&mut copy.keeping.written_for, root);
    restore_points::record_replaced(&mut state.dataset_status, number, (kept_for, keep_seconds), state.inputs.now);
}

/// Makes a restore point of the version that a pass has replaced, or begun to replace, in its copy.
fn record_previous(state: &mut State<'_>, work: &MigrateWork, root: &str) {
    let operation = state.inputs.operation;
    // A follower with several targets runs its passes as parts, which have this annotation.
    let follows = operation.follows() || operation.metadata.annotations.contains_key(RECENTLY_REMOVED);
    record_point(state, work, root, if follows { KeptFor::Follower } else { KeptFor::Sync });
}

/// Records that a pass may have changed its copy before it was stopped. Call this before the copy's state changes.
pub(super) fn interrupted(state: &mut State<'_>, work: &MigrateWork) {
    // A version that the pass had to keep anyway stays for that reason, or has just been given up to make room.
    let is_optional = |root: &&String| !work.keep().is_some_and(|keep| keep.roots.contains(root));
    let Some((root, copy)) = previous_root(work).filter(is_optional).zip(state.home_of(work)) else { return };
    if copy.state == CopyState::Ready {
        kept::add(&mut copy.kept, root);
    }
    record_previous(state, work, root);
}

/// Records the restore point of a pass that has ended with another version than its copy had.
pub(super) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let new_root = report.version.as_ref().map(|version| &version.root);
    if let Some(root) = previous_root(work).filter(|root| new_root.is_some_and(|new_root| new_root != *root)) {
        record_previous(state, work, root);
    }
}

/// Adds a version for the files that a pass has displaced, and tells the user how to get them back.
pub(super) fn record_displaced(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    for Displaced { run, root, totals } in report.result.iter().flat_map(|result| &result.set_aside.displaced) {
        let Some((seconds, copy)) = keeping_copy(state, work) else { return };
        let totals = Totals { files: totals.files, directories: totals.dirs, bytes: totals.bytes };
        let manifest = Version { root: root.to_string(), totals, digested: true };
        kept::add(&mut copy.kept, &manifest.root);
        copy.keeping.displacing_runs = copy.keeping.displacing_runs.max(Some(*run));
        let found = Found { manifest: &manifest, listed_as: None, cause: Cause::Displaced, time: state.inputs.now };
        let number = versions::record(&mut state.dataset_status, &found);
        record_point(state, work, &manifest.root, KeptFor::Sync);
        let files = count(manifest.totals.files, "old file is", "old files are");
        let time = human_duration(std::time::Duration::from_secs(seconds.into()));
        let name = &work.dataset.name;
        state.note(format!("{files} kept for {time} as {name}@{number}; `fluvial restore PATH` gets one back"));
    }
}

/// Tells the user if a pass has replaced or removed files without keeping them. A user who has asked for that is
/// reminded only if some were other people's.
pub(super) fn note_unkept(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let Some((seconds, result)) = keep_seconds(state).zip(report.result.as_deref()) else { return };
    let PassResult { changes, set_aside, .. } = result;
    let old_files = changes.changed + changes.all_removed();
    let (unkept, why) = match work.undo() {
        // A pass that was stopped before it wrote has only a plan.
        _ if report.version.is_none() => return,
        Some(_) => (set_aside.unkept, set_aside.why_unkept.as_str()),
        None if seconds > 0 => (old_files, "this target has no place for old files"),
        None if changes.replaced_foreign + changes.removed_foreign > 0 => (old_files, "the sync has --keep 0"),
        None => return,
    };
    if unkept > 0 {
        state.note(format!(
            "nothing was kept of {}: {why}",
            count(unkept, "replaced or removed file", "replaced or removed files")
        ));
    }
}
