//! ③ Tells each pass over a mirror which versions it must keep, and warns about tagged versions that were lost anyway.

use fluvial_base::helpers::text::count;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy};
use fluvial_kinds::kinds::operations::datamigrate::MigrateMode;

use super::context::State;
use super::undo;
use crate::copies::versions::{Keeping, keeping, may_have_files_of};
use crate::copies::{kept, last_copy};
use crate::protocol::desired::{Keep, MigrateWork, Pass};
use crate::protocol::report::{MigratePhase, MigrateReport};

/// The annotation that marks a child DataMigrate whose version the hub has chosen, rather than the user.
pub(super) const UPSTREAM_VERSION: &str = "fluvial.io/upstream-version";

/// Whether a pass restores a version that a user has named, to a mirror that no rule maintains.
fn restores(state: &State<'_>, copy: &DatasetCopy) -> bool {
    let operation = state.inputs.operation;
    let is_by_hub = [FOR_RULE, UPSTREAM_VERSION].iter().any(|key| operation.metadata.annotations.contains_key(*key));
    let was_protected = !copy.rule.is_empty() || copy.keeping.protected_time.is_some();
    let is_maintained = was_protected && last_copy::serves_rule(&state.dataset_status, copy);
    operation.spec.mode == MigrateMode::Sync && !operation.spec.version.is_empty() && !is_by_hub && !is_maintained
}

/// Tells a new sync pass which versions its mirror must keep, and drops all others from the mirror's list of kept
/// versions.
pub(super) fn begin(state: &mut State<'_>, work: &mut MigrateWork) {
    let Some(copy) = state.home_of(work).cloned() else { return };
    let dataset_status = &state.dataset_status;
    let mut roots_to_keep = copy.kept.clone();
    roots_to_keep.retain(|root| kept::is_wanted(dataset_status, &copy, root));
    // A user's sync may give up files of the restore points of earlier syncs. Any other pass must keep them.
    let is_undoable = undo::keep_seconds(state).is_some();
    let is_optional = |root: &str| is_undoable && kept::is_only_for_undoing(dataset_status, &copy, root);
    let undo_roots: Vec<String> = roots_to_keep.extract_if(.., |root| is_optional(root)).collect();
    let goes_back = state.status.version.is_some() && work.root.as_ref() != Some(&copy.root);
    // Keep the last complete version for a CopyRule: a follower may begin its next pass before the rule has made that
    // version a restore point.
    let is_last_complete = copy.state == CopyState::Ready && last_copy::serves_rule(dataset_status, &copy);
    if (kept::is_requested(dataset_status, &copy, &copy.root) && !is_optional(&copy.root))
        || is_last_complete
        || (goes_back && kept::is_latest(dataset_status, &copy.root))
    {
        kept::add(&mut roots_to_keep, &copy.root);
    }
    set_kept_versions(state, work, roots_to_keep);
    undo::begin(state, work, undo_roots.clone());

    // Update the mirror's record. A mirror to which a user restores a version no longer belongs to a rule.
    let is_restored = restores(state, &copy);
    let Some(copy) = state.home_of(work) else { return };
    copy.keeping.restored = is_restored;
    copy.keeping.is_former_source = false;
    copy.keeping.is_left_by_undo = false;
    if is_restored {
        copy.rule.clear();
    }
    if copy.state == CopyState::Ready {
        kept::add(&mut copy.kept, &copy.root);
    }
    let required_roots = work.keep().map_or(&[][..], |keep| &keep.roots);
    kept::retain(copy, &[required_roots, if work.undo().is_some() { &undo_roots } else { &[] }].concat());
}

/// Replaces a running pass if the mirror's version has been tagged or pinned since the pass began. The new pass resumes
/// from the journal, and its result shows whether the version could still be kept.
pub(super) fn extend(state: &mut State<'_>, work: &mut MigrateWork) {
    let has_ended = |report: &MigrateReport| {
        report.pass == work.pass_number && matches!(report.phase, MigratePhase::Done | MigratePhase::Failed)
    };
    if !work.updates_mirror() || state.is_stopping() || state.inputs.report.is_some_and(has_ended) {
        return;
    }
    let Some(copy) = state.home_of(work).cloned() else { return };
    let mut roots_to_keep = work.keep().map(|keep| keep.roots.clone()).unwrap_or_default();
    let is_required = kept::is_requested(&state.dataset_status, &copy, &copy.root)
        && !kept::is_only_for_undoing(&state.dataset_status, &copy, &copy.root);
    if is_required && !roots_to_keep.contains(&copy.root) {
        roots_to_keep.push(copy.root);
        set_kept_versions(state, work, roots_to_keep);

        // A higher pass number makes the agent start the pass anew.
        work.pass_number += u32::from(work.keep().is_some());
    }
}

/// Makes a pass keep the versions with these root hashes, and records that the mirror may have set-aside files for
/// them. Does nothing if the mirror has no directory for such files.
fn set_kept_versions(state: &mut State<'_>, work: &mut MigrateWork, roots: Vec<String>) {
    if !roots.is_empty()
        && let Some(storage) = state.storage()
        && let Some(copy) = state.home_of(work)
        && let Some(area) = kept::area(copy, storage)
        && let Pass::Mirror(mirror) = &mut work.pass
    {
        roots.iter().for_each(|root| kept::add(&mut copy.keeping.written_for, root));
        mirror.keep = Some(Keep { area, roots });
    }
}

/// Records which of the kept versions a pass has found complete, and which lack files.
pub(super) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    undo::ended(state, work, report);
    let inventory = report.result.as_ref().and_then(|result| result.inventory.as_ref());
    let Some((copy, inventory)) = state.home_of(work).zip(inventory) else { return };
    let has_shrunk = inventory.bytes < copy.kept_bytes;
    let was_whole = |root: &String| !copy.keeping.damaged.contains_key(root);
    let lost = inventory.versions.iter().filter(|(root, missing)| missing.is_some() && was_whole(root)).count();
    kept::record(copy, inventory);
    if report.phase == MigratePhase::Done
        && let Some(version) = &report.version
    {
        kept::clear_damage(copy, &version.root);
    }
    if has_shrunk && lost > 0 {
        let versions = count(lost as u64, "earlier version", "earlier versions");
        state.note(format!("the target has lost its kept files, so {versions} can no longer be restored in full"));
    }
}

/// Adds a warning to the result if the mirror had a tagged version before this step, and no copy keeps that version
/// now.
pub(super) fn note_unkept_version(state: &mut State<'_>, work: &MigrateWork) {
    let mut copies_before_step =
        state.inputs.dataset.iter().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    let storage = state.inputs.operation.target();
    let mirror =
        copies_before_step.find(|copy| copy.uri == work.target.uri.to_string() && Some(&*copy.storage) == storage);
    let Some((mirror, dataset)) = mirror.zip(state.dataset()) else { return };
    let tagged_versions = state.dataset_status.versions.iter().filter(|version| !version.tags.is_empty());
    let mut versions_in_mirror =
        tagged_versions.filter(|version| mirror.root == version.root || mirror.kept.contains(&version.root));
    let warning = versions_in_mirror.find_map(|version| match keeping(&dataset, version) {
        Keeping::NotKept(why) => Some(format!("{} is not kept, because {why}", kept::label(version))),
        Keeping::Pending(why)
            if state
                .dataset_status
                .homes
                .iter()
                .any(|copy| may_have_files_of(&state.dataset_status, copy, version)) =>
        {
            Some(format!("{} is not kept so far: {why}", kept::label(version)))
        }
        _ => None,
    });
    if let Some(warning) = warning {
        state.note(warning);
    }
}
