//! ③ Finds problems that programs reading a copy would have after a cutover, even though its files equal the source's.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::first_paths;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{DryRunRefusal, MigrateMode};

use super::buckets;
use super::context::State;
use super::rules::{self, DELETE_FOREIGN};
use crate::protocol::desired::{MigrateWork, Pass};
use crate::protocol::report::PassResult;

/// Stores the tables that a pass has found in the operation's status. For a cutover that has not switched yet, also
/// stores what needs the old source: as a refusal or, if the user has accepted it with `allowLeftOut`, as warnings.
pub(super) fn record(state: &mut State<'_>, work: &MigrateWork, result: &PassResult) {
    if let Some(tables) = &result.tables {
        state.status.tables.clone_from(tables);
    }
    let MigrateAction::Cutover(options) = state.action else { return };
    if matches!(work.pass, Pass::Relocate { .. }) {
        return;
    }
    if let Some(agent_warnings) = &result.warnings {
        state.status.warnings.clone_from(agent_warnings);
    }
    let (reasons, needs): (Vec<_>, Vec<_>) = needs_old_source(state, work, result).into_iter().unzip();
    if !options.allow_left_out {
        // Only some passes read the tables and the bucket's settings, so what one of them has found is remembered.
        if let Some(reason) = reasons.into_iter().next() {
            let message = format!("{}; to switch all the same, use --allow-left-out", needs.join("; "));
            state.status.passes.needs_old_source = Some(DryRunRefusal { reason, message });
        }
        return;
    }
    let mut new_warnings = needs;
    if result.changes.foreign_in_tables > 0 {
        new_warnings.push(foreign_files(&result.changes, &result.foreign_in_tables));
    }
    new_warnings.retain(|warning| !state.status.warnings.contains(warning));
    state.status.warnings.extend(new_warnings);
}

/// What would break or be lost without the old source, each with the option that carries it over.
fn needs_old_source(state: &State<'_>, work: &MigrateWork, result: &PassResult) -> Vec<(Reason, String)> {
    let mut tables = Vec::new();
    if !state.action.cutover().relocate_tables {
        tables.extend(unrelocated_iceberg(state, work, result));
        tables.extend(
            rules::table_problems(state).map(|problems| format!("these tables still need the old place: {problems}")),
        );
    }
    tables.extend(result.names_old_place.iter().cloned());
    let locks = buckets::lost_locks(&state.inputs.operation.spec, result);
    let tables = tables.into_iter().map(|what| (Reason::NotRelocated, what));
    tables.chain(locks.into_iter().map(|what| (Reason::LeftOut, what))).collect()
}

/// Why a cutover must not switch, if a pass has found tables or locks that need the old source.
pub(super) fn old_source_refusal(state: &State<'_>) -> Option<(Reason, String)> {
    state.status.passes.needs_old_source.clone().map(|refusal| (refusal.reason, refusal.message))
}

/// A sentence that names the Iceberg tables which still point at the old location. There is none if the bucket keeps
/// its name and keys at the new provider, because the tables' paths then stay valid.
fn unrelocated_iceberg(state: &State<'_>, work: &MigrateWork, result: &PassResult) -> Option<String> {
    let keeps_paths = state.inputs.dataset.is_some_and(|dataset| dataset.cutover().is_none())
        && matches!(&work.sources[..], [only] if only.path.is_empty() && only.uri == work.target.uri);
    (!keeps_paths && !result.iceberg_tables.is_empty()).then(|| {
        format!(
            "the Iceberg tables in {} name their files by absolute paths, so they still read and write the old place \
             unless you cut over with --relocate-tables",
            first_paths(&result.iceberg_tables)
        )
    })
}

/// A sentence about the files in the copy's tables that Fluvial did not write. `paths` are examples of them.
fn foreign_files(changes: &Changes, paths: &[String]) -> String {
    let examples = if paths.is_empty() { String::new() } else { format!(" ({})", first_paths(paths)) };
    format!(
        "the copy's tables or marked directories have {} files that the source lacks and Fluvial did not write{examples}, and \
         programs that read those directories would see them",
        changes.foreign_in_tables
    )
}

/// Why a cutover must not switch, if its tables contain files that Fluvial did not write. `paths` are examples of such
/// files.
pub(super) fn refusal(state: &State<'_>, changes: &Changes, paths: &[String]) -> Option<(Reason, String)> {
    let spec = &state.inputs.operation.spec;
    if spec.mode != MigrateMode::Cutover || state.action.cutover().allow_left_out || changes.foreign_in_tables == 0 {
        return None;
    }
    let message = format!("{}; {DELETE_FOREIGN}, and --allow-left-out keeps them", foreign_files(changes, paths));
    Some((Reason::ForeignFiles, message))
}
