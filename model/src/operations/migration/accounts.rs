//! ③⑧ Stores the account of a pass, which counts what became of the entries at both ends, in the statuses of its
//! operation and of its copy. The operation's final message is worded from it.

use std::collections::BTreeMap;

use fluvial_base::copies::account::Account;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::helpers::text::count;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::{CopyAccount, DatasetCopy};

use super::context::State;
use super::location_sync;
use crate::protocol::desired::{Endpoint, MigrateWork};
use crate::protocol::report::{MigrateReport, PassResult};

/// Stores a pass's result in the statuses of the operation and its copy: the changes, the entry counts (`account`) and
/// the report on files. Clears the notes of earlier passes.
pub(super) fn record(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let result = report.result.as_deref();
    let status = &mut state.status;
    status.operation.notes.clear();
    status.changes = result.map(|result| result.changes);
    if result.is_none() && status.account.is_some() && !status.passes.estimated {
        // A follower's pass has failed before it knew anything, so the last account and its report still stand.
        return;
    }
    status.operation.report = result.and_then(|result| result.files.clone().non_empty());
    status.source_report = None;
    // A pass that was stopped before it began to write has no version, and its report is only a plan.
    let mut account = if report.version.is_some() { result.map(PassResult::account) } else { None };
    let is_from_copy = work.root.is_some();
    if let Some((account, scan_report)) = account.as_mut().zip(state.left_out_by_scan(is_from_copy)) {
        // Add the entries that the scan has left out of the copy which was read. A pass that reads a bucket may have
        // reported the same keys itself, so add only the difference.
        account.leave_out(scan_report.left_out.saturating_sub(account.left_out));
    }
    if let Some((account, result)) = account.as_mut().zip(result) {
        account.lost_attributes += inherited_losses(state, work, result).values().sum::<u64>();
    }
    state.status.account = account;
    if location_sync::is_upload(state.inputs.operation) && result.is_some_and(|result| result.stopped_by.is_none()) {
        leave_out_neighbours(state);
    }
    keep_with_copy(state, work, report);
    state.remarks(is_from_copy);
    count_entries_of_directories(state);
    if let Some(result) = result {
        note_doubts(state, result);
    }
}

/// Takes what only the target has out of the account and the report, since it is no exception to a single file's copy.
fn leave_out_neighbours(state: &mut State<'_>) {
    if let Some(account) = &mut state.status.account {
        let target = account.target.saturating_sub(account.foreign + account.excluded + account.retained);
        *account = Account { target, foreign: 0, excluded: 0, retained: 0, extra_directories: 0, ..*account };
    }
    let Some(mut report) = state.status.operation.report.take() else { return };
    for reason in [FileReason::Foreign, FileReason::Excluded, FileReason::Retained] {
        report.reasons.remove(&format!("{reason:?}"));
        report.causes.retain(|cause| !cause.has_reason(reason));
    }
    state.status.operation.report = report.non_empty();
}

/// Names the files that the way back from a cutover leaves in `new_source`, because its filter leaves them out. `None`
/// if there are none.
pub(super) fn left_behind(new_source: &Endpoint, result: &PassResult) -> Option<String> {
    let uri = &new_source.uri;
    let Some((files, first)) = result.left_behind.as_deref() else {
        let why = format!(
            "the files that the dataset's filter leaves out of {uri} could not be listed, and are not copied back"
        );
        return (!new_source.filter.is_empty()).then_some(why);
    };
    let paths: Vec<String> = first.iter().map(|path| format!("{path:?}")).collect();
    let more = if *files > first.len() as u64 { ", …" } else { "" };
    (*files > 0).then(|| {
        format!(
            "the dataset's filter keeps {} in {uri} from being copied back or compared, so before you delete it, copy \
             any that the old source lacks: {}{more}",
            count(*files, "file", "files"),
            paths.join(", ")
        )
    })
}

/// Notes what a sync back, or its dry run, leaves behind in the new source.
pub(super) fn note_left_behind(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let listed = work.filtered_new_source().zip(report.result.as_deref());
    if let Some(note) = listed.and_then(|(new_source, result)| left_behind(new_source, result)) {
        state.note(note);
    }
}

/// Whether the copy must count as behind, because the pass saw its source change. That does not apply to a rule, which
/// lists the source again by itself and makes no further pass if the copy has that version.
fn may_be_behind(state: &State<'_>, result: &PassResult) -> bool {
    result.saw_source_change() && !state.inputs.operation.metadata.annotations.contains_key(FOR_RULE)
}

/// Notes what the account cannot show: that the source did not stand still, and that links lead out of the copy.
fn note_doubts(state: &mut State<'_>, result: &PassResult) {
    if may_be_behind(state, result) {
        let advice = if state.inputs.operation.follows() { "" } else { "; run it again" };
        state.note(format!("the source changed during the copy, so the copy may be behind{advice}"));
    }
    if let Some(links) = result.outer_links {
        let links = count(links.get(), "link leads", "links lead");
        state.note(format!("{links} out of the copy; to copy what links point to, use --follow-links"));
    }
}

/// Makes the file report count every entry of a directory that only the target has. The report has a single row for
/// such a directory, so its counts are raised to the full ones in `status.account`.
fn count_entries_of_directories(state: &mut State<'_>) {
    let Some((account, report)) = state.status.account.zip(state.status.operation.report.as_mut()) else { return };
    let classes = [
        (FileReason::Foreign, account.foreign),
        (FileReason::Excluded, account.excluded),
        (FileReason::Retained, account.retained),
    ];
    for (reason, entries) in classes {
        let rows = report.count(reason);
        let sole_cause = report.causes.iter_mut().find(|cause| cause.has_reason(reason) && cause.count == rows);
        sole_cause.into_iter().for_each(|cause| cause.count = entries.max(rows));
    }
}

/// If the file report lists target entries that Fluvial did not write, adds the advice to remove them with
/// `--delete-foreign`.
pub(super) fn advise_exact_mirror(state: &mut State<'_>) {
    let mut causes = state.status.operation.report.iter_mut().flat_map(|report| &mut report.causes);
    if let Some(cause) = causes.find(|cause| cause.has_reason(FileReason::Foreign)) {
        cause.remedy = format!("--delete-foreign removes {}", cause.pronoun());
    }
}

/// Stores the pass's entry counts (`status.account`) in the record of its copy, where they outlast the operation.
///
/// If the pass changed files but has no counts, marks the copy's earlier counts as outdated.
pub(super) fn keep_with_copy(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let Some(result) = report.result.as_ref() else { return };
    let Some(counts) = state.status.account else {
        if let Some(account) = state.home_of(work).and_then(|copy| copy.account.as_mut()) {
            account.is_outdated |= !work.is_dry_run() && !result.changes.is_empty();
        }
        return;
    };
    let scan_report = state.left_out_by_scan(work.root.is_some());
    let account = CopyAccount {
        counts,
        time: state.inputs.now,
        rows_root: result.files.rows_root.clone(),
        source_rows_root: scan_report.map(|scan_report| scan_report.rows_root).unwrap_or_default(),
        inherited_losses: inherited_losses(state, work, result),
        is_outdated: may_be_behind(state, result),
        is_by_rule: state.inputs.operation.metadata.annotations.contains_key(FOR_RULE),
    };
    if let Some(copy) = state.home_of(work) {
        copy.account = Some(Box::new(account));
    }
}

/// If a pass has read from another copy, returns how many attributes that copy had already lost. The counts are keyed
/// by the root hash of the report that lists the losses.
fn inherited_losses(state: &State<'_>, work: &MigrateWork, result: &PassResult) -> BTreeMap<String, u64> {
    let was_read = |copy: &&DatasetCopy| {
        work.root.is_some()
            && copy.uri != work.target.uri.to_string()
            && matches!(&work.sources[..], [only_source] if only_source.place(&copy.cluster) == copy.place())
    };
    let Some(source_account) = state.dataset_status.homes.iter().find(was_read).and_then(|copy| copy.account.as_ref())
    else {
        return BTreeMap::new();
    };
    let mut losses = source_account.inherited_losses.clone();
    let source_own_losses = source_account.counts.lost_attributes.saturating_sub(losses.values().sum());
    losses.insert(source_account.rows_root.clone(), source_own_losses);
    losses.retain(|root, count| *count > 0 && *root != result.files.rows_root);
    losses
}

/// Adds the exceptions of the last pass, such as left-out entries, to a verdict such as "is up to date".
pub(super) fn verdict(state: &State<'_>, verdict: &str) -> String {
    state.status.account.unwrap_or_default().qualify(verdict)
}
