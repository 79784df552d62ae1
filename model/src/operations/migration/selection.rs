//! ③ Fails a sync or a cutover whose filter selects no file. Such a filter is a mistake far more often than not, and an
//! empty copy must not count as up to date.

use fluvial_base::reporting::reason::Reason;

use super::context::State;
use crate::locations::has_given_patterns;
use crate::protocol::desired::{Follows, MigrateWork};
use crate::protocol::report::MigrateReport;

/// Returns a failure reason and message if a sync or its estimate has listed the sources and the user's filter selected
/// none of their files, unless `allowEmpty` is set.
pub(super) fn refusal(state: &State<'_>, work: &MigrateWork, report: &MigrateReport) -> Option<(Reason, String)> {
    let result = report.result.as_deref()?;
    let selected_files = match &report.version {
        // The pass's counts also include object keys that are in no version, such as `a//b`. Left-out entries do not
        // count as selected: one may be an unreadable directory, whose files the filter never saw.
        Some(version) => version.totals.files.max(result.account().source.saturating_sub(result.account().left_out)),
        // An estimate for a few changed paths does not count the others.
        None if work.follows().is_some_and(Follows::is_partial) => return None,
        None => result.changes.at_source(),
    };
    let selects_nothing = selected_files == 0
        && !result.has_empty_sources
        && result.files.failed == 0
        && work.root.is_none()
        && work.mirror().is_some()
        && state.inputs.dataset?.spec.mounts.iter().any(has_given_patterns);
    let copyable_clause = if result.files.left_out > 0 { " that can be copied" } else { "" };
    let message = format!(
        "the filter selects none of the source's files{copyable_clause}; correct --include and --exclude, or if that \
         is intended, sync with --allow-empty"
    );
    (selects_nothing && !state.action.mirror().allow_empty).then_some((Reason::SourceEmpty, message))
}
