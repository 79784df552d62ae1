//! ③ Checks copies against their manifests, and repairs damaged copies by trying each available source in turn.

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{Payload, Traffic};
use fluvial_base::helpers::text::number;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{CheckResult, CheckedCopy, Ends, MigrateMode, MigrateVerify};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::Uri;

use crate::copies::claims::{self, Hold};
use crate::copies::{copy_state, kept};
use crate::operations::migration::context::{Inputs, Next, State, failure};
use crate::operations::migration::routes::outage::name;
use crate::operations::migration::routes::{cheapest, private_stores};
use crate::operations::migration::start::{self, Request};
use crate::operations::migration::{location, preconditions};
use crate::protocol::desired::{Keep, MigrateWork, Pass};
use crate::protocol::report::MigrateReport;
use crate::routing::route::{self, Route, Source};
use crate::tenancy::budget;

/// Advances an operation of mode `verify`: checks the selected copies one after another, repairs them if `repair` is
/// set, and ends with a message on each.
pub(crate) fn verify(state: &mut State<'_>, dataset: &Dataset, repair: bool) -> Next {
    let operation = state.inputs.operation;

    let mut selected_copies = select_copies(state, dataset);
    // The selected copies are clones, so each copy that is taken over is also written back to the dataset's status.
    if preconditions::takes_over(state) {
        for dataset_copy in selected_copies.iter_mut().filter(|dataset_copy| Hold::of(dataset_copy).is_some()) {
            claims::take_over(dataset_copy, state.inputs.now);
            for stored_copy in
                state.dataset_status.homes.iter_mut().filter(|stored_copy| stored_copy.id() == dataset_copy.id())
            {
                stored_copy.clone_from(dataset_copy);
            }
        }
        state.status.passes.took_over = true;
    }
    if selected_copies.is_empty() {
        let place = operation.target().map_or("any Storage".to_owned(), |name| format!("Storage {name}"));
        return state.fail(Reason::NoCopy, &format!("the dataset has no copy in {place}"));
    }
    // `check` returns immediately for a copy that is done, so each reconcile gets as far as the first unfinished copy.
    for dataset_copy in &selected_copies {
        if let Err(next) = check(state, dataset, dataset_copy, MigrateVerify::ReadBack, repair) {
            return next;
        }
    }

    finish_verification(state, dataset, &selected_copies, repair)
}

/// The copies to verify: those that match the operation's Storage and path.
fn select_copies(state: &State<'_>, dataset: &Dataset) -> Vec<DatasetCopy> {
    let operation = state.inputs.operation;
    let path = operation.spec.to.storage.as_ref().map_or("", |storage_target| storage_target.path.trim_matches('/'));
    let named_copy = named_copy(state, dataset);
    let is_selected = |dataset_copy: &&DatasetCopy| {
        let is_in_storage = state.storage().is_none_or(|storage| dataset_copy.is_in(storage));
        let is_named = match &named_copy {
            Some(uri) => dataset_copy.uri == *uri,
            None => path.is_empty() || dataset_copy.uri.ends_with(&format!("/{path}")),
        };
        // A mirror that has become the dataset's source is expected to change, so it is skipped once the dataset has a
        // newer version.
        let has_moved_on = dataset_copy.mirror
            && dataset.has_source_in(dataset_copy)
            && state.dataset_status.root.as_ref() != Some(&dataset_copy.root);
        is_in_storage
            && is_named
            && dataset_copy.state != CopyState::Removing
            && !has_moved_on
            && (!dataset_copy.keeping.is_former_source || operation.target().is_some())
    };
    state.dataset_status.homes.iter().filter(is_selected).cloned().collect()
}

/// Ends a verification whose copies are all checked. Its message describes each of them, the damaged ones first.
fn finish_verification(
    state: &mut State<'_>,
    dataset: &Dataset,
    selected_copies: &[DatasetCopy],
    repair: bool,
) -> Next {
    let checked_copies = &state.status.copies;
    let mut faults_first: Vec<&CheckedCopy> = checked_copies.iter().collect();
    faults_first.sort_by_key(|copy| (copy.result == CheckResult::Intact, copy.result == CheckResult::NotChecked));
    // After a cutover, programs write to the mirror, so its differences need not be damage, and no repair touches them.
    let is_changed_source = |copy: &CheckedCopy| {
        let is_source = |dataset_copy: &DatasetCopy| {
            dataset_copy.uri == copy.uri && dataset_copy.storage == copy.storage && dataset.has_source_in(dataset_copy)
        };
        copy.result == CheckResult::Damaged && selected_copies.iter().any(is_source)
    };
    let describe_result = |copy: &CheckedCopy| {
        if is_changed_source(copy) { describe_source(copy, dataset) } else { describe(state, copy) }
    };
    let mut message = faults_first.into_iter().map(describe_result).collect::<Vec<_>>().join("; ");
    let losses: Vec<String> =
        selected_copies.iter().filter_map(|dataset_copy| describe_loss(state, dataset, dataset_copy)).collect();
    message.extend(losses.iter().map(|loss| format!("; {loss}")));
    state.status.operation.notes = selected_copies
        .iter()
        .flat_map(|dataset_copy| {
            [describe_lack(dataset_copy), describe_unchecked(dataset_copy), describe_incomplete(state, dataset_copy)]
        })
        .flatten()
        .collect();
    let has_result = |result| checked_copies.iter().any(|copy| copy.result == result);
    // The worst finding decides the result: damage, then lost files of kept versions, then copies that were not
    // checked.
    if has_result(CheckResult::Damaged) {
        let is_damaged =
            checked_copies.iter().any(|copy| copy.result == CheckResult::Damaged && !is_changed_source(copy));
        if is_damaged && !repair {
            message += "; run again with --repair";
        }
        state.fail(if is_damaged || !losses.is_empty() { Reason::Damaged } else { Reason::SourceChanged }, &message)
    } else if !losses.is_empty() {
        state.fail(Reason::Damaged, &message)
    } else if has_result(CheckResult::NotChecked) {
        state.fail(Reason::NotChecked, &message)
    } else {
        state.finish(OperationPhase::Complete, Reason::Verified, &message)
    }
}

/// The URI of the copy that lies exactly at the operation's path. `None` if there is no such copy; the path may then
/// still select a copy by matching the end of its URI.
fn named_copy(state: &State<'_>, dataset: &Dataset) -> Option<String> {
    let operation = state.inputs.operation;
    operation.spec.to.storage.as_ref().filter(|to| !to.path.is_empty())?;
    let uri = location::target_uri(operation, dataset, state.storage()?).ok()?.to_string();
    state.dataset_status.homes.iter().any(|copy| copy.uri == uri).then_some(uri)
}

/// Returns a note if the last sync left entries or metadata out of a copy. A check cannot notice those gaps, because it
/// compares the copy only with what that sync recorded.
fn describe_lack(copy: &DatasetCopy) -> Option<String> {
    let counts = copy.account.as_ref()?.counts;
    let lacks = [(counts.left_out, "left out"), (counts.lost_attributes, "without some of their metadata")];
    let lacks = lacks.iter().filter(|(entries, _)| *entries > 0);
    let lacks: Vec<String> = lacks.map(|(entries, what)| format!("{} {what}", number(*entries))).collect();
    (!lacks.is_empty()).then(|| format!("the last sync to {} ended with {}", copy.uri, lacks.join(" and ")))
}

/// Returns a note if a copy has object keys that are not part of its version, such as directory markers or `a//b`. A
/// check reads only the version's files, so it misses those keys.
fn describe_unchecked(copy: &DatasetCopy) -> Option<String> {
    let counts = copy.account.as_ref()?.counts;
    let keys = (counts.equal + counts.copied).checked_sub(copy.files).filter(|keys| *keys > 0)?;
    Some(format!(
        "{} was checked without {keys} of its keys, since no version holds markers or keys such as a//b: `fluvial verify` \
         with source and copy compares them",
        copy.uri
    ))
}

/// Whether the kept version `root` is the restore point of a sync, and was already incomplete after a sync. It then
/// lacks files that had no room or that others had removed from the copy, which no repair brings back.
fn is_incomplete_since_sync(state: &State<'_>, copy: &DatasetCopy, root: &String) -> bool {
    !copy.keeping.found_damaged.contains(root) && kept::is_only_for_undoing(&state.dataset_status, copy, root)
}

/// Returns a note if restore points of a copy are [incomplete since a sync](is_incomplete_since_sync).
fn describe_incomplete(state: &State<'_>, copy: &DatasetCopy) -> Option<String> {
    let roots: Vec<String> =
        copy.keeping.damaged.keys().filter(|root| is_incomplete_since_sync(state, copy, root)).cloned().collect();
    let versions = kept::describe(&state.dataset_status, &roots);
    (!roots.is_empty()).then(|| format!("{} keeps only some of the files of {versions}", copy.uri))
}

/// A message that names the kept versions of a copy that have lost files. `None` if there are none.
fn describe_loss(state: &State<'_>, dataset: &Dataset, copy: &DatasetCopy) -> Option<String> {
    let matters = |(root, _): &(&String, &String)| !is_incomplete_since_sync(state, copy, root);
    let (roots, paths): (Vec<String>, Vec<&String>) =
        copy.keeping.damaged.iter().filter(matters).map(|(root, path)| (root.clone(), path)).unzip();
    let path = paths.first()?;
    Some(format!(
        "{storage} has lost files of {}, such as {path:?}: if another copy has them, run `fluvial {} {}@VERSION --to {storage}`",
        kept::describe(&state.dataset_status, &roots),
        if copy.mirror { "sync" } else { "migrate" },
        dataset.metadata.name,
        storage = copy.storage,
    ))
}

/// Describes a mirror that has become the dataset's source, and differs from the version that was last seen there.
fn describe_source(copy: &CheckedCopy, dataset: &Dataset) -> String {
    let files = copy.report.as_ref().map(|report| format!(" ({})", report.line())).unwrap_or_default();
    format!(
        "{} is the dataset's source, which is never overwritten, and has changed since it was last listed{files}: if \
         your programs have made these changes, `fluvial dataset rescan {}` accepts them",
        copy.uri, dataset.metadata.name
    )
}

/// The result of checking one copy as a sentence, with the number of repaired files and any problems.
pub(crate) fn describe(state: &State<'_>, copy: &CheckedCopy) -> String {
    // Leave out the name of a Storage that the hub has registered for a folder or URI, because the user has never seen
    // that name.
    let is_unnamed = state.inputs.storages.get(&copy.storage).is_some_and(|storage| is_registered(&storage.metadata));
    let mut text = if is_unnamed { format!("{} ", copy.uri) } else { format!("{} in {} ", copy.uri, copy.storage) };
    text += match copy.result {
        CheckResult::Intact => "is intact",
        CheckResult::Damaged => "is damaged",
        CheckResult::NotChecked => "was not checked",
    };
    if copy.repaired > 0 {
        text += &format!(", {} repaired", copy.repaired);
    }
    text.extend(copy.report.iter().filter(|report| report.failed > 0).map(|report| format!(", {}", report.line())));
    text.extend(copy.message.iter().map(|why| format!(": {why}")));
    text
}

/// Checks one copy, and repairs it if `repair` is set. Returns the result once it is known. Until then, `Err` carries
/// the next action, such as a pass to assign.
///
/// The last entry of `status.copies` is the copy that is currently being checked.
pub(crate) fn check(
    state: &mut State<'_>,
    dataset: &Dataset,
    dataset_copy: &DatasetCopy,
    verify: MigrateVerify,
    repair: bool,
) -> Result<CheckedCopy, Next> {
    let private_ends = private_stores::found(state);
    let inputs = state.inputs;

    // Find or add the copy's entry in the status.
    let checked_copies = &mut state.status.copies;
    let index = checked_copies
        .iter()
        .position(|checked_copy| checked_copy.uri == dataset_copy.uri && checked_copy.storage == dataset_copy.storage)
        .unwrap_or_else(|| {
            checked_copies.push(CheckedCopy {
                storage: dataset_copy.storage.clone(),
                uri: dataset_copy.uri.clone(),
                ..CheckedCopy::default()
            });
            checked_copies.len() - 1
        });
    let is_last = index + 1 == checked_copies.len();
    let checked_copy = &mut checked_copies[index];
    let Some((target, uri)) = inputs.storages.get(&dataset_copy.storage).zip(Uri::parse(&dataset_copy.uri).ok()) else {
        return Ok(checked_copy.clone());
    };

    // Route a check if the copy has no result yet, or a repair if it is damaged. Otherwise the result is final.
    let route = match checked_copy.result {
        CheckResult::NotChecked if is_last && checked_copy.report.is_none() && checked_copy.message.is_none() => {
            reader(&inputs, dataset_copy)
        }
        CheckResult::Damaged if is_last && repair => {
            repair_route(&inputs, dataset, dataset_copy, target, &checked_copy.repaired_from, private_ends)
        }
        _ => return Ok(checked_copy.clone()),
    };
    let route = match route {
        Ok(route) => route,
        Err(why) => {
            checked_copy.message.get_or_insert(why);
            return Ok(checked_copy.clone());
        }
    };

    // Price the pass, and refuse it if it exceeds `maxCost`.
    let request = Request { dataset, target, uri, verify };
    let damaged_files = checked_copy.report.as_ref().map_or(0, |report| report.failed);
    let prices = cheapest::prices(state, dataset, verify);
    let mut plan = start::plan(&request, &route);
    let traffic = if route.source.endpoints.is_empty() && verify == MigrateVerify::ReadBack {
        Traffic { compared: Payload::of_totals(dataset_copy.bytes, dataset_copy.files), ..Traffic::default() }
    } else {
        // The report has no file sizes, so each damaged file is assumed to have the average size.
        let repair_payload = Payload::of_totals(
            (dataset_copy.bytes / dataset_copy.files.max(1)).saturating_mul(damaged_files),
            damaged_files,
        );
        prices.through_agent(&route, repair_payload, repair_payload)
    };
    prices.fill(&mut plan, &route, target, &traffic, dataset_copy.files);
    if let Some(why) = budget::over_limit(state.status.plan.insert(plan), inputs.operation.spec.max_cost) {
        return Err(state.fail(Reason::OverBudget, &why));
    }

    // Assign the pass. A plain verification also checks the earlier versions that the copy keeps.
    let checks_kept_versions = inputs.operation.spec.mode == MigrateMode::Verify
        && route.source.endpoints.is_empty()
        && !dataset_copy.kept.is_empty();
    let area = kept::area(dataset_copy, target).filter(|_| checks_kept_versions);
    let pass = Pass::Check {
        keep: area.map(|area| Keep { area, roots: dataset_copy.kept.clone() }),
        reads_source: start::reads_source(state),
        takes_all_keys: start::takes_all_keys(state, &route),
    };
    let work = MigrateWork { root: Some(dataset_copy.root.clone()), ..start::work(state, &request, &route, pass) };
    Err(start::assign(state, &route, work))
}

/// Chooses the agent that reads a copy: preferably the agent of the copy's cluster, and for a bucket any other agent.
fn reader(inputs: &Inputs<'_>, copy: &DatasetCopy) -> Result<Route, String> {
    if copy.state == CopyState::Incomplete && !inputs.operation.spec.action().replaces_lost_source() {
        return Err(format!("it is incomplete; {} to its Storage again", if copy.mirror { "sync" } else { "migrate" }));
    }
    let source = route::copy_source(copy, inputs.storages).ok_or("its Storage is gone")?;
    let can_read = |name: &&String| {
        inputs.clusters.get(*name).is_some_and(route::is_available)
            && source.is_granted_to(name, inputs.clusters, inputs.scope())
    };
    let executor = std::iter::once(&copy.cluster).chain(inputs.clusters.keys()).find(can_read);
    if executor.is_none() && !inputs.scope().may_use(&copy.cluster, true) {
        return Err(inputs.scope().refusal(Some(&copy.cluster)));
    }
    let executor = executor.ok_or_else(|| route::absence(&copy.cluster, inputs.clusters))?.clone();
    Ok(Route {
        name: "check",
        executor,
        source: Source { endpoints: Vec::new(), ..source },
        relay: None,
        reasons: Vec::new(),
    })
}

/// Chooses the next source for repairing `copy`, skipping those in `tried_sources`, and returns its route or the reason
/// why there is none.
///
/// A copy of any version may supply a file, because each file is checked by its digest.
fn repair_route(
    inputs: &Inputs<'_>,
    dataset: &Dataset,
    copy: &DatasetCopy,
    target: &Storage,
    tried_sources: &[String],
    private_ends: Ends,
) -> Result<Route, String> {
    if let Some(hold) = Hold::of(copy) {
        return Err(hold.into_message());
    }
    if !inputs.scope().is_exempt()
        && let Some(why) = inputs.scope().copy_refusal(target, true)
    {
        return Err(why);
    }
    if dataset.has_source_in(copy) {
        return Err(
            "it is the dataset's source, which is never overwritten; `fluvial dataset rescan` accepts its files"
                .to_owned(),
        );
    }

    // The candidates are the other copies, then the dataset's own sources.
    let copies = dataset.status.iter().flat_map(|status| &status.homes);
    let other_copies = copies.filter(|other| *other != copy && other.state != CopyState::Removing);
    let mut sources: Vec<Source> =
        other_copies.filter_map(|other| route::copy_source(other, inputs.storages)).collect();
    if inputs.operation.spec.action().replaces_lost_source() && copy.kept.contains(&copy.root) {
        // An interrupted pass has set aside the files that it replaced, so the mirror itself can supply them.
        sources.extend(route::version_source(copy, inputs.storages, &copy.root));
    }
    sources.extend(route::own_sources(dataset, inputs.storages));
    if let Ok(uri) = Uri::parse(&copy.uri) {
        route::prefer_objects(&mut sources, &uri);
    }
    sources.retain(|source| {
        !source.has_outage
            && !tried_sources.contains(&name(&source.endpoints, source.cluster.as_deref().unwrap_or_default()))
    });
    let route = sources
        .chunks(1)
        .find_map(|source| route::choose_around(private_ends, source, target, inputs.clusters, inputs.scope()).ok());
    route.ok_or_else(|| "no other copy or source that can be reached has these files in this version".to_owned())
}

/// Records the result of a check or repair pass, in the operation's status and in the dataset's record of the copy.
pub(crate) fn record_result(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let replaces_lost_source = state.action.replaces_lost_source();
    if replaces_lost_source && let Some(result) = &report.result {
        // The copy is about to become the source. Files that others have added or changed there stay out of the
        // dataset.
        state.status.excluded = Some([&result.foreign[..], &result.different].concat());
    }
    let Some(checked_copy) = state.status.copies.last_mut() else { return Next::Continue };
    if !work.sources.is_empty()
        && let Some(plan) = &state.status.plan
    {
        checked_copy.repaired_from.push(name(&work.sources, &plan.from_cluster));
    }
    let Some(file_summary) = report.result.as_ref().map(|result| &result.files) else {
        let (reason, message) = failure(report);
        checked_copy.message = Some(format!("{reason}: {message}"));
        return Next::Continue;
    };
    checked_copy.repaired += file_summary.count(FileReason::Repaired);
    checked_copy.report = file_summary.clone().non_empty();
    checked_copy.message = None;
    checked_copy.result = match file_summary.failed {
        0 => CheckResult::Intact,
        // Archived files cannot be read, so they count as neither intact nor damaged.
        failed if failed == file_summary.count(FileReason::Archived) => CheckResult::NotChecked,
        _ => CheckResult::Damaged,
    };

    // Update the dataset's record of the copy, if it still has the version that was checked.
    let is_checked = |dataset_copy: &&mut DatasetCopy| {
        (&dataset_copy.uri, &dataset_copy.storage, Some(&dataset_copy.root))
            == (&checked_copy.uri, &checked_copy.storage, work.root.as_ref())
            && (matches!(dataset_copy.state, CopyState::Ready | CopyState::Damaged) || replaces_lost_source)
    };
    if let Some(dataset_copy) = state.dataset_status.homes.iter_mut().find(is_checked) {
        let checked_versions =
            report.result.iter().flat_map(|result| &result.inventory).flat_map(|inventory| &inventory.versions);
        for (root, missing_file) in checked_versions {
            if !dataset_copy.kept.contains(root) {
                continue;
            }
            match missing_file {
                Some(path) => kept::note_damage(dataset_copy, root, path),
                None => kept::clear_damage(dataset_copy, root),
            }
        }
        match (checked_copy.result, work.verify) {
            (CheckResult::Intact, MigrateVerify::ReadBack) => {
                copy_state::found_intact(dataset_copy, state.inputs.now);
                if dataset_copy.kept.is_empty() || work.keep().is_some() {
                    dataset_copy.keeping.verified_time = Some(state.inputs.now);
                }
            }
            (CheckResult::Damaged, _) => copy_state::distrusted(dataset_copy),
            _ => {}
        }
        // A copy that is older than ownership claims has none, so its claim is scheduled to be written.
        if dataset_copy.claim.counter == 0 {
            claims::outdate(dataset_copy);
        }
    }
    Next::Continue
}
