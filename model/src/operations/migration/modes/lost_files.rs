//! ③ Copies an earlier version of which some files are lost. Each place that has the version is read in turn for the
//! files that are still lacking. A cutover may then go on without the rest.
//!
//! Invariant: a version never loses files. What is left of it becomes a new version.

use fluvial_base::copies::file_report::FileReason;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::mirror;
use crate::copies::kept;
use crate::operations::migration::context::{Next, State};
use crate::operations::migration::follow;
use crate::operations::migration::routes::outage;
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::MigrateReport;

/// Whether a pass reports that files of its version are missing from the copy that it read.
pub(crate) fn has_any(report: &MigrateReport) -> bool {
    report.result.as_ref().is_some_and(|result| result.files.count(FileReason::Lost) > 0)
}

/// Handles a pass that could not find some files of its version. Retries from another copy, and fails once none is
/// left, unless a cutover may go on without those files.
pub(crate) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let (reason, message) = mirror::ended(state, work, report).err().unwrap_or_default();
    let result = report.result.as_deref().cloned().unwrap_or_default();
    if let Some((root, path)) = work.root.as_ref().zip(result.different.first()) {
        kept::note_lost_file_at(&mut state.dataset_status, &work.sources, root, path);
    }

    // Exclude the copy that was read from later passes. If it was excluded already, no other copy is left.
    let source_name = state.status.plan.as_ref().map(|plan| outage::name(&work.sources, &plan.from_cluster));
    let passes = &mut state.status.passes;
    if let Some(source_name) = source_name.filter(|source_name| !passes.unreadable.contains(source_name)) {
        passes.unreadable.push(source_name);
        return Next::Continue;
    }
    if state.action.replaces_lost_source() && state.action.cutover().allow_left_out && passes.lost.is_none() {
        passes.lost = Some(Box::new(result.files));
        return Next::Continue;
    }
    let advice = if state.action.replaces_lost_source() {
        "the dataset's source is unchanged, and the copy is between two versions until its next sync: go on without \
             the files with --allow-left-out"
    } else {
        "all other files were copied"
    };
    let message = format!("{message}; no copy that can be read has these files; {advice}");
    follow::end_pass(state, OperationPhase::Failed, reason, &message)
}

/// Lets the cutover continue after a pass has copied the version without its lost files. The remaining files form a new
/// version, which takes the place of the broken restore point.
pub(crate) fn continue_with_rest(state: &mut State<'_>, work: &MigrateWork) -> Next {
    let root = state.home_of(work).map(|copy| copy.root.clone()).unwrap_or_default();
    let rest = state.dataset_status.version_of(&root).map(|version| version.number);
    let broken = std::mem::replace(&mut state.status.version, rest).filter(|number| Some(*number) != rest);
    for version in state.dataset_status.versions.iter_mut().filter(|version| Some(version.number) == broken) {
        version.restore_point = None;
    }
    Next::Continue
}
