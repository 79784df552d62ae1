//! ③ Finds the changes that an undo would abandon: those that were made in the new source since the cutover.
//!
//! The new source is scanned first. The pass that lists the old sources then also compares the scanned version with the
//! one that was cut over. If they differ, the undo needs `abandonChanges`, unless a sync has brought the old source to
//! the current version.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::reporting::problem::SKIPPING_ADVICE;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{Cutover, Dataset, DatasetCopy};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::old_sources;
use crate::copies::cutover::is_mirror;
use crate::datasets::dataset_controller::rescan;
use crate::operations::migration::accounts;
use crate::operations::migration::context::{Next, State};
use crate::operations::migration::wording::Wording;
use crate::protocol::desired::{Comparison, MigrateWork, Pass};
use crate::protocol::report::{MigrateReport, PassResult};
use crate::routing::route;

/// The root hash of the dataset's version at the time of the cutover. If the cutover did not record it, the last root
/// of the copy that became the source is used.
fn cut_over_root<'a>(state: &'a State<'_>, cutover: &'a Cutover) -> Option<&'a String> {
    let of_mirror = || state.dataset_status.homes.iter().find(|copy| is_mirror(cutover, copy)).map(|copy| &copy.root);
    cutover.old_sources.as_ref().map(|old| &old.root).or_else(of_mirror).filter(|root| !root.is_empty())
}

/// The root hashes of the version at the cutover and of the current version, for an agent to compare. `None` if they
/// are the same version, or if one is unknown.
fn roots(state: &State<'_>, cutover: &Cutover) -> Option<[String; 2]> {
    let before = cut_over_root(state, cutover)?;
    let current = state.dataset_status.current_version().filter(|current| !current.has_root(before))?;
    let with_digests = current.known_digests.as_ref().filter(|_| !current.digested);
    Some([before.clone(), with_digests.map_or(&current.root, |known| &known.root).clone()])
}

/// Counts the changes in the new source since a cutover, which an undo would abandon: first scans that source, then
/// assigns a comparing pass.
///
/// Returns `Ok` once the undo may go ahead. Until then, `Err` carries the next action.
pub(crate) fn count(state: &mut State<'_>, dataset: &Dataset, cutover: &Cutover) -> Result<(), Next> {
    let inputs = state.inputs;
    let has_consent = state.action.cutover().abandon_changes;
    if state.status.passes.ended > 0 {
        // Wait for a pending scan, because Fluvial's own mounts or jobs may have written since the changes were
        // counted.
        if !has_consent && let Some(why) = rescan::pending_scan(&state.dataset_status, inputs.clusters) {
            return Err(state.wait(why));
        }
        if has_consent || state.status.root == state.dataset_status.root {
            return Ok(());
        }
    }
    if let Some(why) =
        rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
    {
        return Err(state.wait(why));
    }
    state.status.root.clone_from(&state.dataset_status.root);
    let versions = roots(state, cutover);
    Err(old_sources::begin(state, dataset, versions))
}

/// Decides whether the undo of a cutover may go on, after a pass has found the old sources usable. Refuses if the new
/// source has changed since the cutover, unless the user abandons those changes.
pub(crate) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let inputs = state.inputs;
    let Some(dataset) = inputs.dataset else { return Next::Continue };
    let Some((cutover, result)) = dataset.cutover().zip(report.result.as_deref()) else {
        return Next::Continue;
    };
    let source = &cutover.source.mount_point;
    let scan_problem = rescan::problem(&state.dataset_status, inputs.clusters);
    // A source whose scan has stopped at an unsupported entry still exists. That entry is itself a change since the
    // cutover, and may hide further changes.
    let has_unsupported_entry = scan_problem.as_ref().is_some_and(|why| why.contains(SKIPPING_ADVICE));
    let listing_warning = scan_problem.map(|why| {
        let time = rescan::version_time(&state.dataset_status);
        format!("; warning: changes in {source} since {time} could not be counted, because it cannot be listed ({why})")
    });
    state.status.passes.remark = listing_warning.or_else(|| uncounted(state, source)).unwrap_or_default();
    let new_source = route::mount_endpoints(dataset).pop();
    let left_behind = new_source.and_then(|new_source| accounts::left_behind(&new_source, result));
    state.status.passes.remark.extend(left_behind.map(|files| format!("; warning: {files}")));

    // Describe the changes. If there are none, the undo goes on.
    let describe_unsupported_entry =
        || format!("at least one entry was added that no version can hold{}", state.status.passes.remark);
    let unsupported_change =
        (has_unsupported_entry && !state.action.cutover().abandon_changes).then(describe_unsupported_entry);
    let Some(changes_text) = unsupported_change.or_else(|| describe(state, cutover, work, result)) else {
        return Next::Continue;
    };
    if state.action.cutover().abandon_changes {
        state.status.passes.remark += &format!(
            "; the changes in {source} since the cutover were not copied back ({changes_text}): the next sync there \
             overwrites the files that both have, and new files stay for the next cutover"
        );
        return Next::Continue;
    }
    let why = format!(
        "going back would abandon the changes in {source} since the cutover ({changes_text}); to keep them, first {}; \
         to go back without them, or if `fluvial verify OLD NEW` finds both sides equal, add --abandon-changes",
        Wording::new(inputs.operation, dataset, source).sync_back()
    );
    if inputs.operation.spec.common.dry_run {
        let clause = state.record_dry_run_refusal(Reason::SourceChanged, why);
        return state.finish(OperationPhase::Complete, Reason::DryRun, &format!("planned only{clause}"));
    }
    state.fail(Reason::SourceChanged, &format!("nothing was changed, because {why}"))
}

/// Returns a warning if the scan of the new source has left out unsupported entries. Changes to those entries cannot be
/// counted, because no version records them.
fn uncounted(state: &State<'_>, source: &str) -> Option<String> {
    let left_out = state.dataset_status.report.as_ref()?.unsupported()?;
    Some(format!(
        "; warning: changes to the entries of {source} that no version holds were not counted ({} in all); `fluvial verify` \
         with both locations compares them",
        left_out.left_out
    ))
}

/// Describes the changes since the cutover that the old sources lack, and records them in the operation's status.
/// Returns `None` if there are none, or if the pass compared no versions.
fn describe(state: &mut State<'_>, cutover: &Cutover, work: &MigrateWork, result: &PassResult) -> Option<String> {
    let Pass::Compare(Comparison { versions: Some(_), .. }) = work.pass else { return None };
    let current_version = state.dataset_status.current_version()?.clone();
    let is_synced_back = |copy: &DatasetCopy| {
        matches!(&work.sources[..], [only_source] if only_source.place(&copy.cluster) == copy.place())
            && copy.is_ready_with(&current_version.root)
    };
    if state.dataset_status.homes.iter().any(is_synced_back) {
        // The user has synced the changes back to the old source. Without `deleteForeign`, that sync has left the files
        // there that were deleted from the new source.
        let deleted_files = result.changes.at_source().saturating_sub(current_version.files);
        return (deleted_files > 0).then(|| format!("{deleted_files} removed, which the old source still has"));
    }
    let cutover_version = cut_over_root(state, cutover).and_then(|root| state.dataset_status.version_of(root));
    let has_rewrites =
        cutover_version.is_some_and(|cutover_version| cutover_version.rewrites != current_version.rewrites);
    match result.version_changes.as_deref() {
        Some((changes, files)) if !changes.is_empty() => {
            state.status.changes = Some(*changes);
            state.status.operation.report = Some(files.clone());
            let Changes { added, changed, removed, .. } = changes;
            Some(format!("{added} added, {changed} changed, {removed} removed"))
        }
        Some(_) if !has_rewrites => None,
        // A manifest is gone, or the manifests cannot show the change.
        _ => Some(format!(
            "they have led to version {}, which has {} files",
            current_version.number, current_version.files
        )),
    }
}
