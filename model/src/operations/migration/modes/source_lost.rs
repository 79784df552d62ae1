//! ③ A cutover whose source is gone or damaged. A copy is read in full and then becomes the source, with either its own
//! version or the version that the operation names.
//!
//! Invariants: the old source is never written, so it loses nothing if it returns; if some copy has a later version,
//! that version is kept, so that no sync from the new source destroys it.

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus, scanned};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{CheckResult, CheckedCopy, MigrateVerify};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::Uri;

use super::{check, cutover, going_back};
use crate::copies::cutover::give_up_source;
use crate::copies::{claims, kept, versions};
use crate::datasets::dataset_controller::{derive_size_texts, rescan};
use crate::operations::migration::context::{Next, State};
use crate::operations::migration::preconditions;
use crate::operations::migration::wording::Wording;

/// Advances a cutover whose source is lost: chooses a copy and a version, verifies that copy, and makes it the
/// dataset's source. It runs again after each pass.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    let spec = &state.inputs.operation.spec;
    if let Some(engine) = state.dataset_status.engines.iter().find(|engine| engine.source) {
        return state.fail(
            Reason::Unsupported,
            &format!("{} holds the dataset's files: create a dataset on a copy", engine.name),
        );
    }
    if let Some(rollback) = &state.dataset_status.rollback {
        let message = format!("it is rolled back to version {}: release that first", rollback.version);
        return state.fail(Reason::RolledBack, &message);
    }

    // Choose the copy and the version, and confirm that the source is really lost.
    let (copy, version) = match choose(state, dataset) {
        Ok(chosen) => chosen,
        Err(next) => return next,
    };
    if let Err(next) = check_source_is_lost(state, dataset, &copy, &version) {
        return next;
    }
    let Some((storage, uri)) = inputs.storages.get(&copy.storage).zip(Uri::parse(&copy.uri).ok()) else {
        return state.fail(Reason::StorageNotFound, &format!("there is no Storage {}", copy.storage));
    };
    state.status.version = Some(version.number);
    if spec.common.dry_run {
        let message = dry_run_message(state, dataset, &copy, &uri, &version);
        return state.finish(OperationPhase::Complete, Reason::DryRun, &message);
    }

    // Wait until no other operation writes the copy, and check that the dataset owns it.
    if let Some(other_operation) = copy.keeping.pass.as_ref().filter(|name| **name != inputs.operation.metadata.name) {
        return state
            .wait(format!("waiting until {other_operation} has stopped its pass over the copy in {}", copy.storage));
    }
    if state.dataset_status.homes.iter().any(|copy| copy.claim.caught_up) {
        // These copies were ahead of the restored hub, which has since read their newer descriptions. By starting this
        // cutover, the user has chosen to continue with this hub, so take the copies over.
        let copies = state.dataset_status.homes.iter_mut();
        copies.filter(|copy| copy.claim.caught_up).for_each(|copy| claims::take_over(copy, inputs.now));
        return state.wait("taking over the copies that were ahead of the restored hub".to_owned());
    }
    if let Err(next) = preconditions::check_claim(state, &copy) {
        return next;
    }
    // Recording the copy fixes the choice: `choose` returns the same copy in every later step.
    if state.status.copies.is_empty() {
        let storage = copy.storage.clone();
        let uri = copy.uri.clone();
        state.status.copies.push(CheckedCopy { storage, uri, ..CheckedCopy::default() });
    }
    // A copy that has another version must first go back to the chosen one.
    if !version.has_root(&copy.root) {
        return going_back::begin(state, dataset, &copy, storage, &version);
    }
    let lost_files_remark = match verify(state, dataset, &copy) {
        Ok(lost_files_remark) => lost_files_remark,
        Err(next) => return next,
    };
    switch(state, dataset, (&copy, storage, &uri), &version, &lost_files_remark)
}

/// Says what a real cutover would do to make the copy at `uri` the source with `version`.
fn dry_run_message(state: &State<'_>, dataset: &Dataset, copy: &DatasetCopy, uri: &Uri, version: &Version) -> String {
    let go_back_step = if version.has_root(&copy.root) { "" } else { "go back, " };
    let has_all_files =
        version.has_root(&copy.root) || state.dataset_status.homes.iter().any(|other| other.supplies(version));
    let loss_warning = if has_all_files {
        ""
    } else {
        "; no copy is known to have all its files, and --allow-left-out goes on without them"
    };
    let storage = &copy.storage;
    let version_text = describe(copy, version) + loss_warning;
    format!(
        "planned only: {uri} in {storage} would {go_back_step}be verified, and become the source with {version_text}{}",
        attributes_remark(dataset, copy)
    )
}

/// Fails the cutover if the source still answers and has files, unless the user has named a version to go back to.
fn check_source_is_lost(
    state: &mut State<'_>,
    dataset: &Dataset,
    copy: &DatasetCopy,
    version: &Version,
) -> Result<(), Next> {
    let inputs = state.inputs;
    let is_version_chosen = !inputs.operation.spec.version.is_empty() || !state.status.copies.is_empty();
    if is_version_chosen || state.dataset_status.source_problem().is_some() || dataset.sources().is_empty() {
        return Ok(());
    }
    if let Some(why) =
        rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
    {
        return Err(state.wait(why));
    }
    if rescan::problem(&state.dataset_status, inputs.clusters).is_some() || state.dataset_status.files == 0 {
        return Ok(());
    }
    let advice = match state.dataset_status.protection.as_ref().and_then(|protection| protection.alarm.clone()) {
        Some(alarm) => alarm,
        None => format!(
            "if they are damaged, name the version to go back to, as in `fluvial cutover {}@{} --to {} --source-lost`; if they \
             are good, cut over without --source-lost, which copies the latest changes first",
            dataset.metadata.name, version.number, copy.storage
        ),
    };
    let message = format!("its source can be listed, and has {} files; {advice}", state.dataset_status.files);
    Err(state.fail(Reason::SourceNotLost, &message))
}

/// Reads the whole copy and repairs it. Returns a remark on lost or foreign files for the result message, which is
/// empty if there are none.
///
/// `Err` carries the next action while a pass is needed, or if the copy cannot become the source.
fn verify(state: &mut State<'_>, dataset: &Dataset, copy: &DatasetCopy) -> Result<String, Next> {
    let operation = state.inputs.operation;
    let repair = true;
    let checked_copy = check::check(state, dataset, copy, MigrateVerify::ReadBack, repair)?;
    let operation_name = &operation.metadata.name;
    let report = checked_copy.report.clone().unwrap_or_default();
    state.status.operation.report = checked_copy.report.clone().filter(|report| report.failed > 0);
    let advice = match checked_copy.result {
        CheckResult::Intact => None,
        CheckResult::Damaged if state.action.cutover().allow_left_out => None,
        CheckResult::Damaged => Some(format!(
            "`fluvial op report {operation_name}` lists the lost files; go on without them with --allow-left-out, or \
             choose another copy with --to"
        )),
        CheckResult::NotChecked => Some("choose another copy with --to".to_owned()),
    };
    if let Some(advice) = advice {
        let message = format!("{}; the dataset's source is unchanged: {advice}", check::describe(state, &checked_copy));
        return Err(state.fail(checked_copy.result.reason(), &message));
    }

    // Every foreign or damaged file must be among the paths that will be excluded from the dataset.
    let excluded_count = state.status.excluded.as_ref().map_or(0, Vec::len) as u64;
    if report.count(FileReason::Foreign) + report.count(FileReason::Different) > excluded_count {
        let message = "the copy has too many other or damaged files to leave out of the dataset; move them away";
        return Err(state.fail(Reason::ForeignFiles, message));
    }
    let foreign_count = report.count(FileReason::Foreign);
    let earlier_losses = state.status.passes.lost.as_deref();
    let loss_reports = || earlier_losses.into_iter().chain([&report]).filter(|report| report.failed > 0);
    let mut remark: String = loss_reports().map(|report| format!("; lost and left out: {}", report.line())).collect();
    if foreign_count > 0 {
        remark += &format!(
            "; {foreign_count} files or directories at its path are not of that version, and stay out of the dataset"
        );
    }
    if !remark.is_empty() {
        state.status.operation.report = loss_reports().next().cloned().or(checked_copy.report);
    }
    Ok(remark)
}

/// Makes the verified copy the dataset's source and `version` its current version, then waits for a scan. `lost_files`
/// is a remark for the result message.
fn switch(
    state: &mut State<'_>,
    dataset: &Dataset,
    (copy, storage, uri): (&DatasetCopy, &Storage, &Uri),
    version: &Version,
    lost_files: &str,
) -> Next {
    let excluded = state.status.excluded.clone().unwrap_or_default();
    state.status.root = Some(copy.root.clone());
    let mut switched_status = cutover::switched(state, dataset, storage, uri, &excluded);
    if let Err(next) = cutover::check_mounts(state, dataset, &switched_status) {
        return next;
    }
    if let Some(earlier_cutover) = dataset.cutover() {
        give_up_source(&mut switched_status.homes, earlier_cutover);
    }
    let later_version_remark = keep_later_version(&mut switched_status, version);
    versions::switch_to(&mut switched_status, version.number, state.inputs.now);
    derive_size_texts(&mut switched_status);
    // The scan results of the old source no longer apply.
    switched_status
        .conditions
        .retain(|condition| ![scanned::CONDITION, rescan::AWAITING_FILES].contains(&condition.kind.as_str()));
    switched_status.scanned_root = Some(copy.root.clone());
    switched_status.source_outage = None;
    switched_status.report = None;
    switched_status.observed_generation = dataset.metadata.generation;
    for source in switched_status.homes.iter_mut().filter(|stored_copy| stored_copy.id() == copy.id()) {
        claims::outdate(source);
        source.keeping.is_former_source = false;
    }
    if let Some(protection) = &mut switched_status.protection {
        // The user has chosen this version, so the CopyRule accepts it. The other copies are then updated to it, even
        // if the change would otherwise look like damage and stop them.
        protection.version = version.number;
        protection.files = version.files;
        protection.previous = 0;
        protection.peak = None;
        protection.alarm = None;
        protection.tasks.retain(|task| task.running);
    }
    state.dataset_status = switched_status;
    let wording = Wording::new(state.inputs.operation, dataset, &uri.to_string());
    let message = format!(
        "{}, which was verified and has {}{lost_files}{}{later_version_remark}; later \
         changes at the old source are not in it; if that returns, {} lists them",
        wording.switched(uri),
        describe(copy, version),
        attributes_remark(dataset, copy),
        wording.verify("")
    );
    state.status.passes.result = Some(message);
    state.status.operation.scan = None;
    cutover::await_scan(state)
}

/// A clause that warns that a copy lacks the attributes of the old source's objects. Empty if it has them.
fn attributes_remark(dataset: &Dataset, copy: &DatasetCopy) -> &'static str {
    match dataset.lacks_attributes_in(copy) {
        true if copy.keeping.lacks_attributes => "; some of its objects lack their content types, metadata and tags",
        true => "; as a folder, it lacks the content types, metadata and tags of the old source's objects",
        false => "",
    }
}

/// Describes a version for a message, with its time and file count. If the copy is at that version, adds the last time
/// at which it was known to match the sources.
fn describe(copy: &DatasetCopy, version: &Version) -> String {
    let last_current_time =
        version.replaced_time.map_or(version.time, |replaced_time| replaced_time.min(copy.verified_time));
    let was_confirmed_later = version.has_root(&copy.root) && last_current_time.as_second() > version.time.as_second();
    let current_at_clause =
        if was_confirmed_later { format!(", current at {last_current_time:.0}") } else { String::new() };
    let files = if version.files == 1 { "file" } else { "files" };
    format!("{} of {:.0} ({} {files}{current_at_clause})", kept::label(version), version.time, version.files)
}

/// Chooses the copy that becomes the source, and the version that it must have. The copy is the one that the operation
/// names or has already begun with, and otherwise the best candidate.
fn choose(state: &mut State<'_>, dataset: &Dataset) -> Result<(DatasetCopy, Version), Next> {
    let inputs = state.inputs;
    let begun_copy = state.status.copies.first().cloned();
    let operation = inputs.operation;
    let name = &dataset.metadata.name;
    // Once resolved, the version is found by its number, because a tag or a time could name another one later.
    let reference = match state.status.version {
        Some(number) if begun_copy.is_some() || !operation.spec.version.is_empty() => number.to_string(),
        _ => operation.spec.version.clone(),
    };
    let named_version = if reference.is_empty() {
        None
    } else {
        match state.dataset_status.resolve_at(&reference, inputs.now).cloned() {
            Ok(version) => Some(version),
            Err(why) => return Err(state.fail(Reason::NoSuchVersion, &format!("dataset \"{name}\" {why}"))),
        }
    };

    // Narrow the copies that could become the source to those that the operation names or has begun with.
    let path = operation.spec.to.storage.as_ref().map_or("", |to| to.path.trim_matches('/'));
    let uri_in = |storage: &str| Uri::parse(&inputs.storages.get(storage)?.spec.uri).ok()?.join(path).ok();
    let is_selected = |dataset_copy: &DatasetCopy| {
        operation.target().is_none_or(|storage| storage == dataset_copy.storage)
            && (path.is_empty() || uri_in(&dataset_copy.storage).is_some_and(|uri| uri.to_string() == dataset_copy.uri))
            && begun_copy
                .as_ref()
                .is_none_or(|copy| (&copy.storage, &copy.uri) == (&dataset_copy.storage, &dataset_copy.uri))
    };
    let mut successors = dataset.successors();
    successors.retain(|(dataset_copy, _)| is_selected(dataset_copy));
    if let Some(version) = &named_version {
        if !state.dataset_status.homes.iter().any(|dataset_copy| dataset_copy.has_files_of(version)) {
            let message = format!(
                "no copy has kept {}: `fluvial dataset versions {name}` lists the restore points",
                kept::label(version)
            );
            return Err(state.fail(Reason::VersionGone, &message));
        }
        // Prefer a copy that can supply the whole version, then one that is already at that version, then a mirror.
        successors.sort_by_key(|(dataset_copy, _)| {
            (!dataset_copy.supplies(version), !version.has_root(&dataset_copy.root), !dataset_copy.mirror)
        });
    }
    if let Some((dataset_copy, successor_version)) = successors.first() {
        // Going back discards files, so it happens only if the user has named the version.
        if named_version.is_none() && !successor_version.has_root(&dataset_copy.root) {
            let storage = &dataset_copy.storage;
            let number = successor_version.number;
            let message = format!(
                "a failed pass has left the copy in {storage} between two versions; to go back to the last whole one, and lose \
                 what that pass wrote, run `fluvial cutover {name}@{number} --to {storage} --source-lost`"
            );
            return Err(state.fail(Reason::NoCopy, &message));
        }
        return Ok((
            DatasetCopy::clone(dataset_copy),
            named_version.unwrap_or_else(|| Version::clone(successor_version)),
        ));
    }
    // No copy can become the source. Say for each one why not.
    let rejected_copies = state
        .dataset_status
        .homes
        .iter()
        .filter(|dataset_copy| is_selected(dataset_copy) && dataset_copy.state != CopyState::Removing);
    let reasons: Vec<String> = rejected_copies.map(|dataset_copy| reason_against(dataset, dataset_copy)).collect();
    let place = operation.target().map_or("any Storage".to_owned(), |name| format!("Storage {name}"));
    let message = if reasons.is_empty() { format!("the dataset has no copy in {place}") } else { reasons.join("; ") };
    Err(state.fail(Reason::NoCopy, &message))
}

/// Says why a copy cannot become the dataset's source.
fn reason_against(dataset: &Dataset, copy: &DatasetCopy) -> String {
    if dataset.has_source_in(copy) {
        let name = &dataset.metadata.name;
        return format!(
            "the copy in {} is the source already: choose another copy, or make one with \
             `fluvial sync {name}@VERSION --to STORAGE`",
            copy.storage
        );
    }
    match &copy.claim.conflict {
        Some(conflict) if copy.outage.is_none() => conflict.clone(),
        _ => format!("the copy in {} is {}", copy.storage, copy.state_name().to_lowercase()),
    }
}

/// If a copy has a later version than the new source, protects the latest such version from syncs, as a restore point
/// or with a tag. Returns a remark for the result message.
fn keep_later_version(status: &mut DatasetStatus, new_current: &Version) -> String {
    let is_later = |version: &&Version| {
        version.number != new_current.number
            && !version.is_displaced()
            && (version.number == status.version || version.time > new_current.time)
    };
    let storages_with = |version: &Version| -> Vec<&str> {
        let copies = status.homes.iter().filter(|copy| version.roots().any(|root| copy.holds_whole(root)));
        copies.map(|copy| copy.storage.as_str()).collect()
    };
    let latest_copied_version = status
        .versions
        .iter()
        .filter(is_later)
        .filter(|version| !storages_with(version).is_empty())
        .max_by_key(|version| status.recency(version));
    let Some((later_version, storages)) =
        latest_copied_version.map(|version| (version.clone(), storages_with(version).join(", ")))
    else {
        if status.version == new_current.number {
            return String::new();
        }
        return format!("; version {} was only at the old source", status.version);
    };
    let outcome = match going_back::keep(status, &later_version, "before-cutover") {
        Ok(how) => format!("is kept {how}"),
        Err(why) => format!("could not be tagged: {why}"),
    };
    format!("; the copy in {storages} has the later version {}, which {outcome}", later_version.number)
}
