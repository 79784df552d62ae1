//! ③ Makes room for a pass that waits at a full mirror.
//!
//! Files that are set aside are collected only between passes, and a pass keeps the rules that it began with. So when an `untag`
//! or `deleteBefore` would help, the pass is stopped, and another follows the collection.

use super::context::State;
use crate::desired::{MigrateWork, Task};
use crate::kept;
use crate::kinds::dataset::Maintenance;
use crate::manifest::short_hash;
use crate::report::MigrateReport;

/// Whether a pass waits for space that another would have.
pub(super) fn should_restart(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    let Task::Mirror { rules, .. } = work.task() else { return false };
    let is_full = report.problem.as_ref().is_some_and(|problem| problem.retrying && problem.reason == "NoSpace");
    let removes_first_now = state.inputs.operation.spec.delete_before && !rules.delete_before;
    is_full && work.updates_mirror() && (removes_first_now || fewer_roots(state, work).is_some())
}

/// The versions that a pass would be told to keep now, if it keeps others too.
fn fewer_roots(state: &mut State<'_>, work: &MigrateWork) -> Option<Vec<String>> {
    let (keep, home) = (work.keep()?, state.home_of(work)?.clone());
    // The version that a pass replaces is still the latest, but stays for that reason only if the mirror goes back from it.
    let is_superseded = |root: &str| root == home.root && state.status.version.is_none();
    let mut roots = keep.roots.clone();
    roots.retain(|root| {
        kept::is_requested(&state.known, &home, root) || (kept::is_latest(&state.known, root) && !is_superseded(root))
    });
    (roots != keep.roots).then_some(roots)
}

/// Has the agent that has stopped a pass remove the files that no version needs any more. The next pass waits for that.
pub(super) fn collect(state: &mut State<'_>, cluster: &str, work: &MigrateWork) {
    let (roots, now) = (fewer_roots(state, work), state.inputs.now);
    let Some((home, roots)) = state.home_of(work).zip(roots) else { return };
    kept::retain(home, &roots);
    let id = short_hash(&format!("{} {roots:?} {now}", home.id()), 16);
    home.keeping.maintenance = Some(Maintenance { id, cluster: cluster.to_owned(), roots, ..Maintenance::default() });
}
