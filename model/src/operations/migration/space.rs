//! ③ Frees space for a pass that is blocked because the mirror's Storage is full.
//!
//! Set-aside files are removed only between passes, and a pass keeps the rules that it began with. So when an `untag`
//! or `deleteBefore` would help, the pass is stopped, the unneeded files are removed, and a new pass starts.

use fluvial_base::helpers::text::count;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{DatasetCopy, Maintenance};
use jiff::Timestamp;

use super::context::State;
use super::undo;
use crate::copies::kept;
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::MigrateReport;

/// Whether a pass is blocked for lack of space, and a new pass would have more space.
pub(super) fn should_restart(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> bool {
    let Some(rules) = work.mirror().map(|mirror| mirror.rules) else { return false };
    let is_full = report.problem.as_ref().is_some_and(|problem| problem.retrying && problem.reason == Reason::NoSpace);
    let removes_first_now = state.action.mirror().delete_before && !rules.delete_before;
    is_full && work.updates_mirror() && (removes_first_now || fewer_roots(state, work).is_some())
}

/// Returns the root hashes of the versions that a pass must still keep, if some in its assignment are no longer needed.
/// Otherwise returns `None`.
fn fewer_roots(state: &mut State<'_>, work: &MigrateWork) -> Option<Vec<String>> {
    let keep = work.keep()?;
    let copy = state.home_of(work)?.clone();
    // The version that the pass replaces is still the latest one. That is a reason to keep it only if the pass takes
    // the mirror back to an earlier version.
    let is_superseded = |root: &str| root == copy.root && state.status.version.is_none();
    let mut roots = keep.roots.clone();
    roots.retain(|root| {
        kept::is_requested(&state.dataset_status, &copy, root)
            || (kept::is_latest(&state.dataset_status, root) && !is_superseded(root))
    });
    (roots != keep.roots).then_some(roots)
}

/// After a pass was stopped, asks its agent to remove the set-aside files that no version needs any more. The next pass
/// waits for the removal.
pub(super) fn collect(state: &mut State<'_>, cluster: &str, work: &MigrateWork) {
    let roots = fewer_roots(state, work);
    let now = state.inputs.now;
    let Some((copy, mut roots)) = state.home_of(work).zip(roots) else { return };
    // A version that the pass had to keep, and that has just been given up to make room, is not kept for undoing
    // either.
    let is_given_up = |root: &String| work.keep().is_some_and(|keep| keep.roots.contains(root));
    let undo_roots = work.undo().into_iter().flat_map(|undo| &undo.roots);
    let undo_roots = undo_roots.filter(|root| copy.kept.contains(root) && !is_given_up(root));
    undo_roots.for_each(|root| kept::add(&mut roots, root));
    keep_only(copy, roots, cluster, now);
}

/// For a sync with `--keep 0`: gives up the restore points that earlier syncs have left in its copy, before it needs
/// their space. Returns the cluster that removes their files, if there are any.
pub(super) fn give_up_undoing(state: &mut State<'_>, copy: &DatasetCopy) -> Option<String> {
    if undo::keep_seconds(state) != Some(0) || state.inputs.operation.spec.common.dry_run {
        return None;
    }
    let status = &mut state.dataset_status;
    let mut roots = copy.keeping.written_for.clone();
    let is_given_up = |root: &mut String| copy.kept.contains(root) && kept::is_only_for_undoing(status, copy, root);
    let points = roots.extract_if(.., is_given_up).count() as u64;
    let stored_copy = status.homes.iter_mut().find(|stored| stored.id() == copy.id()).filter(|_| points > 0)?;
    keep_only(stored_copy, roots, &copy.cluster, state.inputs.now);
    let points = count(points, "restore point", "restore points");
    state.status.warnings.push(format!("--keep 0 has given up {points} of earlier syncs"));
    Some(copy.cluster.clone())
}

/// Drops all versions but `roots` from a copy, and has `cluster` remove their files.
fn keep_only(copy: &mut DatasetCopy, roots: Vec<String>, cluster: &str, now: Timestamp) {
    kept::retain(copy, &roots);
    let id = short_hash(&format!("{} {roots:?} {now}", copy.id()), 16);
    copy.keeping.maintenance = Some(Maintenance { id, cluster: cluster.to_owned(), roots, ..Maintenance::default() });
}
