//! ③ Mode `cutover`: passes until one finds source and mirror equal, then the mirror becomes the dataset's source.
//!
//! That last pass is the proof of equality: it lists both ends, and finds that no file at either end has changed since
//! its digest was verified. Fluvial's own writers are paused from before that pass until the transaction that switches
//! the source. The user must stop any other writers. If the source keeps changing, the cutover fails at its deadline.
//!
//! The first pass never proves equality, however old the upload times of a bucket are. They show neither a deletion,
//! nor a write to a key that the listing has already passed.

use std::collections::BTreeSet;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::helpers::text::count;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::place::is_within;
use fluvial_base::storage::source_filter::literal_pattern;
use fluvial_kinds::display::first_paths;
use fluvial_kinds::kinds::data::dataset::{
    Cutover, Dataset, DatasetStatus, LeftOutEntries, OldSources, Patterns, WriteHold,
};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::uri::Uri;
use jiff::SignedDuration;

use super::{abandoned, going_back, mirror, old_sources, relocation};
use crate::copies::copy_state;
use crate::copies::cutover::{QUIET_SECONDS, end, exclude_reserved, is_mirror, reserved_in};
use crate::datasets::dataset_controller::{hold, rescan};
use crate::locations::has_given_patterns;
use crate::operations::migration::context::{Next, State};
use crate::operations::migration::wording::{Wording, unswitched};
use crate::operations::migration::{accounts, buckets, follow, location, protection, readers, rules};
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::{MigrateReport, PassResult};

/// The pause before each cutover pass that may prove the source and the copy equal.
const QUIET_PERIOD: SignedDuration = SignedDuration::from_secs(QUIET_SECONDS.cast_signed());
/// How long a small source may keep changing after the first pass. A large one gets the time of three listings.
const DEFAULT_DEADLINE_SECONDS: u32 = 30;

/// Begins the next pass of a cutover, unless a cache engine, a rule's alarm or a running mount prevents it. Before a
/// pass that may prove source and copy equal, it pauses Fluvial's writers.
pub(crate) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    if let Some(engine) = state.dataset_status.engines.iter().find(|engine| engine.source) {
        let message = format!("{} holds the dataset's files: sync, then create a dataset on the copy", engine.name);
        return state.fail(Reason::Unsupported, &message);
    }
    let operation = state.inputs.operation;
    if let Some(alarm) = state.dataset_status.protection.as_ref().and_then(|protection| protection.alarm.clone())
        && operation.spec.max_delete.is_none()
        && state.status.passes.ended == 0
    {
        return state.fail(
            Reason::HeldByRule,
            &format!("a cutover would copy a change that the dataset's rule holds back: {alarm}"),
        );
    }
    // The dataset was already cut over to this copy, so only its tables remain to be relocated.
    if let Some((cutover, storage)) = dataset.cutover().zip(state.storage())
        && state.action.cutover().relocate_tables
        && !operation.spec.common.dry_run
        && cutover.storage == storage.metadata.name
        && location::target_uri(operation, dataset, storage)
            .is_ok_and(|uri| uri.to_string() == cutover.source.mount_point)
    {
        let mut result = format!("{} has been the source since {:.0}", cutover.source.mount_point, cutover.time);
        result.extend(buckets::too_late_for_locks(operation, dataset).map(|why| format!("; warning: {why}")));
        state.status.passes.result = Some(result);
        return await_scan(state);
    }
    // Fail early if the switch would break a running mount.
    let no_foreign_paths = &[];
    if let Some(storage) = state.storage()
        && let Ok(uri) = location::target_uri(state.inputs.operation, dataset, storage)
        && let Err(next) = check_mounts(state, dataset, &switched(state, dataset, storage, &uri, no_foreign_paths))
    {
        return next;
    }
    // The deadline is set after the first pass. Every later pass may be the proof, so the writers must be paused.
    if state.status.passes.deadline.is_some()
        && follow::may_begin_pass(state)
        && let Err(next) = hold_writers(state, dataset)
    {
        return next;
    }
    mirror::begin(state, dataset)
}

/// Fails the operation if a running mount or pod volume would stop working once the dataset has `status`.
pub(crate) fn check_mounts(state: &mut State<'_>, dataset: &Dataset, status: &DatasetStatus) -> Result<(), Next> {
    let inputs = state.inputs;
    let switched_dataset = Dataset { status: Some(status.clone()), ..dataset.clone() };
    for mount in inputs.mounts {
        if let Some(why) = hold::breakage(mount, dataset, &switched_dataset, inputs.clusters, inputs.storages) {
            let directory = &mount.spec.directory;
            let cluster = &mount.spec.cluster;
            let message = format!("the mount at {directory} in cluster {cluster} would stop working: {why}");
            return Err(state.fail(Reason::BreaksMount, &message));
        }
    }
    for cluster in inputs.volumes {
        if let Some(why) = hold::volume_breakage(cluster, dataset, &switched_dataset, inputs.clusters, inputs.storages)
        {
            return Err(state.fail(
                Reason::BreaksMount,
                &format!("the pod volumes in cluster {cluster} would stop working: {why}"),
            ));
        }
    }
    Ok(())
}

/// How long the source may keep changing after the first pass: as long as the user allows, or else the time of three
/// comparisons, but at least the default.
fn deadline_seconds(state: &State<'_>) -> u32 {
    let three_passes =
        u32::try_from(state.status.passes.comparing_seconds.unwrap_or(0)).unwrap_or(u32::MAX).saturating_mul(3);
    state.action.cutover().deadline_seconds.unwrap_or(DEFAULT_DEADLINE_SECONDS.max(three_passes))
}

/// Sets the deadline of the cutover, unless it has one already.
fn start_deadline(state: &mut State<'_>) {
    let deadline = state.inputs.now.checked_add(SignedDuration::from_secs(deadline_seconds(state).into()));
    state.status.passes.deadline = state.status.passes.deadline.or(deadline.ok());
}

/// Whether the cutover's deadline has passed.
fn is_late(state: &State<'_>) -> bool {
    state.status.passes.deadline.is_some_and(|deadline| state.inputs.now >= deadline)
}

/// The request to pause the dataset's writers, if this operation has made it.
fn own_hold<'a>(state: &'a State<'_>) -> Option<&'a WriteHold> {
    state.dataset_status.write_hold.as_deref().filter(|hold| hold.operation == state.inputs.operation.metadata.uid)
}

/// Asks Fluvial's own writers, such as writable mounts, to pause. Returns `Ok` once all have confirmed or if there are
/// none. Otherwise `Err` carries a wait, or a failure at the deadline.
fn hold_writers(state: &mut State<'_>, dataset: &Dataset) -> Result<(), Next> {
    if !hold::is_needed(dataset, state.inputs.mounts) {
        return Ok(());
    }
    let awaited_writers = match own_hold(state) {
        Some(hold) if hold.confirmed_time.is_some() && !(hold.has_writers && is_late(state)) => return Ok(()),
        _ if is_late(state) => return Err(give_up(state)),
        Some(hold) => hold.waiting_for.join("; "),
        None => {
            let operation = state.inputs.operation.metadata.uid.clone();
            let id = format!("{operation}/{}", state.inputs.now);
            state.dataset_status.write_hold = Some(Box::new(WriteHold { operation, id, ..WriteHold::default() }));
            String::new()
        }
    };
    Err(state.wait(format!(
        "waiting for {}",
        if awaited_writers.is_empty() { "the writers to stand still" } else { &awaited_writers }
    )))
}

/// Fails a cutover whose deadline has passed, naming the writers that have not paused, if there are any.
fn give_up(state: &mut State<'_>) -> Next {
    let (reason, why) = match own_hold(state).filter(|hold| !hold.waiting_for.is_empty()) {
        Some(hold) => (Reason::WritersActive, format!("it still waited for {}", hold.waiting_for.join("; "))),
        None => (
            Reason::DeadlineExceeded,
            "no pass had found both ends equal; stop any writers outside Fluvial, or allow more time with --deadline"
                .to_owned(),
        ),
    };
    let seconds = deadline_seconds(state);
    state.fail(reason, &format!("{}, because after {seconds} s {why}", unswitched(state.inputs.operation)))
}

/// Lets the writers resume when the operation ends, and also at the deadline, even if a pass is still running.
pub(crate) fn release_writers(state: &mut State<'_>) {
    if own_hold(state)
        .is_some_and(|hold| state.status.operation.phase.is_final() || (hold.has_writers && is_late(state)))
    {
        state.dataset_status.write_hold = None;
    }
}

/// Whether Fluvial's writers were paused from the start of a pass until now, or there were none to pause.
fn was_held(state: &State<'_>, work: &MigrateWork) -> bool {
    let since = own_hold(state).and_then(|hold| hold.confirmed_time);
    since.is_some_and(|since| since <= work.assigned)
        || state.inputs.dataset.is_some_and(|dataset| !hold::is_needed(dataset, state.inputs.mounts))
}

/// Handles a completed pass: switches the source if the pass has proved both ends equal, and otherwise waits or fails.
pub(crate) fn passed(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let now = state.inputs.now;
    let result = report.result.as_deref().cloned().unwrap_or_default();
    let allowed_seconds = deadline_seconds(state);
    let unswitched = unswitched(state.inputs.operation);

    // The ends are proved equal if a pass after the first changed nothing, the copy has the current version, and no
    // file vanished meanwhile.
    let is_unchanged = work.mirror().is_some_and(|mirror| mirror.previous_root == state.status.root)
        && result.changes.is_empty()
        && state.status.passes.deadline.is_some();
    let is_equal =
        is_unchanged && state.dataset_status.root == state.status.root && result.files.count(FileReason::Vanished) == 0;
    let pass_counts = result.changes.counts();

    // Refuse a cutover that would lose entries or break the dataset's readers.
    if !state.action.cutover().allow_left_out
        && let Some(why) = left_out(state, work, &result)
    {
        let mut message = format!(
            "{unswitched}, because {why}; rename or move them at the source, or cut over \
             without them with --allow-left-out"
        );
        // The same option accepts these too, so the user must learn of them now.
        message.extend(readers::old_source_refusal(state).map(|(_, needs)| format!("; besides, {needs}")));
        return state.fail(Reason::LeftOut, &message);
    }
    if let Some((reason, why)) = readers::refusal(state, &result.changes, &result.foreign_in_tables)
        .or_else(|| rules::table_refusal(state))
        .or_else(|| readers::old_source_refusal(state))
    {
        return state.fail(reason, &format!("{unswitched}, because {why}"));
    }

    // Switch, give up at the deadline, or schedule another pass.
    if is_equal && was_held(state, work) {
        return switch(state, work, &result);
    }
    match state.status.passes.deadline {
        Some(deadline) if now >= deadline && !was_held(state, work) => return give_up(state),
        Some(deadline) if now >= deadline => {
            let changing_end = if result.changes.replaced_foreign > 0 { "the copy" } else { "the source" };
            let message = format!(
                "{changing_end} still changes after {allowed_seconds} s (last pass: {pass_counts}), so {unswitched}; \
                 stop its writers and try again"
            );
            return state.fail(Reason::SourceChanging, &message);
        }
        Some(_) => {}
        None => start_deadline(state),
    }
    state.status.passes.next_time = now.checked_add(QUIET_PERIOD).ok();
    state.wait(format!("waiting to see that the source stands still (last pass: {pass_counts})"))
}

/// Describes the source's entries that are not copied. They would be lost when the old source is deleted.
fn left_out(state: &State<'_>, work: &MigrateWork, result: &PassResult) -> Option<String> {
    // An entry that vanished during the pass does not count. It only shows that a program is still writing, and the
    // next pass waits for that to end.
    if result.account().lacking() > result.files.count(FileReason::Vanished) {
        return Some(format!("the source has entries that are not copied ({})", result.files.line()));
    }
    let names = reserved_names(state, work, result);
    (!names.is_empty()).then(|| {
        format!("the source has entries whose names are reserved at the top of a Storage ({})", first_paths(&names))
    })
}

/// The source's entries that cannot belong to the dataset in this mirror, because the Storage reserves their names.
fn reserved_names(state: &State<'_>, work: &MigrateWork, result: &PassResult) -> Vec<String> {
    let reserved =
        state.storage().map(|storage| reserved_in(storage, &work.target.uri.to_string())).unwrap_or_default();
    result.reserved.iter().filter(|name| reserved.contains(&name.as_str())).cloned().collect()
}

/// The paths in a mirror that Fluvial did not write.
struct ForeignPaths {
    /// Other people's files, which the cutover leaves out of the dataset.
    excluded: Vec<String>,
    /// Files that were written while the mirror was the source earlier. They become part of the dataset again.
    included: Vec<String>,
}

/// Divides the mirror's paths that Fluvial did not write into other people's and the dataset's. `earlier` are the paths
/// that were excluded when the mirror was last the source. `None` if there are too many paths to exclude.
fn divide(result: &PassResult, earlier: Option<&[String]>) -> Option<ForeignPaths> {
    let lists_all_paths = result.files.count(FileReason::Foreign) <= result.foreign.len() as u64;
    // Directory markers and keys such as `a//b` never enter a version, so they need no exclude pattern.
    let foreign = result.foreign.iter().filter(|path| !is_within(path, RAW_KEYS)).cloned();
    let Some(earlier) = earlier else {
        return lists_all_paths.then(|| ForeignPaths { excluded: foreign.collect(), included: Vec::new() });
    };
    let (mut excluded, included): (Vec<String>, Vec<String>) =
        foreign.partition(|path| earlier.iter().any(|directory| is_within(path, directory)));

    // The earlier exclusions stay if the pass listed only some paths, or if they lie inside an included directory.
    let may_remain = |path: &&String| !lists_all_paths || included.iter().any(|directory| is_within(path, directory));
    if !lists_all_paths {
        excluded.clear();
    }
    excluded.extend(earlier.iter().filter(may_remain).cloned());
    Some(ForeignPaths { excluded, included })
}

/// Returns the status that the dataset would have after a cutover to its copy at `uri` in `storage`. The paths in
/// `foreign_paths` belong to others, and are excluded from the new source.
pub(crate) fn switched(
    state: &State<'_>,
    dataset: &Dataset,
    storage: &Storage,
    uri: &Uri,
    foreign_paths: &[String],
) -> DatasetStatus {
    let excluded_paths: BTreeSet<&str> = foreign_paths.iter().map(String::as_str).collect();
    let mut status = state.dataset_status.clone();
    let mut source = Mount {
        mount_point: uri.to_string(),
        path: "/".to_owned(),
        options: storage.spec.options.clone(),
        encrypt_options: storage.spec.encrypt_options.clone(),
        read_only: dataset.sources().iter().any(|source| source.read_only),
        exclude: excluded_paths.into_iter().map(literal_pattern).collect(),
        ..Mount::default()
    };
    exclude_reserved(&mut source, storage);

    // Remember the old sources for an undo. After an earlier cutover, that cutover's record of them is kept.
    let patterns_of = |mount: &Mount| Patterns { include: mount.include.clone(), exclude: mount.exclude.clone() };
    let old_sources = OldSources {
        root: state.status.root.clone().unwrap_or_default(),
        files: state
            .status
            .version
            .and_then(|number| state.dataset_status.version_numbered(number))
            .map_or(state.dataset_status.files, |version| version.files),
        executor: state.status.plan.as_ref().map(|plan| plan.reader().to_owned()).unwrap_or_default(),
        patterns: dataset.spec.mounts.iter().map(patterns_of).collect(),
        left_out: state.status.operation.report.as_ref().map(LeftOutEntries::of).unwrap_or_default(),
        ..OldSources::default()
    };
    let old_sources = dataset.cutover().map_or(old_sources, |earlier_cutover| {
        let mut recorded = old_sources::recorded(&state.dataset_status, earlier_cutover);
        recorded.former_sources.push(earlier_cutover.source.mount_point.clone());
        recorded.former_sources.retain(|former| *former != source.mount_point);
        recorded
    });
    let old_source_cluster = status.source_cluster.replace(storage.spec.cluster.clone());
    status.cutover = Some(Box::new(Cutover {
        storage: storage.metadata.name.clone(),
        source,
        replaces: dataset.spec.locations(),
        previous_cluster: dataset
            .cutover()
            .map_or(old_source_cluster, |earlier_cutover| earlier_cutover.previous_cluster.clone()),
        time: state.inputs.now,
        old_sources: Some(old_sources),
    }));
    status
}

/// Makes the mirror the dataset's source, leaving out other people's files in it. The operation then ends, or first
/// waits for a scan if the switch changes the dataset's files.
fn switch(state: &mut State<'_>, work: &MigrateWork, result: &PassResult) -> Next {
    let Some((dataset, storage)) = state.inputs.dataset.zip(state.storage()) else { return Next::Continue };

    // Work out the new source's exclusions, and check that its filter and the running mounts would work.
    let earlier_exclusions = state.home_of(work).and_then(|copy| copy.keeping.excluded_as_source.clone());
    let Some(ForeignPaths { mut excluded, included }) = divide(result, earlier_exclusions.as_deref()) else {
        let message = "the copy has too many other files to leave out of the dataset; move them away";
        return state.fail(Reason::ForeignFiles, message);
    };
    let switched_status = switched(state, dataset, storage, &work.target.uri, &excluded);
    let source = switched_status.cutover.as_ref().map(|cutover| cutover.filtered_source(&dataset.spec.mounts));
    if let Some(Err(error)) = source.map(|source| source.filter().compile()) {
        let message = format!("the dataset's patterns and the other files in the copy are too many together: {error}");
        return state.fail(Reason::ForeignFiles, &message);
    }
    if let Err(next) = check_mounts(state, dataset, &switched_status) {
        return next;
    }

    // Switch, and record the result.
    state.dataset_status = switched_status;
    if let Some(copy) = state.home_of(work) {
        copy.keeping.excluded_as_source = None;
    }
    let reserved_paths = reserved_names(state, work, result);
    let is_another_version =
        !included.is_empty() || !reserved_paths.is_empty() || state.action.cutover().relocate_tables;
    excluded.extend(reserved_paths);
    excluded.sort();
    let message = describe(state, dataset, work, &excluded, &included);
    state.status.excluded = Some(excluded);
    state.status.passes.took_back = !included.is_empty();
    if !is_another_version {
        return state.finish(OperationPhase::Complete, Reason::CutOver, &message);
    }
    state.status.passes.result = Some(message);
    state.status.operation.scan = None;
    state.dataset_status.write_hold = None;
    await_scan(state)
}

/// Returns the result message of a cutover, and replaces the notes of the last pass with notes about the cutover.
fn describe(
    state: &mut State<'_>,
    dataset: &Dataset,
    work: &MigrateWork,
    excluded: &[String],
    included: &[String],
) -> String {
    let wording = Wording::new(state.inputs.operation, dataset, &work.target.uri.to_string());
    state.status.operation.notes.clear();
    protection::note_unkept_version(state, work);
    if !excluded.is_empty() {
        let paths = count(excluded.len() as u64, "path in the copy is", "paths in the copy are");
        state.note(format!("{paths} left out of the dataset: {}", first_paths(excluded)));
    }
    if !included.is_empty() {
        let paths = first_paths(included);
        state.note(format!("what was written to the copy as the source is in the dataset again: {paths}"));
    }
    if dataset.spec.mounts.iter().any(has_given_patterns) {
        state.note("files that the dataset's patterns leave out were not copied, and the patterns still apply");
    }
    if dataset.cutover().is_none() {
        state.note(format!("before you delete the old source, run {}", wording.verify("")));
        state.note(format!("to go back, run {}", wording.undo()));
    } else {
        if let Some(unchecked) = state.dataset_status.cutover.as_deref().and_then(|cutover| wording.unchecked(cutover))
        {
            state.note(unchecked);
        }
        state.note(format!("to go back to the first source, run {}", wording.undo()));
    }
    let verdict = accounts::verdict(state, "source and copy are equal");
    format!("{}: {verdict}", wording.switched(&work.target.uri))
}

/// Ends a cutover that has switched the source, once a scan of the new source has updated the dataset's version. At
/// this point, cancelling no longer reverts the switch.
pub(crate) fn await_scan(state: &mut State<'_>) -> Next {
    let inputs = state.inputs;
    if state.action.cutover().relocate_tables && !state.status.passes.relocated {
        return relocation::begin(state);
    }
    if !state.is_stopping()
        && let Some(why) =
            rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
    {
        return state.wait(why);
    }
    let message = state.status.passes.result.take().unwrap_or_default();
    if state.status.passes.relocated {
        return relocation::finish(state, message);
    }
    state.finish(OperationPhase::Complete, Reason::CutOver, &message)
}

/// Undoes a cutover: checks the sources in the dataset's spec and what they lack, switches back to them, and waits for
/// their scan.
pub(crate) fn undo(state: &mut State<'_>, dataset: &Dataset) -> Next {
    let inputs = state.inputs;
    // Only the old source is named below, and the new one is forgotten once the switch is made.
    let old_source = dataset.spec.mounts.first().map_or("", |mount| &mount.mount_point);
    let wording = Wording::new(inputs.operation, dataset, old_source);
    if let Some(cutover) = dataset.cutover() {
        // Prepare the status without the cutover, and check that no mount breaks and no change is lost unnoticed.
        let mut undone_status = DatasetStatus { write_hold: None, ..state.dataset_status.clone() };
        end(&mut undone_status);
        if let Err(next) = check_mounts(state, dataset, &undone_status) {
            return next;
        }
        if let Err(next) = abandoned::count(state, dataset, cutover) {
            return next;
        }
        if let Some(unchecked) = wording.unchecked(cutover) {
            state.note(unchecked);
        }
        let keep_remark = keep_written_version(state, &mut undone_status, cutover);
        if inputs.operation.spec.common.dry_run {
            let abandoned_remark = &state.status.passes.remark;
            let message = format!("planned only: {}{abandoned_remark}{keep_remark}", wording.switched_back(true));
            return state.finish(OperationPhase::Complete, Reason::DryRun, &message);
        }

        // Pause the writers, then switch back.
        start_deadline(state);
        if let Err(next) = hold_writers(state, dataset) {
            return next;
        }
        state.status.passes.remark += &keep_remark;
        // Forget the operation's scan, because it has listed the source that the dataset now leaves.
        state.status.operation.scan = None;
        let had_writers =
            own_hold(state).is_some_and(|hold| hold.has_writers) || state.dataset_status.scan.has_pending_change();
        state.dataset_status = undone_status;
        // The mirror's files may have changed while it was the source. If so, the next sync must compare them.
        let current_root = state.dataset_status.root.clone();
        for copy in state.dataset_status.homes.iter_mut().filter(|copy| is_mirror(cutover, copy)) {
            copy.keeping.is_left_by_undo = true;
            if had_writers || current_root.as_ref() != Some(&copy.root) {
                copy_state::may_have_changed(copy);
            }
        }
    } else if state.status.operation.scan.is_none() {
        return state.fail(Reason::NotCutOver, "the dataset reads from the sources in its spec already");
    }
    if let Some(why) =
        rescan::scan_first(&mut state.status.operation, &mut state.dataset_status, inputs.clusters, inputs.now)
    {
        return state.wait(why);
    }
    let message = format!("{}{}", wording.switched_back(false), state.status.passes.remark);
    state.finish(OperationPhase::Complete, Reason::Undone, &message)
}

/// Protects the changes that were made while the mirror was the source. Detaches the mirror from its CopyRule, so that
/// the rule does not remove it. If the dataset has a rule and has changed since the cutover, also tags the current
/// version. Returns a remark for the result message.
fn keep_written_version(state: &State<'_>, status: &mut DatasetStatus, cutover: &Cutover) -> String {
    let has_rule = status.protection.as_ref().is_some_and(|protection| protection.wanted().is_some());
    let mut remark = String::new();
    for copy in status.homes.iter_mut().filter(|copy| is_mirror(cutover, copy) && !copy.rule.is_empty()) {
        copy.rule.clear();
        remark = format!("; {} stays, and no rule removes it", copy.uri);
    }
    if !has_rule {
        return remark;
    }
    let Some(current_version) = state.dataset_status.current_version() else { return remark };
    if cutover.old_sources.as_ref().is_some_and(|old_sources| current_version.has_root(&old_sources.root)) {
        return remark;
    }
    let number = current_version.number;
    let has_other_copy = status.homes.iter().any(|copy| !is_mirror(cutover, copy) && copy.supplies(current_version));
    remark
        + &match going_back::add_tag(status, number, "before-undo") {
            Ok(tag) if has_other_copy => format!("; version {number} is kept with the tag {tag}"),
            Ok(tag) => format!("; version {number} has the tag {tag}, but no other copy has it yet"),
            Err(why) => format!("; version {number} could not be tagged: {why}"),
        }
}
