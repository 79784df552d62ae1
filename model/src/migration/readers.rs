//! ③ What the programs that read a copy would notice after a cutover, although its files equal the source's.

use super::context::State;
use super::rules::{self, DELETE_FOREIGN};
use crate::desired::MigrateWork;
use crate::display::first_paths;
use crate::kinds::MigrateMode;
use crate::report::PassResult;
use crate::transfer::Changes;

/// Takes what a pass before the switch has found out about tables and the old place.
pub(super) fn record(state: &mut State<'_>, work: &MigrateWork, result: &PassResult) {
    if let Some(tables) = &result.tables {
        state.status.tables.clone_from(tables);
    }
    let spec = &state.inputs.operation.spec;
    if spec.mode != MigrateMode::Cutover || spec.source_lost || spec.undo || work.writes_tables() {
        return;
    }
    if let Some(found) = &result.warnings {
        state.status.warnings.clone_from(found);
    }
    let mut own = Vec::new();
    if !spec.relocate_tables {
        own.extend(iceberg_warning(state, work, result));
        own.extend(rules::table_problems(state).map(|it| format!("these tables may still need the old place: {it}")));
    }
    if spec.allow_left_out && result.changes.foreign_in_tables > 0 {
        own.push(foreign_files(&result.changes, &result.foreign_in_tables));
    }
    own.retain(|warning| !state.status.warnings.contains(warning));
    state.status.warnings.extend(own);
}

/// Names the Iceberg tables. Those of a bucket that keeps its name and keys at another provider do not point at the old place.
fn iceberg_warning(state: &State<'_>, work: &MigrateWork, result: &PassResult) -> Option<String> {
    let keeps_paths = state.inputs.dataset.is_some_and(|dataset| dataset.cutover().is_none())
        && matches!(&work.sources[..], [only] if only.path.is_empty() && only.uri == work.target.uri);
    (!keeps_paths && !result.iceberg_tables.is_empty()).then(|| {
        format!(
            "the Iceberg tables in {} name their files by absolute paths, so they still read and write the old place: before \
             you delete it, run this cutover again with --relocate-tables",
            first_paths(&result.iceberg_tables)
        )
    })
}

fn foreign_files(changes: &Changes, paths: &[String]) -> String {
    let examples = if paths.is_empty() { String::new() } else { format!(" ({})", first_paths(paths)) };
    format!(
        "the copy's tables or marked directories have {} files that the source lacks and Fluvial did not write{examples}, and \
         programs that read those directories would see them",
        changes.foreign_in_tables
    )
}

/// Why other people's files keep a cutover from switching. `paths` are some of them.
pub(super) fn refusal(state: &State<'_>, changes: &Changes, paths: &[String]) -> Option<(&'static str, String)> {
    let spec = &state.inputs.operation.spec;
    (spec.mode == MigrateMode::Cutover && !spec.allow_left_out && changes.foreign_in_tables > 0).then(|| {
        (
            "ForeignFiles",
            format!("{}; {DELETE_FOREIGN}, and --allow-left-out keeps them", foreign_files(changes, paths)),
        )
    })
}
