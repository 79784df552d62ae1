//! ③ Modes `copy` and `move`: make a new copy in a Storage, and retire the older copies that it replaces.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::reporting::problem::UNEXPECTEDLY_EMPTY;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::operations::datamigrate::{CheckResult, MigrateMode, MigratePlan, MigrateVerify};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::check;
use crate::copies::{copy_state, kept};
use crate::datasets::dataset_controller::rescan;
use crate::operations::migration::context::{Next, State, failure};
use crate::operations::migration::start::{self, Request, Task};
use crate::operations::migration::{accounts, external, location, preconditions};
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::{MigratePhase, MigrateReport};
use crate::routing::route::{self};

/// Begins the pass that makes a new copy or continues an incomplete one, after any needed scan. If the target already
/// has the version, that copy is checked instead.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    let spec = &state.inputs.operation.spec;
    let external_target = external::place(inputs.operation, dataset).unwrap_or_default();
    let Some(target) = external_target.as_ref().or(state.storage()) else {
        return state.fail(Reason::StorageNotFound, "the operation names no Storage");
    };

    // Find the complete copies of the version. Before any of them is trusted, a scan must confirm that it is current.
    let external_source = external::source(inputs.operation);
    let root = state.chosen.as_ref().map(|chosen| &chosen.version.root).or(state.dataset_status.root.as_ref());
    let has_whole_version = |dataset_copy: &&DatasetCopy| {
        matches!(dataset_copy.state, CopyState::Ready | CopyState::Damaged) && root == Some(&dataset_copy.root)
    };
    let complete_copies: Vec<DatasetCopy> =
        state.dataset_status.homes.iter().filter(has_whole_version).cloned().collect();
    if external_source.is_none() && state.chosen.is_none() && state.status.copies.is_empty() {
        // Without a copy of the current version, the pass reads the sources directly, so it only waits for a scan that
        // is already running.
        let wait_reason = if complete_copies.is_empty() && !kept::has_current_copy(&state.dataset_status) {
            rescan::running_scan(dataset, inputs.clusters, inputs.now)
        } else {
            rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
        };
        if let Some(why) = wait_reason {
            return state.wait(why);
        }
        if let Some(why) = stale_refusal(state, dataset) {
            return state.fail(Reason::SourceUnreadable, &why);
        }
    }

    // If the target Storage already has such a copy, check it instead of copying.
    let may_lack_files = state.chosen.is_none() && state.dataset_status.has_unreadable_files();
    if let Some(dataset_copy) = complete_copies
        .iter()
        .find(|dataset_copy| dataset_copy.is_in(target) && !dataset_copy.mirror && !may_lack_files)
    {
        return already_there(state, dataset, dataset_copy);
    }

    // Choose the target directory, which may hold an incomplete copy to continue, and check that it may be written.
    let uri = match location::target_uri(inputs.operation, dataset, target) {
        Ok(uri) => uri,
        Err(why) => return state.fail(Reason::Invalid, &why),
    };
    let continued_copy = state.copy_at(target, &uri).cloned();
    if let Some(storage) = state.storage()
        && let Err(next) = preconditions::check_place(state, dataset, storage, &uri).and_then(|()| {
            continued_copy.as_ref().map_or(Ok(()), |dataset_copy| preconditions::check_claim(state, dataset_copy))
        })
    {
        return next;
    }
    let task = Task::NewCopy { continues: continued_copy.is_some() };

    // Choose what to read, and assign the pass.
    let mut sources = match (external_source, &state.chosen) {
        (Some(source), _) => vec![source],
        (None, Some(chosen)) => chosen.sources.clone(),
        (None, None) => route::sources_to_copy(dataset, inputs.storages),
    };
    if state.dataset_status.is_scanned() {
        route::prefer_objects(&mut sources, &uri);
    }
    start::copy(state, &Request { dataset, target, uri, verify: spec.verify }, &task, &sources)
}

/// Why a user's migration may not take a copy for the current version: the scan that was to confirm it has failed.
fn stale_refusal(state: &State<'_>, dataset: &Dataset) -> Option<String> {
    let is_by_user = !state.inputs.operation.metadata.annotations.contains_key(FOR_RULE);
    let takes_copy = is_by_user && state.status.operation.scan.is_some() && !dataset.sources().is_empty();
    let why = rescan::problem(&state.dataset_status, state.inputs.clusters).filter(|_| takes_copy)?;
    let (name, version) = (&dataset.metadata.name, state.dataset_status.version);
    let time = rescan::version_time(&state.dataset_status);
    Some(format!("the sources could not be listed: {why}; to copy what they had at {time}, migrate {name}@{version}"))
}

/// Handles a target that, according to the catalog, already has the version. The copy's files are listed to confirm
/// that. They are read in full if the copy is damaged, or if other copies will be removed because of it.
fn already_there(state: &mut State<'_>, dataset: &Dataset, dataset_copy: &DatasetCopy) -> Next {
    let spec = &state.inputs.operation.spec;
    let is_from_copy = true;
    let mut message = "the target already has this version".to_owned();
    if spec.common.dry_run {
        state.status.changes =
            Some(Changes { unchanged: dataset_copy.files, previous_files: dataset_copy.files, ..Changes::default() });
        state.status.plan = Some(MigratePlan {
            route: "check".to_owned(),
            executor: dataset_copy.cluster.clone(),
            from_uri: dataset_copy.uri.clone(),
            from_cluster: dataset_copy.cluster.clone(),
            to_uri: dataset_copy.uri.clone(),
            to_cluster: dataset_copy.cluster.clone(),
            reasons: vec![message.clone()],
            cost: Some(0.0),
            ..MigratePlan::default()
        });
        let message = format!("planned only: nothing was copied; {message}{}", state.remarks(is_from_copy));
        return state.finish(OperationPhase::Complete, Reason::DryRun, &message);
    }

    // Check the copy and repair it.
    let replaces_others = state.dataset_status.homes.iter().any(|old_copy| {
        is_replaced(state, dataset, old_copy, dataset_copy) && !has_shrunk(state, old_copy, dataset_copy)
    });
    let verify =
        if replaces_others || dataset_copy.state == CopyState::Damaged { MigrateVerify::ReadBack } else { spec.verify };
    let repair = true;
    let checked_copy = match check::check(state, dataset, dataset_copy, verify, repair) {
        Ok(checked_copy) => checked_copy,
        Err(next) => return next,
    };
    if checked_copy.result != CheckResult::Intact {
        return state.fail(
            checked_copy.result.reason(),
            &format!("{}; nothing was removed", check::describe(state, &checked_copy)),
        );
    }
    message += &match (checked_copy.repaired, verify) {
        (0, MigrateVerify::Checksum) => "; all its files are listed there".to_owned(),
        (0, MigrateVerify::ReadBack) => "; all its files were read and verified".to_owned(),
        (repaired, _) => format!("; {repaired} damaged or missing of its files repaired"),
    };
    state.status.root = Some(dataset_copy.root.clone());
    message += &state.remarks(is_from_copy);
    let is_superseded = false;
    message += &retire_others(state, dataset, dataset_copy, is_superseded);
    state.finish(OperationPhase::Complete, Reason::AlreadyThere, &message)
}

/// Handles the result of a copying pass.
pub(crate) fn ended(state: &mut State<'_>, cluster: &str, work: &MigrateWork, report: &MigrateReport) -> Next {
    let outcome = if report.phase == MigratePhase::Done {
        complete(state, work, report)
    } else {
        incomplete(state, work, report)
    };
    outcome.unwrap_or_else(|(reason, message)| {
        // The copy must not enter the catalog. The agent removes it before the operation fails.
        state.status.operation.reason = reason;
        state.status.operation.message = message;
        Next::Assign(cluster.to_owned(), Box::new(MigrateWork { cancel: true, ..work.clone() }))
    })
}

/// The reason and message with which the hub rejects the result of a pass.
type Rejection = (Reason, String);

fn dataset_of<'a>(state: &State<'a>) -> Result<&'a Dataset, Rejection> {
    state.inputs.dataset.ok_or_else(|| (Reason::DatasetNotFound, "the dataset was deleted meanwhile".to_owned()))
}

/// Adds a record for the copy at the pass's target to the dataset's status, replacing any at the same URI, and returns
/// it.
///
/// Returns `None` for an external location, and fails if the Storage was deleted or replaced.
fn add_home<'s>(state: &'s mut State<'_>, work: &MigrateWork) -> Result<Option<&'s mut DatasetCopy>, Rejection> {
    let Some(target) = state.inputs.operation.target() else { return Ok(None) };
    let storage =
        state.storage().ok_or_else(|| (Reason::StorageNotFound, format!("Storage {target} was deleted meanwhile")))?;
    let mut copy = state.new_copy_record(storage, work);
    copy.claim.counter = work
        .preconditions
        .as_ref()
        .and_then(|preconditions| preconditions.claim.as_ref())
        .map_or(0, |(_, token)| token.claim.counter);
    if !copy.is_in(storage) || state.status.plan.as_ref().is_some_and(|plan| plan.to_cluster != copy.cluster) {
        return Err((
            Reason::StorageNotFound,
            format!("Storage {target} was replaced meanwhile by one at another location"),
        ));
    }
    state.dataset_status.homes.retain(|old| old.uri != copy.uri);
    state.dataset_status.homes.push(copy);
    Ok(state.dataset_status.homes.last_mut())
}

/// Records the pass's target as an incomplete copy, with the files and bytes copied so far.
fn add_incomplete(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Result<(), Rejection> {
    if let Some(copy) = add_home(state, work)? {
        copy.bytes = report.progress.bytes_done;
        copy.files = report.progress.files_done;
    }
    Ok(())
}

/// Records the files that a pass has copied as an incomplete copy, which the next pass continues. A deleted Storage is
/// ignored here, because the next pass reports it.
pub(crate) fn keep_incomplete(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let _ = add_incomplete(state, work, report);
}

/// Fails the operation. If the agent has kept the copied files, they become an incomplete copy. Otherwise unassigning
/// the work makes the agent remove them.
fn incomplete(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Result<Next, Rejection> {
    let (reason, message) = failure(report);
    accounts::record(state, work, report);
    let mut message = message.to_owned();
    if report.kept {
        // A kept copy is rejected if the dataset was deleted meanwhile.
        dataset_of(state)?;
        add_incomplete(state, work, report)?;
        accounts::keep_with_copy(state, work, report);
        message += "; what was copied is kept, and the next run copies only the rest";
    }
    message += &state.blame_source(work, &reason);
    Ok(state.fail(reason, &message))
}

/// Completes the migration and adds the new copy, or returns why it cannot.
fn complete(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Result<Next, Rejection> {
    let version =
        report.version.as_ref().ok_or_else(|| (Reason::Internal, "the agent reported no version".to_owned()))?;
    let dataset = dataset_of(state)?;
    let totals = version.totals;
    let now = state.inputs.now;
    // If the pass read another copy, the new copy must have the same root. The exception is a version without digests:
    // copying adds them, which changes the root, and the agent has compared everything else.
    let gains_digests = |root: &str| {
        let is_chosen = state.status.version.is_some();
        state.dataset_status.version_of(root).is_some_and(|source_version| {
            !source_version.digested || (is_chosen && source_version.has_root(&version.root))
        })
    };
    if let Some(root) = work.root.as_ref().filter(|root| **root != version.root && !gains_digests(root)) {
        return Err((Reason::Corrupt, format!("the copy has root {}, but its source has {root}", version.root)));
    }
    let version = &state.share_root(work, report, version);
    let is_superseded = state.is_superseded(work, report);
    if totals.files == 0 && !is_superseded && rescan::expects_files(dataset) {
        return Err((Reason::SourceEmpty, UNEXPECTEDLY_EMPTY.to_owned()));
    }

    // The copy is accepted. Record it with its version, and retire the copies that it replaces.
    accounts::record(state, work, report);
    let mut message = accounts::verdict(state, "the copy is complete and verified");
    if report.unchanged_bytes > 0 {
        let unchanged_bytes = report.unchanged_bytes;
        let sent_bytes = totals.bytes.saturating_sub(report.unchanged_bytes);
        message += &format!("; {} transferred, {} unchanged", human_bytes(sent_bytes), human_bytes(unchanged_bytes));
    }
    if let Some(copy) = add_home(state, work)? {
        copy_state::completed(copy, version, now);
        let copy = copy.clone();
        accounts::keep_with_copy(state, work, report);
        if is_superseded {
            state.record_version(report, version);
            if state.status.version.is_none() {
                state.note("the dataset has a newer version by now, which needs another migration");
            }
        } else {
            state.make_current(work, report, version);
        }
        message += &retire_others(state, dataset, &copy, is_superseded);
    }
    state.status.root = Some(version.root.clone());
    state.status.operation.progress = Progress {
        files_done: totals.files,
        files_total: totals.files,
        bytes_done: totals.bytes,
        bytes_total: totals.bytes,
        ..state.status.operation.progress
    };
    Ok(state.finish(OperationPhase::Complete, Reason::Verified, &message))
}

/// Whether `old_copy` is to be removed now that `new_copy` exists. That applies to an older copy in the same
/// Storage, and for a move also to copies outside the target Storages.
///
/// Synced copies (mirrors) are never replaced, because programs rely on their paths. A copy of an earlier version
/// replaces only copies of that same version.
fn is_replaced(state: &State<'_>, dataset: &Dataset, old_copy: &DatasetCopy, new_copy: &DatasetCopy) -> bool {
    let operation = state.inputs.operation;
    let is_moved_away =
        operation.spec.mode == MigrateMode::Move && operation.targets().all(|target| target != old_copy.storage);
    let is_candidate = is_moved_away || old_copy.storage == new_copy.storage;
    is_candidate
        && (old_copy.root == new_copy.root || !state.copies_other_version())
        && old_copy.uri != new_copy.uri
        && old_copy.state != CopyState::Removing
        && !old_copy.mirror
        && !dataset.has_source_in(old_copy)
}

/// Whether `new` has so many fewer files than `old` that their deletion at the source may have been a mistake.
fn has_shrunk(state: &State<'_>, old: &DatasetCopy, new: &DatasetCopy) -> bool {
    let changes =
        Changes { removed: old.files.saturating_sub(new.files), previous_files: old.files, ..Changes::default() };
    changes.removes_too_many(state.inputs.operation.spec.max_delete)
}

/// Schedules the removal of the copies that `new_copy` replaces. Returns remarks on the other copies for the result
/// message.
///
/// `is_superseded` says that the dataset has a newer version than `new_copy`, so copies of that version must stay.
pub(crate) fn retire_others(
    state: &mut State<'_>,
    dataset: &Dataset,
    new_copy: &DatasetCopy,
    is_superseded: bool,
) -> String {
    let mut remarks = String::new();
    // The new copy may itself have been marked for replacement. Clear that mark.
    state
        .dataset_status
        .homes
        .iter_mut()
        .filter(|copy| copy.id() == new_copy.id())
        .for_each(|copy| copy.keeping.replaced_by = None);
    for old_copy in state.dataset_status.homes.clone().iter().filter(|old_copy| !old_copy.mirror) {
        let is_needed = is_superseded && (state.dataset_status.is_current(old_copy) || new_copy.files == 0);
        let uri = &old_copy.uri;
        let should_remove = is_replaced(state, dataset, old_copy, new_copy) && !is_needed;
        if should_remove && has_shrunk(state, old_copy, new_copy) {
            let extra_files = old_copy.files - new_copy.files;
            remarks += &format!(
                "; the previous copy at {uri} stays, because it has {extra_files} files more; \
                 --max-delete {extra_files} removes it"
            );
            continue;
        }
        let awaited_roots =
            if should_remove { kept::retire(&mut state.dataset_status, old_copy, new_copy) } else { Vec::new() };
        if !awaited_roots.is_empty() {
            let versions = kept::describe(&state.dataset_status, &awaited_roots);
            remarks += &format!("; the previous copy at {uri} stays until Storage {} has {versions}", new_copy.storage);
        } else if should_remove || old_copy.state == CopyState::Removing {
            remarks += &format!("; the previous copy at {uri} is being removed");
        } else if old_copy.root != new_copy.root && !is_superseded && !state.copies_other_version() {
            remarks += &format!("; an older version stays in Storage {} at {uri}", old_copy.storage);
        }
    }
    remarks
}
